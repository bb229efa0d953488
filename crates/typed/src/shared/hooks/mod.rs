//! Hook handlers: user code that a hub runs for its events on this node.

mod before;
mod table;
mod worker;

use std::any::{Any, TypeId};
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::NodeId;
use process_hub_core::spec::ChildSpec;
use smol_str::SmolStr;

use crate::runtime::BoxFuture;
use crate::shared::Hub;
use crate::shared::error::Closed;

pub(crate) use before::{Dispatcher, HandlerTimeouts};
pub(crate) use table::{Hooks, discard};
pub(crate) use worker::{NewInstance, run_handlers};

/// The default time limit of a handler for one event.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A [`HookEvent`], or an event of a custom type.
type AnyEvent = dyn Any + Send + Sync;
type NotifyFn = dyn Fn(Hub, &AnyEvent) -> BoxFuture<()> + Send + Sync;
type AlterFn = dyn Fn(Hub, ChildSpec, Vec<NodeId>) -> BoxFuture<ChildSpec> + Send + Sync;

/// A handler's callback.
#[derive(Clone)]
pub(crate) enum Callback {
    /// Handles the events of one type.
    Notify(TypeId, Arc<NotifyFn>),
    Alter(Arc<AlterFn>),
}

/// A handler of one kind of hook event, known by its id.
///
/// A hub's handlers run one at a time, in their own task. Events come in order; for each, handlers run by descending
/// priority, then in order of registration. A handler that panics or times out is aborted but stays registered, and the
/// next one runs. The failure appears in the log, in the node's counters, and as [`crate::HubEvent::HandlerFailed`].
/// The hub does not wait for a handler, unless it alters specs or runs [before its action](Self::before_action).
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
    pub(crate) is_before: bool,
    pub(crate) callback: Callback,
}

impl HookHandler {
    /// A handler for any kind of [`HookEvent`]. Priority 0, timeout 5 s.
    pub fn new<F, Fut>(id: impl AsRef<str>, handler: F) -> Self
    where
        F: Fn(Hub, HookEvent) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        Self::custom(id, handler)
    }

    /// Creates a handler for [`HookKind::Custom`]. It receives the events of the type `E` that are
    /// [dispatched](crate::HookHandlers::dispatch) on this node.
    pub fn custom<E, F, Fut>(id: impl AsRef<str>, handler: F) -> Self
    where
        E: Any + Clone + Send + Sync,
        F: Fn(Hub, E) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let notify = move |hub, event: &AnyEvent| -> BoxFuture<()> {
            match event.downcast_ref::<E>() {
                Some(event) => Box::pin(handler(hub, event.clone())),
                None => Box::pin(async {}),
            }
        };

        Self::from_callback(id, Callback::Notify(TypeId::of::<E>(), Arc::new(notify)))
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
        Self::alter_with_nodes(id, move |hub, spec, _| handler(hub, spec))
    }

    /// Like [`HookHandler::alter`], but the handler also receives the nodes that the child belongs to: one for each
    /// copy, the first owner first.
    pub fn alter_with_nodes<F, Fut>(id: impl AsRef<str>, handler: F) -> Self
    where
        F: Fn(Hub, ChildSpec, Vec<NodeId>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ChildSpec> + Send + 'static,
    {
        Self::from_callback(id, Callback::Alter(Arc::new(move |hub, spec, nodes| Box::pin(handler(hub, spec, nodes)))))
    }

    fn from_callback(id: impl AsRef<str>, callback: Callback) -> Self {
        Self { id: SmolStr::new(id), priority: 0, timeout: TIMEOUT, is_before: false, callback }
    }

    /// Makes this node hold an action until the handler has returned, panicked or reached its
    /// [`timeout`](Self::timeout). The handler cannot cancel the action.
    ///
    /// | registered for | this node holds |
    /// |---|---|
    /// | `PreChildrenStart` | the starts of the event's children |
    /// | `PreChildrenRedistribution` | the moves of the event's children, which keep serving |
    /// | `PreNodeJoin`, `PreNodeLeave`, `PreRedistribution` | its takeovers, and all moves from or to it |
    ///
    /// Other kinds reject the handler. Membership, leases, locks and stops never wait. Events of members are handled one
    /// at a time and in order; batches of children are handled concurrently, so that none waits for another.
    pub fn before_action(mut self) -> Self {
        self.is_before = true;
        self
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

    pub(crate) fn fits_kind(&self, kind: HookKind) -> bool {
        let takes = match self.callback {
            Callback::Alter(_) => kind == HookKind::ChildDataAlter,
            Callback::Notify(event, _) if event != TypeId::of::<HookEvent>() => kind == HookKind::Custom,
            Callback::Notify(..) => !matches!(kind, HookKind::ChildDataAlter | HookKind::Custom),
        };
        takes && (!self.is_before || before::can_precede_action(kind))
    }
}

impl fmt::Debug for HookHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HookHandler")
            .field("id", &self.id)
            .field("priority", &self.priority)
            .finish_non_exhaustive()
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
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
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
    /// A handler does not fit the kind of event. None of the handlers passed in the same call was registered.
    #[error(
        "handler `{id}` cannot handle {kind}: child_data_alter and custom take the handlers of those names, and only \
         pre_* hooks take one that runs before its action"
    )]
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

process_hub_core::debug_as_sentence!(HookError);

/// A change to the registered handlers, which a handle sends to the driver.
#[derive(Debug)]
pub(crate) enum Change {
    Register(HookKind, Vec<HookHandler>),
    Cancel(HookKind, Vec<SmolStr>),
}
