//! Chat rooms on three nodes, which store the rooms in `chat.db`.
//!
//! `cargo run -p chat` runs all three nodes in one process, and `cargo run -p chat -- 2` only the second. Node N serves
//! its page at port `CHAT_PORT` + N (by default 8001 for node 1), and listens for other nodes at that port + 10.

mod room;

use anyhow::{Context as _, Result};
use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Path, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{Html, Response};
use axum::routing::get;
use process_hub::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_tcp::{Node, leave_on_signal};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::room::{Line, Room};

const NODES: [u16; 3] = [1, 2, 3];
const DEFAULT_BASE_PORT: u16 = 8_000;
/// A base port below this limit leaves room for the ports of all nodes.
const BASE_PORT_LIMIT: u16 = 65_000;
/// The distance from the port of a node's page to its port for other nodes.
const CLUSTER_OFFSET: u16 = 10;
/// The largest message from a browser, in bytes.
const MAX_MESSAGE: usize = 2_048;

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter("warn")
        .log_internal_errors(false)
        .init();

    let base: u16 = match std::env::var("CHAT_PORT") {
        Ok(port) => port.parse().context("CHAT_PORT is no port")?,
        Err(_) => DEFAULT_BASE_PORT,
    };
    let only = std::env::args().nth(1);
    let nodes: Vec<_> = NODES
        .into_iter()
        .filter(|node| only.as_ref().is_none_or(|only| *only == node.to_string()))
        .collect();
    anyhow::ensure!(!nodes.is_empty() && base < BASE_PORT_LIMIT, "usage: [CHAT_PORT=8000] chat [1|2|3]");

    let runs = nodes.into_iter().map(|number| run(base, number));
    futures_util::future::try_join_all(runs).await?;
    Ok(())
}

async fn run(base: u16, number: u16) -> Result<()> {
    let address = |offset: u16| format!("127.0.0.1:{}", base + offset);
    let node = Node::builder(format!("n{number}"))
        .listen(address(CLUSTER_OFFSET + number))
        .join(NODES.map(|peer| address(CLUSTER_OFFSET + peer)))
        .start()
        .await?;
    let hub = node
        .hub(HubConfig::new("chat".parse()?))
        .state_store(Sqlite::open("chat.db"))
        .durable::<Room>()
        .start()
        .await?;

    let ports = NODES.map(|peer| base + peer);
    let page = include_str!("../page/index.html").replace("{ports}", &json!(ports).to_string());
    let app = Router::new()
        .route("/", get(Html(page)))
        .route("/chat.js", get(([(CONTENT_TYPE, "text/javascript")], include_str!("../page/chat.js"))))
        .route("/rooms/{room}", get(connect))
        .with_state(hub);

    let listener = TcpListener::bind(address(number))
        .await
        .context("its port is taken: set CHAT_PORT")?;
    println!("n{number}: http://{}", address(number));
    tokio::select! {
        served = axum::serve(listener, app) => Ok(served?),
        left = leave_on_signal(&node) => Ok(left?),
    }
}

/// The number of the last line that a returning browser has.
#[derive(Deserialize)]
struct Shown {
    after: Option<u64>,
}

async fn connect(
    State(hub): State<Hub>,
    Path(room): Path<ChildId>,
    shown: Query<Shown>,
    upgrade: WebSocketUpgrade,
) -> Response {
    // After an error the socket closes, and the page connects to the next node.
    upgrade
        .max_message_size(MAX_MESSAGE)
        .on_upgrade(async move |socket| drop(talk(hub, room, shown.after, socket).await))
}

/// Sends the browser the lines that it lacks and then the room's events, and forwards its lines to the room.
async fn talk(hub: Hub, room: ChildId, after: Option<u64>, mut socket: WebSocket) -> Result<()> {
    let room = hub.durable_ref::<Room>(room)?;

    // Subscribe first, so that no line falls between the query and the events.
    let mut updates = room.subscribe().await?;
    let mut shown = catch_up(&room, after, &mut socket).await?;

    loop {
        tokio::select! {
            update = updates.next() => match update.context("the node has left")? {
                Update::Event(_, news) => {
                    if let Some((last, _)) = news.lines.last() {
                        shown = shown.max(*last);
                    }
                    send(&mut socket, json!(*news)).await?;
                }
                Update::Gap => shown = catch_up(&room, Some(shown), &mut socket).await?,
            },
            message = socket.recv() => if let Message::Text(text) = message.context("the browser has left")?? {
                // The page resends a line until it is acknowledged. `call_once` uses the line's key to add the line
                // only once.
                let (key, line): (String, Line) = serde_json::from_str(&text)?;
                room.call_once(&key, line).await?;
                send(&mut socket, json!({"stored": key})).await?;
            },
        }
    }
}

/// Sends the lines after a number, or else the last ones. Returns the number of the last line.
async fn catch_up(room: &DurableRef<Room>, mut after: Option<u64>, socket: &mut WebSocket) -> Result<u64> {
    loop {
        let news = room.query(after).await?.unwrap_or_default();
        send(socket, json!(news)).await?;
        let Some((last, _)) = news.lines.last() else { return Ok(after.unwrap_or(0)) };
        after = Some(*last);
    }
}

async fn send(socket: &mut WebSocket, json: Value) -> Result<()> {
    Ok(socket.send(json.to_string().into()).await?)
}
