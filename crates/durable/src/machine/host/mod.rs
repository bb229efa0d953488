//! The shards of a hub on one node. The host routes inputs to the awake children, wakes them for calls and alarms, and
//! lets them sleep. A child wakes and takes its call with no eviction between, so no call reaches a child that is falling
//! asleep.
//!
//! Several threads may step a host at once:
//!
//! | part | holds | is locked |
//! |---|---|---|
//! | `stripe` | the awake children of some shards | for each step of such a child |
//! | `scheduler` | the budget, timers, scans and batches of the node | for a batch, a wake or a tick; for each step while the node is near a limit |
//! | `permits` | the limits of activities | by the scheduler, and by children with activities |
//!
//! A thread takes locks in the order scheduler, one stripe, permits. On one thread a host is deterministic.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

mod queue;
mod scheduler;
mod signals;
mod stripe;
mod usage;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::Time;

use self::scheduler::Scheduler;
use self::signals::Signals;
use self::stripe::{Stripe, Urgency};
use self::usage::Usage;
use super::child::{Call, Event};
use super::permits::Permits;
use super::{Address, CallId, Config, Delivery, Effect, Lookup, Now, Permit, PermitUsage, Ran, Runners, Settings};
use crate::locks::{Guard, lock};
use crate::record::{AttemptId, Backlog};
use crate::store::{Due, Loaded, RowPage, StoreError, Written};
use crate::wire::{Receipt, Request};

#[derive(Debug)]
pub(crate) enum Input {
    /// Shards of a kind have started on this node.
    Started(usize, RangeInclusive<u8>),
    /// Shards of a kind have ended. Each `Started` has one `Ended`; two instances of a shard may overlap.
    Ended(usize, RangeInclusive<u8>),
    /// This node begins or ceases to stand in for shards of a kind.
    StandIn(usize, RangeInclusive<u8>, bool),
    Settings(Settings),
    Runners(Runners),
    Call(usize, CallId, Request),
    /// The child's running callback asks for rows.
    Lookup(Address, Lookup),
    Ran(Address, Ran),
    /// The results of a batch, one for each address.
    Loaded(Vec<Address>, Result<Vec<Loaded>, StoreError>),
    Fetched(Vec<Address>, Result<Vec<RowPage>, StoreError>),
    Written(Vec<Address>, Vec<Written>),
    Scanned(usize, Result<Vec<Due>, StoreError>),
    Delivered(Address, Delivery, Receipt),
    /// An attempt has ended, and its result is stored or given up.
    Attempted(AttemptId, Permit),
    Referred(Permit),
    Tick,
}

impl Input {
    /// Whether the store has answered a request.
    pub(crate) fn shows_contact(&self) -> bool {
        match self {
            Self::Loaded(_, Ok(_)) | Self::Fetched(_, Ok(_)) | Self::Scanned(_, Ok(_)) => true,
            Self::Written(_, results) => results.iter().any(|result| !matches!(result, Written::Unknown(_))),
            _ => false,
        }
    }
}

/// The condition of one kind on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gauges {
    pub(crate) awake: usize,
    /// The memory of the awake children.
    pub(crate) bytes: usize,
    /// For how long its oldest scheduled work has been due.
    pub(crate) overdue: Duration,
    pub(crate) backlog: Backlog,
}

#[derive(Debug)]
pub(crate) struct Host {
    config: Config,
    scheduler: Mutex<Scheduler>,
    stripes: Vec<Mutex<Stripe>>,
    permits: Mutex<Permits>,
    signals: Signals,
}

/// The context of one step of a host.
struct Context<'a> {
    host: &'a Host,
    now: Now,
    effects: &'a mut Vec<Effect>,
    while_locked: &'a dyn Fn(&mut [Effect]),
}

impl<'a> Context<'a> {
    fn permits(&self) -> Guard<'a, Permits> {
        Permits::at(&self.host.permits, self.now.time)
    }
}

impl Host {
    /// `seed` must be random: the versions of records are drawn from it.
    pub(crate) fn new(config: Config, seed: [u8; 32]) -> Self {
        invariant!((1..=64).contains(&config.sizes.stripes) && config.kinds.len() <= 64, "a set has only 64 bits");

        Self {
            scheduler: Mutex::new(Scheduler::new(&config)),
            stripes: (0..config.sizes.stripes)
                .map(|index| Mutex::new(Stripe::new(index, &config, seed)))
                .collect(),
            permits: Mutex::new(Permits::new(&config)),
            signals: Signals::new(),
            config,
        }
    }

    /// Returns a time at which the driver must pass [`Input::Tick`], beside the times from earlier steps.
    ///
    /// `while_locked` sees the effects of each child before another thread can step that child. It must not use the host.
    pub(crate) fn step(
        &self,
        now: Now,
        input: Input,
        effects: &mut Vec<Effect>,
        while_locked: &dyn Fn(&mut [Effect]),
    ) -> Option<Time> {
        let cx = &mut Context { host: self, now, effects, while_locked };
        match input {
            Input::Call(kind, id, request) => self.call(&Address::new(kind, request.id.clone()), id, request, cx),
            Input::Lookup(address, lookup) => self.pass_alone(&address, Event::Lookup(lookup), cx),
            Input::Ran(address, ran) => self.pass_alone(&address, Event::Ran(ran), cx),
            Input::Delivered(address, delivery, receipt) => {
                self.pass_alone(&address, Event::Delivered(delivery, receipt), cx)
            }
            // A batch keeps its connection until all its children have their results, so that their next requests
            // leave together.
            Input::Loaded(addresses, results) => {
                let mut lengths = Vec::new();
                for (address, result) in each(&addresses, results) {
                    match &result {
                        Ok(Loaded::Found(_, body)) => lengths.push((address.kind, body.len())),
                        Ok(Loaded::Absent) => lengths.push((address.kind, 0)),
                        Ok(Loaded::Unchanged) | Err(_) => {}
                    }
                    self.pass_in_batch(address, Event::Loaded(result), cx);
                }

                self.coordinate(cx, |it, _| {
                    it.reads.answered();
                    for (kind, len) in lengths {
                        it.weigh(kind, len, &self.config);
                    }
                })
            }
            Input::Fetched(addresses, results) => {
                for (to, page) in each(&addresses, results) {
                    self.pass_in_batch(to, Event::Fetched(page), cx);
                }
                self.coordinate(cx, |it, _| it.fetches.answered())
            }
            Input::Written(addresses, results) => {
                for (to, result) in addresses.iter().zip(results) {
                    self.pass_in_batch(to, Event::Written(result), cx);
                }
                self.coordinate(cx, |it, _| it.writes.answered())
            }
            Input::Started(kind, shards) => self.coordinate(cx, |it, cx| it.serve(kind, shards, true, false, cx)),
            Input::Ended(kind, shards) => self.coordinate(cx, |it, cx| it.serve(kind, shards, false, false, cx)),
            Input::StandIn(kind, shards, begins) => {
                self.coordinate(cx, |it, cx| it.serve(kind, shards, begins, true, cx))
            }
            Input::Settings(settings) => self.coordinate(cx, |it, cx| it.apply_settings(settings, cx)),
            Input::Runners(runners) => self.coordinate(cx, |it, cx| it.apply_runners(runners, cx)),
            Input::Scanned(kind, page) => self.coordinate(cx, |it, cx| it.scanned(kind, page, cx)),
            Input::Attempted(attempt, permit) => self.coordinate(cx, |_, cx| {
                let mut permits = cx.permits();
                permits.under_way.remove(&attempt);
                permits.release(permit);
            }),
            Input::Referred(permit) => self.coordinate(cx, |_, cx| cx.permits().release(permit)),
            Input::Tick => self.coordinate(cx, Scheduler::tick),
        }
    }

    fn stripe(&self, shard: u8) -> Guard<'_, Stripe> {
        lock(&self.stripes[self.config.stripe(shard)])
    }

    /// Makes a change under the scheduler's lock, and begins all work that can begin then.
    fn coordinate<'a>(
        &self,
        cx: &mut Context<'a>,
        change: impl FnOnce(&mut Scheduler, &mut Context<'a>),
    ) -> Option<Time> {
        let mut scheduler = lock(&self.scheduler);
        cx.now = cx.now.or_later(scheduler.now);
        scheduler.now = cx.now;
        scheduler.collect(self);
        change(&mut scheduler, cx);
        scheduler.advance(cx)
    }

    /// Rule 120: far from all limits, no check of the scheduler could refuse a call.
    fn call(&self, address: &Address, id: CallId, request: Request, cx: &mut Context<'_>) -> Option<Time> {
        if self.signals.is_tight.get() {
            return self.coordinate(cx, |it, cx| it.call(address, id, request, cx));
        }

        let mut stripe = self.stripe(address.shard);
        stripe.wake(address, Some(request.is_brief), cx.effects);
        let urgency = self.pass(stripe, address, Event::Call(Call::new(id, request, cx.now.time)), cx);
        self.follow_up(urgency, cx)
    }

    fn pass(&self, mut stripe: Guard<'_, Stripe>, address: &Address, event: Event, cx: &mut Context<'_>) -> Urgency {
        stripe.pass(address, event, self.signals.is_over_budget.get(), cx);
        stripe.announce(&self.signals)
    }

    fn pass_alone(&self, address: &Address, event: Event, cx: &mut Context<'_>) -> Option<Time> {
        let urgency = self.pass(self.stripe(address.shard), address, event, cx);
        self.follow_up(urgency, cx)
    }

    fn follow_up(&self, urgency: Urgency, cx: &mut Context<'_>) -> Option<Time> {
        if urgency == Urgency::Later {
            None
        } else {
            self.coordinate(cx, |_, _| {})
        }
    }

    /// The caller must end the batch with [`Host::coordinate`].
    fn pass_in_batch(&self, address: &Address, event: Event, cx: &mut Context<'_>) {
        if self.pass(self.stripe(address.shard), address, event, cx) == Urgency::Now {
            let mut scheduler = lock(&self.scheduler);
            scheduler.collect(self);
            scheduler.signal(self);
        }
    }

    /// When the host next needs [`Input::Tick`].
    #[cfg(test)]
    pub(crate) fn deadline(&self, now: Now) -> Option<Time> {
        let mut scheduler = lock(&self.scheduler);
        scheduler.collect(self);
        scheduler.deadline(self, now)
    }

    /// Whether the children of these shards have finished their calls and writes.
    pub(crate) fn is_settled(&self, kind: usize, mut shards: RangeInclusive<u8>) -> bool {
        shards.all(|shard| self.stripe(shard).is_settled(kind, shard))
    }

    pub(crate) fn is_hosted(&self, kind: usize, shard: u8) -> bool {
        lock(&self.scheduler).is_hosted(kind, shard)
    }

    pub(crate) fn hosted_shards(&self, kind: usize) -> usize {
        let scheduler = lock(&self.scheduler);
        (0..=u8::MAX).filter(|shard| scheduler.is_hosted(kind, *shard)).count()
    }

    /// Whether all work of a kind has moved to other nodes, apart from running attempts.
    pub(crate) fn is_vacated(&self, kind: usize) -> bool {
        self.hosted_shards(kind) == 0 && self.is_settled(kind, 0..=u8::MAX) && !lock(&self.permits).has_queue(kind)
    }

    /// The sum of a usage over all stripes, including their news.
    fn usage(&self, of: impl Fn(&Stripe) -> Usage) -> Usage {
        let mut sum = Usage::default();
        for stripe in &self.stripes {
            sum.change(Usage::default(), of(&lock(stripe)));
        }
        sum
    }

    /// Whether a delivery must end when its receiver is overloaded, so that its sender can sleep until the retry (rule 95).
    pub(crate) fn has_many_senders(&self) -> bool {
        self.usage(|stripe| stripe.total.current).has_many_senders(&self.config)
    }

    /// How many attempts run here, or have results that are not stored yet.
    pub(crate) fn running_attempts(&self) -> usize {
        self.permits().map(|usage| usage.taken).sum()
    }

    pub(crate) fn has_runners(&self, runners: &Runners) -> bool {
        lock(&self.permits).runners == *runners
    }

    pub(crate) fn is_stopping(&self, kind: usize) -> bool {
        lock(&self.permits).runners.stopping.contains(&kind)
    }

    pub(crate) fn settings(&self) -> Arc<Settings> {
        lock(&self.scheduler).settings.clone()
    }

    pub(crate) fn gauges(&self, now: Now, kind: usize) -> Gauges {
        let (overdue, backlog) = lock(&self.scheduler).arrears(now, kind);
        let usage = self.usage(|stripe| stripe.kinds[kind].current);
        Gauges { awake: usage.awake, bytes: usage.bytes, overdue, backlog }
    }

    /// For each activity, how many permits are taken, and how many children wait for one.
    pub(crate) fn permits(&self) -> impl Iterator<Item = PermitUsage> {
        let usage: Vec<_> = lock(&self.permits).usage().collect();
        usage.into_iter()
    }

    /// See [`Permits::queued_since_ms`].
    pub(crate) fn queued_since_ms(&self, kind: usize, name: &str) -> Option<u64> {
        lock(&self.permits).queued_since_ms(kind, name)
    }
}

/// Pairs each address of a batch with its own result, or with the batch's error.
fn each<T>(
    addresses: &[Address],
    results: Result<Vec<T>, StoreError>,
) -> impl Iterator<Item = (&Address, Result<T, StoreError>)> {
    let mut results = results.map(Vec::into_iter);
    addresses.iter().filter_map(move |address| {
        Some((
            address,
            results
                .as_mut()
                .map(Iterator::next)
                .map_err(|error| error.clone())
                .transpose()?,
        ))
    })
}
