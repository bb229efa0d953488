//! Limits how many attempts of each activity run and begin on a node, and queues the children that wait for a permit.
//!
//! Rule 100: a node's share of a limit of the cluster is its share of the shards whose kinds have the activity. The
//! shares add up to the whole without any message, as long as each shard has one server.
//!
//! A waiting child may sleep. Its record is due again after a while, so the queue can be bounded, or lost in a crash.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Mutex;

use litemap::LiteMap;
use process_hub_typed::core::Time;

use super::throttle::Throttle;
use super::{Address, Config, Settings};
use crate::locks::{Guard, lock};
use crate::record::{AttemptId, RunnerId};
use crate::requests::Limits;

/// The permits beyond an activity's limit for the children of a stopping kind. These only serve referrals (rule 76), which
/// must not wait for running attempts.
const REFERRALS: usize = 16;
/// The shards of one kind.
const SHARDS: usize = 1 << u8::BITS;

/// The right to make one attempt of the named activity. It must come back through [`Permits::release`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Permit {
    name: &'static str,
    /// Whether it has reserved a token of the rate, and no attempt has spent that.
    has_token: bool,
}

impl Permit {
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// A permit for a referral, or from the end of a leave, allows no attempt.
    pub(super) fn allows(&self, name: &str) -> bool {
        self.name == name && self.has_token
    }
}

/// The nodes that run attempts, as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runners {
    /// This node. `None` until the driver has reported it.
    pub(crate) me: Option<RunnerId>,
    /// The members that do not count as dead, including this node.
    pub(crate) alive: BTreeSet<RunnerId>,
    /// The kinds for which this node begins no attempt, because it leaves or drains.
    pub(crate) stopping: BTreeSet<usize>,
    /// Whether a leave has finished waiting for attempts and moves, so that the queues are about to be lost.
    pub(crate) is_ending: bool,
}

/// The use of one activity's permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PermitUsage {
    pub(crate) name: &'static str,
    pub(crate) taken: usize,
    /// How many children wait for a permit.
    pub(crate) queued: usize,
}

#[derive(Debug, Default)]
pub(super) struct Permits {
    pub(super) runners: Runners,
    activities: LiteMap<&'static str, Pool>,
    /// The shards that this node serves, each after its kind.
    hosted: BTreeSet<(usize, u8)>,
    /// The attempts that run here, or whose results are on their way to the store.
    pub(super) under_way: BTreeSet<AttemptId>,
}

/// The permits of one activity, which all kinds with that activity share.
#[derive(Debug, Default)]
struct Pool {
    at_once: usize,
    /// The activity's own limits, and those in effect.
    own: Limits,
    limits: Limits,
    /// The kinds that have the activity, and how many of their shards this node serves.
    kinds: BTreeSet<usize>,
    shards: usize,
    throttle: Throttle,
    taken: usize,
    /// The waiting children of each kind.
    queues: LiteMap<usize, VecDeque<Waiter>>,
    /// The children in all `queues`, so that none joins twice.
    queued: BTreeSet<Address>,
}

#[derive(Debug)]
struct Waiter {
    child: Address,
    /// When the child joined the queue, and since when its oldest activity has been ready for an attempt.
    joined_ms: u64,
    ready_ms: u64,
}

impl Pool {
    /// The shards of the whole cluster whose kinds have the activity.
    fn all_shards(&self) -> usize {
        SHARDS * self.kinds.len()
    }

    /// This node's share of the concurrency. It is rounded up, so that a node with few shards still runs attempts.
    fn share(&self) -> usize {
        let Some(limit) = self.limits.concurrency else { return usize::MAX };
        (u64::from(limit) * self.shards as u64).div_ceil(self.all_shards() as u64) as usize
    }

    /// Whether an attempt may begin after this many others that wait.
    fn admits(&self, ahead: usize) -> bool {
        let has_room = self.taken + ahead < self.at_once.min(self.share());
        has_room && !self.limits.is_paused && self.throttle.has_tokens(ahead + 1)
    }

    fn share_rate(&mut self) {
        self.throttle.set_rate(self.limits.rate, self.shards, self.all_shards());
    }

    fn take(&mut self, name: &'static str, has_token: bool) -> Permit {
        if has_token {
            invariant!(self.admits(0), "rule 100: `{name}` gets a permit beyond {:?}", self.limits);
            self.throttle.reserve();
        }

        self.taken += 1;
        invariant!(self.taken <= self.at_once.saturating_add(REFERRALS), "`{name}` has {} permits out", self.taken);

        Permit { name, has_token }
    }
}

impl Permits {
    pub(super) fn new(config: &Config) -> Self {
        let mut activities = LiteMap::<_, Pool>::new();
        for (index, kind) in config.kinds.iter().enumerate() {
            for policy in &kind.activities {
                let pool = activities.entry(policy.name).or_default();
                pool.at_once = policy.at_once;
                pool.own = policy.limits;
                pool.limits = policy.limits;
                pool.kinds.insert(index);
            }
        }

        Self { activities, ..Self::default() }
    }

    /// Locks the permits for a change, and lets time pass first.
    pub(super) fn at(permits: &Mutex<Self>, now: Time) -> Guard<'_, Self> {
        let mut permits = lock(permits);
        for (_, pool) in permits.activities.iter_mut() {
            pool.throttle.advance(now);
        }
        permits
    }

    /// When a rate next allows a waiting child its attempt.
    pub(super) fn deadline(&self) -> Option<Time> {
        let awaited = self.activities.values().filter(|pool| !pool.queued.is_empty());
        awaited.filter_map(|pool| pool.throttle.deadline()).min()
    }

    pub(super) fn apply_settings(&mut self, settings: &Settings) {
        for (name, pool) in &mut self.activities {
            pool.limits = settings.overrides(name).or(pool.own);
            pool.limits.is_paused |= settings.holds_attempts;
            pool.share_rate();
        }
    }

    pub(super) fn set_hosted(&mut self, kind: usize, shard: u8, is_hosted: bool) {
        let has_changed = if is_hosted {
            self.hosted.insert((kind, shard))
        } else {
            self.hosted.remove(&(kind, shard))
        };
        if !has_changed {
            return;
        }

        for (_, pool) in self.activities.iter_mut().filter(|(_, pool)| pool.kinds.contains(&kind)) {
            pool.shards = if is_hosted { pool.shards + 1 } else { pool.shards - 1 };
            pool.share_rate();
        }
    }

    pub(super) fn is_paused(&self, name: &str) -> bool {
        self.activities.get(name).is_some_and(|pool| pool.limits.is_paused)
    }

    /// How many attempts one child may run at once. A child leaves half of the permits to others.
    pub(super) fn for_one_child(&self, name: &str, at_once: usize) -> usize {
        self.activities
            .get(name)
            .map_or(at_once, |pool| pool.share().min(at_once))
            .div_ceil(2)
    }

    /// Rule 54: takes a permit that no waiting child needs.
    pub(super) fn take(&mut self, name: &'static str) -> Option<Permit> {
        let pool = self.activities.get_mut(name)?;
        if !pool.admits(pool.queued.len()) {
            return None;
        }

        Some(pool.take(name, true))
    }

    /// The attempt of this permit begins.
    pub(super) fn spend(&mut self, permit: &mut Permit) {
        invariant!(permit.has_token, "rule 100: an attempt of `{}` begins without a token", permit.name);
        permit.has_token = false;
        self.activities.entry(permit.name).and_modify(|pool| pool.throttle.spend());
    }

    /// Lets a child wait for a permit, unless `most` wait already.
    pub(super) fn queue(&mut self, name: &'static str, child: &Address, joined_ms: u64, ready_ms: u64, most: usize) {
        let Some(pool) = self.activities.get_mut(name) else { return };
        let is_full = pool.queued.len() >= most;
        reached!(PermitQueue, if is_full);
        if is_full {
            return;
        }

        let is_new = pool.queued.insert(child.clone());
        if is_new {
            let waiter = Waiter { child: child.clone(), joined_ms, ready_ms };
            pool.queues.entry(child.kind).or_default().push_back(waiter);
        }
    }

    pub(super) fn release(&mut self, Permit { name, has_token }: Permit) {
        let Some(pool) = self.activities.get_mut(name) else { return };
        pool.taken -= 1;
        if has_token {
            pool.throttle.refund();
        }
    }

    /// Whether a waiting child can get a permit. One that has moved only needs a referral, which no limit of the cluster
    /// holds up. Nor does a limit hold up the write that replaces a child's place in the queue of an ending node.
    fn serves(&self, pool: &Pool, child: &Address) -> bool {
        if self.hosted.contains(&(child.kind, child.shard)) && !self.runners.is_ending {
            return pool.admits(0);
        }

        let referrals = if self.runners.stopping.contains(&child.kind) { REFERRALS } else { 0 };
        pool.taken < pool.at_once.saturating_add(referrals)
    }

    /// The first waiting child of each kind for each activity that has a free permit: since when it waits, its address,
    /// and the activity.
    pub(super) fn offers(&self) -> impl Iterator<Item = (u64, &Address, &'static str)> {
        self.activities.iter().flat_map(move |(name, pool)| {
            let firsts = pool.queues.values().filter_map(VecDeque::front);
            let served = firsts.filter(move |waiter| self.serves(pool, &waiter.child));
            served.map(move |waiter| (waiter.joined_ms, &waiter.child, *name))
        })
    }

    /// Takes one of the [`Permits::offers`].
    pub(super) fn grant(&mut self, kind: usize, name: &'static str) -> Option<(Address, Permit)> {
        let pool = self.activities.get_mut(name)?;
        let Waiter { child, .. } = pool.queues.get_mut(&kind)?.pop_front()?;
        // `has_queue` looks only for the key, so no empty queue may stay.
        pool.queues.retain(|_, queue| !queue.is_empty());
        pool.queued.remove(&child);

        // A referral, or the write of an ending node, begins no attempt and so needs no token.
        let has_token = self.hosted.contains(&(kind, child.shard)) && !self.runners.is_ending;
        let permit = pool.take(name, has_token);
        Some((child, permit))
    }

    /// Since when the oldest queued activity of this kind and name has been ready for an attempt.
    pub(super) fn queued_since_ms(&self, kind: usize, name: &str) -> Option<u64> {
        self.activities
            .get(name)?
            .queues
            .get(&kind)?
            .iter()
            .map(|waiter| waiter.ready_ms)
            .min()
    }

    /// Rule 90: puts the children that have moved first, where a stop or a limit of the cluster holds up those that stay.
    /// One that stays then delays no referral.
    pub(super) fn prefer_moved(&mut self, kind: usize) {
        let is_stopping = self.runners.stopping.contains(&kind);
        let hosted = &self.hosted;
        let held = self
            .activities
            .iter_mut()
            .filter(|(_, pool)| is_stopping || pool.limits != Limits::default());
        for queue in held.filter_map(|(_, pool)| pool.queues.get_mut(&kind)) {
            // The sort is stable, so both groups keep their order of arrival.
            queue
                .make_contiguous()
                .sort_by_key(|waiter| hosted.contains(&(kind, waiter.child.shard)));
        }
    }

    pub(super) fn has_queue(&self, kind: usize) -> bool {
        self.activities.values().any(|pool| pool.queues.contains_key(&kind))
    }

    pub(super) fn usage(&self) -> impl Iterator<Item = PermitUsage> {
        self.activities
            .iter()
            .map(|(&name, pool)| PermitUsage { name, taken: pool.taken, queued: pool.queued.len() })
    }
}

#[cfg(test)]
mod tests {
    use process_hub_typed::ChildId;

    use super::*;

    #[test]
    fn a_full_and_paused_pool_still_serves_the_referrals_of_a_stopping_kind() {
        let limits = Limits { is_paused: true, ..Limits::default() };
        let activities = LiteMap::from_iter([("pay", Pool { at_once: 1, taken: 1, limits, ..Pool::default() })]);
        let mut permits = Permits { activities, ..Permits::default() };
        for number in 0..=REFERRALS {
            let child = Address::new(0, ChildId::new(format!("c{number}").as_str()).unwrap());
            permits.queue("pay", &child, 0, 100 - number as u64, usize::MAX);
        }
        assert_eq!(permits.offers().count(), 0);
        assert_eq!(permits.queued_since_ms(0, "pay"), Some(100 - REFERRALS as u64));

        permits.runners.stopping.insert(0);
        for _ in 0..REFERRALS {
            assert_eq!(permits.offers().count(), 1);
            assert!(permits.grant(0, "pay").is_some());
        }
        assert_eq!(permits.offers().count(), 0);
    }

    #[test]
    fn a_child_that_a_limit_holds_up_delays_no_referral() {
        let limits = Limits { is_paused: true, ..Limits::default() };
        let activities = LiteMap::from_iter([("pay", Pool { at_once: 1, limits, ..Pool::default() })]);
        let mut permits = Permits { activities, hosted: [(0, 1)].into(), ..Permits::default() };
        for shard in [1, 2] {
            permits.queue("pay", &Address { kind: 0, shard, id: ChildId::new("c").unwrap() }, 0, 0, usize::MAX);
        }
        permits.prefer_moved(0);
        assert_eq!(permits.offers().map(|(_, child, _)| child.shard).collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn a_share_of_the_concurrency_is_rounded_up_and_stays_within_at_once() {
        for (concurrency, shards, expected) in [(30, 256, 15), (30, 86, 6), (1, 1, 1), (30, 0, 0), (1_000, 512, 20)] {
            let limits = Limits { concurrency: Some(concurrency), ..Limits::default() };
            let pool = Pool { at_once: 20, limits, kinds: [0, 1].into(), shards, ..Pool::default() };
            let mut permits = Permits { activities: LiteMap::from_iter([("pay", pool)]), ..Permits::default() };
            assert_eq!(std::iter::from_fn(|| permits.take("pay")).count(), expected);
            assert_eq!(permits.for_one_child("pay", 20), expected.div_ceil(2));
        }
    }
}
