//! Checks that this node can run each new spec: that it knows the kind, can decode the arguments, and meets the kind's
//! precondition. Otherwise a running child could be stopped for a move to this node, and then fail to start here.

use process_hub_core::Time;
use process_hub_core::driver::Input;
use process_hub_core::hook::HookKind;
use process_hub_core::id::HubId;
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;

use crate::event_loop::Driver;
use crate::shared::Hub;

/// Why this node cannot run a spec.
pub(crate) enum Unfit {
    Unreadable(SmolStr),
    Precondition(SmolStr),
}

/// Returns why this node cannot run `spec`, if it cannot.
pub(crate) fn check(hub: &Hub, spec: &ChildSpec) -> Option<Unfit> {
    let shared = hub.shared();
    let kind = shared.kinds.find(&spec.kind, &hub.member().node);
    let unfit = match kind.and_then(|kind| kind.check_args(&spec.args)) {
        Err(reason) => Unfit::Unreadable(reason),
        Ok(()) => Unfit::Precondition(shared.health.check(spec).err()?),
    };
    // Report nothing if there is a `ChildDataAlter` hook handler, because it may still fix the spec.
    (!shared.hooks.has_handlers(HookKind::ChildDataAlter)).then_some(unfit)
}

impl Driver {
    /// Reports such a spec to the core, after the current step.
    pub(crate) fn cannot_run(&mut self, now: Time, hub: &HubId, spec: &ChildSpec, unfit: Unfit) {
        let reason = match unfit {
            Unfit::Unreadable(reason) => reason,
            Unfit::Precondition(reason) => {
                return self
                    .follow_ups
                    .push_back(Input::CannotRun { hub: hub.clone(), id: spec.id.clone(), reason });
            }
        };

        // Do not warn if the spec requires labels: they are the intended way to keep a child off nodes that lack its
        // kind.
        if spec.requires.is_empty()
            && let Some(times) = self.unreadable_spec_backoff.happened(now)
        {
            crate::log::warn!(%hub, child = %spec.id, reason = reason.to_string(), times, "this node cannot read a child's spec: the child stays on other nodes, if any can run it");
        }

        self.follow_ups
            .push_back(Input::Unreadable { hub: hub.clone(), id: spec.id.clone(), reason });
    }
}
