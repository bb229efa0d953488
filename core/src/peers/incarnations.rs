//! The newest incarnation of each name, and the acknowledgements that a node needs before it closes older ones
//! (`docs/ALGORITHM.md`).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::hashing::stable_hash;
use crate::id::{Boot, Member, NodeId};
use crate::protocol::WireLife;

/// The newest known incarnation of one node name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Incarnation {
    /// The boot of its newest incarnation.
    pub(crate) boot: Boot,
    /// The boot in the starts that this incarnation declares.
    pub(crate) mints: Boot,
    /// An operator has declared that this incarnation will never return.
    pub(crate) forgotten: bool,
}

impl Incarnation {
    /// Whether the incarnation whose starts carry `boot` is superseded or forgotten.
    pub(crate) fn is_past(&self, boot: Boot) -> bool {
        if self.forgotten { boot <= self.mints.max(self.boot) } else { boot < self.mints }
    }
}

/// The members that have seen the same dots of one name's past incarnations as this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Acks {
    /// The digests that were acknowledged: of all incarnations, and of this name's past dots.
    of: (u64, u64),
    by: BTreeSet<NodeId>,
}

/// The newest incarnation of each name, and the acknowledgements collected so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Incarnations {
    names: BTreeMap<NodeId, Incarnation>,
    print: u64,
    acks: BTreeMap<NodeId, Acks>,
}

/// The most names that are remembered. Once the table is full, no incarnation is closed any more.
const MAX_NAMES: usize = 4_096;

fn print(node: &NodeId, incarnation: &Incarnation) -> u64 {
    let mut text: Vec<u8> = Vec::with_capacity(node.as_str().len() + 17);
    text.extend_from_slice(&incarnation.boot.0.to_le_bytes());
    text.extend_from_slice(&incarnation.mints.0.to_le_bytes());
    text.push(u8::from(incarnation.forgotten));
    text.extend_from_slice(node.as_str().as_bytes());
    stable_hash(&text)
}

fn to_wire((node, incarnation): (&NodeId, &Incarnation)) -> WireLife {
    let Incarnation { boot, mints, forgotten } = *incarnation;
    WireLife { member: Member { node: node.clone(), boot }, mints, forgotten }
}

impl Incarnations {
    /// Records an incarnation, which replaces an earlier one of its name.
    pub(crate) fn meet(&mut self, node: &NodeId, met: Incarnation) {
        let known = self.names.get(node).copied();
        let incarnation = match known {
            Some(known) if known.boot > met.boot => return,
            Some(known) if known.boot == met.boot => {
                Incarnation { mints: known.mints.max(met.mints), forgotten: known.forgotten || met.forgotten, ..met }
            }
            None if self.names.len() >= MAX_NAMES => return,
            _ => met,
        };
        if known == Some(incarnation) {
            return;
        }
        let before = known.map_or(0, |known| print(node, &known));
        self.print = self.print.wrapping_sub(before).wrapping_add(print(node, &incarnation));
        self.names.insert(node.clone(), incarnation);
    }

    /// Marks a name's last incarnation as forgotten. `None` if the name is unknown.
    pub(crate) fn forget(&mut self, node: &NodeId) -> Option<Incarnation> {
        let incarnation = Incarnation { forgotten: true, ..*self.names.get(node)? };
        self.meet(node, incarnation);
        Some(incarnation)
    }

    pub(crate) fn get(&self, node: &NodeId) -> Option<&Incarnation> {
        self.names.get(node)
    }

    /// Whether this member is superseded by a later incarnation, or forgotten.
    pub(crate) fn is_past(&self, member: &Member) -> bool {
        self.names.get(&member.node).is_some_and(|incarnation| {
            incarnation.boot > member.boot || (incarnation.forgotten && incarnation.boot == member.boot)
        })
    }

    /// The newest incarnation of `member`'s name, if `member` is superseded or forgotten.
    pub(crate) fn past(&self, member: &Member) -> Option<WireLife> {
        let incarnation = self.names.get(&member.node).filter(|_| self.is_past(member))?;
        Some(to_wire((&member.node, incarnation)))
    }

    /// A digest of all incarnations. It is 0 once the table is full: full tables cannot converge, so exchanging them
    /// would be in vain.
    pub(crate) fn print(&self) -> u64 {
        if self.names.len() < MAX_NAMES { self.print } else { 0 }
    }

    /// All incarnations in wire format.
    pub(crate) fn to_wire(&self) -> Vec<WireLife> {
        self.names.iter().map(to_wire).collect()
    }

    /// Records that `by` knows the same incarnations as this node, and has the same digest `seen` for the past dots of
    /// `node`.
    pub(crate) fn acknowledge(&mut self, node: &NodeId, seen: u64, by: &NodeId) {
        let of = (self.print, seen);
        let acks = self.acks.entry(node.clone()).or_default();
        if acks.of != of {
            *acks = Acks { of, by: BTreeSet::new() };
        }
        acks.by.insert(by.clone());
    }

    /// Whether all other names, except forgotten ones, have acknowledged the digest `seen` for `node`.
    pub(crate) fn is_acknowledged(&self, me: &NodeId, node: &NodeId, seen: u64) -> bool {
        let acks = self.acks.get(node).filter(|acks| acks.of == (self.print, seen));
        let mut others = self.names.iter().filter(|(name, incarnation)| *name != me && !incarnation.forgotten);
        self.names.len() < MAX_NAMES && others.all(|(name, _)| acks.is_some_and(|acks| acks.by.contains(name)))
    }

    /// Discards the acknowledgements for `node`, once its past incarnations are closed.
    pub(crate) fn settled(&mut self, node: &NodeId) {
        self.acks.remove(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn incarnation(boot: u64, mints: u64) -> Incarnation {
        Incarnation { boot: Boot(boot), mints: Boot(mints), forgotten: false }
    }

    #[test]
    fn incarnations_merge_in_any_order() {
        let to_wire =
            [("a", incarnation(1, 1)), ("a", incarnation(3, 2)), ("a", incarnation(3, 3)), ("b", incarnation(5, 5))];
        let of = |order: &[usize]| {
            let mut incarnations = Incarnations::default();
            order.iter().for_each(|at| incarnations.meet(&node(to_wire[*at].0), to_wire[*at].1));
            incarnations
        };
        let straight = of(&[0, 1, 2, 3]);
        assert_eq!(of(&[3, 2, 0, 1, 2]), straight);
        assert_eq!(straight.get(&node("a")), Some(&incarnation(3, 3)));
    }

    #[test]
    fn forgetting_spares_later_incarnations() {
        let mut incarnations = Incarnations::default();
        incarnations.meet(&node("a"), incarnation(3, 2));
        assert!(incarnations.forget(&node("b")).is_none());
        assert!(incarnations.forget(&node("a")).is_some_and(|incarnation| incarnation.is_past(Boot(3))));
        let member = |boot| Member { node: node("a"), boot: Boot(boot) };
        assert!(incarnations.is_past(&member(3)));
        assert!(!incarnations.is_past(&member(4)));
        incarnations.meet(&node("a"), incarnation(4, 4));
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
            incarnations.meet(&node(name), incarnation(1, 1));
        }
        let all_have = |incarnations: &mut Incarnations, seen: u64, by: &str| {
            incarnations.acknowledge(&node("c"), seen, &node(by));
            incarnations.is_acknowledged(&node("a"), &node("c"), seen)
        };
        assert!(!all_have(&mut incarnations, 7, "b"));
        assert!(!all_have(&mut incarnations, 8, "c"), "b has acknowledged something else");
        assert!(all_have(&mut incarnations, 8, "b"));
        incarnations.meet(&node("c"), incarnation(2, 2));
        assert!(!all_have(&mut incarnations, 8, "c"), "b did not know c's new incarnation");
        assert!(incarnations.forget(&node("b")).is_some());
        assert!(all_have(&mut incarnations, 8, "c"), "b need not acknowledge any more");
    }
    /// A node that did not fit into the table may have seen more dots, and its acknowledgement would not be awaited.
    #[test]
    fn full_table_prevents_unanimous_acknowledgement() {
        let mut incarnations = Incarnations::default();
        incarnations.meet(&node("me"), incarnation(1, 1));
        for at in 1..MAX_NAMES {
            let name = node(&alloc::format!("n{at}"));
            incarnations.meet(&name, incarnation(1, 1));
            incarnations.forget(&name);
        }
        incarnations.meet(&node("new"), incarnation(1, 1));
        assert!(!incarnations.is_acknowledged(&node("me"), &node("n1"), 7), "the new name is missing");
    }
}
