//! Runs handlers before their action. The core holds a start or a move until it gets the answer from here, or until its
//! own deadline.
//!
//! These handlers have their own task, so neither they nor the ordinary handlers wait for the others. All batches share
//! that task, so handlers that block can occupy only one thread.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use process_hub_core::driver::ChildEvent;
use process_hub_core::hook::{HookEvent, HookKind};
use tokio::sync::mpsc;

use crate::runtime::BoxFuture;
use crate::runtime::wait::unless;
use crate::runtime::watch;
use crate::shared::Hub;
use crate::shared::hooks::worker::{MAX_QUEUED, NewInstance, Queue, run_handlers};
use crate::shared::hooks::{HookHandler, Hooks};

const MEMBERSHIP_HOOKS: [HookKind; 3] = [HookKind::PreNodeJoin, HookKind::PreNodeLeave, HookKind::PreRedistribution];

/// The time that the core allows beyond the handlers' timeouts, for the way to the handlers and back.
const HANDLER_TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// Whether handlers of this kind can run before an action.
pub(super) fn can_precede_action(kind: HookKind) -> bool {
    MEMBERSHIP_HOOKS.contains(&kind) || matches!(kind, HookKind::PreChildrenStart | HookKind::PreChildrenRedistribution)
}

/// The sums of the timeouts of the handlers that run before an action. `None` where there is no such handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HandlerTimeouts {
    members: Option<Duration>,
    starts: Option<Duration>,
    moves: Option<Duration>,
}

impl HandlerTimeouts {
    pub(crate) fn of(hooks: &Hooks) -> Self {
        let sum = |kinds: &[HookKind]| {
            let all: Vec<_> = kinds.iter().map(|kind| hooks.of(*kind)).collect();
            let before = all
                .iter()
                .flat_map(|handlers| handlers.iter())
                .filter(|handler| handler.is_before);
            before.map(|handler| handler.timeout).reduce(Duration::saturating_add)
        };

        Self {
            members: sum(&MEMBERSHIP_HOOKS),
            starts: sum(&[HookKind::PreChildrenStart]),
            moves: sum(&[HookKind::PreChildrenRedistribution]),
        }
    }

    /// How long the core must hold a start; zero if not at all.
    pub(crate) fn for_starts(self) -> Duration {
        self.after_members(self.starts)
    }

    /// How long the core must hold a move; zero if not at all.
    pub(crate) fn for_moves(self) -> Duration {
        self.after_members(self.moves)
    }

    fn after_members(self, own: Option<Duration>) -> Duration {
        let sum = self.members.into_iter().chain(own).reduce(Duration::saturating_add);
        sum.map_or(Duration::ZERO, |sum| sum.saturating_add(HANDLER_TIMEOUT_MARGIN))
    }
}

/// The driver's end of a hub's handlers. When it is dropped, their tasks finish the queued jobs and end.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    queue: Queue,
    limits: HandlerTimeouts,
    /// The jobs of the task, which is spawned for the first one.
    jobs: Option<mpsc::Sender<BoxFuture<()>>>,
    /// How many events of members have become jobs, and how many of these jobs have ended.
    queued_jobs: u64,
    ended_jobs: Arc<watch::Sender<u64>>,
    /// The size of the batch that the last `PreChildrenStart` has announced, and its instances so far.
    batch_size: usize,
    batch: Vec<NewInstance>,
}

impl Dispatcher {
    pub(crate) fn open(hub: Hub) -> Self {
        let limits = HandlerTimeouts::of(&hub.shared().hooks);
        let ended = Arc::new(watch::Sender::new(0));
        Self {
            queue: Queue::open(hub),
            limits,
            jobs: None,
            queued_jobs: 0,
            ended_jobs: ended,
            batch_size: 0,
            batch: Vec::new(),
        }
    }

    pub(crate) fn set_limits(&mut self, limits: HandlerTimeouts) {
        self.limits = limits;
    }

    /// Passes an event of the core to its handlers.
    pub(crate) fn emit(&mut self, event: &HookEvent) {
        match event {
            HookEvent::PreChildrenStart { children } => self.batch_size = children.len(),
            HookEvent::PostRedistribution { .. } | HookEvent::PostNodeJoin { .. } | HookEvent::PostNodeLeave { .. }
                if self.has_pending_jobs() =>
            {
                // The end of a change of members must not overtake the handlers of its beginning.
                let queue = self.queue.clone();
                let event = event.clone();
                return self.run_in_order(async move { queue.emit(&event) });
            }
            _ if self.limits.members.is_some() && MEMBERSHIP_HOOKS.contains(&event.kind()) => {
                let hub = self.queue.hub.clone();
                let event = event.clone();
                self.run_in_order(async move { run_handlers(&hub, event.kind(), &event, is_before).await });
            }
            _ => {}
        }
        self.queue.emit(event);
    }

    /// Runs the handlers that precede the start of an instance, and then those that alter its spec.
    pub(crate) fn before_start(&mut self, instance: NewInstance) {
        if self.limits.for_starts().is_zero() {
            return self.queue.alter(instance);
        }

        self.batch.push(instance);
        if self.batch.len() < self.batch_size {
            return;
        }

        // New and restarting children have nothing to do with a change of members, and do not wait for its handlers.
        let is_behind = self.has_pending_jobs();
        let (held, free): (Vec<_>, Vec<_>) =
            self.batch.drain(..).partition(|instance| instance.is_moving_in && is_behind);
        for (batch, after_members) in [(held, true), (free, false)].into_iter().filter(|(batch, _)| !batch.is_empty()) {
            let children = batch.iter().map(|instance| instance.spec.id.clone()).collect();
            let queue = self.queue.clone();
            let start = move || batch.into_iter().for_each(|instance| queue.alter(instance));
            self.run_after_handlers(HookEvent::PreChildrenStart { children }, after_members, start);
        }
    }

    /// Runs the handlers that precede the move of these instances.
    pub(crate) fn before_move(&mut self, event: HookEvent, sequences: Vec<u64>) {
        let hub = self.queue.hub.clone();
        let allow = move || {
            for sequence in sequences {
                hub.shared().report(sequence, ChildEvent::MayMove);
            }
        };
        self.run_after_handlers(event, self.has_pending_jobs(), allow);
    }

    /// Calls `action` after the handlers of `event`. With `after_members`, these first wait for the handlers of the
    /// changes of members so far, but no longer than one change may take.
    fn run_after_handlers(&mut self, event: HookEvent, after_members: bool, action: impl FnOnce() + Send + 'static) {
        let hub = self.queue.hub.clone();
        let turn = self.queued_jobs;
        let mut ended = self.ended_jobs.subscribe();
        let until = self
            .limits
            .members
            .filter(|_| after_members)
            .map(|limit| hub.runtime().now() + limit);
        let Some(room) = self.reserve_slot() else { return action() };

        room.send(Box::pin(async move {
            if let Some(until) = until {
                let _ = unless(hub.runtime().sleep_until(until), ended.wait_for(|ended| *ended >= turn)).await;
            }
            run_handlers(&hub, event.kind(), &event, is_before).await;
            action();
        }));
    }

    /// Runs `job` after the jobs for all earlier events of members.
    fn run_in_order(&mut self, job: impl Future<Output = ()> + Send + 'static) {
        let turn = self.queued_jobs;
        let ended = self.ended_jobs.clone();
        let Some(room) = self.reserve_slot() else { return };
        room.send(Box::pin(async move {
            let _ = ended.subscribe().wait_for(|ended| *ended >= turn).await;
            job.await;
            ended.send_replace(turn + 1);
        }));
        self.queued_jobs += 1;
    }

    /// Whether handlers of a change of members have yet to end.
    fn has_pending_jobs(&self) -> bool {
        *self.ended_jobs.borrow() < self.queued_jobs
    }

    /// A place for one more job. `None` if too many wait: the job then counts as dropped.
    fn reserve_slot(&mut self) -> Option<mpsc::Permit<'_, BoxFuture<()>>> {
        let queue = &self.queue;
        let jobs = self.jobs.get_or_insert_with(|| {
            let (jobs, mut waiting) = mpsc::channel::<BoxFuture<()>>(MAX_QUEUED);
            let waiting = stream::poll_fn(move |cx| waiting.poll_recv(cx));
            queue
                .hub
                .runtime()
                .spawn(Box::pin(waiting.for_each_concurrent(MAX_QUEUED, std::convert::identity)));
            jobs
        });

        jobs.try_reserve().inspect_err(|_| queue.note_dropped()).ok()
    }
}

fn is_before(handler: &HookHandler) -> bool {
    handler.is_before
}
