//! The API through which subscribers receive a child's events.

use std::any::type_name;
use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::request::CallError as Refusal;
use serde::de::DeserializeOwned;

use super::feeds::{self, ReadPosition};
use super::lock;
use super::observer::{Observer, Seen};
use super::replay::{EventId, Replay, Verdict};
use super::ring::{Chunk, Event, Reader};
use super::wire::{Position, SubscriberId, Topic};
use crate::child::codec::CodecError;
use crate::layer::{Layer, Task};
use crate::shared::Hub;
use crate::shared::error::{CallError, Closed};

/// An item of a [`Subscription`].
#[derive(Debug, PartialEq, Eq)]
pub enum Update<E> {
    /// An event with its number. It directly follows the previous event, unless a `Gap` was delivered between the two.
    /// An event of [`send_to`](crate::Context::send_to) has the number of the last published event.
    Event(u64, Arc<E>),
    /// Events may have been missed, or the child has lost its state or has ended. The subscriber should read the
    /// child's state again. Later events follow without loss, though that state may already include some of them.
    Gap,
}

impl<E> Clone for Update<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Event(number, event) => Self::Event(*number, event.clone()),
            Self::Gap => Self::Gap,
        }
    }
}

/// The events of one child, as a `Stream`: see [`Publisher`](crate::Publisher). It follows the child through moves,
/// restarts and sleep, and ends when this node leaves the hub.
///
/// A subscriber that falls behind by more than 4,096 events or 4 MiB gets an `Update::Gap`, and delays no one else. An
/// event that cannot be decoded as `E` also causes a gap, and a warning in the log. If a durable child stores its
/// events, a subscriber reads the ones that it has missed from the store instead.
#[cfg_attr(not(doctest), doc = include_str!("../examples/subscription.md"))]
#[must_use = "dropping a subscription ends it"]
pub struct Subscription<E> {
    child: ChildId,
    id: Option<SubscriberId>,
    reader: Reader,
    /// The chunk that is being read, and the index of its next event.
    current: Option<(Arc<Chunk>, usize)>,
    /// The position after the last update, if that is known.
    position: Option<Position>,
    /// The mutex only makes the subscription `Sync`.
    replaying: Option<Box<Mutex<Replaying>>>,
    has_warned: bool,
    observed: Option<(Arc<dyn Observer>, u64)>,
    event: PhantomData<fn() -> E>,
}

/// The first stored events after a position, and the position that they follow. `None` once the hub has ended.
type Stored = Task<Option<(Position, Vec<Bytes>)>>;

struct Replaying {
    replay: Replay,
    read: Box<dyn Fn(Position) -> Stored + Send>,
    reading: Option<Stored>,
}

impl Replaying {
    fn poll_next(&mut self, reader: &mut Reader, cx: &mut Context<'_>) -> Poll<Option<(Arc<Chunk>, Verdict)>> {
        let Some(after) = self.replay.read_position() else {
            let judged = |chunk: Arc<Chunk>| (chunk.clone(), self.replay.check_live(chunk.before, chunk.events.len()));
            return reader.poll_next(cx).map(|chunk| chunk.map(judged));
        };
        let stored = ready!(self.reading.get_or_insert_with(|| (self.read)(after)).as_mut().poll(cx));
        self.reading = None;

        Poll::Ready(stored.map(|(before, events)| {
            let verdict = self.replay.check_stored(before, events.len());
            (Arc::new(Chunk::new(before, events)), verdict)
        }))
    }
}

impl<E: DeserializeOwned + Send + Sync + 'static> Subscription<E> {
    /// Subscribes to the ordinary child `route`. If `stored` is given, subscribes instead to that stored (durable)
    /// child, which runs inside the child `route`.
    pub(crate) async fn begin(
        hub: &Hub,
        route: &ChildId,
        stored: Option<(&str, &ChildId, ReadPosition)>,
        timeout: Duration,
    ) -> Result<Self, CallError> {
        let (kind, child) = stored.as_ref().map_or((None, route), |(kind, id, _)| (Some(*kind), *id));
        let topic = kind.map(|kind| Topic::Stored { kind: kind.into(), id: child.clone() });
        let reader = feeds::join(hub, route.clone(), topic.zip(stored.map(|(.., check)| check)));
        reader.hurry();
        let has_begun = Layer::of(hub).within(timeout, poll_fn(|cx| reader.poll_begun(cx))).await;
        if !has_begun.ok_or_else(|| Refusal::Timeout(child.clone()))? || !hub.is_alive() {
            return Err(Closed.into());
        }

        let observed = hub
            .0
            .streams
            .observer
            .as_ref()
            .map(|it| (it.clone(), it.subscribed(kind, child)));

        Ok(Self {
            child: child.clone(),
            id: None,
            reader,
            current: None,
            position: None,
            replaying: None,
            has_warned: false,
            observed,
            event: PhantomData,
        })
    }

    /// Asks the child to list this subscriber with `value`.
    pub(crate) fn connect(&mut self, hub: &Hub, value: Bytes) {
        let id = SubscriberId(super::pump::new_id(hub));
        self.id = Some(id);
        self.reader.connect(id, value);
    }

    /// Waits until the child has listed this subscriber. At the timeout, the error has the refusal of the child's
    /// present instance, if any.
    pub(crate) async fn arrival(&self, hub: &Hub, timeout: Duration) -> Result<(), CallError> {
        let reader = &self.reader;
        match Layer::of(hub).within(timeout, poll_fn(|cx| reader.poll_arrived(cx))).await {
            Some(true) => Ok(()),
            Some(false) => Err(Closed.into()),
            None => Err(CallError::Refused(match self.present_refusal(hub) {
                Some(reason) => Refusal::Failed(self.child.clone(), reason.into()),
                None => Refusal::Timeout(self.child.clone()),
            })),
        }
    }

    /// An instance that has ended refuses every subscriber, which says nothing about the child.
    fn present_refusal(&self, hub: &Hub) -> Option<String> {
        let pid = hub.0.view.pid(&self.child)?;
        self.reader.refusal_by(Position::start_of(&pid).epoch)
    }

    /// The id under which the child knows this subscriber; `None` unless it comes from
    /// [`subscribe_as`](crate::ChildRef::subscribe_as). Pass it in a call to let the child answer this subscriber alone.
    #[must_use]
    pub fn subscriber_id(&self) -> Option<SubscriberId> {
        self.id
    }

    /// The next update; `None` once this node has left the hub. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Update<E>> {
        poll_fn(|cx| self.poll_update(cx)).await
    }

    /// The id of the last event that has arrived, or of the place that the subscription has skipped to. `None` if that
    /// is unknown, as after most gaps. A later subscription to a durable child can resume from it.
    #[must_use]
    pub fn last_event_id(&self) -> Option<EventId> {
        self.position.map(EventId::at)
    }

    fn poll_update(&mut self, cx: &mut Context<'_>) -> Poll<Option<Update<E>>> {
        let (chunk, index) = loop {
            if let Some(current) = self.current.take() {
                break current;
            }

            let polled = match &self.replaying {
                Some(replaying) => lock(replaying).poll_next(&mut self.reader, cx),
                None => self.reader.poll_next(cx).map(|chunk| {
                    chunk.map(|chunk| (chunk.clone(), Verdict { has_gap: chunk.events.is_empty(), skip: 0 }))
                }),
            };

            if !matches!(polled, Poll::Ready(Some(_))) {
                self.observe(if polled.is_ready() { Seen::Ended } else { Seen::Waiting });
            }

            let Some((chunk, Verdict { has_gap, skip })) = ready!(polled) else { return Poll::Ready(None) };
            let before = Some(chunk.before).filter(|before| before.epoch != 0);
            self.current = (skip < chunk.events.len()).then_some((chunk, skip));

            if has_gap {
                self.position = before;
                self.observe(Seen::Gap);
                return Poll::Ready(Some(Update::Gap));
            }
        };
        let position = chunk.position(index);
        self.position = Some(position);

        // An empty event stands for a gap.
        let event = chunk.events.get(index).filter(|event| !event.bytes.is_empty());
        let read = event.and_then(|event| Some((self.read(event)?, &event.bytes)));
        match &read {
            Some(_) if chunk.is_private => self.observe(Seen::Private),
            Some((_, bytes)) => self.observe(Seen::Event(position, bytes)),
            None => self.observe(Seen::Gap),
        }

        let update = read.map_or(Update::Gap, |(event, _)| Update::Event(position.number, event));
        self.current = (index + 1 < chunk.events.len()).then_some((chunk, index + 1));
        Poll::Ready(Some(update))
    }

    fn read(&mut self, event: &Event) -> Option<Arc<E>> {
        event.decode().inspect_err(|error| self.warn(error)).ok()
    }

    fn warn(&mut self, error: &CodecError) {
        if !std::mem::replace(&mut self.has_warned, true) {
            let id = &self.child;
            let expected = type_name::<E>();
            let error = error.to_string();
            crate::log::warn!(%id, expected, error, "a subscriber gets gaps for events that do not fit its type");
        }
    }
}

/// Lets a crate that stores events replay them to a [`Subscription`].
pub trait ReplayStored {
    /// Makes the subscription continue after the event `after`, or else after `head`, the child's latest position.
    /// `read` gets a position. It returns the first stored events that follow it without a hole, with the position
    /// before them, or no events and the latest position. It returns `None` only once the hub has ended.
    fn replaying(
        self,
        head: Position,
        after: Option<EventId>,
        read: impl Fn(Position) -> Stored + Send + 'static,
    ) -> Self;
}

impl<E: DeserializeOwned + Send + Sync + 'static> ReplayStored for Subscription<E> {
    fn replaying(
        mut self,
        head: Position,
        after: Option<EventId>,
        read: impl Fn(Position) -> Stored + Send + 'static,
    ) -> Self {
        let position = after.map_or(head, |after| after.position(head));
        let replaying = Replaying { replay: Replay::new(position, head), read: Box::new(read), reading: None };
        self.position = Some(position);
        self.replaying = Some(Box::new(Mutex::new(replaying)));
        self
    }
}

impl<E> Subscription<E> {
    fn observe(&self, seen: Seen<'_>) {
        if let Some((observer, number)) = &self.observed {
            observer.polled(*number, seen);
        }
    }
}

impl<E: DeserializeOwned + Send + Sync + 'static> Stream for Subscription<E> {
    type Item = Update<E>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Update<E>>> {
        self.get_mut().poll_update(cx)
    }
}

impl<E> Drop for Subscription<E> {
    fn drop(&mut self) {
        self.observe(Seen::Ended);
    }
}

impl<E> fmt::Debug for Subscription<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("child", &self.child)
            .finish_non_exhaustive()
    }
}

impl Layer {
    /// Makes this node's subscriptions to the stored children of `host` fetch their events from `node`. With `None`,
    /// they follow `host` again.
    pub fn redirect_subscriptions(&self, host: &ChildId, node: Option<NodeId>) {
        let streams = &self.hub().0.streams;
        match node {
            Some(node) => lock(&streams.redirects).insert(host.clone(), node),
            None => lock(&streams.redirects).remove(host),
        };
        streams.registry_changed(Some(host));
    }

    /// Subscribes to a stored (durable) child that runs inside the child `host`, which passes the events to
    /// [`Layer::publish`]. `check` reads the position of the stored child's last event from the store. It must not
    /// hang, and returns `None` if the read fails.
    ///
    /// # Errors
    /// When no call of `check` succeeds within the timeout, or this node has left the hub.
    pub async fn subscribe<E: DeserializeOwned + Send + Sync + 'static>(
        &self,
        host: &ChildId,
        (kind, id): (&str, &ChildId),
        check: impl Fn() -> Task<Option<Position>> + Send + 'static,
        timeout: Duration,
    ) -> Result<Subscription<E>, CallError> {
        Subscription::begin(self.hub(), host, Some((kind, id, Box::new(check))), timeout).await
    }
}
