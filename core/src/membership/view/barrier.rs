//! Drops members that do not mark a view in time (rule V4 in `docs/internals/placement.md`).
//!
//! A mark overtakes users' data in the send queue, but not in the network's buffers. The hub's own lane can have a backlog
//! too, such as the listing of a large registry. So at the timeout this node sends a probe through its stream. A member's
//! acknowledgement of the probe arrives after all its earlier batches: if no mark was among them, the member is late.
//! Until the acknowledgement arrives, the member stays in the view as long as its link makes progress.
//!
//! Dropping a member that answers the probe can only settle who belongs to the hub. While all marks agree on that, the
//! member merely lacks a third member's news. That third member judges their link, and its mark shows the verdict.
//!
//! Busy members notice a loss at very different times, and so mark the same view far apart. Dropping some would give
//! each node another view, and more load. So a large hub stretches the timeout while most members answer slowly.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::config::HubConfig;
use crate::driver::Lane;
use crate::id::NodeId;
use crate::membership::peers::Peers;
use crate::membership::peers::peer::Peer;
use crate::membership::settings::Settings;
use crate::membership::view::View;
use crate::step::outbox::Outbox;
use crate::time::{Time, earlier};
use crate::wire::protocol::{Message, Phase};
use crate::wire::v10::backlog::grace_in_leave;

/// The longest time that a member which keeps making progress can delay agreement on a view, as a multiple of
/// `barrier_timeout`.
const MAX_TIMEOUTS: u32 = 120;

/// How often in one `barrier_timeout` this node looks whether the marks still agree on the roster.
const LOOKS_PER_TIMEOUT: u32 = 10;

/// Each such time in the members' median round trip adds one `barrier_timeout`.
const LAG_PER_EXTRA_TIMEOUT: Duration = Duration::from_millis(200);
/// The most timeouts that slow members add. Membership stretches its timeouts as far.
const MAX_EXTRA_TIMEOUTS: u32 = 7;

/// The factor by which a hold of marks may stretch `barrier_timeout`, while the median round trip is `lag`. A quarter of
/// the result stays below one plain timeout, because the load, and with it the other members' stretch, may end during
/// the hold.
pub(super) fn hold_stretch(lag: Duration) -> u32 {
    let extra = u32::try_from(lag.as_micros() / LAG_PER_EXTRA_TIMEOUT.as_micros()).unwrap_or(u32::MAX);
    1 + extra.min(2)
}

/// Whether its sender's mark may lie behind this message, which therefore counts as progress.
pub(crate) fn delays_marks(message: &Message) -> bool {
    const LARGE_BYTES: usize = 16 << 10;

    match message.lane() {
        Lane::Probe => false,
        // This hub's batches count anyway. The size stands for listings, and for the streams of other hubs.
        Lane::Hub => message.weight() >= LARGE_BYTES,
        Lane::State | Lane::Mail => true,
    }
}

/// The state of the wait for all members to mark the installed view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Barrier {
    /// When this node next checks the members that have not announced that they installed the view.
    pub(super) deadline: Time,
    /// How many timeouts were added for slow members.
    extra_timeouts: u32,
    probe: Option<Probe>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Probe {
    /// The operation number of the probe, which the members acknowledge.
    op: u64,
    /// The members that had not marked the view at the timeout. Only they can be late: a member that has marked this
    /// view and then moves on to the next view is not.
    awaited: BTreeSet<NodeId>,
    sent_at: Time,
}

impl Probe {
    /// The time after which nothing keeps a member in the view.
    fn until(&self, config: &HubConfig) -> Time {
        self.sent_at + config.barrier_timeout * MAX_TIMEOUTS
    }
}

impl Barrier {
    pub(super) fn until(deadline: Time) -> Self {
        Self { deadline, extra_timeouts: 0, probe: None }
    }
}

/// The members whose marks are overdue, but may be in transit.
pub(crate) struct OverdueMarks {
    awaited: BTreeSet<NodeId>,
    deadline: Time,
    probe: Option<Probe>,
}

/// The time until which a member that has not announced the view stays in it without further progress; `None` if
/// the member has answered the probe.
fn grace_until(config: &HubConfig, peer: &Peer, probe: Option<&Probe>) -> Option<Time> {
    let until = peer.channel.barrier_progress_at() + config.barrier_timeout;
    let Some(probe) = probe else { return Some(until) };
    (peer.acked_op() < probe.op).then_some(until.min(probe.until(config)))
}

/// When to look again at a member that may lack a third member's news; `None` if it owes this node an
/// acknowledgement: of an earlier batch, or for a whole timeout of the probe.
fn next_look(now: Time, config: &HubConfig, peer: &Peer, probe: Option<&Probe>) -> Option<Time> {
    let soon = now + config.barrier_timeout / LOOKS_PER_TIMEOUT;
    let Some(probe) = probe else {
        return peer.channel.outbound().is_some_and(|out| out.has_caught_up()).then_some(soon);
    };
    let may_answer = peer.acked_op() >= probe.op || now < probe.sent_at + config.barrier_timeout;
    may_answer.then_some(soon.min(probe.until(config)))
}

impl View {
    /// Whether the hub has a third member, and the last marks of all members name this view's roster.
    fn is_roster_agreed(&self, peers: &Peers) -> bool {
        let roster_of = |node| Some(peers.get(node)?.channel.inbound().mark()?.roster);
        let mut others = self.members.keys().filter(|node| **node != self.me);
        self.members.len() > 2 && others.all(|node| roster_of(node) == Some(self.roster))
    }

    /// Waits another timeout for the marks if the members are slow. Returns whether it does.
    pub(crate) fn stretch_barrier(&mut self, now: Time, config: &HubConfig, peers: &Peers) -> bool {
        let Barrier { deadline, extra_timeouts, probe } = &mut self.barrier;
        let is_slow = peers.common_lag(config, now) >= LAG_PER_EXTRA_TIMEOUT * (*extra_timeouts + 1);
        let stretches = is_slow && probe.is_none() && *extra_timeouts < MAX_EXTRA_TIMEOUTS;
        if stretches {
            *deadline = now + config.barrier_timeout;
            *extra_timeouts += 1;
        }

        stretches
    }

    /// Divides the members that have not marked the view in time into those to drop and those to wait for.
    pub(crate) fn split_late_members(
        &mut self,
        now: Time,
        config: &HubConfig,
        peers: &Peers,
        settings: &Settings,
        protocol: u16,
        next_round: Time,
    ) -> (Vec<NodeId>, Option<OverdueMarks>) {
        let probe = core::mem::replace(&mut self.barrier, Barrier::until(next_round)).probe;
        let is_due = |node: &&NodeId| probe.as_ref().is_none_or(|probe| probe.awaited.contains(*node));
        let is_roster_agreed = self.is_roster_agreed(peers);
        let has_leaver = self.members.values().any(|seat| seat.phase == Phase::Leaving);
        let probed_at = probe.as_ref().map_or(now, |probe| probe.sent_at);

        let mut late = Vec::new();
        let mut awaited = BTreeSet::new();
        let mut next = None;
        for node in self.awaited_members(peers, settings).filter(is_due).cloned() {
            let until = peers.get(&node).and_then(|peer| {
                let has_answered = probe.as_ref().is_some_and(|probe| peer.acked_op() >= probe.op);
                let for_news = if is_roster_agreed && peer.mark_of(self).is_none() {
                    next_look(now, config, peer, probe.as_ref())
                } else if has_leaver {
                    grace_in_leave(protocol, has_answered, config.barrier_timeout).map(|grace| probed_at + grace)
                } else {
                    None
                };
                grace_until(config, peer, probe.as_ref()).max(for_news)
            });
            if until.is_some_and(|until| until > now) {
                next = earlier(next, until);
                awaited.insert(node);
            } else {
                late.push(node);
            }
        }

        (late, next.map(|deadline| OverdueMarks { awaited, deadline, probe }))
    }

    /// Waits longer for these members. The first time, broadcasts the probe.
    pub(crate) fn await_overdue_marks(
        &mut self,
        now: Time,
        phase: Phase,
        outbox: &mut Outbox,
        OverdueMarks { awaited, deadline, probe }: OverdueMarks,
    ) {
        let (op, sent_at) = probe.map_or_else(|| (outbox.probe(phase), now), |probe| (probe.op, probe.sent_at));
        self.barrier = Barrier { deadline, extra_timeouts: 0, probe: Some(Probe { op, awaited, sent_at }) };
    }

    /// Whether a member's next acknowledgement counts as progress. It does until the member has received the probe.
    pub(crate) fn is_probe_ahead_of(&self, peer: &Peer) -> bool {
        let Some(probe) = &self.barrier.probe else { return true };
        peer.channel.outbound().is_some_and(|out| out.received_op() < probe.op)
    }

    /// Moves the next check for late members to now, if `node` is awaited and has acknowledged the probe.
    pub(crate) fn check_probe(&mut self, node: &NodeId, acked_op: u64) {
        let Barrier { deadline, probe, .. } = &mut self.barrier;
        // An acknowledgement from before the probe does not show that the mark is missing.
        if probe
            .as_ref()
            .is_some_and(|probe| probe.op <= acked_op && probe.awaited.contains(node))
        {
            *deadline = Time::ZERO;
        }
    }
}
