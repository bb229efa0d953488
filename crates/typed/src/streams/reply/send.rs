//! The child's end of a streamed reply.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{self, Poll};

use bytes::Bytes;
use futures_util::Stream;
use serde::Serialize;

use super::Streamed;
use super::machine::Sender;
use crate::child::Child;
use crate::child::codec;
use crate::child::context::Context;
use crate::instance::mailbox::Mailbox;
use crate::runtime::BoxFuture;
use crate::shared::Hub;
use crate::streams::port::{Mail, Port};
use crate::streams::wire::{Address, Body, MAX_EVENT};

/// The maximum number of items in a part (one batch of a streamed reply). A part is also full once it has
/// `MAX_PART_BYTES` bytes.
const MAX_PART_ITEMS: usize = 256;
const MAX_PART_BYTES: usize = 64 << 10;

/// # Streamed replies
impl<C: Child> Context<C> {
    /// Makes a reply whose items follow as a stream, while the child handles other messages. The caller gets the items
    /// from [`ChildRef::stream`](crate::ChildRef::stream) or [`Streamed::open`]. Each encoded item may be up to 256
    /// KiB.
    ///
    /// `items` is polled only when the caller has room for more, and runs at most 512 items ahead of the caller.
    /// `items` is dropped when the caller drops its stream or becomes unreachable, and when this instance ends. A panic
    /// in `items` fails the instance.
    ///
    /// The stream keeps the child from being idle, and a move waits for it as for a [task](Context::spawn). If the
    /// move then cuts it, the caller gets [`StreamError::Moved`](crate::StreamError::Moved).
    pub fn stream<T: Serialize + 'static>(&mut self, items: impl Stream<Item = T> + Send + 'static) -> Streamed<T> {
        let hub = self.hub().clone();
        let port = Port::open(self.hub());
        let sender = Address { node: hub.member().node.clone(), port: port.number() };

        self.background.get_or_insert_default().streamed_replies += 1;
        let task = SendTask { port, machine: Sender::new(self.node_time()), mailbox: self.mailbox.clone() };
        self.spawn_helper(task.run(hub, items), |_, (), ctx| {
            ctx.background.get_or_insert_default().streamed_replies -= 1;
        });
        Streamed { sender, item: PhantomData }
    }
}

struct SendTask {
    port: Port,
    machine: Sender,
    mailbox: Arc<Mailbox>,
}

enum WakeReason {
    Mail(Mail),
    Items(Vec<Bytes>, Option<Result<(), String>>),
}

impl SendTask {
    async fn run<T: Serialize>(mut self, hub: Hub, items: impl Stream<Item = T>) {
        let mut items = pin!(Some(items));
        let mut receiver_lost: Option<BoxFuture<()>> = None;
        while let Some(deadline) = self.machine.deadline {
            if let Some(receiver) = &self.machine.receiver {
                receiver_lost.get_or_insert_with(|| Box::pin(hub.shared().node.loss_of(&receiver.node)));
            }

            let mut timer = hub.runtime().sleep_until(deadline);
            let woken = poll_fn(|cx| match self.port.poll(cx) {
                Poll::Ready(mail) => Poll::Ready(mail.map(WakeReason::Mail)),
                Poll::Pending if timer.as_mut().poll(cx).is_ready() => Poll::Ready(None),
                Poll::Pending if receiver_lost.as_mut().is_some_and(|lost| lost.as_mut().poll(cx).is_ready()) => {
                    Poll::Ready(None)
                }
                Poll::Pending if self.machine.is_requested => poll_items(items.as_mut(), cx).map(Some),
                Poll::Pending => Poll::Pending,
            });

            match woken.await {
                Some(WakeReason::Mail(Mail::Datagram(from, body))) => {
                    let answer = self.machine.receive(hub.runtime().now(), &from, &body);
                    if let Some(answer) = answer {
                        self.port.send(&from, answer);
                    }
                }
                Some(WakeReason::Items(items, end)) => {
                    let part = self.machine.part(items, end);
                    self.send(part);
                }
                None => return,
            }
        }
    }

    fn send(&self, body: Body) {
        if let Some(receiver) = &self.machine.receiver {
            self.port.send(receiver, body);
        }
    }
}

impl Drop for SendTask {
    /// Tells the caller now, so that it need not wait for its next pull to learn of the end. A caller that already has
    /// the last part ignores this.
    fn drop(&mut self) {
        if self.machine.deadline.is_some() {
            self.send(if self.mailbox.has_moved() { Body::Moved } else { Body::Gone });
        }
    }
}

/// Takes the items that `stream` has ready, up to the size limits of one part. Drops the stream once it has ended.
fn poll_items<S: Stream<Item: Serialize>>(
    mut stream: Pin<&mut Option<S>>,
    cx: &mut task::Context<'_>,
) -> Poll<WakeReason> {
    let mut items = Vec::new();
    let mut bytes = 0;
    while items.len() < MAX_PART_ITEMS && bytes < MAX_PART_BYTES {
        let end = match stream
            .as_mut()
            .as_pin_mut()
            .map_or(Poll::Ready(None), |stream| stream.poll_next(cx))
        {
            Poll::Pending if items.is_empty() => return Poll::Pending,
            Poll::Pending => break,
            Poll::Ready(None) => Ok(()),
            Poll::Ready(Some(item)) => match codec::encode_named(&item, MAX_EVENT) {
                Ok(item) => {
                    bytes += item.len();
                    items.push(item);
                    continue;
                }
                Err(error) => Err(crate::child::truncated(&error.to_string()).into()),
            },
        };

        stream.set(None);
        return Poll::Ready(WakeReason::Items(items, Some(end)));
    }

    Poll::Ready(WakeReason::Items(items, None))
}
