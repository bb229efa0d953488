//! Connects one WebSocket to its document, wherever that runs.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result};
use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use process_hub::prelude::*;
use process_hub::{NodeHandle, ReplyStream};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::document::{Document, DocumentCalls, MAX_LINE_BYTES};

/// How long a stopping node waits for its browsers to finish their answers and to leave.
pub(crate) const GRACE: Duration = Duration::from_secs(10);
/// How long a browser may take to confirm a close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Write(String),
    Ask(String),
    Cancel,
}

/// What a browser gets beside the document's news.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Notice {
    Word(String),
    /// The answer has ended, with this error if it is incomplete.
    Answered(Option<String>),
    /// This node is about to stop. The browser should open a socket to another node, and then close this one.
    Stopping(()),
}

/// Returns when the socket has closed. The page then connects to the next node.
pub(crate) async fn serve(node: &NodeHandle, hub: &Hub, name: ChildId, user: String, mut socket: WebSocket) {
    let last_moment = async {
        node.stop_signal().await;
        // Even an unconfirmed close must end well within the grace.
        sleep(GRACE - 2 * CLOSE_TIMEOUT).await;
    };
    let frame = tokio::select! {
        ended = talk(hub, name, user, &mut socket, node.stop_signal()) => ended.unwrap_or_else(|error| {
            eprintln!("a socket closes: {error}");
            close_frame(close_code::ERROR, "the document is unavailable")
        }),
        () = last_moment => close_frame(close_code::AWAY, "this node stops"),
    };

    // Without this handshake the browser sees a broken connection, and no reason.
    let handshake = async {
        let _ = socket.send(Message::Close(Some(frame))).await;
        while let Some(Ok(_)) = socket.recv().await {}
    };
    let _ = timeout(CLOSE_TIMEOUT, handshake).await;
}

fn close_frame(code: u16, reason: &str) -> CloseFrame {
    CloseFrame { code, reason: reason.into() }
}

/// Returns the reason to close the socket. The subscription is then dropped, so the user departs.
async fn talk(
    hub: &Hub,
    name: ChildId,
    user: String,
    socket: &mut WebSocket,
    stopping: impl Future<Output = ()>,
) -> Result<CloseFrame> {
    let document = hub.get_or_start::<Document>(name, ()).await?;
    let mut updates = document.subscribe_as(user).await?;
    let reader = updates.subscriber_id().context("the subscription has no id")?;
    let mut answer: Option<ReplyStream<String>> = None;
    let mut stopping = pin!(stopping.fuse());

    loop {
        tokio::select! {
            update = updates.next() => match update.context("the node has left")? {
                Update::Event(_, news) => send(socket, &*news).await?,
                Update::Gap => document.catch_up(reader).await?,
            },
            Some(word) = OptionFuture::from(answer.as_mut().map(ReplyStream::next)) => match word {
                Some(Ok(word)) => send(socket, &Notice::Word(word)).await?,
                end => {
                    answer = None;
                    let error = end.and_then(Result::err).map(|error| error.to_string());
                    send(socket, &Notice::Answered(error)).await?;
                }
            },
            message = socket.recv() => {
                let text = match message {
                    Some(Ok(Message::Text(text))) => text,
                    Some(Ok(_)) => continue,
                    Some(Err(_)) => return Ok(close_frame(close_code::POLICY, "a message is too large or malformed")),
                    None => return Ok(close_frame(close_code::NORMAL, "")),
                };
                let Ok(request) = serde_json::from_str(&text) else {
                    return Ok(close_frame(close_code::POLICY, "a request is `write`, `ask` or `cancel`, in JSON"));
                };

                match request {
                    Request::Write(line) if line.len() > MAX_LINE_BYTES => {
                        let reason = format!("a line has more than {MAX_LINE_BYTES} bytes");
                        return Ok(close_frame(close_code::POLICY, &reason));
                    }
                    Request::Write(line) => document.write(line).await?,
                    Request::Ask(question) => answer = Some(document.answer(question).await?),
                    // Dropping the reply drops the child's stream too.
                    Request::Cancel => {
                        if answer.take().is_some() {
                            send(socket, &Notice::Answered(Some("cancelled".to_owned()))).await?;
                        }
                    }
                }
            },
            () = &mut stopping => send(socket, &Notice::Stopping(())).await?,
        }
    }
}

async fn send(socket: &mut WebSocket, message: &impl Serialize) -> Result<()> {
    Ok(socket.send(serde_json::to_string(message)?.into()).await?)
}
