//! The newest incarnation of each node name, and the acknowledgements that a node needs before it compacts (closes) its
//! records of older incarnations (`docs/internals/ALGORITHM.md`).
//!
//! A node name that an operator has forgotten stays as a tombstone, which must outlast every old disk and every process
//! that may still return. So the table keeps such names for good, but messages carry only a bounded part of the table,
//! and no routine work scans it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::config::limits;
use crate::hashing::stable_hash;
use crate::id::{Boot, Member, NodeId};
use crate::util::ordered::OrderedSet;
use crate::wire::protocol::WireLife;

/// The newest known incarnation of one node name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Incarnation {
    /// The incarnation's number, which grows with each restart of the node.
    pub(crate) boot: Boot,
    /// The boot that this incarnation puts into the ids of the child starts that it issues.
    pub(crate) start_boot: Boot,
    /// An operator has declared that this incarnation will never return.
    pub(crate) forgotten: bool,
}

impl Incarnation {
    /// Whether the incarnation that put `boot` into the ids of its child starts has been superseded, or forgotten by an
    /// operator.
    pub(crate) fn is_past(&self, boot: Boot) -> bool {
        if self.forgotten {
            boot <= self.start_boot.max(self.boot)
        } else {
            boot < self.start_boot
        }
    }
}

/// The members that have seen the same child starts from one node's past incarnations as this node has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Acks {
    /// The two digests that were acknowledged: of the table of all incarnations, and of the child starts issued by this
    /// name's past incarnations.
    digests: (u64, u64),
    acked_by: BTreeSet<NodeId>,
}

/// The newest incarnation of each name, and the acknowledgements collected so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Incarnations {
    /// The node names that no operator has forgotten. Each of these nodes must acknowledge before a past incarnation is
    /// closed.
    names: BTreeMap<NodeId, Incarnation>,
    forgotten: BTreeMap<NodeId, Incarnation>,
    /// The forgotten node names that other members are most likely to be out of date on, oldest first.
    recently_forgotten: OrderedSet<NodeId>,
    /// This node has forgotten a name, and has yet to announce that.
    has_newly_forgotten: bool,
    digest: u64,
    acks: BTreeMap<NodeId, Acks>,
}

/// The most node names in the table, including those that an operator has marked as forgotten. This limits the memory
/// that a faulty member can make this node use. Once the table is full, new names are ignored, and their past
/// incarnations are not compacted into one entry.
const MAX_NAMES: usize = if cfg!(test) { 8_192 } else { 1 << 20 };

/// How many recently forgotten names are included in every list of incarnations that is sent.
const MAX_RECENTLY_FORGOTTEN: usize = 256;
/// How many forgotten node names a list of incarnations includes, besides the recent ones. Each round of anti-entropy
/// lists the next group of names.
pub(crate) const FORGOTTEN_WINDOW: usize = 1_024;
/// How many node names that are not forgotten fit into a list of incarnations, after room is reserved for the forgotten
/// names.
const UNFORGOTTEN_WINDOW: usize = limits::BATCH - MAX_RECENTLY_FORGOTTEN - FORGOTTEN_WINDOW;

/// The window of `size` entries to list in this round, or all entries if there are at most `size`.
fn rotating_window(
    names: &BTreeMap<NodeId, Incarnation>,
    round: u32,
    size: usize,
) -> impl Iterator<Item = (&NodeId, &Incarnation)> {
    let first = (u64::from(round) * size as u64).checked_rem(names.len() as u64).unwrap_or(0);
    names
        .iter()
        .cycle()
        .skip(usize::try_from(first).unwrap_or(0))
        .take(size.min(names.len()))
}

fn entry_digest(node: &NodeId, incarnation: &Incarnation) -> u64 {
    let mut text: Vec<u8> = Vec::with_capacity(node.as_str().len() + 17);
    text.extend_from_slice(&incarnation.boot.0.to_le_bytes());
    text.extend_from_slice(&incarnation.start_boot.0.to_le_bytes());
    text.push(u8::from(incarnation.forgotten));
    text.extend_from_slice(node.as_str().as_bytes());
    stable_hash(&text)
}

fn to_wire((node, incarnation): (&NodeId, &Incarnation)) -> WireLife {
    let Incarnation { boot, start_boot: mints, forgotten } = *incarnation;
    WireLife { member: Member { node: node.clone(), boot }, mints, forgotten }
}

impl Incarnations {
    /// Records an incarnation, which replaces an earlier one of its name.
    pub(crate) fn record(&mut self, node: &NodeId, met: Incarnation) {
        let known = self.get(node).copied();
        let incarnation = match known {
            Some(known) if known.boot > met.boot => known,
            Some(known) if known.boot == met.boot => Incarnation {
                start_boot: known.start_boot.max(met.start_boot),
                forgotten: known.forgotten || met.forgotten,
                ..met
            },
            None if self.is_full() => return,
            _ => met,
        };

        if known != Some(incarnation) {
            let before = known.map_or(0, |known| entry_digest(node, &known));
            self.digest = self.digest.wrapping_sub(before).wrapping_add(entry_digest(node, &incarnation));

            let (to, from) = match incarnation.forgotten {
                true => (&mut self.forgotten, &mut self.names),
                false => (&mut self.names, &mut self.forgotten),
            };

            from.remove(node);
            to.insert(node.clone(), incarnation);
        }

        // If a forgotten name's entries differ, include it in the next lists: either this node has just learned that
        // the name is forgotten, or the sender does not know that yet.
        if known.is_some_and(|known| known != met) {
            self.prioritize_forgotten(node);
        }
    }

    /// Includes a forgotten node name in the next lists of incarnations that are sent, because a member may lack its
    /// latest state.
    pub(super) fn prioritize_forgotten(&mut self, node: &NodeId) {
        if !self.forgotten.contains_key(node) {
            return;
        }

        let is_new = self.recently_forgotten.insert(node.clone());
        if is_new && self.recently_forgotten.len() > MAX_RECENTLY_FORGOTTEN {
            self.recently_forgotten.shift_remove_index(0);
        }
    }

    /// Marks a name's last incarnation as forgotten. `None` if the name is unknown.
    pub(crate) fn forget(&mut self, node: &NodeId) -> Option<Incarnation> {
        let incarnation = Incarnation { forgotten: true, ..*self.get(node)? };
        self.record(node, incarnation);
        self.has_newly_forgotten = true;
        Some(incarnation)
    }

    pub(crate) fn has_newly_forgotten(&self) -> bool {
        self.has_newly_forgotten
    }

    /// Whether [`Incarnations::forget`] has been called since this method last ran. Clears the flag.
    pub(crate) fn take_newly_forgotten(&mut self) -> bool {
        core::mem::take(&mut self.has_newly_forgotten)
    }

    pub(crate) fn get(&self, node: &NodeId) -> Option<&Incarnation> {
        self.names.get(node).or_else(|| self.forgotten.get(node))
    }

    pub(crate) fn is_forgotten(&self, node: &NodeId) -> bool {
        self.forgotten.contains_key(node)
    }

    /// Whether `node` is among the last `count` forgotten names on which this node has had news.
    pub(super) fn is_recently_forgotten(&self, node: &NodeId, count: usize) -> bool {
        self.recently_forgotten.iter().rev().take(count).any(|name| name == node)
    }

    /// How many names are known, forgotten ones included.
    pub(crate) fn count(&self) -> usize {
        self.names.len() + self.forgotten.len()
    }

    pub(crate) fn many_forgotten(&self) -> Option<usize> {
        Some(self.forgotten.len()).filter(|count| *count > FORGOTTEN_WINDOW)
    }

    fn is_full(&self) -> bool {
        self.count() >= MAX_NAMES
    }

    /// Whether the table is more than half full.
    pub(crate) fn is_crowded(&self) -> bool {
        self.count() > MAX_NAMES / 2
    }

    /// The known node names, except those that an operator has marked as forgotten.
    pub(crate) fn names(&self) -> impl Iterator<Item = &NodeId> {
        self.names.keys()
    }

    /// Whether this member is superseded by a later incarnation, or forgotten.
    pub(crate) fn is_past(&self, member: &Member) -> bool {
        self.get(&member.node).is_some_and(|incarnation| {
            incarnation.boot > member.boot || (incarnation.forgotten && incarnation.boot == member.boot)
        })
    }

    /// The newest incarnation of `member`'s name, if `member` is superseded or forgotten.
    pub(crate) fn newest_if_past(&self, member: &Member) -> Option<WireLife> {
        let incarnation = self.get(&member.node).filter(|_| self.is_past(member))?;
        Some(to_wire((&member.node, incarnation)))
    }

    /// A digest of all incarnations. It is 0 once the table is full: full tables cannot converge, so exchanging them
    /// would be in vain.
    pub(crate) fn digest(&self) -> u64 {
        if self.is_full() { 0 } else { self.digest }
    }

    /// All incarnations in wire format, the forgotten ones last.
    pub(crate) fn to_wire(&self) -> Vec<WireLife> {
        self.names.iter().chain(&self.forgotten).map(to_wire).collect()
    }

    /// Whether there are too many forgotten node names for `list_for_round` to include them all.
    pub(crate) fn is_abridged(&self) -> bool {
        self.forgotten.len() > FORGOTTEN_WINDOW
    }

    /// The incarnations to send in this round of anti-entropy, sorted by name. They fit into one message.
    pub(crate) fn list_for_round(&self, round: u32) -> Vec<WireLife> {
        let recent = self
            .recently_forgotten
            .iter()
            .filter_map(|node| self.forgotten.get_key_value(node));
        let listed = rotating_window(&self.names, round, UNFORGOTTEN_WINDOW)
            .chain(rotating_window(&self.forgotten, round, FORGOTTEN_WINDOW))
            .chain(recent);
        listed.collect::<BTreeMap<_, _>>().into_iter().map(to_wire).collect()
    }

    /// Records that the member `by` knows the same incarnations as this node, and has the same digest, `seen`, of the
    /// child starts issued by past incarnations of `node`.
    pub(crate) fn acknowledge(&mut self, node: &NodeId, seen: u64, by: &NodeId) {
        let of = (self.digest, seen);
        let acks = self.acks.entry(node.clone()).or_default();
        if acks.digests != of {
            *acks = Acks { digests: of, acked_by: BTreeSet::new() };
        }
        acks.acked_by.insert(by.clone());
    }

    /// Whether all other names, except forgotten ones, have acknowledged the digest `seen` for `node`.
    pub(super) fn is_acknowledged(&self, me: &NodeId, node: &NodeId, seen: u64) -> bool {
        let acks = self.acks.get(node).filter(|acks| acks.digests == (self.digest, seen));
        let mut others = self.names.keys().filter(|name| *name != me);
        !self.is_full() && others.all(|name| acks.is_some_and(|acks| acks.acked_by.contains(name)))
    }

    /// Discards the acknowledgements for `node`, once its past incarnations have been closed.
    pub(super) fn clear_acks(&mut self, node: &NodeId) {
        self.acks.remove(node);
        self.prioritize_forgotten(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn incarnation(boot: u64, mints: u64) -> Incarnation {
        Incarnation { boot: Boot(boot), start_boot: Boot(mints), forgotten: false }
    }

    #[test]
    fn incarnations_merge_in_any_order() {
        let to_wire =
            [("a", incarnation(1, 1)), ("a", incarnation(3, 2)), ("a", incarnation(3, 3)), ("b", incarnation(5, 5))];
        let of = |order: &[usize]| {
            let mut incarnations = Incarnations::default();
            for at in order {
                incarnations.record(&node(to_wire[*at].0), to_wire[*at].1);
            }
            incarnations
        };

        let straight = of(&[0, 1, 2, 3]);
        assert_eq!(of(&[3, 2, 0, 1, 2]), straight);
        assert_eq!(straight.get(&node("a")), Some(&incarnation(3, 3)));
    }

    #[test]
    fn forgetting_spares_later_incarnations() {
        let mut incarnations = Incarnations::default();
        incarnations.record(&node("a"), incarnation(3, 2));
        assert!(incarnations.forget(&node("b")).is_none());
        assert!(
            incarnations
                .forget(&node("a"))
                .is_some_and(|incarnation| incarnation.is_past(Boot(3)))
        );

        let member = |boot| Member { node: node("a"), boot: Boot(boot) };
        assert!(incarnations.is_past(&member(3)));
        assert!(!incarnations.is_past(&member(4)));

        incarnations.record(&node("a"), incarnation(4, 4));
        assert!(!incarnations.is_past(&member(4)));
        assert!(
            incarnations
                .get(&node("a"))
                .is_some_and(|incarnation| incarnation.is_past(Boot(3)) && !incarnation.is_past(Boot(4)))
        );
    }

    #[test]
    fn acknowledgements_require_matching_digests() {
        let mut incarnations = Incarnations::default();
        for name in ["a", "b", "c"] {
            incarnations.record(&node(name), incarnation(1, 1));
        }

        let all_have = |incarnations: &mut Incarnations, seen: u64, by: &str| {
            incarnations.acknowledge(&node("c"), seen, &node(by));
            incarnations.is_acknowledged(&node("a"), &node("c"), seen)
        };
        assert!(!all_have(&mut incarnations, 7, "b"));
        assert!(!all_have(&mut incarnations, 8, "c"), "b has acknowledged something else");
        assert!(all_have(&mut incarnations, 8, "b"));

        incarnations.record(&node("c"), incarnation(2, 2));
        assert!(!all_have(&mut incarnations, 8, "c"), "b did not know c's new incarnation");
        assert!(incarnations.forget(&node("b")).is_some());
        assert!(all_have(&mut incarnations, 8, "c"), "b need not acknowledge any more");
    }

    #[test]
    fn consecutive_lists_cover_all_names() {
        let mut incarnations = Incarnations::default();
        for at in 0..8_000 {
            let name = node(&alloc::format!("n{at}"));
            incarnations.record(&name, Incarnation { forgotten: at % 8 > 2, ..incarnation(1, 1) });
        }
        let lists: Vec<Vec<WireLife>> = (7..12).map(|round| incarnations.list_for_round(round)).collect();
        assert!(lists.iter().all(|list| list.len() <= limits::BATCH));
        assert_eq!(
            lists
                .iter()
                .flatten()
                .map(|listed| &listed.member)
                .collect::<BTreeSet<_>>()
                .len(),
            8_000
        );

        // A peer lists a forgotten name as not forgotten, so every list must include the correction.
        incarnations.record(&node("n7"), incarnation(1, 1));
        assert!((0..5).all(|round| {
            incarnations
                .list_for_round(round)
                .iter()
                .any(|listed| listed.member.node == node("n7"))
        }));
    }

    /// A full table must never count as acknowledged by all: a node that did not fit into it may have seen more child
    /// starts, and its acknowledgement would not be awaited.
    #[test]
    fn full_table_prevents_unanimous_acknowledgement() {
        let mut incarnations = Incarnations::default();
        incarnations.record(&node("me"), incarnation(1, 1));
        for at in 1..MAX_NAMES {
            let name = node(&alloc::format!("n{at}"));
            incarnations.record(&name, incarnation(1, 1));
            incarnations.forget(&name);
        }

        incarnations.record(&node("new"), incarnation(1, 1));
        assert!(!incarnations.is_acknowledged(&node("me"), &node("n1"), 7), "the new name is missing");
    }
}
