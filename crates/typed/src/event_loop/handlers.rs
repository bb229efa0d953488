//! Connects the core with the hook handlers that it waits for: those that alter specs, and those that run before their
//! action.

use std::sync::Arc;

use process_hub_core::Time;
use process_hub_core::driver::Input;
use process_hub_core::hook::{HookEvent, HookKind, TopologyChange};
use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::spec::ChildSpec;

use crate::child::StartCause;
use crate::event_loop::Driver;
use crate::shared::Hub;
use crate::shared::error::Closed;
use crate::shared::hooks::{Change, HandlerTimeouts, HookError, NewInstance, discard};

/// The core's knowledge of a hub's handlers. The default is that of a new hub.
#[derive(Clone, Copy, Default)]
pub(super) struct AwaitedHandlers {
    /// Whether starts wait, for handlers of either sort.
    holds_starts: bool,
    limits: HandlerTimeouts,
}

impl AwaitedHandlers {
    fn of(hub: &Hub) -> Self {
        let hooks = &hub.shared().hooks;
        let limits = HandlerTimeouts::of(hooks);
        Self {
            holds_starts: hooks.has_handlers(HookKind::ChildDataAlter) || !limits.for_starts().is_zero(),
            limits,
        }
    }
}

impl Driver {
    /// Registers or cancels hook handlers.
    pub(super) fn change_hooks(&mut self, now: Time, hub: HubId, change: Change) -> Result<(), HookError> {
        let Some(hub) = self.children.hub(&hub).cloned() else {
            discard(change);
            return Err(Closed.into());
        };
        let known = AwaitedHandlers::of(&hub);
        hub.shared().hooks.change(change)?;
        self.announce_handlers(now, &hub, known);
        Ok(())
    }

    /// Notifies the core if it has to wait for other handlers than the `known` ones.
    pub(super) fn announce_handlers(&mut self, now: Time, hub: &Hub, known: AwaitedHandlers) {
        let AwaitedHandlers { holds_starts, limits } = AwaitedHandlers::of(hub);
        let id = hub.id();
        if limits != known.limits {
            if let Some(hooks) = self.children.hooks(id) {
                hooks.set_limits(limits);
            }
            let starts = limits.for_starts();
            let moves = limits.for_moves();
            self.handle(now, Input::HandlerLimits { hub: id.clone(), starts, moves });
        }

        if holds_starts != known.holds_starts {
            self.handle(now, Input::Altering { hub: id.clone(), wanted: holds_starts });
        }
    }

    pub(super) fn before_start(&mut self, hub: &HubId, sequence: u64, spec: Arc<ChildSpec>) {
        let nodes = self
            .node
            .hub(hub)
            .into_iter()
            .flat_map(|core| core.owners(&spec.id))
            .cloned()
            .collect();

        let arrives = !matches!(self.start_cause(hub, &spec.id, false), StartCause::New | StartCause::Restarted);
        if let Some(hooks) = self.children.hooks(hub) {
            hooks.before_start(NewInstance { sequence, spec, nodes, is_moving_in: arrives });
        }
    }

    pub(super) fn before_move(
        &mut self,
        hub: &HubId,
        cause: Option<TopologyChange>,
        node: NodeId,
        instances: Vec<(ChildId, u64)>,
    ) {
        let (children, sequences) = instances.into_iter().unzip();
        if let Some(hooks) = self.children.hooks(hub) {
            hooks.before_move(HookEvent::PreChildrenRedistribution { event: cause, node, children }, sequences);
        }
    }
}
