//! Registering and cancelling the hook handlers of a running hub, and dispatching events to them.

use std::any::Any;

use process_hub_core::hook::{HookEvent, HookKind};
use smol_str::SmolStr;
use tokio::sync::oneshot;

use crate::shared::error::Closed;
use crate::shared::hooks::{Change, HandlerInfo, HookError, HookHandler, run_handlers};
use crate::shared::{Command, Hub, await_answer};

impl Hub {
    /// The hub's hook handlers on this node: register, cancel or list them, or dispatch an event to them.
    pub fn hooks(&self) -> HookHandlers<'_> {
        HookHandlers { hub: self }
    }
}

/// The hook handlers of one hub on this node. Returned by [`Hub::hooks`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct HookHandlers<'a> {
    hub: &'a Hub,
}

impl HookHandlers<'_> {
    /// Registers handlers for one kind of hook event, from its next occurrence on. [`HookHandler`] describes how they
    /// run.
    ///
    /// # Errors
    /// When an id is already registered for this kind of event, or a handler cannot handle this kind. None of the
    /// `handlers` is registered then.
    pub async fn register(
        self,
        kind: HookKind,
        handlers: impl IntoIterator<Item = HookHandler>,
    ) -> Result<(), HookError> {
        self.change(Change::Register(kind, handlers.into_iter().collect())).await
    }

    /// Cancels handlers of one kind of hook event by their ids. Unknown ids are ignored.
    ///
    /// # Errors
    /// When the node was shut down.
    pub async fn cancel<I: AsRef<str>>(
        self,
        kind: HookKind,
        ids: impl IntoIterator<Item = I>,
    ) -> Result<(), HookError> {
        self.change(Change::Cancel(kind, ids.into_iter().map(SmolStr::new).collect()))
            .await
    }

    /// The handlers that are registered, by kind, in the order in which they are run.
    #[must_use]
    pub fn list(self) -> Vec<HandlerInfo> {
        self.hub.0.hooks.list()
    }

    /// Runs this node's handlers for an event in the caller's task, and returns once all have ended. A [`HookEvent`] goes
    /// to the handlers of its kind, and a value of any other type to the [custom](HookHandler::custom) handlers of that
    /// type. Priorities, timeouts and the reports of failures apply as usual.
    ///
    /// The hub itself does not act on the event, and [`Hub::events`] does not show it. Handlers may be running for other
    /// events at the same time.
    pub async fn dispatch<E: Any + Clone + Send + Sync>(self, event: E) {
        let kind = (&event as &dyn Any)
            .downcast_ref::<HookEvent>()
            .map_or(HookKind::Custom, HookEvent::kind);
        run_handlers(self.hub, kind, &event, |_| true).await;
    }

    async fn change(self, change: Change) -> Result<(), HookError> {
        let change = match self.hub.0.hooks.change_before_open(change) {
            Ok(changed) => return changed,
            Err(change) => change,
        };
        let (answer, changed) = oneshot::channel();
        let command = Command::Hooks { hub: self.hub.id().clone(), change, answer };
        self.hub.commands().send(command).await.map_err(|_| Closed)?;
        await_answer(self.hub.commands(), changed).await?
    }
}
