//! The subscriptions of a child. Each has a follower of its own, because its position moves with the child.

use std::any::type_name;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{self, BoxStream};
use process_hub_core::__private::Held;
use process_hub_core::Time;
use process_hub_core::driver::DropCause;
use process_hub_core::id::{ChildId, HubId};
use serde::{Deserialize, Serialize};

use super::follow::{Cursor, Follower, Input, InstanceFollower, Output};
use super::logs::{CAPACITY, CAPACITY_BYTES};
use super::{Publisher, Update, feed, lock};
use crate::child::codec;
use crate::instance::background::Event;
use crate::instance::belongings::{HUB_TIMEOUT, await_hub, count_lost, find_hub};
use crate::instance::sources::{Source, TaskKey};
use crate::observe::witness::{Narrator, Topic};
use crate::{Child, ChildRef, Context, Hub};

/// Identifies a publisher.
pub(crate) type Key = (HubId, ChildId);
/// An event with its number, or `None` for a gap.
type Item = Option<(u64, Bytes)>;
type Handler<C> = Arc<Mutex<dyn FnMut(&mut C, Item, &mut Context<C>) + Send>>;

pub(crate) type Subscriptions<C> = Held<Key, Subscribed<C>>;

/// A child's subscription to one publisher.
pub(crate) struct Subscribed<C: Child> {
    inbox: Arc<Mutex<Inbox>>,
    /// `None` from a handover until the successor subscribes.
    handler: Option<Handler<C>>,
    source: TaskKey,
}

/// The part of a subscription that follows the child to its next instance.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    cursor: Option<Cursor>,
    unread: VecDeque<Item>,
}

/// The updates that the follower has fetched, and that the child has yet to handle.
struct Inbox {
    follower: InstanceFollower,
    unread: VecDeque<Item>,
    bytes: usize,
    waker: Option<Waker>,
}

fn size(item: &Item) -> usize {
    item.as_ref().map_or(0, |(_, event)| event.len())
}

impl Inbox {
    /// A full inbox replaces its contents with a gap. A gap directly behind an unread gap would tell nothing new.
    fn push(&mut self, item: Item) {
        if self.unread.len() > CAPACITY || self.bytes > CAPACITY_BYTES {
            self.unread = [None].into();
            self.bytes = 0;
        }

        if item.is_some() || self.unread.back() != Some(&None) {
            self.bytes += size(&item);
            self.unread.push_back(item);
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn poll_next(&mut self, waker: &Waker) -> Poll<Item> {
        let Some(item) = self.unread.pop_front() else {
            self.waker = Some(waker.clone());
            return Poll::Pending;
        };
        self.bytes -= size(&item);
        Poll::Ready(item)
    }
}

/// One lock covers the cursor and the unread updates, so that a bookmark has each event exactly once.
impl Follower for Arc<Mutex<Inbox>> {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>) {
        let mut inbox = lock::<Inbox>(self);
        let mut all = Vec::new();
        inbox.follower.step(now, input, &mut all);

        for output in all {
            match output {
                Output::Gap => inbox.push(None),
                Output::Events(before, events) => {
                    for (nth, event) in (1..).zip(events) {
                        inbox.push(Some((before.plus(nth).number, event)));
                    }
                }
                Output::Fetch(..) | Output::Check => outputs.push(output),
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        lock::<Inbox>(self).follower.deadline()
    }
}

impl<C: Child> Subscribed<C> {
    /// Takes the bytes of the unread events from `room`. A gap replaces them if they do not fit.
    pub(super) fn bookmark(&self, room: &mut usize) -> Bookmark {
        let inbox = lock(&self.inbox);
        let left = room.checked_sub(inbox.bytes + inbox.unread.len() * size_of::<Item>());
        *room = left.unwrap_or(*room);
        let unread = if left.is_some() { inbox.unread.clone() } else { [None].into() };
        Bookmark { cursor: inbox.follower.cursor.clone(), unread }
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
        let id = publisher.id().clone();
        let mut has_warned = false;
        let handler: Handler<C> = Arc::new(Mutex::new(move |child: &mut C, item: Item, ctx: &mut Self| {
            let update = match item.map(|(number, event)| (number, codec::decode::<P::Event>(&event))) {
                Some((number, Ok(event))) => {
                    ctx.mailbox.note_activity();
                    Update::Event(number, Arc::new(event))
                }
                Some((_, Err(error))) if !has_warned => {
                    has_warned = true;
                    let expected = type_name::<P::Event>();
                    let error = error.to_string();
                    crate::log::warn!(%id, expected, error, "a subscriber gets gaps for events that do not fit its type");
                    Update::Gap
                }
                _ => Update::Gap,
            };
            then(child, update, ctx);
        }));

        let key = key_of(publisher);
        if self.is_starting() {
            self.subscriptions().from_start.insert(key.clone());
        }

        match self.subscriptions().open.get_mut(&key) {
            Some(subscribed) => subscribed.handler = Some(handler),
            None => self.open_inbox(Some(&publisher.hub), key, Bookmark::default(), Some(handler)),
        }
    }

    /// Ends the subscription to `publisher`, if there is one. Its closure runs no more.
    pub fn unsubscribe<P: Child>(&mut self, publisher: &ChildRef<P>) {
        self.close_inbox(&key_of(publisher));
    }

    /// Ends this instance's subscription, or continues the predecessor's with the closure that `start` has given, if any.
    pub(crate) fn inherit_subscription(&mut self, key: Key, bookmark: Option<Bookmark>) {
        let handler = self.close_inbox(&key);
        if let Some(bookmark) = bookmark {
            let hub = find_hub(self.hub(), &key.0);
            self.open_inbox(hub.as_ref(), key, bookmark, handler);
        }
    }

    fn subscriptions(&mut self) -> &mut Subscriptions<C> {
        self.background.get_or_insert_default().subscriptions.get_or_insert_default()
    }

    /// `hub` is the publisher's hub, unless this node has yet to open it.
    fn open_inbox(&mut self, hub: Option<&Hub>, key: Key, bookmark: Bookmark, handler: Option<Handler<C>>) {
        Narrator::of(self).note_on(Topic::Subscription(&key.0, &key.1), format_args!("subscribes to {}", key.1));
        let Bookmark { cursor, unread } = bookmark;
        let follower = InstanceFollower::resume(cursor);
        let bytes = unread.iter().map(size).sum();
        let inbox = Arc::new(Mutex::new(Inbox { follower, unread, bytes, waker: None }));

        let from = key.clone();
        let updates = match hub {
            Some(hub) => updates(hub, from, inbox.clone()),
            None => {
                let opened = await_hub(self.hub(), key.0.clone(), self.node_time() + HUB_TIMEOUT);
                let inbox = inbox.clone();
                Box::pin(opened.map(|hub| updates_or_loss(hub, from, inbox)).flatten_stream())
            }
        };

        let source = self.sources().insert(Source::Subscription(updates));
        self.subscriptions().open.insert(key, Subscribed { inbox, handler, source });
    }

    pub(super) fn close_inbox(&mut self, key: &Key) -> Option<Handler<C>> {
        let closed = self.subscriptions().open.remove(key)?;
        self.cancel_task(closed.source);
        closed.handler
    }

    fn handle_update(&mut self, child: &mut C, key: &Key, item: Item) {
        if let Some(handler) = self.subscriptions().open.get(key).and_then(|it| it.handler.clone()) {
            let (_, from) = key;
            let narrator = Narrator::of(self);
            match &item {
                Some((number, event)) => {
                    narrator.note_on(Topic::Event(event), format_args!("receives event {number} of {from}"))
                }
                None => narrator.note_on(Topic::Loss, format_args!("gets a gap in its subscription to {from}")),
            }

            let mut then = lock(&*handler);
            return (*then)(child, item, self);
        }

        self.lose_subscription(key, "subscribe in `begin_serving`");
    }

    fn lose_subscription(&mut self, key: &Key, remedy: &str) {
        let (_, publisher) = key;
        Narrator::of(self).note_on(Topic::Loss, format_args!("loses its subscription to {publisher}: {remedy}"));
        crate::log::warn!(
            hub = %self.hub().id(), id = %self.id(), publisher = %publisher,
            "a subscription has ended with its child's move: {remedy}"
        );
        count_lost(self, DropCause::Watch, 1);
        self.close_inbox(key);
    }
}

/// Starts the feed that fills `inbox`. The feed runs until the stream is dropped.
fn updates<C: Child>(hub: &Hub, key: Key, inbox: Arc<Mutex<Inbox>>) -> BoxStream<'static, Event<C>> {
    let feed = feed::start_private(hub, key.1.clone(), Box::new(inbox.clone()));
    Box::pin(stream::poll_fn(move |cx| {
        let _running = &feed;
        let item = std::task::ready!(lock(&inbox).poll_next(cx.waker()));
        let key = key.clone();
        Poll::Ready(Some(Event::<C>::Run(Box::new(move |child, ctx| ctx.handle_update(child, &key, item)))))
    }))
}

fn updates_or_loss<C: Child>(hub: Option<Hub>, key: Key, inbox: Arc<Mutex<Inbox>>) -> BoxStream<'static, Event<C>> {
    match hub {
        Some(hub) => updates(&hub, key, inbox),
        None => {
            let lose = move |_: &mut C, ctx: &mut Context<C>| {
                ctx.lose_subscription(&key, "open the publisher's hub on this node");
            };
            Box::pin(stream::iter([Event::Run(Box::new(lose))]))
        }
    }
}

fn key_of<P: Child>(publisher: &ChildRef<P>) -> Key {
    (publisher.hub.id().clone(), publisher.id().clone())
}
