//! The decisions for a whole node: which children wake and sleep, which calls the budget refuses, when to scan, and
//! which requests leave for the store. They rest on the news of all stripes.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use process_hub_typed::core::Time;

use super::queue::Timers;
use super::signals::ones;
use super::stripe::{Schedule, Stripe};
use super::usage::Usage;
use super::{Context, Host};
use crate::locks::lock;
use crate::machine::batcher::Batcher;
use crate::machine::child::{Call, Event};
use crate::machine::scanner::Scanner;
use crate::machine::{Address, CallId, Config, Effect, Now, Permit, Runners, Settings};
use crate::record::Backlog;
use crate::store::{Due, Read, RowRead, RowWrite, Scan, StoreError};
use crate::wire::{Answer, Attempted, Op, Refusal, Request, Why};

/// The memory of a child's entry among the timers or the backlogs, in bytes.
const NOTE_BYTES: usize = 200;

#[derive(Debug)]
pub(super) struct Scheduler {
    pub(super) settings: Arc<Settings>,
    /// The time of the latest step. A thread that has waited for the lock may bring an earlier one.
    pub(super) now: Now,
    kinds: Vec<Kind>,
    usage: Usage,
    /// For each stripe, when its first busy child needs a tick, and when its first idle child sleeps.
    ticks: Vec<Option<Time>>,
    idle: Vec<Option<Time>>,
    /// The children that wait for room to load their records, and some that no longer do.
    loading: VecDeque<Address>,
    /// Whether the first of them waits until other children free memory.
    lacks_room: bool,
    pub(super) reads: Batcher<Read>,
    pub(super) fetches: Batcher<RowRead>,
    pub(super) writes: Batcher<RowWrite>,
}

#[derive(Debug)]
struct Kind {
    /// How many instances of each shard run here. Standing in counts as one.
    instances: Vec<u32>,
    usage: Usage,
    scanner: Scanner,
    /// The children, awake or not, whose alarms or other scheduled work are due soon, ordered by wall-clock time. Scans
    /// of the store find work that is due later.
    timers: Timers,
    /// The room to reserve for a record: the size of the largest recent ones.
    record_guess: usize,
    /// The children, awake or not, that had messages in trouble when this node last saw them.
    backlogs: BTreeMap<Address, Backlog>,
}

/// The earliest of the stripes' times, with its stripe.
fn earliest(times: &[Option<Time>]) -> Option<(Time, usize)> {
    times
        .iter()
        .enumerate()
        .filter_map(|(stripe, time)| Some(((*time)?, stripe)))
        .min()
}

impl Scheduler {
    pub(super) fn new(config: &Config) -> Self {
        let kind = |_| Kind {
            instances: vec![0; 1 << u8::BITS],
            usage: Usage::default(),
            scanner: Scanner::default(),
            timers: Timers::new(),
            record_guess: config.sizes.record,
            backlogs: BTreeMap::new(),
        };

        Self {
            settings: Arc::default(),
            now: Now::EARLIEST,
            kinds: config.kinds.iter().map(kind).collect(),
            usage: Usage::default(),
            ticks: vec![None; config.sizes.stripes],
            idle: vec![None; config.sizes.stripes],
            loading: VecDeque::new(),
            lacks_room: false,
            reads: Batcher::new(),
            fetches: Batcher::new(),
            writes: Batcher::new(),
        }
    }

    /// Takes the news of all stripes.
    pub(super) fn collect(&mut self, host: &Host) {
        for index in ones(host.signals.take_marks()) {
            self.visit(host, index, |_| {});
        }
    }

    /// Acts on a stripe, and takes its news.
    fn visit<T>(&mut self, host: &Host, index: usize, act: impl FnOnce(&mut Stripe) -> T) -> T {
        let mut stripe = lock(&host.stripes[index]);
        let result = act(&mut stripe);
        self.take_news(index, &mut stripe, &host.config);
        result
    }

    fn take_news(&mut self, index: usize, stripe: &mut Stripe, config: &Config) {
        stripe.report(|kind, before, after| {
            self.usage.change(before, after);
            self.kinds[kind].usage.change(before, after);
        });
        self.ticks[index] = stripe.ticks.first();
        self.idle[index] = stripe.idle.first();
        self.reads.append(&mut stripe.shared.reads);
        self.fetches.append(&mut stripe.shared.fetches);
        self.writes.append(&mut stripe.shared.writes);
        self.loading.extend(stripe.loading.drain(..));

        for Schedule { address, due_ms, backlog, is_hosted } in stripe.schedules.drain(..) {
            let Kind { timers, backlogs, .. } = &mut self.kinds[address.kind];
            let most = config.sizes.timer_pages * config.sizes.page;
            reached!(Timers, if timers.len() >= most);
            reached!(Backlogs, if backlogs.len() >= config.sizes.backlogs);
            timers.set_within(most, &address, due_ms);

            match backlog {
                Some(backlog) if backlog == Backlog::default() || !is_hosted => drop(backlogs.remove(&address)),
                Some(backlog) if backlogs.len() < config.sizes.backlogs => {
                    backlogs.insert(address, backlog);
                }
                _ => {}
            }
        }
    }

    /// Shows the stripes which news is urgent. Returns whether some news has just become so.
    pub(super) fn signal(&self, Host { config, signals, .. }: &Host) -> bool {
        signals.is_over_budget.set(self.is_over_budget(config));
        let mut is_raised = signals.is_tight.set(self.lacks_room || self.usage.is_tight(config));
        let rooms = [self.reads.may_send(config), self.fetches.may_send(config), self.writes.may_send(config)];
        for (flag, has_room) in signals.may_send.iter().zip(rooms) {
            is_raised |= flag.set(has_room);
        }

        is_raised
    }

    /// Begins all work that can begin. Returns when the host needs a tick, if that is before the planned one.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) -> Option<Time> {
        let host = cx.host;
        let Host { config, signals, .. } = host;
        loop {
            self.collect(host);
            self.fire_timers(cx);
            self.grant_room(cx);
            self.let_sleep(0, 0, cx);
            self.scan(cx);

            let Self { reads, fetches, writes, .. } = &mut *self;
            let effects = &mut *cx.effects;
            effects.extend(std::iter::from_fn(|| reads.next(config)).map(|(to, batch)| Effect::Load(to, batch)));
            effects.extend(std::iter::from_fn(|| fetches.next(config)).map(|(to, batch)| Effect::Fetch(to, batch)));
            effects.extend(std::iter::from_fn(|| writes.next(config)).map(|(to, batch)| Effect::Write(to, batch)));

            // Rule 121: meanwhile a stripe may have read the flags as they were, and kept its news.
            if !self.signal(host) || !signals.has_marks() {
                break;
            }
        }

        let at = self.deadline(host, cx.now).filter(|at| *at < signals.tick_at())?;
        signals.plan_tick(Some(at));
        Some(at)
    }

    pub(super) fn deadline(&self, host: &Host, now: Now) -> Option<Time> {
        let timer = self.next_timer(&host.config).map(|(at_ms, _)| now.reaches(at_ms));
        let scan = |kind: &Kind| {
            kind.scanner
                .deadline(now)
                .filter(|at| *at > now.time || Self::may_scan(now, kind, &host.config))
        };
        let scan = self.kinds.iter().filter_map(scan).min();
        let permit = lock(&host.permits).deadline();
        self.ticks
            .iter()
            .chain(&self.idle)
            .copied()
            .chain([timer, scan, permit])
            .flatten()
            .min()
    }

    pub(super) fn is_hosted(&self, kind: usize, shard: u8) -> bool {
        self.kinds[kind].instances[usize::from(shard)] > 0
    }

    /// For how long the oldest scheduled work of a kind has been due, and the kind's messages in trouble.
    pub(super) fn arrears(&self, now: Now, kind: usize) -> (Duration, Backlog) {
        let Kind { scanner, timers, backlogs, .. } = &self.kinds[kind];
        let waiting_ms = timers.first().map_or(0, |at_ms| now.wall_ms.saturating_sub(at_ms));
        let overdue = Duration::from_millis(scanner.overdue_ms(now).max(waiting_ms));
        (overdue, backlogs.values().fold(Backlog::default(), |sum, backlog| sum.plus(*backlog)))
    }

    /// Begins or ends one instance of each of these shards.
    pub(super) fn serve(
        &mut self,
        kind: usize,
        shards: RangeInclusive<u8>,
        begins: bool,
        is_stand_in: bool,
        cx: &mut Context<'_>,
    ) {
        let host = cx.host;
        for shard in shards {
            let instances = &mut self.kinds[kind].instances[usize::from(shard)];
            *instances = if begins { *instances + 1 } else { *instances - 1 };

            let is_hosted = *instances > 0;
            let stripe = host.config.stripe(shard);
            cx.permits().set_hosted(kind, shard, is_hosted);
            self.visit(host, stripe, |it| it.set_hosted(kind, shard, is_hosted, is_stand_in.then_some(begins)));

            if !begins {
                self.end_shard(kind, shard, cx);
            }
        }

        if begins {
            self.kinds[kind].scanner.shard_started(cx.now);
        } else {
            cx.permits().prefer_moved(kind);
        }
    }

    fn end_shard(&mut self, kind: usize, shard: u8, cx: &mut Context<'_>) {
        let Kind { instances, scanner, backlogs, .. } = &mut self.kinds[kind];
        if instances.iter().all(|count| *count == 0) {
            scanner.stop();
        }
        backlogs.retain(|address, _| instances[usize::from(address.shard)] > 0);

        let awake = cx.host.stripe(shard).awake(kind, shard);
        for address in &awake {
            self.pass(address, Event::Tick, cx);
        }
    }

    pub(super) fn apply_settings(&mut self, settings: Settings, cx: &Context<'_>) {
        cx.permits().apply_settings(&settings);
        for stripe in &cx.host.stripes {
            lock(stripe).shared.settings.clone_from(&settings);
        }
        self.settings = Arc::new(settings);
    }

    /// The stripes come first, so that no child begins an attempt once the host reports its kind as stopping.
    pub(super) fn apply_runners(&self, runners: Runners, cx: &Context<'_>) {
        for stripe in &cx.host.stripes {
            lock(stripe).shared.runners.clone_from(&runners);
        }

        let mut permits = cx.permits();
        permits.runners = runners;
        for kind in 0..self.kinds.len() {
            permits.prefer_moved(kind);
        }
    }

    pub(super) fn scanned(&mut self, kind: usize, page: Result<Vec<Due>, StoreError>, cx: &Context<'_>) {
        let Kind { scanner, timers, .. } = &mut self.kinds[kind];
        let Ok(page) = page else { return scanner.failed(cx.now) };
        scanner.scanned(cx.now, &cx.host.config, &page);

        for Due(at_ms, id) in page {
            let address = Address::new(kind, id);
            timers.set(&address, Some(timers.get(&address).map_or(at_ms, |known| known.min(at_ms))));
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let host = cx.host;
        let now = cx.now.time;
        if host.signals.tick_at() <= now {
            host.signals.plan_tick(None);
        }

        while let Some((_, stripe)) = earliest(&self.ticks).filter(|(at, _)| *at <= now) {
            let is_over_budget = self.is_over_budget(&host.config);
            self.visit(host, stripe, |it| it.tick(is_over_budget, cx));
        }
    }

    /// Takes or refuses a call while the node is near a limit.
    pub(super) fn call(&mut self, address: &Address, id: CallId, request: Request, cx: &mut Context<'_>) {
        let host = cx.host;
        let config = &host.config;
        let kind = self.kinds[address.kind].usage;
        let waiting = host.stripe(address.shard).child(address).map(|child| child.waiting_bytes());
        let has_share = self.usage.admits(&kind, waiting.unwrap_or(0), config);
        let may_add_sender = waiting.is_none() && request.batch.is_none() && !matches!(request.op, Op::Settle(_));
        let has_share = has_share && !(may_add_sender && self.usage.has_senders_beyond(&kind, 3, config));
        if !has_share || waiting.is_none() && !self.let_sleep(1, 0, cx) || self.is_over_budget(config) {
            reached!(Budget);
            let text =
                "its node has spent its budget, or the share of this child or kind, on other calls: send fewer at once";
            let refusal = Refusal::new(Why::Overloaded, text);
            return cx.effects.push(Effect::Answer(id, Answer::Refused { refusal, perhaps: false }));
        }

        self.visit(host, config.stripe(address.shard), |it| it.wake(address, Some(request.is_brief), cx.effects));
        self.pass(address, Event::Call(Call::new(id, request, cx.now.time)), cx);
    }

    /// Whether the busy children alone take more memory than the budget.
    fn is_over_budget(&self, config: &Config) -> bool {
        self.usage.bytes > config.budget.bytes && self.idle.iter().all(Option::is_none)
    }

    fn pass(&mut self, address: &Address, event: Event, cx: &mut Context<'_>) {
        let host = cx.host;
        let is_over_budget = self.is_over_budget(&host.config);
        self.visit(host, host.config.stripe(address.shard), |it| it.pass(address, event, is_over_budget, cx));
    }

    /// Evicts the children that have been idle long enough, and further idle ones until the budget has room for
    /// `children` and `bytes` more. Returns whether there is room.
    fn let_sleep(&mut self, children: usize, bytes: usize, cx: &Context<'_>) -> bool {
        // These displace idle children only. Busy ones need their room to work them off.
        let notes = NOTE_BYTES
            * self
                .kinds
                .iter()
                .map(|kind| kind.timers.len() + kind.backlogs.len())
                .sum::<usize>();

        loop {
            let budget = cx.host.config.budget;
            let usage = self.usage;
            let has_room = usage.awake + children <= budget.children && usage.bytes + bytes <= budget.bytes;
            let is_full = !has_room || usage.bytes + notes > budget.bytes;
            let may_sleep = |at: Time| at <= cx.now.time || is_full;
            let Some((_, stripe)) = earliest(&self.idle).filter(|(at, _)| may_sleep(*at)) else { return has_room };
            self.visit(cx.host, stripe, |it| it.evict(may_sleep));
        }
    }

    /// Lets children load their records, in the order in which they asked, as far as the budget has room. If no other
    /// child could free any, the first loads anyway.
    fn grant_room(&mut self, cx: &mut Context<'_>) {
        let host = cx.host;
        let Config { budget, sizes, .. } = &host.config;
        self.lacks_room = false;

        while let Some(address) = self.loading.pop_front() {
            if !host
                .stripe(address.shard)
                .child(&address)
                .is_some_and(|child| child.wants_room())
            {
                continue;
            }

            let guess = self.kinds[address.kind].record_guess;
            let may_reserve = self.usage.reserved < sizes.loading * sizes.record;
            reached!(Loading, if !may_reserve);

            let may_load = may_reserve && {
                self.let_sleep(0, guess, cx);
                self.usage.bytes + guess <= budget.bytes || self.usage.holders == 0
            };
            if !may_load {
                reached!(RoomToLoad, if self.usage.reserved == 0);
                self.lacks_room = may_reserve;
                return self.loading.push_front(address);
            }

            let is_over_budget = self.is_over_budget(&host.config);
            self.visit(host, host.config.stripe(address.shard), |it| {
                // Another thread may have passed the child an event meanwhile.
                if it.child(&address).is_some_and(|child| child.wants_room()) {
                    it.pass(&address, Event::Room(guess), is_over_budget, cx);
                }
            });
        }
    }

    /// Learns from the length of a loaded record how much room the next may need.
    pub(super) fn weigh(&mut self, kind: usize, len: usize, config: &Config) {
        let guess = &mut self.kinds[kind].record_guess;
        *guess = (*guess - *guess / 8).max(config.sizes.record / 32 + 1).max(len);
    }

    /// The earliest timer among the kinds that may wake a child, with its kind.
    fn next_timer(&self, config: &Config) -> Option<(u64, usize)> {
        let kinds = self
            .kinds
            .iter()
            .zip(0..)
            .filter(|(kind, _)| self.usage.may_wake(&kind.usage, config));
        kinds.filter_map(|(kind, index)| Some((kind.timers.first()?, index))).min()
    }

    /// Takes the child that has waited longest, for its timer or for a permit, among those that may wake now.
    fn next_wake(&mut self, cx: &Context<'_>) -> Option<(Address, Option<Permit>)> {
        let config = &cx.host.config;
        let timer = self.next_timer(config).filter(|(at_ms, _)| *at_ms <= cx.now.wall_ms);
        // A stripe's lock comes before that of the permits. The offers stay valid without the latter, because a child
        // takes only permits that no waiting child needs.
        let offers: Vec<_> = {
            let permits = cx.permits();
            let ends_here = |child: &Address| permits.runners.is_ending && self.is_hosted(child.kind, child.shard);
            let is_stopping = |child: &Address| permits.runners.stopping.contains(&child.kind) && !ends_here(child);
            permits
                .offers()
                .map(|(since_ms, child, name)| (since_ms, child.clone(), name, is_stopping(child)))
                .collect()
        };

        let may_wake = |kind: usize| self.usage.may_wake(&self.kinds[kind].usage, config);
        // On a stopping node a child stays in the queue until it has moved, so that it can be referred to its new host.
        let has_moved = |child: &Address| {
            !self.is_hosted(child.kind, child.shard)
                && cx.host.stripe(child.shard).child(child).is_none_or(|child| child.is_settled())
        };
        let offers = offers
            .iter()
            .filter(|(_, child, _, stops)| may_wake(child.kind) && (!stops || has_moved(child)));
        let offers = offers.map(|(since_ms, child, name, _)| (*since_ms, child.kind, Some(*name)));
        let first = offers.chain(timer.map(|(at_ms, kind)| (at_ms, kind, None))).min()?;
        match first {
            (_, kind, Some(name)) => cx.permits().grant(kind, name).map(|(child, permit)| (child, Some(permit))),
            (_, kind, None) => Some((self.kinds[kind].timers.pop_if(|_| true)?, None)),
        }
    }

    fn fire_timers(&mut self, cx: &mut Context<'_>) {
        let host = cx.host;
        while let Some((address, permit)) = self.next_wake(cx) {
            if self.is_hosted(address.kind, address.shard) {
                self.visit(host, host.config.stripe(address.shard), |it| it.wake(&address, None, cx.effects));
                self.pass(&address, Event::Wake(permit), cx);
            } else if let Some(permit) = permit {
                cx.effects.push(Effect::Refer(address, permit, Box::new(Attempted::referral())));
            }
        }
    }

    /// While more than a page of a kind's children are due, its scan pauses, which limits the size of its timers. Rule
    /// 38: it still reads the records that are older than all of these, since repeating alarms can keep the timers
    /// full for ever.
    fn may_scan(now: Now, kind: &Kind, config: &Config) -> bool {
        let has_backlog = |kind: &Kind| kind.timers.nth(config.sizes.page).is_some_and(|at_ms| at_ms <= now.wall_ms);
        reached!(DueTimers, if has_backlog(kind));
        kind.timers
            .first()
            .is_none_or(|first_ms| kind.scanner.may_find_before(first_ms))
            || !has_backlog(kind)
    }

    fn scan(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        let config = &cx.host.config;
        for index in 0..self.kinds.len() {
            self.kinds[index].scanner.check_clock(now);
            let kind = &self.kinds[index];
            if kind.scanner.deadline(now).is_none_or(|at| at > now.time) || !Self::may_scan(now, kind, config) {
                continue;
            }

            let Some((until_ms, after)) = self.kinds[index].scanner.ask(now, config) else { continue };
            let shards = (0..=u8::MAX).filter(|shard| self.is_hosted(index, *shard)).collect();
            let space = config.kinds[index].space.clone();
            cx.effects
                .push(Effect::Scan(index, Scan { space, shards, until_ms, after, limit: config.sizes.page }));
        }
    }
}
