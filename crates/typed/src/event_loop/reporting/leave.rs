//! Reports a leave: its threat to a quorum, and the losses of other nodes. The core keeps and logs the account.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::status::LeaveAccount;
use process_hub_core::{Hub, Time};
use tokio::sync::oneshot;

use crate::event_loop::{Caller, Driver};
use crate::layer::Symptom;

const LOSS_FINDING_TTL: Duration = Duration::from_secs(3_600);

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
                crate::log::warn!(hub = %needed.hub, "this leave ends a quorum, and all of the hub's children stop: {needed}");
            }
        }

        self.request(now, request, Caller::Handle(answer));
    }

    /// Reports the account of a node that has left, whose own findings have ended with it.
    pub(crate) fn report_peer_loss(&self, now: Time, hub: &HubId, node: &NodeId, account: &LeaveAccount) {
        let Some(handle) = self.children.hub(hub) else { return };
        crate::log::warn!(%hub, peer = %node, "a node has left with a loss: {account}");

        let message = format!("{node} has left with a loss: {account}");
        let remedy = if account.is_failure() {
            "its last log lines name the cause; keep a node up that takes its children, and give a leave more time \
             than the longest callback, start and transfer need"
        } else {
            "its last log lines name the cause; run an endless task with `attach_task`, and keep a node up that takes \
             its children"
        };
        // Finding `leave_lost` (warning): for an hour after another node has [left](../operate/running.md#the-account-of-a-leave)
        //   with a loss; once for each such node
        let symptom = Symptom::new("leave_lost", node.as_str(), &message, remedy);
        handle.shared().timing.vitals.report(now, LOSS_FINDING_TTL, symptom);
    }

    /// If this is the last node of `hub`, warns of the children that end with it, unless a leave has already counted
    /// them. No leave has counted them if the node was simply shut down, or if they existed but were not running.
    pub(crate) fn warn_if_last(&self, hub: &HubId) {
        let Some(handle) = self.children.hub(hub) else { return };
        let view = &handle.shared().view;
        if self.hubs_with_unplaced.contains(hub) || view.members().len() > 1 {
            return;
        }

        let is_saved = self.saver.is_some();
        // With a store, count only running children: a saved child that is not running loses nothing.
        let all = if is_saved { view.copy_counts().values().sum() } else { view.len() };
        let has_stateless = !handle.shared().stateless_kinds.is_empty();
        let stateless = has_stateless
            .then(|| view.lookups(&[]))
            .into_iter()
            .flat_map(BTreeMap::into_values)
            .filter(|child| {
                child.spec.as_ref().is_some_and(|spec| handle.shared().is_stateless(spec))
                    && !(is_saved && child.placements.is_empty())
            });

        let children = all.saturating_sub(stateless.count());
        if children > 0 {
            let next = if is_saved {
                "; they come back with it, without their state"
            } else {
                ", so they must be started again"
            };
            crate::log::warn!(%hub, children, "children have ended with this node: no other node of the hub stays{next}");
        }
    }
}
