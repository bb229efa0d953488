//! What ends with this node as it leaves: counted, logged, and told to who has asked for the leave.

use std::collections::BTreeMap;

use process_hub_core::driver::Reply;
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::{Hub, LastCopies, Phase, Time};

use crate::driver::Driver;

/// The children of each hub that have ended with this node because no other one takes them.
#[derive(Debug, Default)]
pub(super) struct LeaveLosses(BTreeMap<HubId, Ended>);

#[derive(Debug, Default)]
struct Ended {
    all: u64,
    /// Those among them that other nodes could have gone on with.
    lost: u64,
    /// Whether such nodes stay, and as of when.
    others_stay: (Option<Time>, bool),
    is_logged: bool,
}

impl Driver {
    /// What would end if this node left all its hubs, or one of them. What is saved comes back with it.
    pub(super) fn last_copies(&self, hub: Option<&HubId>) -> Vec<LastCopies> {
        let hubs = self.node.hubs().map(|hub| &hub.config().id).filter(|id| hub.is_none_or(|hub| hub == *id));
        let last = hubs.filter(|_| self.saver.is_none()).filter_map(|hub| self.node.last_copies(hub));
        last.collect()
    }

    /// A child is told to end because no other node takes it over from this one.
    pub(super) fn count_unplaced(&mut self, now: Time, hub: &HubId, id: &ChildId) {
        let Some(core) = self.node.hub(hub).filter(|hub| hub.phase() == Phase::Leaving) else { return };
        let me = &self.node.member().node;
        let runs_elsewhere = core.registry().lookup(id).is_some_and(|row| {
            let mut placements = row.placements.iter();
            placements.any(|placement| placement.pid.node != *me)
        });
        if runs_elsewhere {
            return;
        }
        let ended = self.leave_losses.0.entry(hub.clone()).or_default();
        if ended.others_stay.0 != Some(now) {
            ended.others_stay = (Some(now), !self.node.non_takers(hub).is_empty());
        }
        ended.all += 1;
        ended.lost += u64::from(ended.others_stay.1);
    }

    /// The answer to who has asked for a leave, of one hub or of all: with what other nodes could have gone on with.
    pub(super) fn leave_reply(&mut self, hub: Option<&HubId>, reply: Reply) -> Reply {
        let is_saved = self.saver.is_some();
        for (id, ended) in self.leave_losses.0.iter_mut().filter(|(id, _)| hub.is_none_or(|hub| hub == *id)) {
            if !std::mem::replace(&mut ended.is_logged, true) {
                ended.log(id, is_saved);
            }
        }
        // Those that have yet to end are among those that still run.
        let lost = |id: &HubId| self.leave_losses.0.get(id).filter(|_| !is_saved).map_or(0, |ended| ended.lost);
        match (reply, hub) {
            (Reply::HubLeft(Ok(running)), Some(hub)) => Reply::HubLeft(Ok(running.max(lost(hub)))),
            (Reply::Left(_), _) => {
                let of = |hub: &Hub| lost(&hub.config().id).max(hub.local_len() as u64);
                Reply::Left(self.node.hubs().map(of).sum())
            }
            (other, _) => other,
        }
    }
}

impl Ended {
    fn log(&self, hub: &HubId, is_saved: bool) {
        let (children, lost) = (self.all, self.lost);
        match (lost, is_saved) {
            (0, false) => tracing::info!(%hub, children, "children have ended with this node"),
            (0, true) => tracing::info!(%hub, children, "children have ended with this node, and come back with it"),
            (_, true) => tracing::warn!(
                %hub, children,
                "children have ended with this node: no other one took them; they come back with it, from its data"
            ),
            (_, false) => tracing::error!(
                %hub, children = lost,
                "children have ended with this node for good: other nodes are up, and none took them"
            ),
        }
    }
}
