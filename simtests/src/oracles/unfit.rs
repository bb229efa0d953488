//! Finds the children that a host cannot run. Their owners may change while the members stay the same.

use std::collections::BTreeMap;

use process_hub_core::driver::{ChildEvent, ExitReason, Input, Request};
use process_hub_core::id::ChildId;

use super::seen::Seen;
use super::truth::Truth;
use crate::base::HostId;

#[derive(Debug, Default)]
pub(super) struct Unfit {
    /// The failures after which the hubs move a child, if they do.
    max_failures: Option<u32>,
    failures: BTreeMap<(HostId, ChildId), u32>,
}

impl Unfit {
    /// The child that this event shows to be such a child. Needs the requests, child events and other inputs.
    pub(super) fn see(&mut self, seen: &Seen<'_>, truth: &Truth) -> Option<ChildId> {
        let Seen::Input { host, input } = *seen else { return None };
        match input {
            Input::Unreadable { id, .. } | Input::CannotRun { id, .. } => Some(id.clone()),
            Input::Request { request: Request::OpenHub(_, options), .. } => {
                self.max_failures = options.move_after_failures.values().copied().min();
                None
            }
            Input::Child {
                sequence,
                event: ChildEvent::StartFailed { .. } | ChildEvent::Exited { reason: ExitReason::Error(_) },
                ..
            } => {
                let limit = self.max_failures?;
                let instance = truth.instance(host, *sequence)?;
                let failures = self.failures.entry((host, instance.id.clone())).or_default();
                *failures += u32::from(instance.stop_reason.is_none());
                (*failures >= limit).then(|| instance.id.clone())
            }
            _ => None,
        }
    }
}
