//! Counts and logs the children that end because this node leaves, and reports them to the caller of the leave.

use std::collections::BTreeMap;

use litemap::LiteMap;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::{Hub, LastCopies, Phase, Time};
use tokio::sync::oneshot;

use crate::event_loop::{Caller, Driver};

const LOG: &str = "process_hub::driver::leave";

/// Per hub, the children that ended with this node because no other node took them over.
#[derive(Debug, Default)]
pub(crate) struct LeaveLosses(LiteMap<HubId, EndedChildren>);

#[derive(Debug, Default)]
struct EndedChildren {
    total: u64,
    /// How many of `total` ended although other nodes stay up.
    lost: u64,
    /// Whether other nodes stay up, as of `checked_at`.
    others_stay: bool,
    checked_at: Option<Time>,
    is_logged: bool,
}

impl Driver {
    /// Passes a request to leave to the core. If the leave is forced, logs a warning for each hub that will lose its
    /// quorum.
    pub(crate) fn leave(&mut self, now: Time, request: Request, answer: oneshot::Sender<Reply>) {
        let hub = match &request {
            Request::LeaveHub { hub, .. } | Request::TryLeave { hub: Some(hub), .. } => Some(hub.clone()),
            _ => None,
        };
        if !matches!(request, Request::TryLeave { .. }) {
            let hubs = self
                .node
                .hubs()
                .filter(|core| hub.as_ref().is_none_or(|hub| *hub == core.config().id));
            for needed in hubs.filter_map(Hub::needed_for_quorum) {
                tracing::warn!(target: LOG, hub = %needed.hub, "this leave ends a quorum, and all of the hub's children stop: {needed}");
            }
        }

        let caller = match hub {
            Some(hub) => Caller::LeaveHub(hub, answer),
            None => Caller::Handle(answer),
        };
        self.request(now, request, caller);
    }

    /// The children that would end if this node left.
    pub(crate) fn last_copies(&self) -> Vec<LastCopies> {
        self.node
            .hubs()
            .filter_map(|hub| self.node.last_copies(&hub.config().id))
            .collect()
    }

    /// Counts a child that is stopped because this node leaves and no other node takes it over.
    pub(crate) fn count_unplaced(&mut self, now: Time, hub: &HubId, id: &ChildId) {
        let Some(core) = self.node.hub(hub).filter(|hub| hub.phase() == Phase::Leaving) else { return };
        let me = &self.node.member().node;
        let loses_nothing = core.registry().lookup(id).is_some_and(|row| {
            let is_stateless = row
                .spec
                .as_ref()
                .zip(self.children.hub(hub))
                .is_some_and(|(spec, hub)| hub.shared().is_stateless(spec));
            is_stateless || row.placements.iter().any(|placement| placement.pid.node != *me)
        });

        if loses_nothing {
            return;
        }

        let ended = self.leave_losses.0.entry(hub.clone()).or_default();
        if ended.checked_at != Some(now) {
            ended.others_stay = !self.node.non_takers(hub).is_empty();
            ended.checked_at = Some(now);
        }
        ended.total += 1;
        ended.lost += u64::from(ended.others_stay);
    }

    /// If this is the last node of `hub`, warns of the children that end with it, unless a leave has already counted
    /// them. No leave has counted them if the node was simply shut down, or if they existed but were not running.
    pub(crate) fn warn_if_last(&self, hub: &HubId) {
        let Some(handle) = self.children.hub(hub) else { return };
        let view = &handle.shared().view;
        if self.leave_losses.0.contains_key(hub) || view.members().len() > 1 {
            return;
        }

        let is_saved = self.saver.is_some();
        // With a store, count only running children: a saved child that is not running loses nothing.
        let all = if is_saved { view.copy_counts().values().sum() } else { view.len() };
        let has_stateless = !handle.shared().stateless_kinds.is_empty();
        let stateless = has_stateless
            .then(|| view.dump())
            .into_iter()
            .flat_map(BTreeMap::into_values)
            .filter(|child| {
                child.spec.as_ref().is_some_and(|spec| handle.shared().is_stateless(spec))
                    && !(is_saved && child.placements.is_empty())
            });

        let all = all.saturating_sub(stateless.count());
        if all > 0 {
            EndedChildren { total: all as u64, ..EndedChildren::default() }.log(hub, is_saved);
        }
    }

    /// Adds the number of lost children to the reply to a leave of `hub`, or of all hubs. Logs that number once.
    pub(crate) fn leave_reply(&mut self, hub: Option<&HubId>, reply: Reply) -> Reply {
        let is_saved = self.saver.is_some();
        let losses = self
            .leave_losses
            .0
            .iter_mut()
            .filter(|(id, _)| hub.is_none_or(|hub| hub == *id));
        for (id, ended) in losses {
            if !std::mem::replace(&mut ended.is_logged, true) {
                ended.log(id, is_saved);
            }
        }

        // Lost children that are still stopping also count as running, so take the maximum below, not the sum.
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

impl EndedChildren {
    fn log(&self, hub: &HubId, is_saved: bool) {
        let children = self.total;
        let lost = self.lost;
        match (lost, is_saved) {
            (0, false) => tracing::warn!(
                target: LOG,
                %hub, children,
                "children have ended with this node: no other node of the hub stays, so they must be started again"
            ),
            (0, true) => tracing::warn!(
                target: LOG,
                %hub, children,
                "children have ended with this node: no other node of the hub stays; they come back with it, without their state"
            ),
            (_, true) => tracing::warn!(
                target: LOG,
                %hub, children,
                "children have ended with this node: no other one took them; they come back with it, without their state"
            ),
            (_, false) => tracing::error!(
                target: LOG,
                %hub, children = lost,
                "children have ended with this node for good: other nodes are up, and none took them"
            ),
        }
    }
}
