//! The shards of a hub on one node. The host routes inputs to the awake children, wakes them for calls and alarms, and
//! lets them sleep. Routing and eviction happen in one step, so no call can reach a child that is falling asleep.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use process_hub::core::Time;
use rand::SeedableRng;
use rand_chacha::ChaCha12Rng;

use super::batcher::Batcher;
use super::child::{Call, Child, Event, Shared, Step};
use super::scanner::{Scanner, horizon_ms};
use super::{Address, CallId, Config, Delivery, Effect, Note, Now, Ran};
use crate::store::{Due, Loaded, Scan, StoreError, Written};
use crate::wire::{Answer, Refusal, Request, Why};

#[derive(Debug)]
pub(crate) enum Input {
    /// Shards of a kind have started on this node.
    Started(usize, RangeInclusive<u8>),
    /// Shards of a kind have ended. Each `Started` has one `Ended`; two instances of a shard may overlap.
    Ended(usize, RangeInclusive<u8>),
    Call(usize, CallId, Request),
    Ran(Address, Ran),
    /// The results of a batch, one for each address.
    Loaded(Vec<Address>, Result<Vec<Loaded>, StoreError>),
    Written(Vec<Address>, Vec<Written>),
    Scanned(usize, Result<Vec<Due>, StoreError>),
    /// A delivery has ended. The flag is true if the receiver has answered.
    Delivered(Address, Delivery, bool),
    Tick,
}

#[derive(Debug)]
pub(crate) struct Host {
    shared: Shared,
    kinds: Vec<Kind>,
    /// The size of all awake children.
    bytes: usize,
    /// The busy children, ordered by when they next need a tick.
    ticks: Queue<Time>,
    /// The idle children, by the time at which they sleep.
    idle: Queue<Time>,
    /// The children, awake or not, whose alarms or other scheduled work are due soon, ordered by wall-clock time. Scans
    /// of the store find work that is due later.
    timers: Queue<u64>,
    /// How many children are currently handling a wake-up from `timers`.
    waking: usize,
}

#[derive(Debug)]
struct Kind {
    shards: Vec<Shard>,
    awake: usize,
    scanner: Scanner,
}

#[derive(Debug, Default)]
struct Shard {
    /// How many instances of the shard run here.
    instances: u32,
    children: BTreeMap<process_hub::ChildId, Box<Child>>,
}

/// A queue of children, ordered by time. Each child is in it at most once.
#[derive(Debug)]
struct Queue<T> {
    by_time: BTreeSet<(T, Address)>,
    times: BTreeMap<Address, T>,
}

impl<T: Copy + Ord> Queue<T> {
    fn new() -> Self {
        Self { by_time: BTreeSet::new(), times: BTreeMap::new() }
    }

    fn set(&mut self, address: &Address, time: Option<T>) {
        let before = match time {
            Some(time) => self.times.insert(address.clone(), time),
            None => self.times.remove(address),
        };
        if before != time {
            before.into_iter().for_each(|before| _ = self.by_time.remove(&(before, address.clone())));
            self.by_time.extend(time.map(|time| (time, address.clone())));
        }
    }

    fn first(&self) -> Option<T> {
        self.by_time.first().map(|(time, _)| *time)
    }

    fn pop_if(&mut self, is_due: impl FnOnce(T) -> bool) -> Option<Address> {
        self.first().filter(|time| is_due(*time))?;
        let (_, address) = self.by_time.pop_first()?;
        self.times.remove(&address);
        Some(address)
    }
}

impl Host {
    /// `seed` must be random: the versions of records are drawn from it.
    pub(crate) fn new(config: Config, seed: [u8; 32]) -> Self {
        let kind = |_| Kind {
            shards: (0..=u8::MAX).map(|_| Shard::default()).collect(),
            awake: 0,
            scanner: Scanner::default(),
        };
        let (kinds, random) = (config.kinds.iter().map(kind).collect(), ChaCha12Rng::from_seed(seed));
        let shared = Shared { config, random, reads: Batcher::new(), writes: Batcher::new(), waiting_bytes: 0 };
        Self { shared, kinds, bytes: 0, ticks: Queue::new(), idle: Queue::new(), timers: Queue::new(), waking: 0 }
    }

    pub(crate) fn step(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Started(kind, shards) => {
                let Kind { shards: all, scanner, .. } = &mut self.kinds[kind];
                shards.for_each(|shard| all[usize::from(shard)].instances += 1);
                scanner.shard_started(now);
            }
            Input::Ended(kind, shards) => shards.for_each(|shard| self.end_shard(now, kind, shard, effects)),
            Input::Call(kind, id, request) => self.call(now, kind, id, request, effects),
            Input::Ran(address, ran) => self.pass(now, &address, Event::Ran(ran), effects),
            Input::Loaded(addresses, results) => {
                self.shared.reads.answered();
                let mut results = results.map(Vec::into_iter);
                for address in &addresses {
                    let result = results.as_mut().map(Iterator::next).map_err(|error| error.clone()).transpose();
                    result.into_iter().for_each(|result| self.pass(now, address, Event::Loaded(result), effects));
                }
            }
            Input::Written(addresses, results) => {
                self.shared.writes.answered();
                addresses
                    .iter()
                    .zip(results)
                    .for_each(|(address, result)| self.pass(now, address, Event::Written(result), effects));
            }
            Input::Scanned(kind, Ok(page)) => {
                self.kinds[kind].scanner.scanned(now, &self.shared.config, &page);
                for Due(at_ms, id) in page {
                    let address = Address::new(kind, id);
                    let known = self.timers.times.get(&address).copied();
                    self.timers.set(&address, Some(known.map_or(at_ms, |known| known.min(at_ms))));
                }
            }
            Input::Scanned(kind, Err(_)) => self.kinds[kind].scanner.failed(now),
            Input::Delivered(address, delivery, is_answered) => {
                self.pass(now, &address, Event::Delivered(delivery, is_answered), effects);
            }
            Input::Tick => {
                while let Some(address) = self.ticks.pop_if(|at| at <= now.time) {
                    self.pass(now, &address, Event::Tick, effects);
                }
            }
        }
        self.fire_timers(now, effects);
        self.let_sleep(now, 0);
        self.scan(now, effects);
        let Shared { config, reads, writes, .. } = &mut self.shared;
        effects.extend(std::iter::from_fn(|| reads.next(&config.profile)).map(|(to, batch)| Effect::Load(to, batch)));
        effects.extend(std::iter::from_fn(|| writes.next(&config.profile)).map(|(to, batch)| Effect::Write(to, batch)));
    }

    /// When the host wants [`Input::Tick`].
    pub(crate) fn deadline(&self, now: Now) -> Option<Time> {
        let timer = self.timers.first().filter(|_| self.may_wake()).map(|at_ms| now.reaches(at_ms));
        let scan = self.kinds.iter().filter_map(|kind| kind.scanner.deadline(now)).min();
        let scan = scan.filter(|at| *at > now.time || !self.has_backlog(now));
        [self.ticks.first(), self.idle.first(), timer, scan].into_iter().flatten().min()
    }

    /// Whether the children of these shards have finished their calls and writes.
    pub(crate) fn is_settled(&self, kind: usize, mut shards: RangeInclusive<u8>) -> bool {
        let is_settled = |shard: &Shard| shard.instances > 0 || shard.children.values().all(|child| child.is_settled());
        shards.all(|shard| is_settled(&self.kinds[kind].shards[usize::from(shard)]))
    }

    /// How many children of a kind are awake, and for how long its oldest alarm has been due.
    pub(crate) fn gauges(&self, now: Now, kind: usize) -> (usize, Duration) {
        let due = self.timers.by_time.iter().take_while(|(at_ms, _)| *at_ms < now.wall_ms);
        let waiting_ms = due.filter(|(_, address)| address.kind == kind).map(|(at_ms, _)| now.wall_ms - at_ms).next();
        let Kind { awake, scanner, .. } = &self.kinds[kind];
        (*awake, Duration::from_millis(scanner.overdue_ms(now).max(waiting_ms.unwrap_or(0))))
    }

    fn shard(&mut self, address: &Address) -> &mut Shard {
        &mut self.kinds[address.kind].shards[usize::from(address.shard)]
    }

    fn end_shard(&mut self, now: Now, kind: usize, shard: u8, effects: &mut Vec<Effect>) {
        let Kind { shards, scanner, .. } = &mut self.kinds[kind];
        shards[usize::from(shard)].instances -= 1;
        if shards.iter().all(|shard| shard.instances == 0) {
            scanner.stop();
        }
        for id in shards[usize::from(shard)].children.keys().cloned().collect::<Vec<_>>() {
            self.pass(now, &Address { kind, shard, id }, Event::Tick, effects);
        }
    }

    fn call(&mut self, now: Now, kind: usize, id: CallId, request: Request, effects: &mut Vec<Effect>) {
        let address = Address::new(kind, request.id);
        let is_awake = self.shard(&address).children.contains_key(&address.id);
        let is_overloaded = self.shared.waiting_bytes > self.shared.config.budget.waiting_bytes;
        if is_overloaded || !is_awake && !self.let_sleep(now, 1) {
            let refusal =
                Refusal::new(Why::Overloaded, "its node has spent its budget on other calls: send fewer at once");
            return effects.push(Effect::Answer(id, Answer::Refused { refusal, perhaps: false }));
        }
        self.wake(&address, effects);
        let deadline = now.time + Duration::from_millis(request.wait_ms.into());
        self.pass(now, &address, Event::Call(Call::new(id, request.op, deadline)), effects);
    }

    fn wake(&mut self, address: &Address, effects: &mut Vec<Effect>) {
        if !self.shard(address).children.contains_key(&address.id) {
            let child = Box::<Child>::default();
            self.bytes += child.bytes();
            self.kinds[address.kind].awake += 1;
            self.shard(address).children.insert(address.id.clone(), child);
            effects.push(Effect::Note(address.clone(), Note::Woke));
        }
    }

    /// Passes an event to an awake child, and updates the host's counters and queues to match the child's new state.
    fn pass(&mut self, now: Now, address: &Address, event: Event, effects: &mut Vec<Effect>) {
        let Shard { instances, children } = &mut self.kinds[address.kind].shards[usize::from(address.shard)];
        let (is_hosted, Some(child)) = (*instances > 0, children.get_mut(&address.id)) else { return };
        let (bytes, was_waking) = (child.bytes(), child.is_waking());
        child.step(event, &mut Step { now, address, is_hosted, shared: &mut self.shared, effects });
        let config = &self.shared.config;
        self.bytes = self.bytes + child.bytes() - bytes;
        self.waking = self.waking + usize::from(child.is_waking()) - usize::from(was_waking);
        if let Some(due_ms) = child.take_due() {
            self.timers.set(address, due_ms.filter(|at_ms| is_hosted && *at_ms <= horizon_ms(config, now)));
        }
        self.ticks.set(address, child.deadline());
        let is_idle = child.is_idle() || sabotaged!(config, EvictBusyChild) && !is_hosted;
        let stays = if is_hosted && child.is_loaded() { config.kinds[address.kind].idle } else { Duration::ZERO };
        self.idle.set(address, is_idle.then(|| now.time + stays));
        if child.is_idle() {
            child.shrink();
        }
    }

    /// Evicts the children that have been idle long enough, and further idle ones until the memory budget has room for
    /// `newcomers` more. Returns whether there is room. Eviction writes nothing to the store.
    fn let_sleep(&mut self, now: Now, newcomers: usize) -> bool {
        loop {
            let (budget, awake) = (self.shared.config.budget, self.kinds.iter().map(|kind| kind.awake).sum::<usize>());
            let has_room = awake + newcomers <= budget.children && self.bytes <= budget.bytes;
            let Some(address) = self.idle.pop_if(|at| at <= now.time || !has_room) else { return has_room };
            if let Some(child) = self.shard(&address).children.remove(&address.id) {
                self.bytes -= child.bytes();
                self.kinds[address.kind].awake -= 1;
            }
        }
    }

    /// Whether one more child may be woken for a timer now. The number of concurrent wake-ups is limited, so that a
    /// backlog of alarms cannot starve calls.
    fn may_wake(&self) -> bool {
        self.waking < self.shared.config.sizes.alarms
    }

    fn fire_timers(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while self.may_wake()
            && let Some(address) = self.timers.pop_if(|at_ms| at_ms <= now.wall_ms)
        {
            if self.shard(&address).instances > 0 {
                self.wake(&address, effects);
                self.pass(now, &address, Event::Wake, effects);
            }
        }
    }

    /// Whether more than a page of due children is waiting. Scans pause meanwhile, which limits the size of `timers`.
    fn has_backlog(&self, now: Now) -> bool {
        self.timers.by_time.iter().nth(self.shared.config.sizes.page).is_some_and(|(at_ms, _)| *at_ms <= now.wall_ms)
    }

    fn scan(&mut self, now: Now, effects: &mut Vec<Effect>) {
        for index in 0..self.kinds.len() {
            if self.kinds[index].scanner.deadline(now).is_none_or(|at| at > now.time) || self.has_backlog(now) {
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
