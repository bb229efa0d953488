//! Applies the changes that were appended to a snapshot.
//!
//! A change lists all starts of each child that it names, and none for a stopped child. It replaces the earlier listing
//! of those children. The last change's context holds for the result: each start in that context is either listed, or
//! was stopped.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{SavedPart, WireAssign, WireAttached, WireDot, WireEntry, WireMetadata};
use crate::api::bounded;
use crate::config::limits;
use crate::id::{ChildId, Member};
use crate::util::hash::stable_hash;

/// The range of a change. It is empty, so no hub takes a change for a part of a snapshot.
pub(crate) const NO_RANGE: (u64, u64) = (1, 0);

/// A part of the result ends at one of these sizes. One more child still fits the limits of its encoding.
const MAX_STARTS: usize = limits::BATCH / 2;
const MAX_BYTES: usize = 192 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    /// The hashes of the changed children.
    #[serde(with = "bounded::list")]
    pub(crate) hashes: Vec<u64>,
    /// Whether this part ends its save. The context of an unfinished save would count the missing starts as stopped.
    pub(crate) is_last: bool,
}

/// Whether `part` is the last change of its save.
pub(super) fn ends_save(part: &SavedPart) -> bool {
    part.change.as_ref().is_some_and(|change| change.is_last)
}

/// A start, or a value that is attached to one.
enum Item {
    Start(WireEntry),
    Pin(WireAssign),
    Metadata(WireMetadata),
}

/// The items of each hash, each with the member that has issued its start.
type Children = BTreeMap<u64, Vec<(Member, Item)>>;

impl Item {
    fn id(&self) -> &ChildId {
        match self {
            Self::Start(entry) => &entry.spec.id,
            Self::Pin(WireAssign { id, .. }) | Self::Metadata(WireMetadata { id, .. }) => id,
        }
    }

    fn dot(&mut self) -> &mut WireDot {
        match self {
            Self::Start(WireEntry { dot, .. })
            | Self::Pin(WireAssign { dot, .. })
            | Self::Metadata(WireMetadata { dot, .. }) => dot,
        }
    }

    fn size(&self) -> usize {
        match self {
            Self::Start(entry) => entry.spec.size(),
            Self::Pin(pin) => pin.assignment.size(),
            Self::Metadata(changed) => changed.metadata.size(),
        }
    }
}

/// Turns the parts of a snapshot, and the changes that follow them, into the parts of one snapshot. The changes of an
/// unfinished last save are left out.
#[must_use]
pub fn apply_changes(mut parts: Vec<SavedPart>) -> Vec<SavedPart> {
    let mut changes = parts.split_off(parts.iter().take_while(|part| !part.is_change()).count());
    let Some(last) = changes.iter().rposition(ends_save) else { return parts };
    changes.truncate(last + 1);

    let empty = SavedPart {
        origins: Vec::new(),
        entries: Vec::new(),
        assigns: WireAttached::default(),
        change: None,
        ..changes[last].clone()
    };
    let mut changed = Children::new();
    for change in changes {
        changed.extend(children_of(change));
    }

    let mut result = Vec::new();
    for part in parts {
        let (from, to) = part.range;
        let mut children = children_of(part);
        children.extend(changed.extract_if(from..=to.max(from), |_, _| true));
        pack(&SavedPart { range: (from, to), ..empty.clone() }, children, &mut result);
    }

    result
}

fn children_of(part: SavedPart) -> Children {
    let named = part.change.into_iter().flat_map(|change| change.hashes);
    let mut children: Children = named.map(|hash| (hash, Vec::new())).collect();

    let starts = part.entries.into_iter().map(Item::Start);
    let pins = part.assigns.pins.into_iter().map(Item::Pin);
    let metadata = part.assigns.metadata.into_iter().map(Item::Metadata);
    for mut item in starts.chain(pins).chain(metadata) {
        // A restore skips an item without an origin too.
        let Some(origin) = part.origins.get(usize::from(item.dot().origin)) else { continue };
        let hash = stable_hash(item.id().as_str().as_bytes());
        children.entry(hash).or_default().push((origin.clone(), item));
    }

    children
}

/// Appends parts with these children, which together cover the range of `empty`.
fn pack(empty: &SavedPart, children: Children, parts: &mut Vec<SavedPart>) {
    let mut open = empty.clone();
    let mut bytes = 0;
    for (hash, items) in children {
        let is_full = bytes >= MAX_BYTES || open.entries.len() >= MAX_STARTS;
        if is_full && open.range.0 < hash && hash <= open.range.1 {
            let next = SavedPart { range: (hash, open.range.1), ..empty.clone() };
            open.range.1 = hash - 1;
            parts.push(core::mem::replace(&mut open, next));
            bytes = 0;
        }

        for (origin, item) in items {
            bytes += item.size();
            add(&mut open, origin, item);
        }
    }

    parts.push(open);
}

fn add(part: &mut SavedPart, origin: Member, mut item: Item) {
    let index = part.origins.iter().take_while(|known| **known != origin).count();
    if index == part.origins.len() {
        part.origins.push(origin);
    }

    item.dot().origin = u16::try_from(index).unwrap_or(u16::MAX);
    match item {
        Item::Start(entry) => part.entries.push(entry),
        Item::Pin(pin) => part.assigns.pins.push(pin),
        Item::Metadata(changed) => part.assigns.metadata.push(changed),
    }
}
