//! Streams a snapshot of a hub's durable children. The snapshot ends with its request, so no client can leave one open.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::response::sse::Event;
use futures_util::stream;
use process_hub_durable::backup::Snapshot;
use process_hub_typed::NodeHandle;
use tokio::sync::{Semaphore, mpsc};

use crate::durable::answers::failed;
use crate::durable::archive::{archive, export_row};
use crate::http::error::ApiError;
use crate::http::params::HubPath;
use crate::server::streams::Streams;
use crate::shared::api::backup::SnapshotEvent;

/// Each snapshot takes a connection to the store, and some pages of memory.
static SNAPSHOTS: Semaphore = Semaphore::const_new(4);
/// A client that takes no page for this long loses its snapshot, because the store keeps old versions for it.
const STALL: Duration = Duration::from_secs(60);

pub(crate) async fn snapshot(
    State(node): State<NodeHandle>,
    Extension(streams): Extension<Streams>,
    path: HubPath,
) -> Result<Response, ApiError> {
    let busy =
        |_| ApiError::unavailable("overloaded", "this node serves too many backups", "wait, or ask another node");
    let archive = archive(&node, &path?.0)?;
    let permit = SNAPSHOTS.try_acquire().map_err(busy)?;
    let snapshot = archive.snapshot().await.map_err(failed)?.ok_or_else(|| {
        // Error `no_snapshot` (409): the store has no snapshots, so a [backup](../durable/backup.md#back-up) must pause
        //   the hub
        ApiError::new(StatusCode::CONFLICT, "no_snapshot", "the store has no snapshots", "pause the hub for a backup")
    })?;
    let (events, mut received) = mpsc::channel(1);
    tokio::spawn(async move {
        send_pages(snapshot, &events).await;
        drop(permit);
    });

    streams
        .serve_events(stream::poll_fn(move |context| received.poll_recv(context)))
        .await
}

/// Returns `None` if the client has gone.
async fn send_pages(snapshot: Snapshot, events: &mpsc::Sender<Event>) -> Option<()> {
    for kind in snapshot.kinds() {
        let mut next = None::<axum::body::Bytes>;
        loop {
            let page = match snapshot.export(kind, next.as_deref()).await {
                Ok(page) => page,
                Err(error) => return send(events, SnapshotEvent::Error(failed(error).row())).await,
            };
            let event = SnapshotEvent::Page { kind: kind.clone(), page: export_row(&page) };
            next = page.next;
            send(events, event).await?;

            if next.is_none() {
                break;
            }
        }
    }

    drop(snapshot);
    send(events, SnapshotEvent::End).await
}

async fn send(events: &mpsc::Sender<Event>, event: SnapshotEvent) -> Option<()> {
    let event = Event::default().data(serde_json::to_string(&event).ok()?);
    events.send_timeout(event, STALL).await.ok()
}
