//! Checks that this node can read each new spec: that it knows the kind and can decode the arguments. Otherwise a
//! running child could be stopped for a move to this node, and then fail to start here.

use std::sync::Arc;

use process_hub_core::Time;
use process_hub_core::driver::Input;
use process_hub_core::hook::HookKind;
use process_hub_core::id::HubId;
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;

use crate::driver::Driver;
use crate::shared::Hub;

/// Returns why this node cannot read `spec`, if it cannot. Skips a spec that is already in the read view (the handles'
/// copy of the registry).
pub(super) fn check(hub: &Hub, spec: &Arc<ChildSpec>) -> Option<SmolStr> {
    let shared = hub.shared();
    if shared.view.declared(&spec.id).is_some_and(|(known, _)| Arc::ptr_eq(&known, spec)) {
        return None;
    }
    let reason = shared.kinds.find(&spec.kind).and_then(|kind| kind.check_args(&spec.args)).err()?;
    // Report nothing if there is a `ChildDataAlter` hook handler, because it may still fix the spec.
    (!shared.hooks.wants(HookKind::ChildDataAlter)).then_some(reason)
}

impl Driver {
    /// Reports an unreadable spec to the core, after the current step.
    pub(super) fn cannot_read(&mut self, now: Time, hub: &HubId, spec: &ChildSpec, reason: SmolStr) {
        // Do not warn if the spec requires labels: they are the intended way to keep a child off nodes that lack its
        // kind.
        if spec.requires.is_empty()
            && let Some(times) = self.unreadable.happened(now)
        {
            tracing::warn!(%hub, child = %spec.id, reason = reason.to_string(), times, "this node cannot read a child's spec: the child stays on other nodes, if any can run it");
        }
        self.follow_ups.push_back(Input::Unreadable { hub: hub.clone(), id: spec.id.clone(), reason });
    }
}
