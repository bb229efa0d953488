//! A feed is the task that gets one child's events to the subscribers on this node. It drives a follower (the state
//! machine that fetches the events), and fills the ring buffer from which the subscribers read.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use process_hub_core::id::{ChildId, Pid};

use super::follow::{Follower, Input, InstanceFollower, Output, REFETCH_PERIOD, StoredFollower};
use super::lock;
use super::port::{Mail, Port};
use super::ring::{Chunk, Reader, Ring};
use super::wire::{Address, Body, LOGS_PORT, Position, Topic};
use crate::runtime::BoxFuture;
use crate::shared::Hub;

/// Reads from a child's store how far the child's events have advanced (its position); `None` if the read fails.
pub(super) type ReadPosition = Box<dyn Fn() -> BoxFuture<Option<Position>> + Send>;

/// Identifies a feed by the child whose instance has the events. If that child is only the host of a stored (durable)
/// child, the topic names the stored child. The number is 0 for a shared feed, and the port of a private one.
pub(super) type Key = (ChildId, Option<Topic>, u64);

#[derive(Debug)]
pub(super) struct FeedEntry {
    pub(super) port: u64,
    ring: Arc<Ring>,
}

/// Returns a reader of a child's feed of events, and starts the feed if this node has none. For a stored (durable)
/// child, `check` is required: it reads the child's event position from the store.
pub(super) fn join(hub: &Hub, key: Key, check: Option<ReadPosition>) -> Reader {
    let mut feeds = lock(&hub.0.streams.feeds);
    if let Some(listed) = feeds.get(&key) {
        return listed.ring.reader();
    }

    let port = Port::open(hub);
    let ring = Arc::<Ring>::default();
    let reader = ring.reader();
    feeds.insert(key.clone(), FeedEntry { port: port.number(), ring: ring.clone() });
    drop(feeds);

    let (_, topic, _) = &key;
    let follower: Box<dyn Follower> = match topic {
        Some(topic) => Box::new(StoredFollower::new(topic.clone())),
        None => Box::new(InstanceFollower::new()),
    };
    hub.runtime()
        .spawn(Box::pin(Feed { hub: hub.clone(), key, port, ring }.run(follower, check)));
    reader
}

/// Starts a feed that no other subscriber joins. The feed runs until the reader is dropped.
pub(super) fn start_private(hub: &Hub, child: ChildId, follower: Box<dyn Follower>) -> Reader {
    let port = Port::open(hub);
    let ring = Arc::<Ring>::default();
    let key = (child, None, port.number());
    let reader = ring.reader();
    lock(&hub.0.streams.feeds).insert(key.clone(), FeedEntry { port: port.number(), ring: ring.clone() });
    hub.runtime()
        .spawn(Box::pin(Feed { hub: hub.clone(), key, port, ring }.run(follower, None)));
    reader
}

struct Feed {
    hub: Hub,
    key: Key,
    port: Port,
    ring: Arc<Ring>,
}

impl Feed {
    async fn run(mut self, mut follower: Box<dyn Follower>, check: Option<ReadPosition>) {
        let mut next = Some(self.locate());
        let mut outputs = Vec::new();
        let mut checking = None;
        while let Some(input) = next {
            let has_readers = self.retain_if_read();
            if !has_readers {
                break;
            }

            let now = self.hub.runtime().now();
            follower.step(now, input, &mut outputs);
            for output in outputs.drain(..) {
                match output {
                    Output::Fetch(node, topic, after) => {
                        self.port.send(&Address { node, port: LOGS_PORT }, Body::Fetch { topic, after });
                    }
                    Output::Check => checking = check.as_ref().map(|check| check()),
                    Output::Events(before, events) => self.ring.push(Chunk::new(before, events)),
                    Output::Gap => self.ring.push(Chunk::default()),
                }
            }

            // Without a deadline, wake after `REFETCH_PERIOD` anyway, to check whether the feed still has readers.
            let mut timer = self
                .hub
                .runtime()
                .sleep_until(follower.deadline().unwrap_or(now + REFETCH_PERIOD));
            next = poll_fn(|cx| {
                if let Some(Poll::Ready(stored)) = checking.as_mut().map(|check| check.as_mut().poll(cx)) {
                    checking = None;
                    return Poll::Ready(Some(Input::Checked(stored)));
                }

                match self.port.poll(cx) {
                    Poll::Ready(mail) => Poll::Ready(mail.map(|mail| self.input(mail))),
                    Poll::Pending => timer.as_mut().poll(cx).map(|()| Some(Input::Tick)),
                }
            })
            .await;
        }
    }

    fn input(&self, mail: Mail) -> Input {
        match mail {
            Mail::RegistryChanged => self.locate(),
            Mail::Datagram(_, Body::Batch(batch)) => Input::Batch(batch),
            Mail::Datagram(..) => Input::Tick,
        }
    }

    fn locate(&self) -> Input {
        let (child, topic, _) = &self.key;
        let redirect = topic
            .as_ref()
            .and_then(|_| lock(&self.hub.0.streams.redirects).get(child).cloned());

        match redirect.map(Pid::services).or_else(|| self.hub.0.view.pid(child)) {
            None if topic.is_none() && self.hub.0.view.declared(child).is_some() => Input::Awaited,
            pid => Input::Located(pid),
        }
    }

    /// Whether the feed has readers. If it has none, this also removes it from `feeds`, under the lock that [`join`]
    /// takes, so that no new reader can join it.
    fn retain_if_read(&self) -> bool {
        self.ring.has_readers() || {
            let mut feeds = lock(&self.hub.0.streams.feeds);
            self.ring.has_readers() || feeds.remove(&self.key).is_none()
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.ring.close();
    }
}
