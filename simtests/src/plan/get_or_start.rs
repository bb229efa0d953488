//! Callers of get-or-start: bursts of requests for one child, from random nodes.

use super::Plan;
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::world::act::{Act, Declared, Restarts};

/// Children are identified by number. The `NAMES` numbers from `FIRST_NAME` on are reserved for children that only
/// get-or-start callers start.
const FIRST_NAME: usize = 900;
const NAMES: usize = 6;

/// The callers of get-or-start in one run. Half of the seeds have them.
#[derive(Debug)]
pub(super) struct GetOrStartCallers {
    random: Random,
    children: usize,
    /// The longest timeout of a request, in microseconds. `mean_interval` is the mean wait between two bursts, in the
    /// same unit.
    timeout: u64,
    mean_interval: u64,
    /// The time of the next request; `u64::MAX` in seeds without these callers.
    pub(super) next_at: u64,
    /// The child of the current burst, and how many of its requests remain.
    burst: (usize, u64),
    /// The number of the last request.
    last_number: u64,
    /// The random stream that decides which requests are cancelled. `pending_cancel` holds a cancellation, which is
    /// then the next action.
    cancel_random: Random,
    pending_cancel: Option<Act>,
}

impl GetOrStartCallers {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut random = Random::new(plan.world.seed, Stream::Getters);
        let (on, every) = (random.coin(), random.log_between(SECOND / 10, 3 * SECOND));
        // A small run has few requests of every kind.
        let every = if plan.steps.is_empty() { every } else { 3 * SECOND + every };
        let next = if on && plan.client.start_all_at != Some(u64::MAX) { random.draw_wait(every) } else { u64::MAX };
        let (cancels, children) = (Random::new(plan.world.seed, Stream::Cancels), plan.children);
        Self {
            random,
            children,
            timeout: plan.client.max_timeout,
            mean_interval: every,
            next_at: next,
            burst: (0, 0),
            last_number: 0,
            cancel_random: cancels,
            pending_cancel: None,
        }
    }

    /// Returns the next request, which goes to one of the hosts in `up`. Most bursts begin by stopping the child that
    /// they ask for.
    pub(super) fn run_one(&mut self, up: &[HostId]) -> Option<Act> {
        if let Some(cancel) = self.pending_cancel.take() {
            self.advance();
            return Some(cancel);
        }
        let (host, timeout) = (self.random.pick(up), self.random.log_between(50_000, self.timeout));
        if self.burst.1 == 0 {
            let is_shared = self.random.chance(300_000);
            let child =
                if is_shared { self.random.below(self.children) } else { FIRST_NAME + self.random.below(NAMES) };
            self.burst = (child, self.random.between(2, 8));
            if self.random.chance(600_000) {
                self.next_at += self.random.log_between(1, 300_000);
                return Some(Act::Stop { host: host?, children: vec![child], wait: true, timeout });
            }
        }
        self.burst.1 -= 1;
        self.pending_cancel =
            host.filter(|_| self.cancel_random.chance(100_000)).map(|host| Act::Cancel { host, child: self.burst.0 });
        if self.pending_cancel.is_some() {
            self.next_at += self.cancel_random.log_between(10, 50_000);
        } else {
            self.advance();
        }
        self.last_number += 1;
        let restart = match self.random.below(10) {
            0 => Restarts::Transient,
            1 => Restarts::Temporary,
            _ => Restarts::Permanent,
        };
        let declared = Declared { child: self.burst.0, version: self.last_number, restart, tagged: self.random.coin() };
        Some(Act::GetOrStart { host: host?, declared, other_kind: self.random.chance(100_000), timeout })
    }

    /// Draws the time of the next request: after a short wait if the current burst continues, otherwise at the start of
    /// the next burst.
    fn advance(&mut self) {
        self.next_at += if self.burst.1 > 0 {
            self.random.log_between(1, 20_000)
        } else {
            self.random.draw_wait(self.mean_interval)
        };
    }
}
