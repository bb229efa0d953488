//! The trait that users implement: a child, as a typed server with asynchronous callbacks.

#[cfg(feature = "json")]
pub(crate) mod any_json;
pub(crate) mod clock;
pub(crate) mod codec;
pub(crate) mod context;
pub(crate) mod health_rules;
pub(crate) mod kinds;
mod local_only;
pub(crate) mod marks;
pub(crate) mod messages;
pub(crate) mod moment;
pub(crate) mod reflect;
pub(crate) mod resources;
pub(crate) mod shards;
pub(crate) mod spec;
pub(crate) mod state;
pub(crate) mod unread;

use std::any::TypeId;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{self, Poll};
use std::time::Duration;

use process_hub_codec::__private::parameters::Signature;
use process_hub_core::__private::causes::with_causes;
use process_hub_core::driver::StopReason;
use process_hub_core::id::ChildId;
use process_hub_core::monitor::EndReason;
use process_hub_core::spec::{Restart, Role};
use serde::Serialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

use crate::child::codec::{Encoding, OldArgs};
use crate::child::context::Context;
use crate::child::resources::Needs;
use crate::child::state::State;

/// A kind of child: a value with a mailbox, which the hub starts and stops on the node that owns it.
///
/// The usual way to implement this trait is the macro `#[process_hub::child]`, which turns methods into messages. Write
/// the implementation by hand only if you already have a type for the messages.
///
/// Messages are handled one at a time and in order. A panic in a callback fails that instance only. Callbacks may be
/// written as `async fn`; their futures must be `Send`.
///
/// ```
/// use process_hub::{Child, ChildError, Context};
/// use serde::{Deserialize, Serialize};
///
/// struct Counter(i64);
///
/// #[derive(Serialize, Deserialize)]
/// enum Ask {
///     Add(i64),
///     Get,
/// }
///
/// impl Child for Counter {
///     const KIND: &'static str = "counter";
///     type Args = i64;
///     type Message = Ask;
///     type Reply = i64;
///
///     async fn start(args: i64, _: &mut Context<Self>) -> Result<Self, ChildError> {
///         Ok(Counter(args))
///     }
///
///     async fn handle(&mut self, message: Ask, _: &mut Context<Self>) -> i64 {
///         match message {
///             Ask::Add(n) => self.0 += n,
///             Ask::Get => {}
///         }
///         self.0
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    note = "a kind that implements `Durable` takes `.durable::<{Self}>()` and `durable_ref`"
)]
pub trait Child: Sized + Send + 'static {
    /// The name of this kind in a child's spec (the description from which it is started). It must be the same on every
    /// node, and 1 to 128 bytes long.
    const KIND: &'static str;
    /// The arguments of [`Child::start`].
    type Args: Serialize + DeserializeOwned + Send + 'static;
    /// The messages that the child handles.
    type Message: Serialize + DeserializeOwned + Send + 'static;
    /// The child's reply to a call.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// The encoding of the child's arguments, messages and replies. The default lets these types change between
    /// releases.
    const ENCODING: Encoding = Encoding::MessagePack;
    /// The default restart rule, for children that are started without an explicit rule by
    /// [`SpecExt::of`](crate::SpecExt::of), [`Hub::get_or_start`](crate::Hub::get_or_start), the admin API or a
    /// manifest. The rule is stored in each child's spec, so changing this constant does not affect existing children.
    const RESTART: Restart = Restart::Permanent;
    /// How many messages the mailbox holds. Default: `None`, for the node's `mailbox_capacity`. Values below 2 count as 2.
    const MAILBOX_CAPACITY: Option<u32> = None;
    /// The hub removes a child that has had no message for this long, whatever its restart rule. That happens up to a
    /// quarter later, and not while the child owes a reply, runs a [task](Context::spawn), has a
    /// [deadline](Context::set_timer) or [defers its move](Child::defer_move). An event of a subscription counts as a
    /// message, but the child's other timers and its attached tasks and streams do not. Default: `None`, so the child stays.
    ///
    /// A handle from [`Hub::get_or_start`](crate::Hub::get_or_start) starts such a child again for its next message.
    const IDLE_TIMEOUT: Option<Duration> = None;
    /// The fields that this release has removed from its state on purpose, by their written names and at any depth.
    ///
    /// A successor refuses a state that has a value in a field that it does not know, and lacks another field: that is
    /// how a renamed field looks. The child then stays on its node. The fields in this list are dropped instead. Without
    /// a new build, the label `retired:KIND.FIELD` on any node does the same.
    const RETIRED_FIELDS: &'static [&'static str] = &[];
    /// The signature of `start`. The macro writes it, so that the kind reads a release with other parameters.
    #[doc(hidden)]
    const __START: &'static [Signature] = &[];
    /// Likewise, the signatures of the calls.
    #[doc(hidden)]
    const __MESSAGES: &'static [Signature] = &[];

    /// Converts stored arguments that cannot be decoded as `Args`, usually by calling [`OldArgs::read`] with an earlier
    /// type. The stored arguments stay as they are, so an earlier release can still start the child. If this returns
    /// `None`, as it does by default, the start fails on this node, unless the macro's `start` has only gained or lost
    /// a last parameter that is an `Option`.
    ///
    /// Arguments that an earlier release stored as bincode might decode as `Args` with wrong values. So unless the kind
    /// still writes bincode, this function is called first for such arguments, and they are decoded as `Args` only if
    /// it returns `None`.
    #[must_use]
    fn migrate_args(old: OldArgs<'_>) -> Option<Self::Args> {
        let _ = old;
        None
    }

    /// Starts an instance. In a hot swap its predecessor still serves, so open connections in [`Child::begin_serving`].
    ///
    /// # Errors
    /// Any error fails the start, and is returned to the caller that awaits the start.
    fn start(args: Self::Args, ctx: &mut Context<Self>) -> impl Future<Output = Result<Self, ChildError>> + Send;

    /// Handles one message. The reply is dropped if the message is a cast (sent without waiting for a reply) or comes
    /// from one of the child's timers. The node reports the dropped `Err` of a method of the macro, but it cannot see into
    /// the replies of a `handle` that you write yourself.
    fn handle(&mut self, message: Self::Message, ctx: &mut Context<Self>) -> impl Future<Output = Self::Reply> + Send;

    /// Whether handling this message leaves the state as it is. When a partition or a stall ends, a copy that has only
    /// been read does not replace the copy with the child's history. The macro says so of each method that takes
    /// `&self`. Default: false.
    fn only_reads(message: &Self::Message) -> bool {
        let _ = message;
        false
    }

    /// The resources that this kind gets from [`Context::resource`]. A hub that lacks one of them does not start.
    /// Default: none.
    fn needs() -> Needs {
        Needs::default()
    }

    /// Called before the instance's first message: after [`Child::start`], and in a move after
    /// [`Child::accept_handover`]. Called again when the instance resumes after an aborted move. Open connections here,
    /// with [`Context::attach_stream`] or [`Context::attach_task`]. A passive replica gets this call too.
    ///
    /// A move is over only when the successor's call has returned. If that call panics or calls [`Context::fail`], the
    /// move is aborted, and the child goes on where it was, with its state. The call has no timeout.
    fn begin_serving(&mut self, cause: ServeCause, ctx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let _ = (cause, ctx);
        DefaultBeginServing
    }

    /// Called when the instance's role (active or passive) changes. Also called at its start, if the `signal` option of
    /// the hub's redundancy selects its role. `ctx.role()` already returns the new role. After a promotion to active,
    /// `ctx.token()` returns a new fencing token too.
    fn role_changed(&mut self, role: Role, ctx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let _ = (role, ctx);
        async {}
    }

    /// Called between two messages when a child that [`Context::watch`] follows has ended. That watch is then over.
    fn watch_ended(
        &mut self,
        id: ChildId,
        reason: EndReason,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ()> + Send {
        crate::log::warn!(watcher = %ctx.id(), %id, ?reason, "the end of a watched child is ignored: add `watch_ended`");
        async {}
    }

    /// Return a time limit to defer a move to another node. The instance then keeps serving until this returns `None`,
    /// or until the limit has passed since the move was first due. The node calls this after each callback, so keep it
    /// cheap. Default: `None`. A move waits for [tasks](Context::spawn) and streamed replies without this.
    ///
    /// A deferral delays rebalancing, [`Operator::migrate`](crate::Operator::migrate), a drain, and the node's leaving
    /// the cluster (up to its deadline, or with handover for half of its time). It does not delay a stop, the reaction to a lost quorum, or a move
    /// that has begun. It has no effect where the successor does not wait for this instance: under hot swap without
    /// handover, and under autonomous migration.
    fn defer_move(&self) -> Option<Duration> {
        None
    }

    /// The child as a `Debug` value, if it is one. The macro writes this method, for the stories of simulations.
    #[doc(hidden)]
    fn __as_debug(&self) -> Option<&dyn fmt::Debug> {
        None
    }

    /// Whether a reply is a method's `Err`. The macro writes this function, for the metrics.
    #[doc(hidden)]
    fn __is_error(_: &Self::Reply) -> bool {
        false
    }

    /// That `Err`, for the report of an error that reaches no caller.
    #[doc(hidden)]
    fn __failure(_: &Self::Reply) -> Option<MethodFailure> {
        None
    }

    /// Shows the type that the macro's option `handover` moves, for the check of a release.
    #[doc(hidden)]
    fn __show_moved(to: &mut impl MovedType) {
        let _ = to;
    }

    /// Shows the type of the kind's events, if the block of its macro has one.
    #[doc(hidden)]
    fn __show_event(_: &mut impl MovedType) {}

    /// Likewise, the type of its subscribers' values.
    #[doc(hidden)]
    fn __show_subscriber(_: &mut impl MovedType) {}

    /// How long a handover waits for replies that were deferred with [`Context::reply_later`]. The wait is at most half
    /// of the migration's `state_query_timeout`, and of the time that a leave has left. Timers, streams and the results
    /// of tasks are handled meanwhile, and new messages wait for the successor.
    ///
    /// A reply that a [task](Context::spawn) produces needs no grace, because a move waits longer for the task.
    const REPLY_GRACE: Duration = Duration::from_secs(1);

    /// Returns the state for the instance that is about to replace this one. After this call the instance handles no
    /// messages or timers; queued and new messages go to the successor. Called only if the hub's migration has
    /// handover. Default: no state, so the successor starts from its arguments.
    ///
    /// The instance must stay able to serve: if the move is aborted, it resumes, and this may be called again. On a
    /// timeout the future is dropped at its current `await`.
    ///
    /// # Errors
    /// After an error the instance keeps serving where it is, and the move is retried later.
    fn prepare_handover(
        &mut self,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = Result<Option<State>, ChildError>> + Send {
        let _ = ctx;
        DefaultHandover
    }

    /// Takes over the predecessor's state, after [`Child::start`] and before any message. Default: returns an error.
    ///
    /// # Errors
    /// After an error the predecessor keeps serving.
    fn accept_handover(
        &mut self,
        state: State,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = Result<(), ChildError>> + Send {
        let _ = (state, ctx);
        let remedy = "give it the option `handover`, or that callback";
        async move { Err(ChildError::new(format!("kind `{}` has no `accept_handover`: {remedy}", Self::KIND))) }
    }

    /// Merges the state of a duplicate instance, from its [`Child::prepare_handover`], after a partition has healed.
    /// Called on the surviving instance, between messages, at most once for each duplicate. Default: returns an error.
    ///
    /// # Errors
    /// The duplicate's state is lost. That is reported, unless no caller has changed the state.
    fn merge(&mut self, other: State, ctx: &mut Context<Self>) -> impl Future<Output = Result<(), ChildError>> + Send {
        let _ = (other, ctx);
        async { Err(ChildError::new(format!("kind `{}` has no `merge` for the state of a duplicate", Self::KIND))) }
    }

    /// The last callback. It is skipped after a panic or once the stop timeout has passed. Queued messages are not
    /// handled.
    fn stop(&mut self, cause: StopCause, ctx: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        let _ = (cause, ctx);
        async {}
    }
}

/// Learns a type whose values move between nodes: the state that a kind hands over, or its event.
pub trait MovedType {
    /// The type is `T`.
    fn is<T: Serialize + DeserializeOwned>(&mut self);

    /// The type is the event of `P`.
    fn is_event_of<P: crate::Publisher>(&mut self) {
        self.is::<P::Event>();
    }
}

/// The `Err` of a method of the macro.
#[derive(Debug)]
pub struct MethodFailure {
    /// The method's name, if the reply shows it.
    pub method: Option<&'static str>,
    /// The error, as text.
    pub error: ChildError,
}

/// The future of the default [`Child::prepare_handover`].
struct DefaultHandover;

impl Future for DefaultHandover {
    type Output = Result<Option<State>, ChildError>;

    fn poll(self: Pin<&mut Self>, _: &mut task::Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(Ok(None))
    }
}

/// Whether a kind overrides [`Child::prepare_handover`]. The type of the returned future shows that without a call.
pub(crate) fn has_handover<C: Child>() -> bool {
    fn future_of<C: Child, F: 'static>(_: impl FnOnce(&'static mut C, &'static mut Context<C>) -> F) -> TypeId {
        TypeId::of::<F>()
    }
    future_of(C::prepare_handover) != TypeId::of::<DefaultHandover>()
}

/// The future of the default [`Child::begin_serving`].
struct DefaultBeginServing;

impl Future for DefaultBeginServing {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut task::Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }
}

/// Whether a kind overrides [`Child::begin_serving`].
pub(crate) fn has_begin_serving<C: Child>() -> bool {
    fn future_of<C: Child, F: 'static>(
        _: impl FnOnce(&'static mut C, ServeCause, &'static mut Context<C>) -> F,
    ) -> TypeId {
        TypeId::of::<F>()
    }
    future_of(C::begin_serving) != TypeId::of::<DefaultBeginServing>()
}

/// Why an instance begins to serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ServeCause {
    /// The instance serves for the first time. [`Context::start_cause`] has the reason for its start.
    Started,
    /// The instance's move was aborted. Its attached streams and tasks are gone, and its token may be new.
    Resumed,
}

/// Why an instance starts, judging by the part of the child's history that this node has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StartCause {
    /// The instance has no predecessor: the child was just started, or gets one more replica.
    New,
    /// The previous instance ran on this node and has ended.
    Restarted,
    /// The node of the previous instance was lost. That instance had no chance to save anything.
    TakenOver,
    /// The child moves here from a node that is alive or has left gracefully.
    Moved,
    /// The child existed before this node joined, and this node has seen no instance of it, for example after a restart
    /// from disk.
    Recovered,
}

/// Why an instance ends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopCause {
    /// The hub stops the instance.
    Told(StopReason),
    /// The instance called [`Context::stop`].
    Done,
    /// The instance called [`Context::fail`].
    Failed(ChildError),
}

/// A child's failure, as text. The `?` operator converts an error into a `ChildError`, with its chain of causes:
///
/// ```
/// # use process_hub::ChildError;
/// #[derive(Debug, thiserror::Error)]
/// #[error("cannot load the account")]
/// struct LoadError(#[source] std::io::Error);
///
/// let error = ChildError::from(LoadError(std::io::Error::other("connection refused")));
/// assert_eq!(error.as_str(), "cannot load the account: connection refused");
/// ```
///
/// A chain of more than [`ChildError::MAX_LEN`] bytes loses its middle. A boxed error or one of anyhow converts through a
/// reference: `ChildError::from(&*error)`. In the other direction, `?` turns a `ChildError` into either of those.
#[derive(Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct ChildError(SmolStr);

impl ChildError {
    /// The longest text sent to other nodes, in bytes; the rest is cut off.
    pub const MAX_LEN: usize = 1_024;

    /// A failure with this text.
    #[must_use]
    pub fn new(text: impl AsRef<str>) -> Self {
        Self(truncated(text.as_ref()))
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn into_text(self) -> SmolStr {
        self.0
    }
}

/// Truncates an error text to [`ChildError::MAX_LEN`] bytes, at a character boundary.
pub(crate) fn truncated(text: &str) -> SmolStr {
    SmolStr::new(&text[..text.floor_char_boundary(ChildError::MAX_LEN)])
}

impl<E: std::error::Error> From<E> for ChildError {
    fn from(error: E) -> Self {
        Self::new(with_causes(&error, Self::MAX_LEN))
    }
}

/// A text, or anything that converts into a [`ChildError`]. `Sort` only keeps the implementations apart.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no reason for a failure: pass a text, an error or a `ChildError`"
)]
pub trait Reason<Sort> {
    /// The failure with this reason.
    fn into_error(self) -> ChildError;
}

impl<E: Into<ChildError>> Reason<ChildError> for E {
    fn into_error(self) -> ChildError {
        self.into()
    }
}

impl Reason<String> for &str {
    fn into_error(self) -> ChildError {
        ChildError::new(self)
    }
}

impl Reason<String> for String {
    fn into_error(self) -> ChildError {
        ChildError::new(self)
    }
}

/// A `ChildError` is no [`std::error::Error`], since every such error converts into it. So `?` needs this conversion.
///
/// ```
/// fn run(reply: Result<(), process_hub::ChildError>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
///     reply?;
///     Ok(())
/// }
/// assert_eq!(run(Err(process_hub::ChildError::new("sold out"))).unwrap_err().to_string(), "sold out");
/// ```
impl From<ChildError> for Box<dyn std::error::Error + Send + Sync> {
    fn from(error: ChildError) -> Self {
        error.as_str().into()
    }
}

impl From<ChildError> for Box<dyn std::error::Error> {
    fn from(error: ChildError) -> Self {
        error.as_str().into()
    }
}

/// ```
/// fn run(reply: Result<(), process_hub::ChildError>) -> anyhow::Result<()> {
///     reply?;
///     Ok(())
/// }
/// assert_eq!(run(Err(process_hub::ChildError::new("sold out"))).unwrap_err().to_string(), "sold out");
/// ```
impl From<ChildError> for anyhow::Error {
    fn from(error: ChildError) -> Self {
        Self::msg(error)
    }
}

impl fmt::Display for ChildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(feature = "schemas")]
impl schemars::JsonSchema for ChildError {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ChildError".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        generator.subschema_for::<String>()
    }
}

impl fmt::Debug for ChildError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
