//! The other members of a hub: their compatibility, their phases, and their joining and leaving.

mod compact;
mod datagram;
pub(crate) mod departure;
mod flapping;
pub(crate) mod forget;
mod hello;
pub(crate) mod incarnations;
mod join;
mod leave;
mod lone_starts;
pub(crate) mod peer;
pub(crate) mod readiness;
mod table;
pub(crate) mod takeover;
mod topology;

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::saved::SavedPart;
use crate::time::Time;
use crate::wire::protocol::Phase;
use incarnations::{Incarnation, Incarnations};
pub(crate) use table::Peers;
pub(crate) use topology::Topology;

/// How long a joining node looks for a member that has the hub's list of children. A node that an operator has marked
/// as forgotten looks equally long for a member that still accepts it.
const SEARCH_TIMEOUT: Duration = crate::driver::SearchEvent::PERIOD;

/// This node's presence in a hub, from joining to leaving.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Presence {
    pid_boot: Boot,
    start_boot: Boot,
    incarnations: Incarnations,
    /// A later boot of this node's name, which another member or a saved state has reported. The node must raise its
    /// own boot above that number.
    boot_to_exceed: Option<Boot>,
    /// The members that report this incarnation as forgotten by an operator. `forgotten_at` is the time of the first
    /// report.
    forgotten_by: BTreeSet<NodeId>,
    forgotten_at: Time,
    /// The first and the last time of a series of hellos from members that this node has forgotten, and that have
    /// forgotten this node.
    standoff: Option<(Time, Time)>,
    /// Whether this node has withdrawn from the hub because most members report that an operator has forgotten it.
    has_withdrawn: bool,
    /// The node was asked to leave, but defers that while a joiner needs it.
    leave_deferred: bool,
    /// Whether this leaving node stays a member and accepts requests, because its service still uses it.
    lingers: bool,
    departure: departure::Departure,
    /// A member that was not leaving was lost after this node began to leave. It may come back.
    lost_peer_while_leaving: bool,
    /// While joining: when the node stops looking for an established member.
    searches_until: Option<Time>,
    /// The reason, if any, why this node must not conclude from a fruitless search that it is the hub's first member.
    founding_obstacle: Option<readiness::NotReady>,
    /// When the node stops waiting for other nodes after a restore from disk. The wait ends early if a member that has
    /// already joined appears, or if all nodes that the saved states mention are back.
    restore_grace_until: Option<Time>,
    /// The number of the change that announces this node as ready; `u64::MAX` until then.
    ready_op: u64,
    /// The node became ready when all its peers were joining, so they may have become ready at the same time.
    is_founding: bool,
    /// The time from which the node may have started children.
    acts_since: Option<Time>,
    was_ready: readiness::WasReady,
    peer_contact: lone_starts::PeerContact,
    crashes: flapping::Crashes,
    back_off: flapping::BackOff,
}

impl Presence {
    /// Creates the initial state. With `alone` the node does not search for others; with `is_ready` it skips joining.
    pub(crate) fn new(me: &Member, alone: bool, is_ready: bool, now: Time) -> Self {
        let mut incarnations = Incarnations::default();
        incarnations.record(&me.node, Incarnation { boot: me.boot, start_boot: me.boot, forgotten: false });
        Self {
            pid_boot: me.boot,
            start_boot: me.boot,
            incarnations,
            boot_to_exceed: None,
            forgotten_by: BTreeSet::new(),
            forgotten_at: now,
            standoff: None,
            has_withdrawn: false,
            leave_deferred: false,
            lingers: false,
            departure: departure::Departure::default(),
            lost_peer_while_leaving: false,
            searches_until: (!alone).then(|| now + SEARCH_TIMEOUT),
            founding_obstacle: None,
            restore_grace_until: None,
            ready_op: if is_ready { 0 } else { u64::MAX },
            is_founding: false,
            acts_since: None,
            was_ready: readiness::WasReady::default(),
            peer_contact: lone_starts::PeerContact::AloneSince(now),
            crashes: flapping::Crashes::default(),
            back_off: flapping::BackOff::default(),
        }
    }

    /// The boot that this process started with. Its pids and fencing tokens keep that number, even if the node later
    /// raises its boot.
    pub(crate) fn pid_boot(&self) -> Boot {
        self.pid_boot
    }

    /// The boot in the ids of the child starts that this node issues. It differs from `pid_boot` if other nodes had
    /// already compacted that boot as a past incarnation.
    pub(crate) fn start_boot(&self) -> Boot {
        self.start_boot
    }

    /// The newest incarnation of each name that has taken part.
    pub(crate) fn incarnations(&self) -> &Incarnations {
        &self.incarnations
    }

    pub(crate) fn take_boot_to_exceed(&mut self) -> Option<Boot> {
        self.boot_to_exceed.take()
    }

    /// Whether `peer` knows that this node takes part, either from this node's first hello or because it has
    /// acknowledged the change to `Ready`.
    pub(crate) fn is_known_to(&self, peer: &peer::Peer) -> bool {
        self.acts_since.is_some_and(|since| peer.since > since) || peer.acked_op() >= self.ready_op
    }

    pub(crate) fn has_withdrawn(&self) -> bool {
        self.has_withdrawn
    }

    /// Records the identity that this node has after raising its boot.
    pub(crate) fn boot_raised(&mut self, me: &Member) {
        self.incarnations
            .record(&me.node, Incarnation { boot: me.boot, start_boot: self.start_boot, forgotten: false });
        self.forgotten_by.clear();
        self.standoff = None;
    }

    pub(crate) fn peer_dropped(&mut self, phase: Phase, peers: &mut Peers, peer: &Peer) {
        self.lost_peer_while_leaving |= phase == Phase::Leaving && peer.phase() != Some(Phase::Leaving);
        self.forgotten_by.remove(&peer.member.node);
        if peer.takes_part() {
            self.forget_lone_instances(peers);
        }
    }

    /// Makes this node raise its boot above those that a saved part has for its name.
    pub(crate) fn exceed_saved_boots(&mut self, me: &Member, part: &SavedPart) {
        // If a saved boot of this node is not below the current boot, the clock was set back. Check the saved list of
        // incarnations too: the boot may have been raised above the one in `part.by`.
        let saved_members = part.context.names.iter().map(|listed| &listed.member).chain([&part.by]);
        let earlier = saved_members
            .filter(|by| by.node == me.node && by.boot <= Boot::MAX)
            .map(|by| by.boot)
            .max();
        reached!(DiskFromLaterBoot, if earlier >= Some(me.boot));
        self.boot_to_exceed = self.boot_to_exceed.max(earlier.filter(|boot| *boot >= me.boot));
    }
}
