//! Tracing spans for the callbacks of children, and the trace data that messages carry so that a callback's span is
//! nested under its caller's span.
//!
//! Every entry point checks [`are_on`] first, so that tracing costs only one atomic load per message while no `tracing`
//! subscriber is listening.

#[cfg(feature = "opentelemetry")]
mod telemetry;

use std::cell::RefCell;
use std::future::poll_fn;

use process_hub_core::driver::{Trace, TraceContext};
use process_hub_core::id::ChildId;
use tracing::callsite::DefaultCallsite;
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::{Level, Metadata, Span, metadata};

use crate::shared::Hub;

const TARGET: &str = "process_hub::callback";

/// How deeply the spans of callbacks may nest on one node before a new trace begins. A span keeps its parent open, so
/// children that send messages to each other in a cycle would otherwise use ever more memory.
const MAX_DEPTH: u8 = 16;

/// A call site that represents all callback spans, used to check whether any subscriber may want them.
/// `tracing::span_enabled!` is not used: it leaves its answer in the state of per-layer filters, which then apply it to
/// the thread's next event.
static CALLSITE: DefaultCallsite = DefaultCallsite::new(&METADATA);
static METADATA: Metadata<'static> = metadata! {
    name: "handle",
    target: TARGET,
    level: Level::INFO,
    fields: &["hub", "kind", "id", "node"],
    callsite: &CALLSITE,
    kind: metadata::Kind::SPAN,
};

thread_local! {
    static RUNNING: RefCell<RunningCallback> = const { RefCell::new(RunningCallback::AtDepth(0)) };
}

/// The callback that a thread is running.
#[derive(Debug)]
enum RunningCallback {
    /// The length of the chain of callbacks on this node that led to the running callback, counting that callback too;
    /// 0 outside callbacks.
    AtDepth(u8),
    /// A callback without a span. The messages that it sends continue this trace.
    Forwarding(Option<Trace>),
}

/// The part of a [`Trace`] that stays on the caller's node.
struct Caller {
    span: Span,
    depth: u8,
}

/// Whether a subscriber may want the spans of callbacks.
#[inline]
#[must_use]
pub fn are_on() -> bool {
    Level::INFO <= STATIC_MAX_LEVEL && Level::INFO <= LevelFilter::current() && !CALLSITE.interest().is_never()
}

/// The trace for a message that is sent now. `None` outside any span, and while the spans of callbacks are off.
#[inline]
#[must_use]
pub fn current_trace() -> Option<Trace> {
    if are_on() { capture() } else { None }
}

fn capture() -> Option<Trace> {
    let depth = RUNNING.try_with(|running| match &*running.borrow() {
        RunningCallback::AtDepth(depth) => Ok(*depth),
        RunningCallback::Forwarding(trace) => Err(trace.clone()),
    });
    let depth = match depth.ok()? {
        Ok(MAX_DEPTH..) => return None,
        Ok(depth) => depth,
        Err(forwarded) => return forwarded,
    };

    let span = Span::current();
    #[cfg(feature = "opentelemetry")]
    let context = telemetry::context_of(&span);
    #[cfg(not(feature = "opentelemetry"))]
    let context = None;
    (!span.is_none() || context.is_some()).then(|| Trace::new(context, Caller { span, depth }))
}

/// Makes `parent`, a span of another process, the parent of `span`, which must not have been entered yet. Does nothing
/// without the feature `opentelemetry`.
pub fn set_remote_parent(span: &Span, parent: &TraceContext) {
    set_parent(span, parent, true);
}

#[cfg(feature = "opentelemetry")]
use telemetry::set_parent;

#[cfg(not(feature = "opentelemetry"))]
fn set_parent(_: &Span, _: &TraceContext, _: bool) {}

/// Defines [`Callback`]. The name of a span is static, so each callback needs its own call site.
macro_rules! callbacks {
    ($($variant:ident $name:literal,)*) => {
        /// Identifies one of a child's callbacks, and so determines the name of the callback's span.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Callback {
            $(#[doc = concat!("The span `", $name, "`.")] $variant,)*
        }

        impl Callback {
            fn span(self, parent: Option<tracing::Id>, hub: &Hub, kind: &str, id: &ChildId) -> Span {
                let node = &hub.member().node;
                let hub = hub.id();
                match self {
                    $(Self::$variant => tracing::info_span!(target: TARGET, parent: parent, $name, %hub, %kind, %id, %node),)*
                }
            }
        }
    };
}

callbacks! {
    Start "start",
    Handle "handle",
    Run "run",
    RoleChanged "role_changed",
    PrepareHandover "prepare_handover",
    AcceptHandover "accept_handover",
    Merge "merge",
    Stop "stop",
    Query "query",
    Alarm "alarm",
    Activity "activity",
}

/// The span of one run of a callback.
#[derive(Debug)]
pub struct Scope {
    span: Span,
    running: RunningCallback,
}

impl Scope {
    /// Opens the span under the sender's, or as the root of a trace if there is no sender.
    #[must_use]
    pub fn new(hub: &Hub, callback: Callback, kind: &str, id: &ChildId, sender: Option<&Trace>) -> Self {
        let caller = sender.and_then(Trace::local::<Caller>);
        let span = callback.span(caller.and_then(|caller| caller.span.id()), hub, kind, id);
        // Set the parent for a local caller too, because the OpenTelemetry layer may filter out that caller's span.
        if let Some(context) = sender.and_then(Trace::context) {
            set_parent(&span, context, caller.is_none());
        }

        Self {
            span,
            running: RunningCallback::AtDepth(caller.map_or(0, |caller| caller.depth) + 1),
        }
    }

    /// A scope without a span, in which [`current_trace`] returns `sender`.
    pub(crate) fn forwarding(sender: Option<Trace>) -> Self {
        Self { span: Span::none(), running: RunningCallback::Forwarding(sender) }
    }

    /// Runs `code` in the span.
    pub(crate) fn run<T>(&mut self, code: impl FnOnce() -> T) -> T {
        /// Restores the thread's state, also after a panic.
        struct RestoreGuard<'a>(&'a mut RunningCallback);

        impl RestoreGuard<'_> {
            fn swap(&mut self) {
                let _ = RUNNING.try_with(|running| std::mem::swap(&mut *running.borrow_mut(), self.0));
            }
        }

        impl Drop for RestoreGuard<'_> {
            fn drop(&mut self) {
                self.swap();
            }
        }

        let mut swapped = RestoreGuard(&mut self.running);
        swapped.swap();
        self.span.in_scope(code)
    }

    /// Returns a future that polls `future` inside the span. The span closes when the returned future is dropped.
    pub fn around<F: Future + Unpin>(mut self, mut future: F) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| self.run(|| std::pin::Pin::new(&mut future).poll(cx)))
    }
}
