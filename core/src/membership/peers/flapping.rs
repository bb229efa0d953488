//! Keeps a node that crashes again and again out of the view for a while. Under leases each of its crashes would take
//! its children down for a whole fence (the wait for its lease to expire), so they are better off where they are.
//!
//! The members count the crashes, since the node may have no disk. They ask it to back off when it asks for the
//! registry, which it does before it joins. No guarantee depends on this, so a lost message does no harm.

use core::time::Duration;

use crate::config::limits;
use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Peers, Presence, Topology};
use crate::quorum::Quorum;
use crate::step::Step;
use crate::time::{Time, earlier};
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{HubMessage, Phase};

/// The longest back-off, in fences.
const MAX_BACK_OFF_FENCES: u32 = 4;

/// After this many fences without a further crash, a node's crashes are forgotten.
const CRASH_EXPIRY_FENCES: u32 = 2 * MAX_BACK_OFF_FENCES;

/// How long a node that backs off may take to meet all members. Until then it does not judge whether they need it.
const DISCOVERY_TIME: Duration = Duration::from_secs(1);

/// The recent crashes of other nodes, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Crashes(SmallMap<NodeId, CrashStreak>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct CrashStreak {
    count: u32,
    /// The process that was lost last. Losing it again is a fault of the network, and no crash.
    process: Boot,
    expires_at: Time,
}

impl Crashes {
    fn record(&mut self, now: Time, fence: Duration, node: &NodeId, process: Boot) {
        self.0.retain(|_, streak| streak.expires_at > now);
        let count = self
            .0
            .remove(node)
            .map_or(1, |last| last.count.saturating_add(u32::from(last.process != process)));
        if self.0.len() < limits::MEMBERS {
            self.0
                .insert(node.clone(), CrashStreak { count, process, expires_at: now + fence * CRASH_EXPIRY_FENCES });
        }
    }

    /// The back-off of a process that came up at `since`, in fences. One crash costs none.
    fn back_off(&self, node: &NodeId, process: Boot, since: Time) -> u32 {
        let streak = self
            .0
            .get(node)
            .filter(|streak| streak.process != process && streak.expires_at > since);
        match streak.map_or(0, |streak| streak.count) {
            0 | 1 => 0,
            2 => MAX_BACK_OFF_FENCES / 2,
            _ => MAX_BACK_OFF_FENCES,
        }
    }
}

/// This node's own back-off. A process has at most one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum BackOff {
    #[default]
    NotAsked,
    Running {
        discovers_until: Option<Time>,
        until: Time,
    },
    Over,
}

impl BackOff {
    pub(super) fn deadline(self) -> Option<Time> {
        if let Self::Running { discovers_until, until } = self {
            earlier(discovers_until, Some(until))
        } else {
            None
        }
    }

    /// Whether this node must still wait. It waits only while the ready members make a quorum without it.
    pub(super) fn must_wait(&mut self, now: Time, peers: &Peers, quorum: &Quorum) -> bool {
        let Self::Running { discovers_until, until } = self else { return false };
        discovers_until.take_if(|at| *at <= now);

        let ready = peers.values().filter(|peer| peer.phase() == Some(Phase::Ready)).count();
        if *until <= now || quorum.votes_needed().is_none() || (discovers_until.is_none() && !quorum.holds_with(ready))
        {
            *self = Self::Over;
        }

        *self != Self::Over
    }
}

impl Presence {
    /// Counts the loss of a peer as a crash. An orderly leave ends its streak instead.
    pub(crate) fn count_crash(&mut self, now: Time, quorum: &Quorum, peer: &Peer) {
        match peer.phase().filter(|_| quorum.votes_needed().is_some()) {
            Some(Phase::Leaving) => drop(self.crashes.0.remove(&peer.member.node)),
            Some(_) => self
                .crashes
                .record(now, quorum.fence_duration(), &peer.member.node, peer.pid_boot),
            None => {}
        }
    }

    /// Asks a joining peer to back off, if it has crashed repeatedly and the hub serves without it.
    pub(crate) fn ask_to_back_off(&self, step: &mut Step<'_>, topology: &Topology, quorum: &Quorum, to: &Member) {
        let Some(peer) = topology.peers.of(to).filter(|peer| peer.phase() == Some(Phase::Joining)) else { return };
        let until = peer.since + quorum.fence_duration() * self.crashes.back_off(&to.node, peer.pid_boot, peer.since);
        if until > step.now && !quorum.is_locked() {
            let span = until.since(step.now);
            step.send(to, HubMessage::BackOff { span });
        }
    }

    /// Handles a member's request to stay out of the view for `span`.
    pub(crate) fn back_off(&mut self, now: Time, phase: Phase, quorum: &Quorum, span: Duration) {
        if phase == Phase::Joining && self.back_off == BackOff::NotAsked {
            let until = now + span.min(quorum.fence_duration() * MAX_BACK_OFF_FENCES);
            self.back_off = BackOff::Running { discovers_until: Some(now + DISCOVERY_TIME), until };
        }
    }
}
