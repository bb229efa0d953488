//! Shared documents behind WebSockets, on up to three nodes.
//!
//! `cargo run -p document -- N` runs node N, for N from 1 to 3. It serves its page at port `DOCUMENT_PORT` + N (by
//! default 8001 for node 1), and listens for other nodes at that port + 10.

mod document;
mod socket;

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use axum::Router;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{Path, State};
use axum::http::header::{CONTENT_TYPE, ORIGIN};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use process_hub::NodeHandle;
use process_hub::prelude::*;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::document::Document;

const USAGE: &str = "usage: [DOCUMENT_PORT=8000] document 1|2|3";
const NODES: [u16; 3] = [1, 2, 3];
const DEFAULT_BASE_PORT: u16 = 8_000;
/// A base port below this limit leaves room for the ports of all nodes.
const BASE_PORT_LIMIT: u16 = 65_000;
/// The distance from the port of a node's page to its port for other nodes.
const CLUSTER_OFFSET: u16 = 10;
/// The largest message from a browser, in bytes.
const MAX_MESSAGE: usize = 2_048;
/// The read buffer of each socket, in bytes. The default of 128 KiB suits a few busy sockets.
const READ_BUFFER: usize = 4_096;

#[derive(Clone)]
struct App {
    node: NodeHandle,
    hub: Hub,
    /// The origins of this service's own pages.
    origins: Arc<[String]>,
    /// Each socket holds a clone, so that the node can wait for the last one.
    open: mpsc::Sender<()>,
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter("warn")
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .init();

    let base: u16 = match std::env::var("DOCUMENT_PORT") {
        Ok(port) => port.parse().context(USAGE)?,
        Err(_) => DEFAULT_BASE_PORT,
    };
    let number: u16 = std::env::args().nth(1).context(USAGE)?.parse().context(USAGE)?;
    ensure!(NODES.contains(&number) && base < BASE_PORT_LIMIT, USAGE);

    Node::builder(format!("n{number}"))
        .listen(address(base + CLUSTER_OFFSET + number))
        .join(NODES.map(|peer| address(base + CLUSTER_OFFSET + peer)))
        .service_grace(socket::GRACE)
        .run(async |node| serve(node, base, number).await)
        .await
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

async fn serve(node: NodeHandle, base: u16, number: u16) -> Result<()> {
    let hub = node
        .hub(HubConfig::new("documents".parse()?))
        .child::<Document>()
        .start()
        .await?;
    hub.ready().await?;

    let ports = serde_json::to_string(&NODES.map(|peer| base + peer))?;
    let page = include_str!("../page/index.html").replace("{ports}", &ports);
    let script = ([(CONTENT_TYPE, "text/javascript")], include_str!("../page/document.js"));
    let origins_of = |peer| ["127.0.0.1", "localhost"].map(|host| format!("http://{host}:{}", base + peer));
    let origins = NODES.into_iter().flat_map(origins_of).collect();
    let (open, mut all_closed) = mpsc::channel(1);
    let app = Router::new()
        .route("/", get(Html(page)))
        .route("/document.js", get(script))
        .route("/documents/{name}/{user}", get(connect))
        .with_state(App { node: node.clone(), hub, origins, open });

    let listener = TcpListener::bind(address(base + number))
        .await
        .context("its port is taken: set DOCUMENT_PORT")?;
    println!("n{number}: http://{}", address(base + number));

    // axum does not wait for WebSockets.
    axum::serve(listener, app).with_graceful_shutdown(node.stop_signal()).await?;
    all_closed.recv().await;
    Ok(())
}

/// A real service takes the user from its login instead.
async fn connect(
    State(App { node, hub, origins, open }): State<App>,
    Path((name, user)): Path<(ChildId, String)>,
    headers: HeaderMap,
    upgrade: WebSocketUpgrade,
) -> Response {
    // Any site can open a WebSocket to this one, and the browser adds the user's cookies. Other clients send no origin.
    let is_foreign = headers
        .get(ORIGIN)
        .is_some_and(|origin| origins.iter().all(|own| origin != own));
    if is_foreign {
        return (StatusCode::FORBIDDEN, "only this service's own pages may open a socket").into_response();
    }

    // A frame is read whole before the limit of a message applies.
    let upgrade = upgrade.max_frame_size(MAX_MESSAGE).max_message_size(MAX_MESSAGE);
    upgrade.read_buffer_size(READ_BUFFER).on_upgrade(async move |socket| {
        socket::serve(&node, &hub, name, user, socket).await;
        drop(open);
    })
}
