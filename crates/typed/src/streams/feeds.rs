//! The feeds of one hub on this node: how subscribers find them, and how the pump runs them.
//!
//! All subscribers of a child share one feed. A subscribing child that has moved here has a place of its own among the
//! events, so it gets a private feed, until that one has caught up with the shared one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use process_hub_core::Time;
use process_hub_core::id::{ChildId, Pid};

use super::feed::{Feed, FeedInput, FeedOutput};
use super::follow::{Cursor, Follower, Input, InstanceFollower, StoredFollower};
use super::intake::Intake;
use super::lock;
use super::pump::{self, Mail};
use super::ring::{Chunk, Entry, Reader, Ring};
use super::wire::{Position, Topic};
use crate::runtime::BoxFuture;
use crate::shared::Hub;

/// Reads from a child's store how far the child's events have advanced (its position); `None` if the read fails.
pub(super) type ReadPosition = Box<dyn Fn() -> BoxFuture<Option<Position>> + Send>;

/// Identifies a feed by the child whose instance has the events. If that child is only the host of a stored (durable)
/// child, the topic names the stored child. The number is [`SHARED`], or the port of a private feed.
pub(super) type Key = (ChildId, Option<Topic>, u64);

const SHARED: u64 = 0;

/// The rings of all feeds.
#[derive(Default)]
pub(super) struct Directory(BTreeMap<Key, Arc<Ring>>);

impl Directory {
    /// The feeds that follow `child`, or all feeds.
    pub(super) fn following<'a>(&'a self, child: Option<&'a ChildId>) -> impl Iterator<Item = (&'a Key, u64)> {
        let from = child.map_or_else(|| self.0.range(..), |child| self.0.range((child.clone(), None, SHARED)..));
        from.take_while(move |((id, ..), _)| child.is_none_or(|child| child == id))
            .map(|(key, ring)| (key, ring.port()))
    }
}

/// A feed with all that the pump needs to run it. Dropping it ends its subscriptions.
pub(super) struct OpenFeed {
    key: Key,
    feed: Feed,
    ring: Arc<Ring>,
    check: Option<ReadPosition>,
    deadline: Option<Time>,
}

impl Drop for OpenFeed {
    fn drop(&mut self) {
        self.ring.close(None);
    }
}

/// Returns a reader of a child's shared feed, and starts the feed if this node has none. `stored` names a stored
/// (durable) child that runs inside `child`.
pub(super) fn join(hub: &Hub, child: ChildId, stored: Option<(Topic, ReadPosition)>) -> Reader {
    let (topic, check) = stored.unzip();
    let key = (child, topic, SHARED);
    let mut directory = lock(&hub.0.streams.directory);
    if let Some(ring) = directory.0.get(&key) {
        return ring.reader();
    }

    let follower: Box<dyn Follower> = match &key.1 {
        Some(topic) => Box::new(StoredFollower::new(topic.clone())),
        None => Box::new(InstanceFollower::default()),
    };
    let ring = new_ring(hub);
    let reader = ring.reader();
    open(hub, &mut directory, key, ring, follower, check);
    reader
}

/// Returns a reader that gets `unread`, and then the child's events after `cursor`.
pub(super) fn resume(hub: &Hub, child: ChildId, unread: Vec<Chunk>, cursor: Option<Cursor>) -> Reader {
    let ring = new_ring(hub);
    let reader = ring.reader();
    let beginning = Chunk::default();
    ring.add([beginning].into_iter().chain(unread).map(Entry::Shared), cursor.as_ref());

    let key = (child, None, ring.port());
    let follower = Box::new(InstanceFollower::resume(cursor));
    open(hub, &mut lock(&hub.0.streams.directory), key, ring, follower, None);
    reader
}

fn new_ring(hub: &Hub) -> Arc<Ring> {
    Ring::new(pump::new_id(hub), hub.0.streams.pump.clone())
}

/// The directory stays locked until the mail is sent, so that the pump has a feed before any other mail names it.
fn open(
    hub: &Hub,
    directory: &mut Directory,
    key: Key,
    ring: Arc<Ring>,
    follower: Box<dyn Follower>,
    check: Option<ReadPosition>,
) {
    directory.0.insert(key.clone(), ring.clone());
    let feed = Feed::new(ring.port(), follower);
    pump::send(hub, Mail::Open(Box::new(OpenFeed { key, feed, ring, check, deadline: None })));
}

pub(super) struct Feeds {
    hub: Hub,
    /// By port.
    open: BTreeMap<u64, Box<OpenFeed>>,
    deadlines: BTreeSet<(Time, u64)>,
    /// The children whose private feeds may have caught up.
    advanced: BTreeSet<ChildId>,
    private_feeds: usize,
    pub(super) intake: Intake,
}

impl Feeds {
    pub(super) fn new(hub: Hub) -> Self {
        Self {
            intake: Intake::new(hub.runtime().random_u64()),
            hub,
            open: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            advanced: BTreeSet::new(),
            private_feeds: 0,
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub(super) fn insert(&mut self, now: Time, open: Box<OpenFeed>) {
        let port = open.ring.port();
        self.private_feeds += usize::from(open.key.2 != SHARED);
        self.open.insert(port, open);
        self.locate(now, port);
    }

    /// Shows the registry to the feeds that follow `child`, or to all feeds.
    pub(super) fn registry_changed(&mut self, now: Time, child: Option<&ChildId>) {
        let directory = lock(&self.hub.0.streams.directory);
        let ports: Vec<_> = directory.following(child).map(|(_, port)| port).collect();
        drop(directory);

        for port in ports {
            self.locate(now, port);
        }
    }

    fn locate(&mut self, now: Time, port: u64) {
        let Some((child, topic, _)) = self.open.get(&port).map(|open| &open.key) else { return };
        let shared = &self.hub.0;
        let redirect = topic.as_ref().and_then(|_| lock(&shared.streams.redirects).get(child).cloned());
        let input = match redirect.map(Pid::services).or_else(|| shared.view.pid(child)) {
            None if topic.is_none() && shared.view.declared(child).is_some() => Input::Awaited,
            pid => Input::Located(pid),
        };
        let source = self.open.get(&port).and_then(|open| open.feed.source());
        let has_ended = topic.is_none() && source.is_some_and(|pid| !shared.view.pids(child).contains(pid));

        if has_ended {
            self.step(now, port, FeedInput::Follower(Input::SourceEnded));
        }
        self.step(now, port, FeedInput::Follower(input));
    }

    pub(super) fn step(&mut self, now: Time, port: u64, input: FeedInput) {
        let Some(open) = self.open.get_mut(&port) else { return };
        let mut output = FeedOutput::default();
        open.feed.step(now, input, &mut output);
        self.intake.queue(output.requests);
        open.ring.add(output.entries, open.feed.cursor());

        if output.wants_check
            && let Some(check) = &open.check
        {
            let stored = check();
            let pump = self.hub.0.streams.pump.clone();
            let report = async move { pump.send(Mail::Checked { port, stored: stored.await }) };
            self.hub.runtime().spawn(Box::pin(report));
        }

        let deadline = open.feed.deadline();
        let former = std::mem::replace(&mut open.deadline, deadline);
        if former != deadline {
            if let Some(at) = former {
                self.deadlines.remove(&(at, port));
            }
            self.deadlines.extend(deadline.map(|at| (at, port)));
        }

        if self.private_feeds > 0 {
            self.advanced.insert(open.key.0.clone());
        }
    }

    /// Call this as soon as a session may have ended, so that no feed sends a request that relies on it.
    pub(super) fn refetch_orphans(&mut self, now: Time) {
        for port in self.intake.take_orphans() {
            self.step(now, port, FeedInput::Reset);
        }
    }

    /// Does the work of the deadlines that have passed, and the work that the last inputs have left.
    pub(super) fn settle(&mut self, now: Time) {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now);
        for port in Vec::from_iter(due.map(|(_, port)| *port)) {
            self.step(now, port, FeedInput::Follower(Input::Tick));
            self.close_if_unread(port);
        }

        for child in std::mem::take(&mut self.advanced) {
            self.merge_private_feeds(&child);
        }
    }

    pub(super) fn close_if_unread(&mut self, port: u64) {
        let Some(open) = self.open.get(&port) else { return };

        // Under this lock no new reader can join.
        let mut directory = lock(&self.hub.0.streams.directory);
        if open.ring.has_readers() || open.feed.owes_departures() {
            return;
        }
        directory.0.remove(&open.key);
        drop(directory);

        self.remove(port);
    }

    /// Moves the readers of a child's private feeds that have caught up to the shared feed.
    fn merge_private_feeds(&mut self, child: &ChildId) {
        let hub = self.hub.clone();
        let mut directory = lock(&hub.0.streams.directory);
        let shared_key = (child.clone(), None, SHARED);
        let ordinary = directory
            .following(Some(child))
            .take_while(|((_, topic, _), _)| topic.is_none());
        let ports: Vec<_> = ordinary.filter(|(key, _)| **key != shared_key).map(|(_, port)| port).collect();

        for port in ports {
            let Some(private) = self.open.get(&port) else { continue };
            let Some(cursor) = private.feed.settled_cursor() else { continue };
            let shared = directory.0.get(&shared_key).map(|ring| self.open.get(&ring.port()));
            match shared {
                Some(Some(shared)) if shared.feed.settled_cursor() == Some(cursor) => {
                    directory.0.remove(&private.key);
                    private.ring.close(Some(shared.ring.reader()));
                    self.remove(port);
                }
                Some(_) => {}
                None => {
                    directory.0.remove(&private.key);
                    directory.0.insert(shared_key.clone(), private.ring.clone());
                    self.open.entry(port).and_modify(|open| open.key = shared_key.clone());
                    self.private_feeds -= 1;
                }
            }
        }
    }

    fn remove(&mut self, port: u64) {
        let Some(mut open) = self.open.remove(&port) else { return };
        self.private_feeds -= usize::from(open.key.2 != SHARED);
        if let Some(at) = open.deadline {
            self.deadlines.remove(&(at, port));
        }

        let mut output = FeedOutput::default();
        open.feed.leave(&mut output);
        self.intake.queue(output.requests);
    }
}
