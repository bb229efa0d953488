//! The one task that runs a hub's subscriptions on this node, for both sides. It passes mail and time to the state
//! machines, and sends their datagrams in order. At rest it wakes once a tick, however many subscriptions are open.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::{ChildId, Member, NodeId};
use tokio::sync::mpsc;

use super::feed::FeedInput;
use super::feeds::{Feeds, OpenFeed};
use super::follow::Input;
use super::session::TICK;
use super::wire::{Body, Datagram, Position, Push, SubscriberId};
use super::{lock, port};
use crate::runtime::BoxFuture;
use crate::runtime::wait::yield_now;
use crate::shared::Hub;

/// How much mail the pump takes before it sends, and how many such turns before it lets other tasks run.
const MAIL_PER_TURN: usize = 1_024;
const TURNS_BEFORE_YIELD: u32 = 16;

pub(super) enum Mail {
    Datagram(NodeId, Datagram),
    /// The outlet has changed.
    Flush,
    /// This child may have another instance now. Without a child, the members have changed, and any child may.
    RegistryChanged(Option<ChildId>),
    Open(Box<OpenFeed>),
    /// A caller waits for a feed to begin.
    Hurry {
        port: u64,
    },
    /// The last reader of a feed has gone.
    Unread {
        port: u64,
    },
    Checked {
        port: u64,
        stored: Option<Position>,
    },
    Connect {
        port: u64,
        id: SubscriberId,
        reader: u64,
        value: Bytes,
    },
    Disconnect {
        port: u64,
        id: SubscriberId,
    },
    Close,
}

/// The pump's queue. It needs no bound, because peers send on credit, and other mail stands for a caller's own act.
#[derive(Debug)]
pub(super) struct PumpHandle {
    mail: mpsc::UnboundedSender<Mail>,
    /// Holds the other end until the first use, so that a hub without subscriptions has no task.
    unstarted: Mutex<Option<mpsc::UnboundedReceiver<Mail>>>,
    has_started: AtomicBool,
    is_flush_queued: AtomicBool,
    first_id: OnceLock<u64>,
    ids_taken: AtomicU64,
    /// How many subscriptions are open on this node.
    pub(super) readers: AtomicUsize,
    /// How often they have missed live events.
    pub(super) gaps: AtomicU64,
}

impl PumpHandle {
    pub(super) fn new() -> Arc<Self> {
        let (mail, receiver) = mpsc::unbounded_channel();
        Arc::new(Self {
            mail,
            unstarted: Mutex::new(Some(receiver)),
            has_started: AtomicBool::new(false),
            is_flush_queued: AtomicBool::new(false),
            first_id: OnceLock::new(),
            ids_taken: AtomicU64::new(0),
            readers: AtomicUsize::new(0),
            gaps: AtomicU64::new(0),
        })
    }

    pub(super) fn has_started(&self) -> bool {
        self.has_started.load(Ordering::SeqCst)
    }

    /// The mail is dropped once the hub has ended.
    pub(super) fn send(&self, mail: Mail) {
        drop(self.mail.send(mail));
    }

    pub(super) fn close(&self) {
        self.send(Mail::Close);
        let unstarted = lock(&self.unstarted).take();
        drop(unstarted);
    }
}

/// An id for a feed, a subscriber or an arrival. The ids begin at random, so that they differ from those of other nodes
/// and of this node's earlier incarnations. None is 0.
pub(super) fn new_id(hub: &Hub) -> u64 {
    let handle = &hub.0.streams.pump;
    let first = handle.first_id.get_or_init(|| hub.runtime().random_u64() / 2 + 1);
    first + handle.ids_taken.fetch_add(1, Ordering::Relaxed)
}

/// Sends mail to the pump, and starts the pump if necessary.
pub(super) fn send(hub: &Hub, mail: Mail) {
    let handle = &hub.0.streams.pump;
    if handle.has_started() {
        return handle.send(mail);
    }

    // First, so that the pump misses no change of the registry after its own first look.
    handle.has_started.store(true, Ordering::SeqCst);
    handle.send(mail);
    let unstarted = lock(&handle.unstarted).take();
    if let Some(mail) = unstarted {
        let pump = Pump {
            hub: hub.clone(),
            mail,
            feeds: Feeds::new(hub.clone()),
            members: hub.members(),
            tick_at: None,
            timer: None,
        };
        hub.runtime().spawn(Box::pin(pump.run()));
    }
}

/// Lets the pump look at the outlet soon.
pub(super) fn flush(hub: &Hub) {
    if !hub.0.streams.pump.is_flush_queued.swap(true, Ordering::AcqRel) {
        send(hub, Mail::Flush);
    }
}

struct Pump {
    hub: Hub,
    mail: mpsc::UnboundedReceiver<Mail>,
    feeds: Feeds,
    members: Arc<[Member]>,
    /// `None` while there is nothing to renew or to expire.
    tick_at: Option<Time>,
    timer: Option<(Time, BoxFuture<()>)>,
}

impl Pump {
    async fn run(mut self) {
        for turn in (1..=TURNS_BEFORE_YIELD).cycle() {
            let mut next = self.wait().await;
            let now = self.hub.runtime().now();
            let mut taken = 0;
            while let Some(mail) = next.take() {
                if matches!(mail, Mail::Close) {
                    return;
                }

                self.handle(now, mail);
                taken += 1;
                if taken < MAIL_PER_TURN {
                    next = self.mail.try_recv().ok();
                }
            }

            for (node, datagram) in self.finish_turn(now) {
                self.send(node, datagram).await;
            }
            if turn == TURNS_BEFORE_YIELD {
                yield_now().await;
            }
        }
    }

    /// Returns the next mail, or `None` at the next deadline.
    async fn wait(&mut self) -> Option<Mail> {
        let deadline = [self.tick_at, self.feeds.deadline()].into_iter().flatten().min();
        if self.timer.as_ref().map(|(at, _)| *at) != deadline {
            self.timer = deadline.map(|at| (at, self.hub.runtime().sleep_until(at)));
        }

        poll_fn(|cx| {
            if let Poll::Ready(mail) = self.mail.poll_recv(cx) {
                return Poll::Ready(mail);
            }

            let Some((_, timer)) = &mut self.timer else { return Poll::Pending };
            std::task::ready!(timer.as_mut().poll(cx));
            self.timer = None;
            Poll::Ready(None)
        })
        .await
    }

    fn handle(&mut self, now: Time, mail: Mail) {
        match mail {
            Mail::Datagram(node, datagram) => self.receive(now, &node, datagram.body),
            Mail::Flush => _ = self.hub.0.streams.pump.is_flush_queued.swap(false, Ordering::AcqRel),
            Mail::RegistryChanged(child) => {
                if child.is_none() {
                    self.members_changed(now);
                }
                self.feeds.registry_changed(now, child.as_ref());
            }
            Mail::Open(feed) => self.feeds.insert(now, feed),
            Mail::Hurry { port } => self.feeds.step(now, port, FeedInput::Follower(Input::Hurry)),
            Mail::Unread { port } => self.feeds.close_if_unread(port),
            Mail::Checked { port, stored } => self.feeds.step(now, port, FeedInput::Follower(Input::Checked(stored))),
            Mail::Connect { port, id, reader, value } => {
                self.feeds.step(now, port, FeedInput::Connect { id, reader, value });
            }
            Mail::Disconnect { port, id } => self.feeds.step(now, port, FeedInput::Disconnect(id)),
            Mail::Close => {}
        }
    }

    fn receive(&mut self, now: Time, node: &NodeId, body: Body) {
        match body {
            Body::Requests(frame) => lock(&self.hub.0.streams.outlet).receive(now, node, frame),
            Body::Reset { session } => self.feeds.intake.receive_reset(node, session),
            Body::Pushes(frame) => {
                for push in self.feeds.intake.receive(node, frame) {
                    let (port, input) = match push {
                        Push::Batch { port, batch } => (port, FeedInput::Follower(Input::Batch(batch))),
                        Push::Private { port, epoch, id, batch } => (port, FeedInput::Private { epoch, id, batch }),
                        Push::Refusal { port, epoch, id, reason } => (port, FeedInput::Refusal { epoch, id, reason }),
                    };
                    self.feeds.step(now, port, input);
                }
            }
            _ => {}
        }

        self.feeds.refetch_orphans(now);
    }

    fn members_changed(&mut self, now: Time) {
        let members = self.hub.members();
        let former = std::mem::replace(&mut self.members, members);
        for lost in former.iter().filter(|member| !self.members.contains(member)) {
            lock(&self.hub.0.streams.outlet).lose_node(&lost.node);
            self.feeds.intake.end_session(&lost.node);
        }

        // The first frame of a session may have been dropped while its node was no member.
        for joined in self.members.iter().filter(|member| !former.contains(member)) {
            self.feeds.intake.end_session(&joined.node);
        }

        self.feeds.refetch_orphans(now);
    }

    /// Returns the datagrams that are due.
    fn finish_turn(&mut self, now: Time) -> Vec<(NodeId, Datagram)> {
        let is_tick = self.tick_at.take_if(|at| *at <= now).is_some();
        if is_tick {
            self.feeds.intake.tick();
            self.feeds.refetch_orphans(now);
        }
        self.feeds.settle(now);

        let mut datagrams = Vec::new();
        self.feeds.intake.flush(&mut datagrams);

        let mut outlet = lock(&self.hub.0.streams.outlet);
        if is_tick {
            outlet.tick(now);
        }
        outlet.flush(&mut datagrams);

        if !outlet.is_empty() || !self.feeds.intake.is_empty() {
            self.tick_at.get_or_insert(now + TICK);
        }
        datagrams
    }

    /// Waits for room at the driver, since a datagram that overtook another would break its session.
    async fn send(&mut self, node: NodeId, datagram: Datagram) {
        if node == self.hub.member().node {
            return self.hub.0.streams.pump.send(Mail::Datagram(node, datagram));
        }

        if let Some(command) = port::command(&self.hub, node, &datagram) {
            drop(self.hub.commands().send(command).await);
        }
    }
}
