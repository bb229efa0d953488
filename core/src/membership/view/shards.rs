//! The owners of shards, which host durable children (rule H6 in `docs/internals/placement.md`). The shards of a kind require one
//! label, `store:IDENTITY:KIND`, which the members that can host them have.

use alloc::collections::BTreeSet;

use smol_str::SmolStr;

use super::Members;
use crate::hashing::{Ring, Spread, Subject};
use crate::id::NodeId;
use crate::util::small_map::SmallMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Shards {
    /// The spread of each kind, by its label.
    spreads: SmallMap<SmolStr, Spread>,
}

/// The kind in a label of shards. A store's identity has 16 hexadecimal digits, so an application's own label, such as
/// `store:berlin:orders`, names no kind.
fn kind_of(label: &str) -> Option<&str> {
    let (identity, kind) = label.strip_prefix("store:")?.split_once(':')?;
    (identity.len() == 16 && identity.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(kind)
}

impl Shards {
    /// Spreads each kind over the members with its label. Cordoned members count, so that a cordon moves no shard.
    pub(super) fn spread(&mut self, ring: &Ring, members: &Members) {
        self.spreads.clear();

        let mut hosts: SmallMap<(&SmolStr, &str), BTreeSet<&NodeId>> = SmallMap::new();
        for (node, seat) in members {
            for label in seat.attributes.labels.iter() {
                if let Some(kind) = kind_of(label) {
                    hosts.entry((label, kind)).or_default().insert(node);
                }
            }
        }

        for ((label, kind), hosts) in hosts {
            self.spreads
                .insert(label.clone(), Spread::new(ring, kind, |node| hosts.contains(node)));
        }
    }

    /// The first owner of a shard that is diverted from the ring's owner. `None` for any other child.
    pub(super) fn diverted_to(&self, subject: &Subject<'_>) -> Option<&NodeId> {
        let label = subject.required_labels().filter(|labels| labels.len() == 1)?.iter().next()?;
        self.spreads.get(label)?.diverted_to(subject.hash)
    }
}
