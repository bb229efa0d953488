//! The caller's end of a streamed reply.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::vec;

use bytes::Bytes;
use futures_util::Stream;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use super::machine::Receiver;
use super::{StreamError, Streamed};
use crate::child::codec;
use crate::runtime::wait::unless;
use crate::shared::Hub;
use crate::shared::error::Closed;
use crate::streams::port::{Mail, Port};
use crate::streams::wire::{Address, Body};

/// An input for the caller's stream: the next batch of items, or the end of the stream.
enum Received {
    Items(Vec<Bytes>),
    End(Result<(), StreamError>),
}

/// The items of a streamed reply, as a `Stream`. Each arrives once and in order, and an incomplete stream ends with
/// an error. Dropping it cancels the child's work.
#[must_use = "dropping the stream cancels it"]
pub struct ReplyStream<T> {
    /// The channel on which batches of items arrive; `None` once the stream has ended.
    parts: Option<mpsc::Receiver<Received>>,
    items: vec::IntoIter<Bytes>,
    item: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Streamed<T> {
    /// Begins to receive the items on this hub's node.
    pub fn open(self, hub: &Hub) -> ReplyStream<T> {
        let (sender, parts) = mpsc::channel(1);
        let task_hub = hub.clone();
        let mut port = Port::open(hub);
        hub.runtime().spawn(Box::pin(async move {
            let end = unless(sender.closed(), pull(&task_hub, &mut port, &self.sender, &sender)).await;
            port.send(&self.sender, Body::Cancel);
            if let Ok(end) = end {
                let _ = sender.send(Received::End(end)).await;
            }
        }));

        ReplyStream { parts: Some(parts), items: Vec::new().into_iter(), item: PhantomData }
    }
}

/// Requests the next batch of items from the sender at `from` whenever the channel `parts` has room, until the stream
/// ends.
async fn pull(hub: &Hub, port: &mut Port, from: &Address, parts: &mpsc::Sender<Received>) -> Result<(), StreamError> {
    let now = || hub.runtime().now();
    let mut machine = Receiver::new(now());
    let mut room = None;
    let mut sender_lost = pin!(hub.shared().node.loss_of(&from.node));
    loop {
        if let Some(pull) = machine.tick(now()) {
            port.send(from, pull);
        }
        if let Some(end) = machine.end.take() {
            return end;
        }

        let mut reserve = pin!(parts.reserve());
        let mut timer = hub.runtime().sleep_until(machine.deadline());
        let mail = poll_fn(|cx| {
            if room.is_none()
                && let Poll::Ready(permit) = reserve.as_mut().poll(cx)
            {
                room = permit.ok();
                machine.make_room(now());
                return Poll::Ready(Ok(None));
            }

            match port.poll(cx) {
                Poll::Ready(mail) => Poll::Ready(mail.map(Some).ok_or(Closed.into())),
                Poll::Pending if sender_lost.as_mut().poll(cx).is_ready() => Poll::Ready(Err(StreamError::Gone)),
                Poll::Pending => timer.as_mut().poll(cx).map(|()| Ok(None)),
            }
        });

        if let Some(Mail::Datagram(_, body)) = mail.await?
            && let Some(items) = machine.receive(now(), body)
            && let Some(room) = room.take()
        {
            room.send(Received::Items(items));
        }
    }
}

impl<T: DeserializeOwned> ReplyStream<T> {
    /// The next item; `None` after the last one, or after an error. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<T, StreamError>> {
        poll_fn(|cx| self.poll_item(cx)).await
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, StreamError>>> {
        while let Some(parts) = &mut self.parts {
            let end = match self.items.next().map(|item| codec::decode(&item)) {
                Some(Ok(item)) => return Poll::Ready(Some(Ok(item))),
                Some(Err(error)) => Err(error.into()),
                None => match ready!(parts.poll_recv(cx)) {
                    Some(Received::Items(items)) => {
                        self.items = items.into_iter();
                        continue;
                    }
                    Some(Received::End(end)) => end,
                    None => Err(Closed.into()),
                },
            };

            self.parts = None;
            return Poll::Ready(end.err().map(Err));
        }

        Poll::Ready(None)
    }
}

impl<T: DeserializeOwned> Stream for ReplyStream<T> {
    type Item = Result<T, StreamError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_item(cx)
    }
}

impl<T> fmt::Debug for ReplyStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyStream")
            .field("has_ended", &self.parts.is_none())
            .finish_non_exhaustive()
    }
}
