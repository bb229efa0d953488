//! Continues the trace of a client that calls a child.

use axum::extract::Request;
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use process_hub_core::driver::TraceContext;
use process_hub_typed::__private::layer::set_remote_parent;
use tracing::Instrument;

/// Middleware that runs a request in a span whose parent is the span named by the `traceparent` header.
pub(crate) async fn continue_trace(request: Request, next: Next) -> Response {
    let Some(traceparent) = context(request.headers()) else { return next.run(request).await };
    let span = tracing::info_span!("admin_call", %traceparent);
    set_remote_parent(&span, &traceparent);
    next.run(request).instrument(span).await
}

/// The request's trace context. `None` unless there is exactly one `traceparent` and it is valid, as the W3C requires.
fn context(headers: &HeaderMap) -> Option<TraceContext> {
    let mut parents = headers.get_all("traceparent").iter();
    let parent = parents.next()?.to_str().ok()?;
    if parents.next().is_some() {
        return None;
    }

    let state: Vec<_> = headers
        .get_all("tracestate")
        .iter()
        .filter_map(|value| value.to_str().ok())
        .collect();
    TraceContext::parse(parent, &state.join(","))
}
