//! Connects one WebSocket to its document, wherever that runs.

use std::pin::pin;

use anyhow::{Context as _, Result, ensure};
use axum::extract::ws::{Message, WebSocket};
use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use process_hub::ReplyStream;
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use crate::document::{Document, DocumentCalls, MAX_LINE_BYTES};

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

/// Returns when the socket closes. The subscription is then dropped, so the user departs.
pub(crate) async fn talk(
    hub: Hub,
    name: ChildId,
    user: String,
    mut socket: WebSocket,
    stopping: impl Future<Output = ()>,
) -> Result<()> {
    let document = hub.get_or_start::<Document>(name, ()).await?;
    let mut updates = document.subscribe_as(user).await?;
    let reader = updates.subscriber_id().context("the subscription has no id")?;
    let mut answer: Option<ReplyStream<String>> = None;
    let mut stopping = pin!(stopping.fuse());

    loop {
        tokio::select! {
            update = updates.next() => match update.context("the node has left")? {
                Update::Event(_, news) => send(&mut socket, &*news).await?,
                Update::Gap => document.catch_up(reader).await?,
            },
            Some(word) = OptionFuture::from(answer.as_mut().map(ReplyStream::next)) => match word {
                Some(Ok(word)) => send(&mut socket, &Notice::Word(word)).await?,
                end => {
                    answer = None;
                    let error = end.and_then(Result::err).map(|error| error.to_string());
                    send(&mut socket, &Notice::Answered(error)).await?;
                }
            },
            message = socket.recv() => {
                let Some(message) = message else { return Ok(()) };
                let Message::Text(text) = message? else { continue };
                match serde_json::from_str(&text)? {
                    Request::Write(line) => {
                        ensure!(line.len() <= MAX_LINE_BYTES, "a line has more than {MAX_LINE_BYTES} bytes");
                        document.write(line).await?;
                    }
                    Request::Ask(question) => answer = Some(document.answer(question).await?),
                    // Dropping the reply drops the child's stream too.
                    Request::Cancel => {
                        if answer.take().is_some() {
                            send(&mut socket, &Notice::Answered(Some("cancelled".to_owned()))).await?;
                        }
                    }
                }
            },
            () = &mut stopping => send(&mut socket, &Notice::Stopping(())).await?,
        }
    }
}

async fn send(socket: &mut WebSocket, message: &impl Serialize) -> Result<()> {
    Ok(socket.send(serde_json::to_string(message)?.into()).await?)
}
