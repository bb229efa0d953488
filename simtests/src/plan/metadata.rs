//! Callers that change metadata: bursts of changes to one child, from random nodes.

use super::Plan;
use crate::base::SECOND;
use crate::base::names::child_id;
use crate::base::random::{Random, Stream};
use crate::world::World;
use crate::world::act::Act;

const KEYS: [&str; 3] = ["tag", "room", "owner"];

/// These callers in one run. Half of the seeds have them, except those of small runs.
#[derive(Debug)]
pub(super) struct MetadataEditors {
    random: Random,
    children: usize,
    /// The longest timeout, and the mean wait between two bursts, in microseconds.
    timeout: u64,
    mean_interval: u64,
    /// The time of the next change; `u64::MAX` in seeds without these callers.
    pub(super) next_at: u64,
    /// The child of the current burst.
    burst: Option<usize>,
    /// The last value that was set.
    last_value: u64,
}

impl MetadataEditors {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut random = Random::new(plan.world.seed, Stream::Metadata);
        let is_on = random.coin() && plan.steps.is_empty() && plan.client.start_all_at != Some(u64::MAX);
        let every = random.log_between(SECOND / 5, 3 * SECOND);
        let next = if is_on { random.draw_wait(every) } else { u64::MAX };
        Self {
            random,
            children: plan.children,
            timeout: plan.client.max_timeout,
            mean_interval: every,
            next_at: next,
            burst: None,
            last_value: 0,
        }
    }

    /// Returns the next change. A burst begins with a child that its first node lists, if there is one.
    pub(super) fn run_one(&mut self, world: &World) -> Option<Act> {
        let random = &mut self.random;
        let (host, first) = (random.pick(&world.running_hosts()), random.below(self.children));
        let hub = host.and_then(|host| world.hub(host));
        let is_listed = |child: &usize| hub.is_some_and(|hub| hub.registry().lookup(&child_id(*child)).is_some());
        let child = self.burst.or_else(|| (first..self.children).chain(0..first).find(is_listed)).unwrap_or(first);
        self.burst = random.chance(700_000).then_some(child);
        self.next_at +=
            if self.burst.is_some() { random.log_between(1, 50_000) } else { random.draw_wait(self.mean_interval) };
        self.last_value += 1;
        let (key, value) = (random.pick(&KEYS)?.to_owned(), random.chance(750_000).then_some(self.last_value));
        Some(Act::Metadata { host: host?, child, key, value, timeout: random.log_between(50_000, self.timeout) })
    }
}
