//! The watched node's side of monitors: why its instances have ended, and which members want to know.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::recent::RecentReasons;
use crate::config::limits;
use crate::driver::{ExitReason, StopReason};
use crate::id::{Boot, ChildId, NodeId};
use crate::membership::peers::peer::Peer;
use crate::monitor::EndReason;
use crate::site::Site;
use crate::site::supervision::{Supervisor, describe_exit};
use crate::step::Step;
use crate::time::Time;
use crate::util::uncompared::Uncompared;
use crate::wire::protocol::HubMessage;

/// The most reasons that wait to be sent. Further questions are dropped, and their senders repeat them.
const MAX_UNSENT_REASONS: usize = 16 * limits::BATCH;

/// All tables name an instance by its sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct EndReasons {
    /// The peers that have asked about each running instance.
    watchers: BTreeMap<u64, Vec<NodeId>>,
    /// The instances that are stopping because they were idle.
    stopping_as_idle: BTreeSet<u64>,
    /// Whether an idle removal has caused a warning since the last loss of a member.
    has_warned_of_idle: bool,
    unsent: BTreeMap<(NodeId, u64), EndReason>,
    recent: Uncompared<RecentReasons>,
}

impl EndReasons {
    pub(crate) fn deadline(&self) -> Option<Time> {
        (!self.unsent.is_empty()).then_some(Time::ZERO)
    }

    /// Why an instance has ended; `None` while the instance runs.
    pub(super) fn reason(&self, supervisor: &Supervisor, sequence: u64) -> Option<EndReason> {
        let has_ended = supervisor.get(sequence).is_none_or(|local| local.is_placeholder());
        has_ended.then(|| self.recent.0.get(sequence))
    }

    /// Records an idle removal, and warns if a lost member may serve another copy. To refuse all removals would let idle
    /// children pile up after each crash.
    pub(crate) fn note_idle_removal(&mut self, site: &Site, child: &ChildId, sequence: u64) {
        self.stopping_as_idle.insert(sequence);
        if !self.has_warned_of_idle
            && !site.quorum().is_leased()
            && let Some(lost) = site.quorum().lost_members().pop()
        {
            self.has_warned_of_idle = true;
            crate::util::log::warn!(
                hub = %site.config().id, child = %child, lost = %lost.node,
                "idle children are removed while a member is lost, so busy copies behind a partition will stop when \
                 the sides meet: give the hub a majority quorum, or forget the member if it is gone for good"
            );
        }
    }

    pub(crate) fn member_down(&mut self) {
        self.has_warned_of_idle = false;
    }

    /// Records the end of an instance, and returns the reason. `stop` is the order that has caused the end, if any.
    pub(crate) fn record(&mut self, sequence: u64, stop: Option<StopReason>, exit: &ExitReason) -> EndReason {
        let was_idle = self.stopping_as_idle.remove(&sequence);
        let reason = match (stop, exit) {
            (_, ExitReason::Error(_)) | (None, ExitReason::Killed) => EndReason::Failed(describe_exit(exit)),
            _ if was_idle => EndReason::Idle,
            (None, _) => EndReason::Finished,
            (Some(StopReason::Stopped | StopReason::RolledBack), _) => EndReason::Stopped,
            (Some(StopReason::Moved), _) => EndReason::Moved,
            (Some(StopReason::Superseded | StopReason::NotNeeded), _) => EndReason::Superseded,
            (Some(StopReason::Locked), _) => EndReason::Locked,
            (Some(StopReason::Leaving), _) => EndReason::Left,
        };

        for watcher in self.watchers.remove(&sequence).unwrap_or_default() {
            self.unsent.insert((watcher, sequence), reason.clone());
        }
        self.recent.0.insert(sequence, &reason);
        reason
    }

    /// Queues a reason for each peer that runs the hub.
    pub(super) fn tell_all(&mut self, site: &Site, sequence: u64, reason: &EndReason) {
        for node in site.peers.names(Peer::has_sent_hello) {
            self.unsent.insert((node, sequence), reason.clone());
        }
    }

    /// Handles a [`HubMessage::Watch`].
    pub(crate) fn watch_arrived(&mut self, site: &Site, from: &NodeId, boot: Boot, sequences: &[u64]) {
        if boot != site.presence().pid_boot() {
            return;
        }

        for &sequence in sequences {
            match self.reason(&site.supervisor, sequence) {
                None => {
                    let watchers = self.watchers.entry(sequence).or_default();
                    watchers.retain(|node| node != from && site.peers.get(node).is_some());
                    watchers.push(from.clone());
                }
                Some(_) if self.unsent.len() >= MAX_UNSENT_REASONS => {}
                Some(reason) => _ = self.unsent.entry((from.clone(), sequence)).or_insert(reason),
            }
        }
    }

    /// Sends up to `most` reasons. A member that misses a reason asks again.
    pub(crate) fn send(&mut self, step: &mut Step<'_>, site: &Site, most: usize) {
        let boot = site.presence().pid_boot();
        let due: Vec<_> = core::iter::from_fn(|| self.unsent.pop_first()).take(most).collect();
        let parts = due
            .chunk_by(|(a, _), (b, _)| a.0 == b.0)
            .flat_map(|of_node| of_node.chunks(limits::FEW));
        for part in parts {
            let ((node, _), _) = &part[0];
            if let Some(peer) = site.peers.get(node) {
                let ends = part.iter().map(|((_, sequence), reason)| (*sequence, reason.clone())).collect();
                step.send(&peer.member, HubMessage::Ended { boot, ends });
            }
        }
    }
}
