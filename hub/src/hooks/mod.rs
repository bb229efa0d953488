//! Hook handlers: user code that a hub runs for its events on this node.

mod table;
mod worker;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;

use crate::error::Closed;
use crate::runtime::BoxFuture;
use crate::shared::Hub;

pub(crate) use table::{Hooks, discard};
pub(crate) use worker::Queue;

/// The default time limit of a handler for one event.
const TIMEOUT: Duration = Duration::from_secs(5);

type Tell = dyn Fn(Hub, HookEvent) -> BoxFuture<()> + Send + Sync;
type Alter = dyn Fn(Hub, ChildSpec) -> BoxFuture<ChildSpec> + Send + Sync;

/// A handler's callback.
#[derive(Clone)]
pub(crate) enum Act {
    Tell(Arc<Tell>),
    Alter(Arc<Alter>),
}

/// A handler of one kind of hook event, known by its id.
///
/// A hub's handlers run one at a time, in their own task. Events come in order; for each, handlers run by descending
/// priority, then in order of registration. A handler that panics or times out is aborted but stays registered, and the
/// next one runs. The failure appears in the log, in the node's counters, and as [`crate::HubEvent::HandlerFailed`].
///
/// ```
/// use process_hub::HookHandler;
/// use process_hub::core::hook::HookEvent;
///
/// let handler = HookHandler::new("count", |_hub, event| async move {
///     if let HookEvent::ChildRegistered { id, pid } = event {
///         println!("{id} runs as {pid}");
///     }
/// })
/// .priority(10);
/// ```
#[derive(Clone)]
#[must_use = "a handler does nothing until it is registered"]
pub struct HookHandler {
    pub(crate) id: SmolStr,
    pub(crate) priority: i32,
    pub(crate) timeout: Duration,
    pub(crate) act: Act,
}

impl HookHandler {
    /// A handler for events of any kind but [`HookKind::ChildDataAlter`]. Priority 0, timeout 5 s.
    pub fn new<F, Fut>(id: impl AsRef<str>, handler: F) -> Self
    where
        F: Fn(Hub, HookEvent) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let act = Act::Tell(Arc::new(move |hub, event| Box::pin(handler(hub, event))));
        Self { id: SmolStr::new(id), priority: 0, timeout: TIMEOUT, act }
    }

    /// Creates a handler for [`HookKind::ChildDataAlter`]. It receives the spec (kind, arguments and so on) of each
    /// child that is about to start on this node, and returns the spec to use for that one instance. It cannot change
    /// the child's name, or the spec stored in the registry, from which every later instance starts.
    ///
    /// Several alter handlers run in sequence, each on the result of the previous one. If they take over 5 s in total,
    /// queueing included, the instance starts from the unaltered spec.
    pub fn alter<F, Fut>(id: impl AsRef<str>, handler: F) -> Self
    where
        F: Fn(Hub, ChildSpec) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ChildSpec> + Send + 'static,
    {
        let act = Act::Alter(Arc::new(move |hub, spec| Box::pin(handler(hub, spec))));
        Self { id: SmolStr::new(id), priority: 0, timeout: TIMEOUT, act }
    }

    /// Handlers of higher priority are run first. Default 0.
    pub fn priority(mut self, priority: i32) -> Self {
        self.priority = priority;
        self
    }

    /// How long the handler may take for one event before it is aborted. Default 5 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    pub(crate) fn fits(&self, kind: HookKind) -> bool {
        matches!(self.act, Act::Alter(_)) == (kind == HookKind::ChildDataAlter)
    }
}

impl fmt::Debug for HookHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HookHandler").field("id", &self.id).field("priority", &self.priority).finish_non_exhaustive()
    }
}

/// The description of a registered handler, as returned when a hub's handlers are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HandlerInfo {
    /// The kind of event that it handles.
    pub kind: HookKind,
    /// The handler's id, unique among the handlers for the same kind of event.
    pub id: SmolStr,
    /// Its priority. Handlers with a higher one run first.
    pub priority: i32,
}

/// Handlers could not be registered or cancelled. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HookError {
    /// A handler's id is already in use for this kind of event. None of the handlers passed in the same call was
    /// registered.
    #[error("{kind} has a handler `{}` already: cancel it first, or choose another id; none of the group was registered", .ids.join("`, `"))]
    AlreadyRegistered {
        /// The kind of event.
        kind: HookKind,
        /// The duplicate ids.
        ids: Vec<SmolStr>,
    },
    /// An alter handler was given for a kind other than [`HookKind::ChildDataAlter`], or an ordinary handler was given
    /// for `ChildDataAlter`. None of the handlers passed in the same call was registered.
    #[error("handler `{id}` cannot handle {kind}: alter handlers are for child_data_alter, and only they are")]
    WrongKind {
        /// The kind of event.
        kind: HookKind,
        /// The handler's id.
        id: SmolStr,
    },
    /// The node was shut down.
    #[error(transparent)]
    Closed(#[from] Closed),
}

/// A change to the registered handlers, which a handle sends to the driver.
#[derive(Debug)]
pub(crate) enum Change {
    Register(HookKind, Vec<HookHandler>),
    Cancel(HookKind, Vec<SmolStr>),
}
