//! Serves streams of server-sent events, and limits their number.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, StreamExt, stream};
use serde_json::Value;
use tokio::sync::{Semaphore, watch};

use crate::http::error::ApiError;
use crate::server::slots::MAX_CONNECTIONS;
use crate::server::stop::stopped;
use crate::shared::api::KEEP_ALIVE;

/// The maximum number of open event streams. Each stream holds a connection, and the remaining connections are needed
/// for probes and commands.
const MAX_STREAMS: usize = MAX_CONNECTIONS / 4;

/// How long a new stream waits when `MAX_STREAMS` are open, since it takes a moment to notice that a client has gone.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// State shared by all event streams of one admin API.
#[derive(Clone)]
pub(crate) struct Streams {
    permits: Arc<Semaphore>,
    stop: watch::Sender<bool>,
}

impl Streams {
    pub(crate) fn new(stop: watch::Sender<bool>) -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_STREAMS)), stop }
    }

    /// For a server that counts its streams itself.
    #[cfg(feature = "gateway")]
    pub(crate) fn unlimited(stop: watch::Sender<bool>) -> Self {
        Self { permits: Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)), stop }
    }

    /// Sends each value as an event, until the values end, the client goes or the API stops.
    pub(crate) async fn serve(self, values: impl Stream<Item = Value> + Send + 'static) -> Result<Response, ApiError> {
        self.serve_events(values.map(|value| Event::default().data(value.to_string())))
            .await
    }

    pub(crate) async fn serve_events(
        self,
        values: impl Stream<Item = Event> + Send + 'static,
    ) -> Result<Response, ApiError> {
        let permit = tokio::time::timeout(PERMIT_TIMEOUT, self.permits.acquire_owned())
            .await
            .map_err(|_| {
                let message = format!("this node already serves {MAX_STREAMS} event streams");
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "overloaded", message, "close one, or ask another node")
            })?;

        let state = (Box::pin(values), self.stop, permit);
        let events = stream::unfold(state, |(mut values, stop, permit)| async move {
            let event = tokio::select! {
                // Poll `values` first, so that the last events of a node that is shutting down are sent before the
                // stream ends.
                biased;
                event = values.next() => event?,
                () = stopped(stop.clone()) => return None,
            };

            Some((Ok::<_, Infallible>(event), (values, stop, permit)))
        });

        let events = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
        // Without the header, nginx holds events back until its buffer is full.
        Ok(([("x-accel-buffering", "no")], events).into_response())
    }
}
