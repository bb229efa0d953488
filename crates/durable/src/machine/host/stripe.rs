//! The awake children of some shards, behind one lock. A stripe decides nothing for the node. It keeps the results of
//! its children's steps as *news*, until the scheduler collects them.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_typed::ChildId;
use process_hub_typed::core::Time;
use rand::SeedableRng;
use rand_chacha::ChaCha12Rng;

use super::Context;
use super::queue::Queue;
use super::signals::{Signals, ones};
use super::usage::Usage;
use crate::machine::batcher::Batcher;
use crate::machine::child::{Child, Event, Shared, Step};
use crate::machine::scanner::horizon_ms;
use crate::machine::{Address, Config, Effect, Note, Now, Runners, Settings};
use crate::record::Backlog;

/// How soon the scheduler needs a stripe's news.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// With the answer to a batch under way, or with the planned tick.
    Later,
    AfterStep,
    /// Before the next child of a batch takes its result, since that child needs the node's usage.
    Now,
}

/// When a child must next wake, if that is soon, and its messages in trouble, if they are known.
#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) address: Address,
    pub(super) due_ms: Option<u64>,
    pub(super) backlog: Option<Backlog>,
    pub(super) is_hosted: bool,
}

/// A usage, and its value when the scheduler last collected it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) current: Usage,
    reported: Usage,
}

#[derive(Debug)]
#[repr(align(128))]
pub(super) struct Stripe {
    index: usize,
    /// Its queues of requests are news.
    pub(super) shared: Shared,
    /// The shards of each kind.
    shards: Vec<Vec<Shard>>,
    /// The busy children, ordered by when they next need a tick.
    pub(super) ticks: Queue<Time>,
    /// The idle children, by the time at which they sleep.
    pub(super) idle: Queue<Time>,
    /// The time of the latest step. A thread that has waited for the lock may bring an earlier one.
    now: Now,
    pub(super) total: Tally,
    pub(super) kinds: Vec<Tally>,
    /// One bit for each kind whose usage may have changed.
    changed_kinds: u64,
    /// The children that have begun to wait for room to load their records.
    pub(super) loading: Vec<Address>,
    pub(super) schedules: Vec<Schedule>,
    is_marked: bool,
}

#[derive(Debug, Default)]
struct Shard {
    is_hosted: bool,
    has_stand_in: bool,
    children: BTreeMap<ChildId, Box<Child>>,
}

impl Stripe {
    pub(super) fn new(index: usize, config: &Config, seed: [u8; 32]) -> Self {
        let mut random = ChaCha12Rng::from_seed(seed);
        random.set_stream(index as u64);

        let shards = |_| (0..config.shards_of_stripe()).map(|_| Shard::default()).collect();
        let shared = Shared {
            config: config.clone(),
            settings: Settings::default(),
            runners: Runners::default(),
            random,
            reads: Batcher::new(),
            fetches: Batcher::new(),
            writes: Batcher::new(),
            needs_scheduler: false,
        };

        Self {
            index,
            shared,
            shards: config.kinds.iter().map(shards).collect(),
            ticks: Queue::new(),
            idle: Queue::new(),
            now: Now::EARLIEST,
            total: Tally::default(),
            kinds: vec![Tally::default(); config.kinds.len()],
            changed_kinds: 0,
            loading: Vec::new(),
            schedules: Vec::new(),
            is_marked: false,
        }
    }

    fn shard(&mut self, kind: usize, shard: u8) -> &mut Shard {
        &mut self.shards[kind][self.shared.config.place_in_stripe(shard)]
    }

    pub(super) fn child(&mut self, address: &Address) -> Option<&mut Child> {
        self.shard(address.kind, address.shard)
            .children
            .get_mut(&address.id)
            .map(|child| &mut **child)
    }

    pub(super) fn awake(&mut self, kind: usize, shard: u8) -> Vec<Address> {
        self.shard(kind, shard)
            .children
            .keys()
            .map(|id| Address { kind, shard, id: id.clone() })
            .collect()
    }

    /// Whether the shard runs here, or its children have finished their calls and writes.
    pub(super) fn is_settled(&mut self, kind: usize, shard: u8) -> bool {
        let Shard { is_hosted, children, .. } = self.shard(kind, shard);
        *is_hosted || children.values().all(|child| child.is_settled())
    }

    pub(super) fn set_hosted(&mut self, kind: usize, shard: u8, is_hosted: bool, stands_in: Option<bool>) {
        let shard = self.shard(kind, shard);
        invariant!(stands_in != Some(shard.has_stand_in), "a stand-in begins and ends in turn");
        shard.is_hosted = is_hosted;
        shard.has_stand_in = stands_in.unwrap_or(shard.has_stand_in);
    }

    /// Wakes a child if it sleeps. A call passes its [`is_brief`](crate::wire::Request::is_brief).
    pub(super) fn wake(&mut self, address: &Address, is_brief: Option<bool>, effects: &mut Vec<Effect>) {
        if let Some(child) = self.child(address) {
            child.is_brief &= is_brief.unwrap_or(true);
            return;
        }

        let mut child = Box::new(Child::new(&self.shared.config));
        child.is_brief = is_brief.unwrap_or(false);
        self.account(address.kind, Usage::default(), Usage::of(&child));
        self.shard(address.kind, address.shard)
            .children
            .insert(address.id.clone(), child);
        effects.push(Effect::Note(address.clone(), Note::Woke));
    }

    /// Passes an event to an awake child, and updates the stripe's counters and queues to match the child's new state.
    pub(super) fn pass(&mut self, address: &Address, event: Event, is_over_budget: bool, cx: &mut Context<'_>) {
        self.now = cx.now.or_later(self.now);
        let now = self.now;
        let permits = &cx.host.permits;
        let first_effect = cx.effects.len();
        let shard = &mut self.shards[address.kind][self.shared.config.place_in_stripe(address.shard)];
        let is_hosted = shard.is_hosted;
        let stands_in = shard.has_stand_in;
        let Some(child) = shard.children.get_mut(&address.id) else { return };

        let before = Usage::of(child);
        let wanted_room = child.wants_room();
        let mut step = Step {
            now,
            address,
            is_hosted,
            stands_in,
            is_over_budget,
            shared: &mut self.shared,
            permits,
            effects: &mut *cx.effects,
            answered_bytes: 0,
            turns: Vec::new(),
        };

        child.step(event, &mut step);
        (cx.while_locked)(&mut cx.effects[first_effect..]);
        // The referral of a child that has moved waits until the child is settled.
        self.shared.needs_scheduler |= !is_hosted;

        let config = &self.shared.config;
        if child.wants_room() && !wanted_room {
            self.loading.push(address.clone());
        }

        if let Some((due_ms, backlog)) = child.take_due() {
            let due_ms = due_ms.filter(|at_ms| is_hosted && *at_ms <= horizon_ms(config, now));
            self.schedules
                .push(Schedule { address: address.clone(), due_ms, backlog, is_hosted });
        }

        let deadline = child.deadline();
        self.ticks.set(address, &mut child.ticks_at, deadline);

        let is_idle = child.is_idle();
        let is_kept = is_hosted && child.is_loaded() && !child.is_brief;
        let stays = if is_kept { config.kinds[address.kind].idle } else { Duration::ZERO };
        self.idle.set(address, &mut child.sleeps_at, is_idle.then(|| now.time + stays));

        if child.is_idle() {
            child.shrink();
        }

        let after = Usage::of(child);
        self.account(address.kind, before, after);
    }

    /// Ticks the first child that needs it by now.
    pub(super) fn tick(&mut self, is_over_budget: bool, cx: &mut Context<'_>) {
        let Some(address) = self.ticks.pop_if(|at| at <= cx.now.time) else { return };
        if let Some(child) = self.child(&address) {
            child.ticks_at = None;
        }
        self.pass(&address, Event::Tick, is_over_budget, cx);
    }

    /// Evicts the first idle child, if it may sleep. Eviction writes nothing to the store.
    pub(super) fn evict(&mut self, may_sleep: impl FnOnce(Time) -> bool) {
        let Some(address) = self.idle.pop_if(may_sleep) else { return };
        if let Some(child) = self.shard(address.kind, address.shard).children.remove(&address.id) {
            invariant!(child.is_idle() || !self.shared.config.is_audited(), "rule 12: a busy child is evicted");
            self.account(address.kind, Usage::of(&child), Usage::default());
        }
    }

    fn account(&mut self, kind: usize, before: Usage, after: Usage) {
        self.total.current.change(before, after);
        self.kinds[kind].current.change(before, after);
        self.changed_kinds |= 1 << kind;
    }

    /// Ends a step that has run without the scheduler.
    pub(super) fn announce(&mut self, signals: &Signals) -> Urgency {
        if !std::mem::replace(&mut self.is_marked, true) {
            signals.mark(self.index);
        }

        let Shared { config, reads, fetches, writes, needs_scheduler, .. } = &self.shared;
        let total = &self.total;
        if signals.is_tight.get() || total.current.has_outgrown(&total.reported, config) {
            return Urgency::Now;
        }

        let requests = [reads.len(), fetches.len(), writes.len()];
        let may_send = requests
            .into_iter()
            .zip(&signals.may_send)
            .any(|(len, may_send)| len > 0 && may_send.get());
        let tick_at = signals.tick_at();
        let is_unplanned = [self.ticks.first(), self.idle.first()]
            .into_iter()
            .flatten()
            .any(|at| at < tick_at);
        let has_work = !self.loading.is_empty() || !self.schedules.is_empty() || tick_at <= self.now.time;
        if may_send || is_unplanned || has_work || *needs_scheduler || total.current.has_other_slots(&total.reported) {
            return Urgency::AfterStep;
        }

        Urgency::Later
    }

    /// Calls `report` with each kind whose usage may have changed, and with that usage before and after. The scheduler
    /// must take all other news too.
    pub(super) fn report(&mut self, mut report: impl FnMut(usize, Usage, Usage)) {
        for kind in ones(std::mem::take(&mut self.changed_kinds)) {
            let Tally { current, reported } = &mut self.kinds[kind];
            report(kind, std::mem::replace(reported, *current), *current);
        }

        self.total.reported = self.total.current;
        self.is_marked = false;
        self.shared.needs_scheduler = false;
    }
}
