//! Chooses the recipients of a rumor: a batch of changes that is spread by gossip.
//!
//! A rumor lists the members that it was sent to, and each forwarder chooses among the members that are not listed.
//! With `k` recipients per forwarder it reaches `n` members in about `log n / log (k + 1)` steps, few of them twice.
//! Delivery is best effort: the batch's author sends it directly to members that do not acknowledge it.

use alloc::vec;
use alloc::vec::Vec;

use crate::hashing::stable_hash;
use crate::id::NodeId;

/// The members that a rumor (a gossiped batch) was sent to: one bit for each member of the view, in the order of their
/// names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reached(Vec<u8>);

impl Reached {
    /// The empty set, for a view of this size.
    pub(crate) fn empty(members: usize) -> Self {
        Self(vec![0; members.div_ceil(8)])
    }

    /// Decodes the set, if its length fits the view's size.
    pub(crate) fn from_wire(bytes: &[u8], members: usize) -> Option<Self> {
        (bytes.len() == members.div_ceil(8)).then(|| Self(bytes.to_vec()))
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(crate) fn add(&mut self, member: usize) {
        if let Some(byte) = self.0.get_mut(member / 8) {
            *byte |= 1 << (member % 8);
        }
    }

    pub(crate) fn has(&self, member: usize) -> bool {
        self.0.get(member / 8).is_some_and(|byte| byte & (1 << (member % 8)) != 0)
    }
}

/// Chooses up to `most` of `candidates`, pseudo-randomly by `salt` and sender.
pub(crate) fn choose<T>(candidates: Vec<(NodeId, T)>, sender: &NodeId, salt: u64, most: usize) -> Vec<(NodeId, T)> {
    let seed = stable_hash(sender.as_str().as_bytes()) ^ salt.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut ranked: Vec<(u64, NodeId, T)> = candidates
        .into_iter()
        .map(|(node, value)| {
            let mut text = Vec::from(node.as_str().as_bytes());
            text.extend_from_slice(&seed.to_le_bytes());
            (stable_hash(&text), node, value)
        })
        .collect();

    ranked.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    ranked.truncate(most);
    ranked.into_iter().map(|(_, node, value)| (node, value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> Vec<(NodeId, usize)> {
        (0..count)
            .map(|n| (NodeId::new(alloc::format!("n{n:03}")).unwrap(), n))
            .collect()
    }

    #[test]
    fn reached_set_survives_encoding() {
        let mut reached = Reached::empty(10);
        reached.add(0);
        reached.add(9);
        reached.add(1_000);

        let reached = Reached::from_wire(&reached.into_bytes(), 10).unwrap();
        assert_eq!((0..12).filter(|at| reached.has(*at)).collect::<Vec<_>>(), [0, 9]);
        assert_eq!(Reached::from_wire(&[0; 3], 10), None);
    }

    #[test]
    fn rumors_spread_in_logarithmic_steps() {
        for salt in 0..50 {
            let members = names(100);
            let mut reached = Reached::empty(100);
            reached.add(0);

            let mut senders = vec![(0, reached)];
            let mut steps = 0;
            let mut received = [false; 100];
            received[0] = true;

            while !senders.is_empty() {
                steps += 1;
                let mut next = Vec::new();
                for (sender, mut reached) in senders {
                    let open = members.iter().filter(|(_, at)| !reached.has(*at)).cloned().collect();
                    let chosen = choose(open, &members[sender].0, salt, 3);
                    for (_, at) in &chosen {
                        reached.add(*at);
                    }

                    for (_, at) in chosen {
                        if !core::mem::replace(&mut received[at], true) {
                            next.push((at, reached.clone()));
                        }
                    }
                }
                senders = next;
            }

            let reached = received.iter().filter(|received| **received).count();
            assert!(reached >= 90 && steps <= 12, "salt {salt}: {reached} of 100 in {steps} steps");
        }
    }
}
