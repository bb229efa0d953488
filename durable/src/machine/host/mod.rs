//! The shards of a hub on one node. The host routes inputs to the awake children, wakes them for calls and alarms, and
//! lets them sleep. Routing and eviction happen in one step, so no call can reach a child that is falling asleep.

mod queue;
mod usage;

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use process_hub::ChildId;
use process_hub::core::Time;
use rand::SeedableRng;
use rand_chacha::ChaCha12Rng;

use self::queue::{Queue, Timers};
use self::usage::Usage;
use super::batcher::Batcher;
use super::child::{Call, Child, Event, Shared, Step};
use super::permits::Permits;
use super::scanner::{Scanner, horizon_ms};
use super::{Address, CallId, Config, Delivery, Effect, Lookup, Note, Now, Permit, Ran, Runners, Settings};
use crate::record::{AttemptId, Backlog};
use crate::store::{Due, Loaded, RowPage, Scan, StoreError, Written};
use crate::wire::{Answer, Attempted, Op, Receipt, Refusal, Request, Why};

/// The memory of a child's entry among the timers or the backlogs, in bytes.
const NOTE_BYTES: usize = 200;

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
    shared: Shared,
    kinds: Vec<Kind>,
    usage: Usage,
    /// The busy children, ordered by when they next need a tick.
    ticks: Queue<Time>,
    /// The idle children, by the time at which they sleep.
    idle: Queue<Time>,
    /// The children that wait for room to load their records, and some that no longer do.
    loading: VecDeque<Address>,
}

#[derive(Debug)]
struct Kind {
    shards: Vec<Shard>,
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

#[derive(Debug, Default)]
struct Shard {
    /// How many instances of the shard run here. Standing in counts as one.
    instances: u32,
    has_stand_in: bool,
    children: BTreeMap<ChildId, Box<Child>>,
}

impl Host {
    /// `seed` must be random: the versions of records are drawn from it.
    pub(crate) fn new(config: Config, seed: [u8; 32]) -> Self {
        let kind = |_| Kind {
            shards: (0..=u8::MAX).map(|_| Shard::default()).collect(),
            usage: Usage::default(),
            scanner: Scanner::default(),
            timers: Timers::new(),
            record_guess: config.sizes.record,
            backlogs: BTreeMap::new(),
        };
        let (kinds, random) = (config.kinds.iter().map(kind).collect(), ChaCha12Rng::from_seed(seed));
        let (reads, fetches, writes) = (Batcher::new(), Batcher::new(), Batcher::new());
        let permits = Permits::new(&config);
        let shared = Shared { config, permits, settings: Settings::default(), random, reads, fetches, writes };
        Self {
            shared,
            kinds,
            usage: Usage::default(),
            ticks: Queue::new(),
            idle: Queue::new(),
            loading: VecDeque::new(),
        }
    }

    pub(crate) fn step(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        self.shared.permits.advance(now.time);
        match input {
            Input::Started(kind, shards) => {
                shards.clone().for_each(|shard| self.shared.permits.set_hosted(kind, shard, true));
                let Kind { shards: all, scanner, .. } = &mut self.kinds[kind];
                shards.for_each(|shard| all[usize::from(shard)].instances += 1);
                scanner.shard_started(now);
            }
            Input::Ended(kind, shards) => {
                shards.for_each(|shard| self.end_shard(now, kind, shard, effects));
                self.shared.permits.prefer_moved(kind);
            }
            Input::StandIn(kind, shards, begins) => {
                for shard in shards.clone() {
                    let had = std::mem::replace(&mut self.kinds[kind].shards[usize::from(shard)].has_stand_in, begins);
                    invariant!(had != begins, "a stand-in begins and ends in turn");
                }
                return self.step(
                    now,
                    if begins { Input::Started(kind, shards) } else { Input::Ended(kind, shards) },
                    effects,
                );
            }
            Input::Settings(settings) => {
                self.shared.permits.apply_settings(&settings, &self.shared.config);
                self.shared.settings = settings;
            }
            Input::Runners(runners) => {
                self.shared.permits.runners = runners;
                (0..self.kinds.len()).for_each(|kind| self.shared.permits.prefer_moved(kind));
            }
            Input::Call(kind, id, request) => self.call(now, kind, id, request, effects),
            Input::Lookup(address, lookup) => self.pass(now, &address, Event::Lookup(lookup), effects),
            Input::Ran(address, ran) => self.pass(now, &address, Event::Ran(ran), effects),
            Input::Loaded(addresses, results) => {
                self.shared.reads.answered();
                for (address, result) in each(&addresses, results) {
                    result.iter().for_each(|loaded| self.weigh(address, loaded));
                    self.pass(now, address, Event::Loaded(result), effects);
                }
            }
            Input::Fetched(addresses, results) => {
                self.shared.fetches.answered();
                each(&addresses, results)
                    .for_each(|(address, page)| self.pass(now, address, Event::Fetched(page), effects));
            }
            Input::Written(addresses, results) => {
                self.shared.writes.answered();
                addresses
                    .iter()
                    .zip(results)
                    .for_each(|(address, result)| self.pass(now, address, Event::Written(result), effects));
            }
            Input::Scanned(kind, Ok(page)) => {
                let Kind { scanner, timers, .. } = &mut self.kinds[kind];
                scanner.scanned(now, &self.shared.config, &page);
                for Due(at_ms, id) in page {
                    let address = Address::new(kind, id);
                    timers.set(&address, Some(timers.get(&address).map_or(at_ms, |known| known.min(at_ms))));
                }
            }
            Input::Scanned(kind, Err(_)) => self.kinds[kind].scanner.failed(now),
            Input::Delivered(address, delivery, receipt) => {
                self.pass(now, &address, Event::Delivered(delivery, receipt), effects);
            }
            Input::Attempted(attempt, permit) => {
                self.shared.permits.under_way.remove(&attempt);
                self.shared.permits.release(permit);
            }
            Input::Referred(permit) => self.shared.permits.release(permit),
            Input::Tick => {
                while let Some(address) = self.ticks.pop_if(|at| at <= now.time) {
                    self.shard(&address).children.get_mut(&address.id).into_iter().for_each(|it| it.ticks_at = None);
                    self.pass(now, &address, Event::Tick, effects);
                }
            }
        }
        self.fire_timers(now, effects);
        self.grant_room(now, effects);
        self.let_sleep(now, 0, 0);
        self.scan(now, effects);
        let Shared { config, reads, fetches, writes, .. } = &mut self.shared;
        effects.extend(std::iter::from_fn(|| reads.next(config)).map(|(to, batch)| Effect::Load(to, batch)));
        effects.extend(std::iter::from_fn(|| fetches.next(config)).map(|(to, batch)| Effect::Fetch(to, batch)));
        effects.extend(std::iter::from_fn(|| writes.next(config)).map(|(to, batch)| Effect::Write(to, batch)));
    }

    /// When the host wants [`Input::Tick`].
    pub(crate) fn deadline(&self, now: Now) -> Option<Time> {
        let timer = self.next_timer().map(|(at_ms, _)| now.reaches(at_ms));
        let scan = |kind: &Kind| kind.scanner.deadline(now).filter(|at| *at > now.time || self.may_scan(now, kind));
        let scan = self.kinds.iter().filter_map(scan).min();
        [self.ticks.first(), self.idle.first(), timer, scan, self.shared.permits.deadline()].into_iter().flatten().min()
    }

    /// Whether the children of these shards have finished their calls and writes.
    pub(crate) fn is_settled(&self, kind: usize, mut shards: RangeInclusive<u8>) -> bool {
        let is_settled = |shard: &Shard| shard.instances > 0 || shard.children.values().all(|child| child.is_settled());
        shards.all(|shard| is_settled(&self.kinds[kind].shards[usize::from(shard)]))
    }

    pub(crate) fn is_hosted(&self, kind: usize, shard: u8) -> bool {
        self.kinds[kind].shards[usize::from(shard)].instances > 0
    }

    pub(crate) fn hosted_shards(&self, kind: usize) -> usize {
        self.kinds[kind].shards.iter().filter(|shard| shard.instances > 0).count()
    }

    /// Whether all work of a kind has moved to other nodes, apart from running attempts.
    pub(crate) fn is_vacated(&self, kind: usize) -> bool {
        self.hosted_shards(kind) == 0 && self.is_settled(kind, 0..=u8::MAX) && !self.shared.permits.has_queue(kind)
    }

    /// Whether a delivery must end when its receiver is overloaded, so that its sender can sleep until the retry (rule 95).
    pub(crate) fn has_many_senders(&self) -> bool {
        self.usage.has_many_senders(&self.shared.config)
    }

    pub(crate) fn runners(&self) -> &Runners {
        &self.shared.permits.runners
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    pub(crate) fn gauges(&self, now: Now, kind: usize) -> Gauges {
        let Kind { usage, scanner, timers, backlogs, .. } = &self.kinds[kind];
        let waiting_ms = timers.first().map_or(0, |at_ms| now.wall_ms.saturating_sub(at_ms));
        let overdue = Duration::from_millis(scanner.overdue_ms(now).max(waiting_ms));
        let backlog = backlogs.values().fold(Backlog::default(), |sum, backlog| sum.plus(*backlog));
        Gauges { awake: usage.awake, bytes: usage.bytes, overdue, backlog }
    }

    /// For each activity, how many permits are taken, and how many children wait for one.
    pub(crate) fn permits(&self) -> impl Iterator<Item = (&'static str, usize, usize)> {
        self.shared.permits.usage()
    }

    /// See [`Permits::queued_since_ms`].
    pub(crate) fn queued_since_ms(&self, kind: usize, name: &str) -> Option<u64> {
        self.shared.permits.queued_since_ms(kind, name)
    }

    fn shard(&mut self, address: &Address) -> &mut Shard {
        &mut self.kinds[address.kind].shards[usize::from(address.shard)]
    }

    fn account(&mut self, kind: usize, before: Usage, after: Usage) {
        self.usage.change(before, after);
        self.kinds[kind].usage.change(before, after);
    }

    fn end_shard(&mut self, now: Now, kind: usize, shard: u8, effects: &mut Vec<Effect>) {
        let Kind { shards, scanner, backlogs, .. } = &mut self.kinds[kind];
        shards[usize::from(shard)].instances -= 1;
        self.shared.permits.set_hosted(kind, shard, shards[usize::from(shard)].instances > 0);
        if shards.iter().all(|shard| shard.instances == 0) {
            scanner.stop();
        }
        backlogs.retain(|address, _| shards[usize::from(address.shard)].instances > 0);
        for id in shards[usize::from(shard)].children.keys().cloned().collect::<Vec<_>>() {
            self.pass(now, &Address { kind, shard, id }, Event::Tick, effects);
        }
    }

    fn call(&mut self, now: Now, kind: usize, id: CallId, request: Request, effects: &mut Vec<Effect>) {
        let address = Address::new(kind, request.id.clone());
        let waiting = self.shard(&address).children.get_mut(&address.id).map(|child| {
            child.is_brief &= request.is_brief;
            child.waiting_bytes()
        });
        let has_share = self.usage.admits(&self.kinds[kind].usage, waiting.unwrap_or(0), &self.shared.config);
        let may_add_sender = waiting.is_none() && request.batch.is_none() && !matches!(request.op, Op::Settle(_));
        let has_senders = || self.usage.has_senders_beyond(&self.kinds[kind].usage, 3, &self.shared.config);
        let has_share = has_share && !(may_add_sender && has_senders());
        if !has_share || waiting.is_none() && !self.let_sleep(now, 1, 0) || self.is_over_budget() {
            reached!(Budget);
            let text =
                "its node has spent its budget, or the share of this child or kind, on other calls: send fewer at once";
            return effects.push(Effect::Answer(
                id,
                Answer::Refused { refusal: Refusal::new(Why::Overloaded, text), perhaps: false },
            ));
        }
        if waiting.is_none() {
            self.wake(&address, effects);
            if let Some(child) = self.shard(&address).children.get_mut(&address.id) {
                child.is_brief = request.is_brief;
            }
        }
        self.pass(now, &address, Event::Call(Call::new(id, request, now.time)), effects);
    }

    /// Whether the busy children alone take more memory than the budget.
    fn is_over_budget(&self) -> bool {
        self.usage.bytes > self.shared.config.budget.bytes && self.idle.first().is_none()
    }

    fn wake(&mut self, address: &Address, effects: &mut Vec<Effect>) {
        if !self.shard(address).children.contains_key(&address.id) {
            let child = Box::new(Child::new(&self.shared.config));
            self.account(address.kind, Usage::default(), Usage::of(&child));
            self.shard(address).children.insert(address.id.clone(), child);
            effects.push(Effect::Note(address.clone(), Note::Woke));
        }
    }

    /// Passes an event to an awake child, and updates the host's counters and queues to match the child's new state.
    fn pass(&mut self, now: Now, address: &Address, event: Event, effects: &mut Vec<Effect>) {
        let is_over_budget = self.is_over_budget();
        let Kind { shards, timers, backlogs, .. } = &mut self.kinds[address.kind];
        let Shard { instances, has_stand_in, children } = &mut shards[usize::from(address.shard)];
        let stands_in = *has_stand_in;
        let (is_hosted, Some(child)) = (*instances > 0, children.get_mut(&address.id)) else { return };
        let (before, wanted_room, shared) = (Usage::of(child), child.wants_room(), &mut self.shared);
        let (answered_bytes, turns) = Default::default();
        child.step(
            event,
            &mut Step { now, address, is_hosted, stands_in, is_over_budget, shared, effects, answered_bytes, turns },
        );
        let config = &self.shared.config;
        if child.wants_room() && !wanted_room {
            self.loading.push_back(address.clone());
        }
        if let Some((due_ms, backlog)) = child.take_due() {
            let most = config.sizes.timer_pages * config.sizes.page;
            reached!(Timers, if timers.len() >= most);
            reached!(Backlogs, if backlogs.len() >= config.sizes.backlogs);
            timers.set_within(most, address, due_ms.filter(|at_ms| is_hosted && *at_ms <= horizon_ms(config, now)));
            match backlog {
                Some(backlog) if backlog == Backlog::default() || !is_hosted => drop(backlogs.remove(address)),
                Some(backlog) if backlogs.len() < config.sizes.backlogs => {
                    backlogs.insert(address.clone(), backlog);
                }
                _ => {}
            }
        }
        let deadline = child.deadline();
        self.ticks.set(address, &mut child.ticks_at, deadline);
        let is_idle = child.is_idle() || sabotaged!(config, EvictBusyChild) && !is_hosted;
        let is_kept = is_hosted && child.is_loaded() && !child.is_brief;
        let stays = if is_kept { config.kinds[address.kind].idle } else { Duration::ZERO };
        self.idle.set(address, &mut child.sleeps_at, is_idle.then(|| now.time + stays));
        if child.is_idle() {
            child.shrink();
        }
        let after = Usage::of(child);
        self.account(address.kind, before, after);
    }

    /// Evicts the children that have been idle long enough, and further idle ones until the budget has room for
    /// `children` and `bytes` more. Returns whether there is room. Eviction writes nothing to the store.
    fn let_sleep(&mut self, now: Now, children: usize, bytes: usize) -> bool {
        // These displace idle children only. Busy ones need their room to work them off.
        let notes = NOTE_BYTES * self.kinds.iter().map(|kind| kind.timers.len() + kind.backlogs.len()).sum::<usize>();
        loop {
            let (budget, usage) = (self.shared.config.budget, self.usage);
            let has_room = usage.awake + children <= budget.children && usage.bytes + bytes <= budget.bytes;
            let is_tight = !has_room || usage.bytes + notes > budget.bytes;
            let Some(address) = self.idle.pop_if(|at| at <= now.time || is_tight) else { return has_room };
            if let Some(child) = self.shard(&address).children.remove(&address.id) {
                invariant!(child.is_idle() || !self.shared.config.is_audited(), "rule 12: a busy child is evicted");
                self.account(address.kind, Usage::of(&child), Usage::default());
            }
        }
    }

    /// Lets children load their records, in the order in which they asked, as far as the budget has room. If no other
    /// child could free any, the first loads anyway.
    fn grant_room(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while let Some(address) = self.loading.pop_front() {
            if !self.shard(&address).children.get(&address.id).is_some_and(|child| child.wants_room()) {
                continue;
            }
            let (guess, sizes) = (self.kinds[address.kind].record_guess, self.shared.config.sizes);
            reached!(Loading, if self.usage.reserved >= sizes.loading * sizes.record);
            let may_load = self.usage.reserved < sizes.loading * sizes.record && {
                self.let_sleep(now, 0, guess);
                self.usage.bytes + guess <= self.shared.config.budget.bytes || self.usage.holders == 0
            };
            if !may_load {
                reached!(RoomToLoad, if self.usage.reserved == 0);
                return self.loading.push_front(address);
            }
            self.pass(now, &address, Event::Room(guess), effects);
        }
    }

    /// Learns from a loaded record how much room the next may need.
    fn weigh(&mut self, address: &Address, loaded: &Loaded) {
        let (guess, least) = (&mut self.kinds[address.kind].record_guess, self.shared.config.sizes.record / 32 + 1);
        match loaded {
            Loaded::Found(_, body) => *guess = (*guess - *guess / 8).max(least).max(body.len()),
            Loaded::Absent => *guess = (*guess - *guess / 8).max(least),
            Loaded::Unchanged => {}
        }
    }

    /// The earliest timer among the kinds that may wake a child, with its kind.
    fn next_timer(&self) -> Option<(u64, usize)> {
        let kinds =
            self.kinds.iter().zip(0..).filter(|(kind, _)| self.usage.may_wake(&kind.usage, &self.shared.config));
        kinds.filter_map(|(kind, index)| Some((kind.timers.first()?, index))).min()
    }

    /// Takes the child that has waited longest, for its timer or for a permit, among those that may wake now.
    fn next_wake(&mut self, now: Now) -> Option<(Address, Option<Permit>)> {
        let timer =
            self.next_timer().filter(|(at_ms, _)| *at_ms <= now.wall_ms).map(|(at_ms, kind)| (at_ms, kind, None));
        let may_wake = |kind: usize| self.usage.may_wake(&self.kinds[kind].usage, &self.shared.config);
        // On a stopping node a child stays in the queue until it has moved, so that it can be referred to its new host.
        let has_moved = |address: &Address| {
            let shard = &self.kinds[address.kind].shards[usize::from(address.shard)];
            shard.instances == 0 && shard.children.get(&address.id).is_none_or(|child| child.is_settled())
        };
        let may_grant = |child: &Address| !self.runners().stopping.contains(&child.kind) || has_moved(child);
        let offers = self.shared.permits.offers().filter(|(_, child, _)| may_wake(child.kind) && may_grant(child));
        match offers.map(|(since_ms, child, name)| (since_ms, child.kind, Some(name))).chain(timer).min()? {
            (_, kind, Some(name)) => self.shared.permits.grant(kind, name).map(|(child, permit)| (child, Some(permit))),
            (_, kind, None) => Some((self.kinds[kind].timers.pop_if(|_| true)?, None)),
        }
    }

    fn fire_timers(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while let Some((address, permit)) = self.next_wake(now) {
            if self.shard(&address).instances > 0 {
                self.wake(&address, effects);
                self.pass(now, &address, Event::Wake(permit), effects);
            } else if let Some(permit) = permit {
                effects.push(Effect::Refer(address, permit, Box::new(Attempted::referral())));
            }
        }
    }

    /// While more than a page of a kind's children are due, its scan pauses, which limits the size of its timers. Rule
    /// 38: it still reads the records that are older than all of these, since repeating alarms can keep the timers
    /// full for ever.
    fn may_scan(&self, now: Now, kind: &Kind) -> bool {
        let config = &self.shared.config;
        let has_backlog = |kind: &Kind| kind.timers.nth(config.sizes.page).is_some_and(|at_ms| at_ms <= now.wall_ms);
        if sabotaged!(config, PauseScans) {
            return !self.kinds.iter().any(has_backlog);
        }
        reached!(DueTimers, if has_backlog(kind));
        kind.timers.first().is_none_or(|first_ms| kind.scanner.may_find_before(first_ms)) || !has_backlog(kind)
    }

    fn scan(&mut self, now: Now, effects: &mut Vec<Effect>) {
        for index in 0..self.kinds.len() {
            self.kinds[index].scanner.check_clock(now);
            let kind = &self.kinds[index];
            if kind.scanner.deadline(now).is_none_or(|at| at > now.time) || !self.may_scan(now, kind) {
                continue;
            }
            let (Kind { shards, scanner, .. }, config) = (&mut self.kinds[index], &self.shared.config);
            let Some((until_ms, after)) = scanner.ask(now, config) else { continue };
            let shards = (0..=u8::MAX).filter(|shard| shards[usize::from(*shard)].instances > 0).collect();
            let space = config.kinds[index].space.clone();
            effects.push(Effect::Scan(index, Scan { space, shards, until_ms, after, limit: config.sizes.page }));
        }
    }
}

/// Pairs each address of a batch with its own result, or with the batch's error.
fn each<T>(
    addresses: &[Address],
    results: Result<Vec<T>, StoreError>,
) -> impl Iterator<Item = (&Address, Result<T, StoreError>)> {
    let mut results = results.map(Vec::into_iter);
    addresses.iter().filter_map(move |address| {
        Some((address, results.as_mut().map(Iterator::next).map_err(|error| error.clone()).transpose()?))
    })
}
