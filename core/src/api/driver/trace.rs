//! The trace that accompanies a message from its caller to the child.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::any::Any;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::panic::AssertUnwindSafe;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::protocol::WireTrace;

/// The longest `tracestate` that a node passes on, in bytes. The W3C asks for at least this much.
const MAX_TRACESTATE_LEN: usize = 512;

/// A [W3C trace context](https://www.w3.org/TR/trace-context/), which names a caller's span in any process. It is
/// always valid, and displays as the header `traceparent`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "WireTrace")]
pub struct TraceContext(Arc<WireTrace>);

impl TraceContext {
    /// Creates a context, or returns `None` if `trace_id` or `span_id` is all zeros. `state` is left out unless it is
    /// printable ASCII of at most 512 bytes.
    #[must_use]
    pub fn new(trace_id: [u8; 16], span_id: [u8; 8], flags: u8, state: &str) -> Option<Self> {
        let state = Bytes::copy_from_slice(if is_valid_tracestate(state.as_bytes()) {
            state.as_bytes()
        } else {
            &[]
        });
        Self::from_wire(Arc::new(WireTrace { trace_id, span_id, flags, state }))
    }

    /// Parses the headers `traceparent` and `tracestate`. Returns `None` if `traceparent` is malformed, since the W3C
    /// standard requires such a header to be ignored.
    #[must_use]
    pub fn parse(traceparent: &str, tracestate: &str) -> Option<Self> {
        let mut fields = traceparent.split('-');
        let [version] = parse_hex(fields.next()?)?;
        let trace_id = parse_hex(fields.next()?)?;
        let span_id = parse_hex(fields.next()?)?;
        let [flags] = parse_hex(fields.next()?)?;
        // Version 0xff is invalid, and only versions after 0 may have more than four fields.
        if version == 0xff || version == 0 && fields.next().is_some() {
            return None;
        }

        Self::new(trace_id, span_id, flags, tracestate)
    }

    /// The id of the whole trace.
    #[must_use]
    pub fn trace_id(&self) -> [u8; 16] {
        self.0.trace_id
    }

    /// The id of the caller's span.
    #[must_use]
    pub fn span_id(&self) -> [u8; 8] {
        self.0.span_id
    }

    /// The trace flags. The lowest bit is set if the trace is sampled.
    #[must_use]
    pub fn flags(&self) -> u8 {
        self.0.flags
    }

    /// The header `tracestate`, which may be empty.
    #[must_use]
    pub fn state(&self) -> &str {
        str::from_utf8(&self.0.state).unwrap_or_default()
    }

    /// Validates a received context. Returns `None` if it is malformed.
    pub(crate) fn from_wire(wire: Arc<WireTrace>) -> Option<Self> {
        (wire.trace_id != [0; 16] && wire.span_id != [0; 8] && is_valid_tracestate(&wire.state)).then_some(Self(wire))
    }

    pub(crate) fn to_wire(&self) -> Arc<WireTrace> {
        self.0.clone()
    }
}

// This conversion exists for serde. Other crates can name `WireTrace` only with the feature `internals`.
#[doc(hidden)]
impl TryFrom<WireTrace> for TraceContext {
    type Error = &'static str;

    fn try_from(wire: WireTrace) -> Result<Self, Self::Error> {
        Self::from_wire(Arc::new(wire)).ok_or("a trace context has an id of zero, or an invalid state")
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let trace = u128::from_be_bytes(self.trace_id());
        let span = u64::from_be_bytes(self.span_id());
        write!(f, "00-{trace:032x}-{span:016x}-{:02x}", self.flags())
    }
}

fn is_valid_tracestate(state: &[u8]) -> bool {
    state.len() <= MAX_TRACESTATE_LEN && state.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
}

/// Reads exactly `N` bytes from lower-case hexadecimal digits.
fn parse_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };

    if text.len() != 2 * N {
        return None;
    }

    let mut bytes = [0; N];
    for (byte, &[high, low]) in bytes.iter_mut().zip(text.as_bytes().as_chunks().0) {
        *byte = digit(high)? << 4 | digit(low)?;
    }

    Some(bytes)
}

/// Identifies the span in which a message was sent. The core keeps the trace with the message while the message is
/// queued, forwarded or resent. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Trace(Arc<TraceParts>);

#[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct TraceParts {
    context: Option<TraceContext>,
    #[serde(skip)]
    local: LocalSpan,
}

/// The driver's handle of a tracing span. All handles compare equal, so that a replay of recorded inputs, which lack
/// the handles, produces equal effects.
#[derive(Debug, Default)]
struct LocalSpan(AssertUnwindSafe<Option<Box<dyn Any + Send + Sync>>>);

impl PartialEq for LocalSpan {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LocalSpan {}

impl Hash for LocalSpan {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Trace {
    /// Creates a trace. `context` travels to other members with the message. `local` is the driver's own
    /// handle of the span: it stays on this node, and is left out of flight records (saved logs of inputs).
    #[must_use]
    pub fn new(context: Option<TraceContext>, local: impl Any + Send + Sync) -> Self {
        Self(Arc::new(TraceParts { context, local: LocalSpan(AssertUnwindSafe(Some(Box::new(local)))) }))
    }

    /// The context for other processes, if the caller had one.
    #[must_use]
    pub fn context(&self) -> Option<&TraceContext> {
        self.0.context.as_ref()
    }

    /// The driver's handle, if the message comes from this node and the handle is a `T`.
    #[must_use]
    pub fn local<T: Any>(&self) -> Option<&T> {
        self.0.local.0.as_deref()?.downcast_ref()
    }
}

impl From<TraceContext> for Trace {
    fn from(context: TraceContext) -> Self {
        Self(Arc::new(TraceParts { context: Some(context), local: LocalSpan::default() }))
    }
}
