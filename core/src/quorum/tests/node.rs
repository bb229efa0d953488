//! One node, `a`, whose peers a test plays.

use super::*;
use crate::driver::{Effect, Effects, Packet};
use crate::membership::peers::incarnations::Incarnations;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Peers, Topology};
use crate::membership::view::{View, ViewMember};
use crate::registry::ME;
use crate::step::Step;
use crate::wire::protocol::{Attributes, HubMessage, Message, Phase};
use crate::wire::version::PROTOCOL;

/// The quorum of node `a` in a cluster of three, and the state that a hub would lend it.
pub(super) struct Node {
    pub(super) quorum: Quorum,
    pub(super) now: Time,
    pub(super) phase: Phase,
    pub(super) peers: Peers,
    pub(super) view: View,
    effects: Effects,
    /// The number of the last write to the disk.
    pub(super) writes: u64,
}

pub(super) fn member(node: &str) -> Member {
    Member { node: name(node), boot: Boot(1) }
}

impl Node {
    pub(super) fn new(quorum: Quorum, phase: Phase) -> Self {
        let view = View::new(name("a"), &HubConfig::new(HubId::new("h").unwrap()));
        Self {
            quorum,
            now: Time::ZERO,
            phase,
            peers: Peers::default(),
            view,
            effects: Effects::new(),
            writes: 0,
        }
    }

    /// A first start, with `b` and `c` in the view.
    pub(super) fn ready() -> Self {
        let mut node = Self::new(quorum(largest(3, true)), Phase::Ready);
        node.install(&["b", "c"]);
        node
    }

    /// Like [`Node::ready`], with a lease.
    pub(super) fn serving() -> Self {
        let mut node = Self::ready();
        node.round(&["b", "c"]);
        assert_eq!(node.quorum.update_lock(node.now), Some(LockChange::Unlocked));
        node
    }

    pub(super) fn with<T>(&mut self, act: impl FnOnce(&mut Quorum, &mut Step<'_>, &Topology) -> T) -> T {
        let me = member("a");
        let topology = Topology {
            me,
            phase: self.phase,
            attributes: Attributes::default(),
            max_protocol: PROTOCOL,
            peers: self.peers.clone(),
            view: self.view.clone(),
        };

        act(&mut self.quorum, &mut Step::new(HubId::new("h").unwrap(), self.now, &mut self.effects), &topology)
    }

    /// Takes the messages sent so far.
    pub(super) fn sent(&mut self) -> Vec<(Member, HubMessage)> {
        let message = |effect| match effect {
            Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } => (to, body),
            other => panic!("{other:?} is no message"),
        };
        self.effects.drain().map(message).collect()
    }

    /// Installs a view of this node and `others`, who have marked it with the ballot 4.
    pub(super) fn install(&mut self, others: &[&str]) {
        self.install_seats(&others.iter().map(|node| (*node, Phase::Ready)).collect::<Vec<_>>());
    }

    /// Like [`Node::install`], with each member's phase. A member that leaves has never been ready.
    pub(super) fn install_seats(&mut self, others: &[(&str, Phase)]) {
        let seat =
            |node: &str, phase| (name(node), ViewMember { boot: Boot(1), phase, attributes: Attributes::default() });
        let seats = others
            .iter()
            .map(|(node, phase)| seat(node, *phase))
            .chain([seat("a", self.phase)]);
        self.view.install(seats.collect(), self.now);
        self.peers = Peers::default();

        for (node, phase) in others {
            let mut peer = Peer::new(member(node), self.now);
            peer.advance_phase(*phase, false);
            peer.channel.skip_listing(Default::default(), ME);
            peer.channel.replace_mark(Some(self.view.mark(4)));
            self.peers.insert(peer);
        }

        self.quorum.unmark();
        self.with(|quorum, step, topology| quorum.note_members(step, topology, &Incarnations::default(), &[]));
        self.sent();
    }

    /// Begins a round, which `voters` grant after they have recorded all that this node knows.
    pub(super) fn round(&mut self, voters: &[&str]) -> Option<RoundOutcome> {
        self.with(Quorum::begin_round);
        self.granted_by(voters)
    }

    pub(super) fn granted_by(&mut self, voters: &[&str]) -> Option<RoundOutcome> {
        for voter in voters {
            self.answered_by(voter, self.vote());
        }
        self.with(|quorum, step, topology| quorum.tally(step.now, topology))
    }

    /// A member's vote in the current round, after it has recorded all that this node knows.
    pub(super) fn vote(&self) -> LeaseAnswer {
        LeaseAnswer {
            round: self.quorum.lease.round(),
            granted: true,
            marked_epoch: self.view.epoch(),
            standing: Standing::Counted,
            known: self.quorum.known(),
        }
    }

    pub(super) fn answered_by(&mut self, voter: &str, answer: LeaseAnswer) {
        assert!(self.with(|quorum, step, _| quorum.record_answer(step, &member(voter), answer)));
    }

    /// Answers the round 1 of `asker`.
    pub(super) fn answer(&mut self, asker: &str) -> LeaseAnswer {
        self.sent();
        let prepared = self.with(|quorum, step, topology| quorum.prepare_answer(step.now, topology, &member(asker), 1));
        self.write();
        self.with(|quorum, step, _| quorum.send_answer(step, &member(asker), prepared.unwrap()));
        match self.sent()[..] {
            [(_, HubMessage::LeaseGrant { round: 1, granted, mark, standing, known })] => {
                LeaseAnswer { round: 1, granted, marked_epoch: mark, standing, known }
            }
            ref other => panic!("{other:?} is not one answer"),
        }
    }

    /// Returns whether `asker` is granted a lease, and this node's standing in the answer.
    pub(super) fn asked_by(&mut self, asker: &str) -> (bool, Standing) {
        let answer = self.answer(asker);
        (answer.granted, answer.standing)
    }

    /// Begins to write the promises, if they have changed.
    pub(super) fn write(&mut self) {
        if self.quorum.update_promises(&member("a")) {
            self.writes += 1;
            self.quorum.write_requested(self.writes);
        }
    }

    /// Writes the promises, and waits until the disk holds them.
    pub(super) fn save(&mut self) {
        self.write();
        self.quorum.write_confirmed(self.writes);
    }

    /// Adds a peer that is not in the view, or advances its phase.
    pub(super) fn meet(&mut self, node: &str, phase: Phase) {
        let mut peer = Peer::new(member(node), self.now);
        peer.advance_phase(phase, false);
        self.peers.remove(&name(node));
        self.peers.insert(peer);
    }

    /// Merges a member's memory from the next epoch. A reset also raises the `lineage`, and a shrinking step does not.
    pub(super) fn learn_epoch(&mut self, lineage: u32, size: u32, names: &[&str]) {
        let known = Known { epoch: self.quorum.known().epoch + 1, size, lineage, ballot: 0 };
        let names: Vec<NodeId> = names.iter().map(|node| name(node)).collect();
        self.with(|quorum, step, topology| quorum.merge(step, topology, known, Some(&names)));
    }

    pub(super) fn reset(&mut self, size: u32) {
        self.with(|quorum, step, topology| quorum.apply_size_reset(step, topology, size));
    }

    pub(super) fn names(&self) -> Vec<&str> {
        self.quorum.names().iter().map(NodeId::as_str).collect()
    }

    pub(super) fn mark(&mut self) -> Option<Mark> {
        self.quorum.mark(self.now, &self.view)
    }
}
