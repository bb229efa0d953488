//! Sends some casts in bundles, as a driver with credit does. The oracles see a plain cast that waits for room.

use std::collections::BTreeMap;

use process_hub_core::driver::{Effect, Effects, Input, Queued, Reply, Request};
use process_hub_core::id::{ChildId, HubId, RequestId};
use process_hub_core::request::Target;
use process_hub_core::{Node, Time};

/// One cast in this many goes in a bundle. The others still hold their senders back.
const BUNDLED_ONE_IN: u64 = 3;

/// One node's open bundles.
#[derive(Debug, Default)]
pub(crate) struct Bundles {
    /// Each bundle's child, its deadline, and the request that replaces it after a refusal.
    open: BTreeMap<RequestId, (ChildId, Time, Request)>,
}

impl Bundles {
    /// The inputs that replace a cast; `None` if it stays as it is.
    pub(super) fn replace(&mut self, node: &Node, ours: &HubId, now: Time, input: &Input) -> Option<[Input; 2]> {
        let Input::Request { id, request: request @ Request::Send { hub, to, payload, options } } = input else {
            return None;
        };
        let is_chosen = hub == ours && id.0.is_multiple_of(BUNDLED_ONE_IN);
        let (Target::Child(child), true) = (to, is_chosen && options.waits_for_room && !options.is_call) else {
            return None;
        };

        let kind = node.hub(hub)?.registry().lookup(child)?.spec?.kind.clone();
        let casts = vec![Queued::new(None, payload.clone(), options.trace.clone())];
        let bundle = Request::Bundle { hub: hub.clone(), id: child.clone(), kind, casts, timeout: options.timeout };

        self.open.insert(*id, (child.clone(), now + options.timeout, request.clone()));
        Some([self.owed(hub, child), Input::Request { id: *id, request: bundle }])
    }

    /// Takes the refusals of bundles out of `effects`, and returns the inputs that follow from all their answers.
    pub(super) fn follow_up(&mut self, hub: &HubId, now: Time, effects: &mut Effects) -> Vec<Input> {
        let mut inputs = Vec::new();
        if self.open.is_empty() {
            return inputs;
        }

        for effect in std::mem::take(effects) {
            if let Effect::Reply { id, reply } = &effect
                && let Some((child, deadline, mut request)) = self.open.remove(id)
            {
                let is_refused = matches!(reply, Reply::Cast(Err(error)) if !error.may_have_been_handled());
                if is_refused && let Request::Send { options, .. } = &mut request {
                    options.timeout = deadline.since(now);
                    inputs.push(Input::Request { id: *id, request });
                }

                inputs.push(self.owed(hub, &child));
                if is_refused {
                    continue;
                }
            }
            effects.push(effect);
        }
        inputs
    }

    fn owed(&self, hub: &HubId, child: &ChildId) -> Input {
        let count = self.open.values().filter(|(of, ..)| of == child).count() as u64;
        Input::CastsOwed { hub: hub.clone(), id: child.clone(), count }
    }
}
