//! Converts between the spans of `tracing-opentelemetry` and the trace contexts of messages.

use opentelemetry::trace::{SpanContext, TraceContextExt};
use opentelemetry::{Context, SpanId, TraceFlags, TraceId};
use process_hub_core::driver::TraceContext;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The trace context of `span`. Falls back on OpenTelemetry's current context, because the `tracing-opentelemetry`
/// layer may not see `span`, or the program may use the OpenTelemetry API directly.
pub(super) fn context_of(span: &Span) -> Option<TraceContext> {
    convert(&span.context()).or_else(|| convert(&Context::current()))
}

fn convert(context: &Context) -> Option<TraceContext> {
    let span = context.span();
    let span = Some(span.span_context()).filter(|span| span.is_valid())?;
    let flags = span.trace_flags().to_u8();
    let state = span.trace_state().header();
    TraceContext::new(span.trace_id().to_bytes(), span.span_id().to_bytes(), flags, &state)
}

pub(super) fn set_parent(span: &Span, parent: &TraceContext, is_remote: bool) {
    let trace = TraceId::from_bytes(parent.trace_id());
    let id = SpanId::from_bytes(parent.span_id());
    let state = parent.state().parse().unwrap_or_default();
    let parent = SpanContext::new(trace, id, TraceFlags::new(parent.flags()), is_remote, state);
    // Ignore the error: this fails only if the program has no `tracing-opentelemetry` layer, or filters the span out.
    let _ = span.set_parent(Context::new().with_remote_span_context(parent));
}
