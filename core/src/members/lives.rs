//! The newest incarnation of each name, and the acknowledgements that a node needs before it closes older ones
//! (`docs/ALGORITHM.md`).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::hashing::stable_hash;
use crate::id::{Boot, Member, NodeId};
use crate::message::WireLife;

/// What is known of one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Life {
    /// The boot of its newest incarnation.
    pub(crate) boot: Boot,
    /// The boot in the starts that this incarnation mints.
    pub(crate) mints: Boot,
    /// An operator has declared that this incarnation will never return.
    pub(crate) forgotten: bool,
}

impl Life {
    /// Whether an incarnation that mints with `boot` is over.
    pub(crate) fn is_past(&self, boot: Boot) -> bool {
        if self.forgotten { boot <= self.mints.max(self.boot) } else { boot < self.mints }
    }
}

/// Acknowledgements of what was seen of the gone incarnations of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Acks {
    /// The digests that were acknowledged: of all incarnations, and of this name's past dots.
    of: (u64, u64),
    by: BTreeSet<NodeId>,
}

/// The names, and the acknowledgements under way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lives {
    names: BTreeMap<NodeId, Life>,
    print: u64,
    acks: BTreeMap<NodeId, Acks>,
}

/// Names that are remembered at most; beyond, nothing is compacted.
const MAX_NAMES: usize = 4_096;

fn print(node: &NodeId, life: &Life) -> u64 {
    let mut text: Vec<u8> = Vec::with_capacity(node.as_str().len() + 17);
    text.extend_from_slice(&life.boot.0.to_le_bytes());
    text.extend_from_slice(&life.mints.0.to_le_bytes());
    text.push(u8::from(life.forgotten));
    text.extend_from_slice(node.as_str().as_bytes());
    stable_hash(&text)
}

fn told((node, life): (&NodeId, &Life)) -> WireLife {
    let Life { boot, mints, forgotten } = *life;
    WireLife { member: Member { node: node.clone(), boot }, mints, forgotten }
}

impl Lives {
    /// Records an incarnation, which replaces an earlier one of its name.
    pub(crate) fn meet(&mut self, node: &NodeId, met: Life) {
        let known = self.names.get(node).copied();
        let life = match known {
            Some(known) if known.boot > met.boot => return,
            Some(known) if known.boot == met.boot => {
                Life { mints: known.mints.max(met.mints), forgotten: known.forgotten || met.forgotten, ..met }
            }
            None if self.names.len() >= MAX_NAMES => return,
            _ => met,
        };
        if known == Some(life) {
            return;
        }
        let before = known.map_or(0, |known| print(node, &known));
        self.print = self.print.wrapping_sub(before).wrapping_add(print(node, &life));
        self.names.insert(node.clone(), life);
    }

    /// Marks a name's last incarnation as forgotten. `None` if the name is unknown.
    pub(crate) fn forget(&mut self, node: &NodeId) -> Option<Life> {
        let life = Life { forgotten: true, ..*self.names.get(node)? };
        self.meet(node, life);
        Some(life)
    }

    pub(crate) fn get(&self, node: &NodeId) -> Option<&Life> {
        self.names.get(node)
    }

    /// Whether this member is superseded by a later incarnation, or forgotten.
    pub(crate) fn is_past(&self, member: &Member) -> bool {
        self.names
            .get(&member.node)
            .is_some_and(|life| life.boot > member.boot || (life.forgotten && life.boot == member.boot))
    }

    /// What is known of the name of a member whose incarnation is over.
    pub(crate) fn past(&self, member: &Member) -> Option<WireLife> {
        let life = self.names.get(&member.node).filter(|_| self.is_past(member))?;
        Some(told((&member.node, life)))
    }

    /// A digest of all incarnations. It is 0 once the table is full: full tables cannot converge, so exchanging them
    /// would be in vain.
    pub(crate) fn print(&self) -> u64 {
        if self.names.len() < MAX_NAMES { self.print } else { 0 }
    }

    /// All of them, for another node.
    pub(crate) fn told(&self) -> Vec<WireLife> {
        self.names.iter().map(told).collect()
    }

    /// A member has seen the same (`seen`) of the gone incarnations of `node` as this node, and knows of the same
    /// incarnations.
    pub(crate) fn acknowledge(&mut self, node: &NodeId, seen: u64, by: &NodeId) {
        let of = (self.print, seen);
        let acks = self.acks.entry(node.clone()).or_default();
        if acks.of != of {
            *acks = Acks { of, by: BTreeSet::new() };
        }
        acks.by.insert(by.clone());
    }

    /// Whether every other name that is not forgotten has acknowledged that.
    pub(crate) fn is_acknowledged(&self, me: &NodeId, node: &NodeId, seen: u64) -> bool {
        let acks = self.acks.get(node).filter(|acks| acks.of == (self.print, seen));
        let mut others = self.names.iter().filter(|(name, life)| *name != me && !life.forgotten);
        self.names.len() < MAX_NAMES && others.all(|(name, _)| acks.is_some_and(|acks| acks.by.contains(name)))
    }

    /// The gone incarnations of `node` need no acknowledgement any more.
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

    fn life(boot: u64, mints: u64) -> Life {
        Life { boot: Boot(boot), mints: Boot(mints), forgotten: false }
    }

    #[test]
    fn lives_are_joined_in_any_order() {
        let told = [("a", life(1, 1)), ("a", life(3, 2)), ("a", life(3, 3)), ("b", life(5, 5))];
        let of = |order: &[usize]| {
            let mut lives = Lives::default();
            order.iter().for_each(|at| lives.meet(&node(told[*at].0), told[*at].1));
            lives
        };
        let straight = of(&[0, 1, 2, 3]);
        assert_eq!(of(&[3, 2, 0, 1, 2]), straight);
        assert_eq!(straight.get(&node("a")), Some(&life(3, 3)));
    }

    #[test]
    fn a_forgotten_life_is_past_and_a_later_one_is_not() {
        let mut lives = Lives::default();
        lives.meet(&node("a"), life(3, 2));
        assert!(lives.forget(&node("b")).is_none());
        assert!(lives.forget(&node("a")).is_some_and(|life| life.is_past(Boot(3))));
        let member = |boot| Member { node: node("a"), boot: Boot(boot) };
        assert!(lives.is_past(&member(3)));
        assert!(!lives.is_past(&member(4)));
        lives.meet(&node("a"), life(4, 4));
        assert!(!lives.is_past(&member(4)));
        assert!(lives.get(&node("a")).is_some_and(|life| life.is_past(Boot(3)) && !life.is_past(Boot(4))));
    }

    #[test]
    fn all_have_acknowledged_when_they_have_seen_the_same_and_know_the_same_lives() {
        let mut lives = Lives::default();
        for name in ["a", "b", "c"] {
            lives.meet(&node(name), life(1, 1));
        }
        let all_have = |lives: &mut Lives, seen: u64, by: &str| {
            lives.acknowledge(&node("c"), seen, &node(by));
            lives.is_acknowledged(&node("a"), &node("c"), seen)
        };
        assert!(!all_have(&mut lives, 7, "b"));
        assert!(!all_have(&mut lives, 8, "c"), "b has acknowledged something else");
        assert!(all_have(&mut lives, 8, "b"));
        lives.meet(&node("c"), life(2, 2));
        assert!(!all_have(&mut lives, 8, "c"), "b did not know of the new life of c");
        assert!(lives.forget(&node("b")).is_some());
        assert!(all_have(&mut lives, 8, "c"), "b need not acknowledge any more");
    }
    /// Who is not remembered may have seen more, and is not waited for.
    #[test]
    fn nothing_is_acknowledged_by_all_where_not_all_are_remembered() {
        let mut lives = Lives::default();
        lives.meet(&node("me"), life(1, 1));
        for at in 1..MAX_NAMES {
            let name = node(&alloc::format!("n{at}"));
            lives.meet(&name, life(1, 1));
            lives.forget(&name);
        }
        lives.meet(&node("new"), life(1, 1));
        assert!(!lives.is_acknowledged(&node("me"), &node("n1"), 7), "by the new one");
    }
}
