//! The subscriptions of a child. Each reads the ring of a feed, and its place there moves with the child.
//!
//! A node may have a hundred thousand subscribing children, so the maps here hold only pointers, and the instance polls
//! its subscriptions without the heavier machinery of its other sources.

use std::any::type_name;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::{self, Poll, Wake, Waker, ready};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use process_hub_core::__private::Held;
use process_hub_core::driver::DropCause;
use process_hub_core::id::{ChildId, HubId};
use serde::{Deserialize, Serialize};
use sync_wrapper::SyncWrapper;

use super::follow::Cursor;
use super::ring::{self, Chunk, Reader};
use super::wire::Position;
use super::{Publisher, Update, feeds, lock};
use crate::instance::background::Event;
use crate::instance::belongings::{HUB_TIMEOUT, await_hub, count_lost, find_hub};
use crate::observe::witness::{Narrator, Topic};
use crate::runtime::BoxFuture;
use crate::{Child, ChildRef, Context, Hub};

/// Identifies a publisher.
pub(crate) type Key = Arc<(HubId, ChildId)>;
/// An event with its number, or `None` for a gap.
type Item = Option<(u64, Bytes)>;
type Handler<C> = Arc<Mutex<dyn FnMut(&mut C, Option<(u64, &ring::Event)>, &mut Context<C>) + Send>>;

pub(crate) type Subscriptions<C> = Held<Key, Box<Subscribed<C>>>;

/// All subscriptions of one instance.
pub(crate) struct Inbox<C: Child> {
    pub(crate) held: Subscriptions<C>,
    woken: Arc<Woken>,
    /// Whether the subscriptions go before the instance's other events.
    pub(crate) has_turn: bool,
}

/// The subscriptions that need a poll, in turn.
#[derive(Default)]
struct Woken {
    keys: Mutex<VecDeque<Key>>,
    instance: AtomicWaker,
}

struct SubscriptionWaker(Key, Arc<Woken>);

impl Wake for SubscriptionWaker {
    fn wake(self: Arc<Self>) {
        let Self(key, woken) = &*self;
        lock(&woken.keys).push_back(key.clone());
        woken.instance.wake();
    }
}

/// A child's subscription to one publisher.
pub(crate) struct Subscribed<C: Child> {
    reading: Reading,
    /// `None` from a handover until the successor subscribes.
    handler: Option<Handler<C>>,
    waker: Waker,
}

enum Reading {
    /// This node has yet to open the publisher's hub.
    AwaitingHub(Box<(Bookmark, SyncWrapper<BoxFuture<Option<Hub>>>)>),
    Open(Reader, Place),
}

/// How far a child has handled the updates that its reader has passed.
enum Place {
    /// The child has yet to get the gap that marks the beginning.
    Beginning,
    /// Before the event with this index.
    Inside(Arc<Chunk>, usize),
    AfterAll,
}

/// The part of a subscription that follows the child to its next instance.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    cursor: Option<Cursor>,
    unread: VecDeque<Item>,
}

enum Polled {
    /// The event with this index, or a gap if the chunk has none.
    Update(Arc<Chunk>, usize),
    HubIsMissing,
}

impl Reading {
    fn open(hub: &Hub, publisher: &ChildId, Bookmark { cursor, unread }: Bookmark) -> Self {
        if cursor.is_none() && unread.is_empty() {
            return Self::Open(feeds::join(hub, publisher.clone(), None), Place::Beginning);
        }

        let chunks = unread.into_iter().map(|item| match item {
            Some((number, event)) => Chunk::new(Position { epoch: 0, number: number.saturating_sub(1) }, vec![event]),
            None => Chunk::default(),
        });
        Self::Open(feeds::resume(hub, publisher.clone(), chunks.collect(), cursor), Place::AfterAll)
    }

    fn poll(&mut self, publisher: &ChildId, cx: &mut task::Context<'_>) -> Poll<Polled> {
        match self {
            Self::AwaitingHub(waiting) => {
                let (bookmark, hub) = &mut **waiting;
                let Some(hub) = ready!(hub.get_mut().as_mut().poll(cx)) else {
                    return Poll::Ready(Polled::HubIsMissing);
                };
                *self = Self::open(&hub, publisher, std::mem::take(bookmark));
                self.poll(publisher, cx)
            }
            Self::Open(reader, place) => {
                let next = match place {
                    Place::Beginning => ready!(reader.poll_begun(cx)).then(|| (Arc::default(), 0)),
                    Place::Inside(chunk, index) => Some((chunk.clone(), *index)),
                    Place::AfterAll => ready!(reader.poll_next(cx)).map(|chunk| (chunk, 0)),
                };

                // The ring ends only with the publisher's hub on this node.
                let Some((chunk, index)) = next else { return Poll::Pending };
                let has_more = index + 1 < chunk.events.len();
                *place = if has_more {
                    Place::Inside(chunk.clone(), index + 1)
                } else {
                    Place::AfterAll
                };
                Poll::Ready(Polled::Update(chunk, index))
            }
        }
    }

    fn bookmark(&self) -> Bookmark {
        let (reader, mut chunks, read) = match self {
            Self::AwaitingHub(waiting) => return waiting.0.clone(),
            Self::Open(reader, Place::Beginning) if !reader.has_begun() => return Bookmark::default(),
            Self::Open(reader, Place::Beginning) => (reader, vec![Arc::default()], 0),
            Self::Open(reader, Place::Inside(chunk, index)) => (reader, vec![chunk.clone()], *index),
            Self::Open(reader, Place::AfterAll) => (reader, Vec::new(), 0),
        };

        let cursor = reader.peek_all(&mut chunks);
        let mut unread = VecDeque::new();
        for chunk in chunks {
            if chunk.events.is_empty() {
                unread.push_back(None);
            }
            for (index, event) in chunk.events.iter().enumerate() {
                unread.push_back(Some((chunk.position(index).number, event.bytes.clone())));
            }
        }

        unread.drain(..read);
        Bookmark { cursor, unread }
    }
}

impl<C: Child> Subscribed<C> {
    /// Takes the bytes of the unread events from `room`. A gap replaces them if they do not fit.
    pub(super) fn bookmark(&self, room: &mut usize) -> Bookmark {
        let mut bookmark = self.reading.bookmark();
        let payload: usize = bookmark.unread.iter().flatten().map(|(_, event)| event.len()).sum();
        match room.checked_sub(payload + bookmark.unread.len() * size_of::<Item>()) {
            Some(left) => *room = left,
            None => bookmark.unread = [None].into(),
        }
        bookmark
    }
}

impl<C: Child> Default for Inbox<C> {
    fn default() -> Self {
        Self { held: Held::default(), woken: Arc::default(), has_turn: false }
    }
}

impl<C: Child> Inbox<C> {
    /// The instance must run the event before it does anything else, since the subscription's place has advanced.
    pub(crate) fn poll_event(&mut self, cx: &task::Context<'_>) -> Poll<Event<C>> {
        self.woken.instance.register(cx.waker());
        loop {
            let Some(key) = lock(&self.woken.keys).pop_front() else { return Poll::Pending };
            let Some(subscribed) = self.held.open.get_mut(&key) else { continue };
            let cx = &mut task::Context::from_waker(&subscribed.waker);
            let Poll::Ready(polled) = subscribed.reading.poll(&key.1, cx) else { continue };

            lock(&self.woken.keys).push_back(key.clone());
            return Poll::Ready(Event::Run(Box::new(move |child, ctx| match polled {
                Polled::Update(chunk, index) => ctx.handle_update(child, &key, &chunk, index),
                Polled::HubIsMissing => ctx.lose_subscription(&key, "open the publisher's hub on this node"),
            })));
        }
    }
}

/// # Subscriptions
impl<C: Child> Context<C> {
    /// Runs `then` on this child with each update of `publisher`, between two messages. The first update is an
    /// [`Update::Gap`], which marks the beginning: every later event arrives, or another gap does.
    ///
    /// Call this in [`Child::start`] or [`Child::begin_serving`], since a closure cannot move. If a state is handed
    /// over, the subscription then continues after the last update that the previous instance has handled. Subscribing
    /// to the same publisher again only replaces `then`.
    #[cfg_attr(not(doctest), doc = include_str!("../examples/context_subscribe.md"))]
    pub fn subscribe<P: Child + Publisher>(
        &mut self,
        publisher: &ChildRef<P>,
        mut then: impl FnMut(&mut C, Update<P::Event>, &mut Self) + Send + 'static,
    ) {
        let key = key_of(publisher);
        let from = key.clone();
        let mut has_warned = false;
        let handle = move |child: &mut C, event: Option<(u64, &ring::Event)>, ctx: &mut Self| {
            let update = match event.map(|(number, event)| (number, event.decode::<P::Event>())) {
                Some((number, Ok(event))) => {
                    ctx.mailbox.note_activity();
                    Update::Event(number, event)
                }
                Some((_, Err(error))) if !has_warned => {
                    has_warned = true;
                    let (_, id) = &*from;
                    let expected = type_name::<P::Event>();
                    let error = error.to_string();
                    crate::log::warn!(%id, expected, error, "a subscriber gets gaps for events that do not fit its type");
                    Update::Gap
                }
                _ => Update::Gap,
            };
            then(child, update, ctx);
        };
        let handler: Handler<C> = Arc::new(Mutex::new(handle));

        if self.is_starting() {
            self.inbox().held.from_start.insert(key.clone());
        }

        match self.inbox().held.open.get_mut(&key) {
            Some(subscribed) => subscribed.handler = Some(handler),
            None => self.open_subscription(Some(&publisher.hub), key, Bookmark::default(), Some(handler)),
        }
    }

    /// Ends the subscription to `publisher`, if there is one. Its closure runs no more.
    pub fn unsubscribe<P: Child>(&mut self, publisher: &ChildRef<P>) {
        self.close_subscription(&key_of(publisher));
    }

    /// Ends this instance's subscription, or continues the predecessor's with the closure that `start` has given, if any.
    pub(crate) fn inherit_subscription(&mut self, key: Key, bookmark: Option<Bookmark>) {
        let handler = self.close_subscription(&key);
        if let Some(bookmark) = bookmark {
            let hub = find_hub(self.hub(), &key.0);
            self.open_subscription(hub.as_ref(), key, bookmark, handler);
        }
    }

    fn inbox(&mut self) -> &mut Inbox<C> {
        self.background.get_or_insert_default().inbox.get_or_insert_default()
    }

    /// `hub` is the publisher's hub, unless this node has yet to open it.
    fn open_subscription(&mut self, hub: Option<&Hub>, key: Key, bookmark: Bookmark, handler: Option<Handler<C>>) {
        Narrator::of(self).note_on(Topic::Subscription(&key.0, &key.1), format_args!("subscribes to {}", key.1));
        let reading = match hub {
            Some(hub) => Reading::open(hub, &key.1, bookmark),
            None => {
                let opened = await_hub(self.hub(), key.0.clone(), self.node_time() + HUB_TIMEOUT);
                Reading::AwaitingHub(Box::new((bookmark, SyncWrapper::new(Box::pin(opened)))))
            }
        };

        let inbox = self.inbox();
        let waker = Arc::new(SubscriptionWaker(key.clone(), inbox.woken.clone())).into();
        lock(&inbox.woken.keys).push_back(key.clone());
        inbox.held.open.insert(key, Box::new(Subscribed { reading, handler, waker }));
    }

    fn close_subscription(&mut self, key: &Key) -> Option<Handler<C>> {
        let inbox = self.inbox();
        let closed = inbox.held.open.remove(key)?;
        lock(&inbox.woken.keys).retain(|woken| woken != key);
        closed.handler
    }

    fn handle_update(&mut self, child: &mut C, key: &Key, chunk: &Chunk, index: usize) {
        let Some(handler) = self.inbox().held.open.get(key).and_then(|it| it.handler.clone()) else {
            return self.lose_subscription(key, "subscribe in `begin_serving`");
        };

        let (_, from) = &**key;
        let event = chunk.events.get(index).map(|event| (chunk.position(index).number, event));
        let narrator = Narrator::of(self);
        match event {
            Some((number, event)) => {
                narrator.note_on(Topic::Event(&event.bytes), format_args!("receives event {number} of {from}"))
            }
            None => narrator.note_on(Topic::Loss, format_args!("gets a gap in its subscription to {from}")),
        }

        let mut then = lock(&*handler);
        (*then)(child, event, self);
    }

    fn lose_subscription(&mut self, key: &Key, remedy: &str) {
        let (_, publisher) = &**key;
        Narrator::of(self).note_on(Topic::Loss, format_args!("loses its subscription to {publisher}: {remedy}"));
        crate::log::warn!(
            hub = %self.hub().id(), id = %self.id(), publisher = %publisher,
            "a subscription has ended with its child's move: {remedy}"
        );
        count_lost(self, DropCause::Watch, 1);
        self.close_subscription(key);
    }
}

fn key_of<P: Child>(publisher: &ChildRef<P>) -> Key {
    Arc::new((publisher.hub.id().clone(), publisher.id().clone()))
}
