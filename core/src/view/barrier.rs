//! Drops members that do not mark a view (announce that they have installed it) in time (rule V4 in
//! `docs/placement.md`).
//!
//! A mark that was sent in time may be stuck behind a backlog, and so may the messages that announce the view. So at
//! the timeout this node sends a probe through its stream. A member's acknowledgement of the probe arrives after all
//! its earlier messages: if no mark was among them, the member is late. Until the acknowledgement arrives, the member
//! stays in the view as long as its link makes progress.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::links::body_weight;
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, Phase};
use crate::time::{Time, earlier};

/// The longest time that a member which keeps making progress can delay agreement on a view, as a multiple of
/// `barrier_timeout`.
const MOST_TIMEOUTS: u32 = 120;

/// Any message of at least this many bytes counts as progress by its sender, whose mark (the announcement that it has
/// installed the view) may be queued behind the message.
const BULKY: usize = 16 << 10;

/// The state of the wait for all members to mark the installed view, that is, to announce that they have installed it
/// too.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Barrier {
    /// When this node next checks the members that have not announced that they installed the view.
    pub(super) deadline: Time,
    probe: Option<Probe>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Probe {
    /// The operation number of the probe, which the members acknowledge.
    op: u64,
    /// The members that had not marked the view (announced that they installed it) at the timeout. Only they can be
    /// late: a member that has marked this view and then moves on to the next view is not.
    awaited: BTreeSet<NodeId>,
    /// The time after which a member's progress no longer keeps it in the view.
    until: Time,
}

impl Barrier {
    pub(super) fn until(deadline: Time) -> Self {
        Self { deadline, probe: None }
    }
}

impl Hub {
    /// Handles the timeout for marking the view. Members that have not marked it (announced that they installed it) are
    /// dropped from it until their next hello, unless their marks may still be in transit.
    pub(crate) fn expire_view(&mut self, step: &mut Step<'_>) {
        if self.phase == Phase::Joining || self.view.deadline().is_none_or(|deadline| deadline > step.now) {
            return;
        }
        self.presence.end_founding();
        let next_round = Barrier::until(step.now + self.barrier());
        let probe = core::mem::replace(&mut self.view.barrier, next_round).probe;
        let is_due = |node: &&NodeId| probe.as_ref().is_none_or(|probe| probe.awaited.contains(*node));
        let silent: Vec<NodeId> = self.silent().filter(is_due).cloned().collect();
        let (mut awaited, mut next) = (BTreeSet::new(), None);
        for node in silent {
            let until = self.peers.get(&node).and_then(|peer| self.spared_until(peer, probe.as_ref()));
            if until.is_some_and(|until| until > step.now) {
                next = earlier(next, until);
                awaited.insert(node);
            } else {
                reached!(SilentMemberDropped);
                self.reset_peer(step.now, &node);
                self.send_hello(step, &node, true);
            }
        }
        if let Some(deadline) = next {
            let (op, until) = probe.map_or_else(|| self.send_probe(step.now), |probe| (probe.op, probe.until));
            self.view.barrier = Barrier { deadline, probe: Some(Probe { op, awaited, until }) };
        }
        self.refresh_view(step);
    }

    /// The time until which a member that has not announced the view stays in it without further progress; `None` if
    /// the member is already late.
    fn spared_until(&self, peer: &Peer, probe: Option<&Probe>) -> Option<Time> {
        let until = peer.advanced_at + self.config.barrier_timeout;
        let Some(probe) = probe else { return Some(until) };
        (peer.acked_op() < probe.op).then_some(until.min(probe.until))
    }

    /// Broadcasts the probe: an update that changes nothing, but that members acknowledge. Returns its operation number
    /// and its deadline.
    fn send_probe(&mut self, now: Time) -> (u64, Time) {
        self.outbox.count_op();
        self.outbox.phase(self.phase);
        (self.outbox.op(), now + self.config.barrier_timeout * MOST_TIMEOUTS)
    }

    /// Counts a large message or a handover message as progress by its sender. Such a message is not part of the
    /// sender's stream of updates, but shares the link with that stream and can delay it.
    pub(crate) fn note_progress(&mut self, now: Time, from: &NodeId, body: &HubMessage) {
        // Even a small handover message counts as progress: it may acknowledge chunks of state that are queued on the
        // link ahead of this node's updates.
        let is_progress = || matches!(body, HubMessage::Handover { .. }) || body_weight(body) >= BULKY;
        if !self.view.is_complete()
            && let Some(peer) = self.peers.get_mut(from).filter(|_| is_progress())
        {
            peer.advanced_at = now;
        }
    }

    /// Whether a member's next acknowledgement counts as progress. It does until the member has received the probe.
    pub(crate) fn is_probe_ahead_of(&self, node: &NodeId) -> bool {
        let Some(probe) = &self.view.barrier.probe else { return true };
        self.peers.get(node).and_then(|peer| peer.out.as_ref()).is_some_and(|out| out.received_op() < probe.op)
    }

    /// Moves the next check for late members to now, if `node` is awaited and has acknowledged the probe.
    pub(crate) fn check_probe(&mut self, node: &NodeId, acked_op: u64) {
        let Barrier { deadline, probe } = &mut self.view.barrier;
        if probe.as_ref().is_some_and(|probe| probe.op <= acked_op && probe.awaited.contains(node)) {
            *deadline = Time::ZERO;
        }
    }
}
