//! Follows the events of a child, across broken connections.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use futures_util::StreamExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sse_stream::SseStream;

use crate::sending::jittered;
use crate::{Child, Error};

/// The pause after a stream has ended.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// An item of a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update<E> {
    /// An event, with its number.
    Event(u64, E),
    /// Events were missed, or the subscription has just begun. Query the child for its state.
    Gap,
}

/// The events of a child, each once and in order. Returned by [`Child::subscribe`].
pub struct Subscription<E> {
    child: Child,
    stream: Option<SseStream<reqwest::Body>>,
    last_id: Option<String>,
    event: PhantomData<fn() -> E>,
}

#[derive(Deserialize)]
struct Data {
    number: Option<u64>,
    #[serde(default)]
    event: Value,
}

impl Child {
    /// Follows the child's events. The first update is a gap.
    ///
    /// # Errors
    /// When the gateway refuses the subscription, or none answers in time.
    pub async fn subscribe<E: DeserializeOwned>(&self) -> Result<Subscription<E>, Error> {
        Ok(Subscription {
            child: self.clone(),
            stream: Some(self.connect(None).await?),
            last_id: None,
            event: PhantomData,
        })
    }

    async fn connect(&self, after: Option<&str>) -> Result<SseStream<reqwest::Body>, Error> {
        let Self { client, kind, id } = self;
        let get = |url| {
            let mut request = client.http.get(url);
            if let Some(id) = after {
                request = request.header("last-event-id", id);
            }
            client.send(request)
        };

        Ok(SseStream::new(client.with_retries(&[kind, id, "events"], false, get).await?.into()))
    }
}

impl<E: DeserializeOwned> Subscription<E> {
    /// The next update. After a broken connection it resumes at any gateway. Dropping the future loses no event.
    ///
    /// # Errors
    /// When the token was revoked, no gateway answers in time, or an event is no `E`. You may call it again.
    pub async fn next(&mut self) -> Result<Update<E>, Error> {
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                None => self.stream.insert(self.child.connect(self.last_id.as_deref()).await?),
            };
            let Some(Ok(message)) = stream.next().await else {
                self.stream = None;
                tokio::time::sleep(jittered(RECONNECT_DELAY)).await;
                continue;
            };
            let Some(data) = message.data else { continue };
            self.last_id = message.id;

            let Data { number, event } = serde_json::from_str(&data).map_err(Error::bad_reply)?;
            let Some(number) = number else { return Ok(Update::Gap) };
            return Ok(Update::Event(number, serde_json::from_value(event).map_err(Error::bad_reply)?));
        }
    }
}

impl<E> fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("last_id", &self.last_id)
            .finish_non_exhaustive()
    }
}
