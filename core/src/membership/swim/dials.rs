//! Schedules dials: at most one in flight for each address, with exponential back-off after failures.

use alloc::vec::Vec;
use core::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::Due;
use super::queue::{TimerId, TimerQueue};
use crate::config::MembershipConfig;
use crate::id::{Addr, NodeId};
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// The timeout of a dial.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);

/// The back-off after links that close early stops growing at this count.
const MAX_SHORT_LINKS: u32 = 3;

#[derive(Debug, Default)]
struct Dial {
    /// The configuration lists this address, so it is never forgotten.
    is_seed: bool,
    /// A dial of this address reached this node itself.
    is_own_address: bool,
    in_flight: bool,
    failures: u32,
    /// How many links in a row have closed early.
    short_links: u32,
    /// Whether the next dial follows the close of a link at once.
    follows_close: bool,
    timer: Option<TimerId>,
    /// The node that last answered at this address, if that node advertises a different one.
    answered_by: Option<NodeId>,
}

#[derive(Debug)]
pub(super) struct Dials {
    dials: SmallMap<Addr, Dial>,
    min_backoff: Duration,
    max_backoff: Duration,
    rng: ChaCha8Rng,
}

impl Dials {
    pub(super) fn new(config: &MembershipConfig, seed: u64) -> Self {
        Self {
            dials: SmallMap::new(),
            min_backoff: config.redial_min,
            max_backoff: config.redial_max,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Adds a seed address, which is never forgotten, and schedules its first dial at once.
    pub(super) fn add_seed(&mut self, addr: &Addr, queue: &mut TimerQueue<Due>) {
        self.dials.entry(addr.clone()).or_default().is_seed = true;
        self.schedule_at(addr, Time::ZERO, queue);
    }

    /// The failure count of `addr`, which determines its back-off. A link resets it.
    pub(super) fn failures(&self, addr: &Addr) -> u32 {
        self.dials.get(addr).map_or(0, |dial| dial.failures)
    }

    /// Whether the present dial of `addr` is the first after the close of a link.
    pub(super) fn follows_close(&self, addr: &Addr) -> bool {
        self.dials.get(addr).is_some_and(|dial| dial.follows_close)
    }

    pub(super) fn is_seed(&self, addr: &Addr) -> bool {
        self.dials.get(addr).is_some_and(|dial| dial.is_seed)
    }

    /// Schedules a dial of `addr` at `at`, unless one is scheduled earlier or is in flight.
    pub(super) fn schedule_at(&mut self, addr: &Addr, at: Time, queue: &mut TimerQueue<Due>) {
        let dial = self.dials.entry(addr.clone()).or_default();
        if dial.is_own_address || dial.in_flight {
            return;
        }

        match dial.timer {
            Some((due, _)) if due <= at => return,
            Some(ticket) => queue.cancel(ticket),
            None => {}
        }
        dial.timer = Some(queue.push(at, Due::Dial(addr.clone())));
    }

    /// Schedules a dial of `addr` after its back-off.
    pub(super) fn schedule_retry(&mut self, addr: &Addr, now: Time, queue: &mut TimerQueue<Due>) {
        let failures = self.dials.get(addr).map_or(0, |dial| dial.failures);
        let wait = self.backoff(failures);
        self.schedule_at(addr, now + wait, queue);
    }

    /// Handles a dial's timer. Returns whether to dial now; an address that is not `wanted` is not dialled.
    pub(super) fn on_timer(&mut self, addr: &Addr, wanted: bool, now: Time, queue: &mut TimerQueue<Due>) -> bool {
        let Some(dial) = self.dials.get_mut(addr) else { return false };
        dial.timer = None;
        if dial.in_flight {
            dial.in_flight = false;
            dial.failures = dial.failures.saturating_add(1);
        }

        if !wanted || dial.is_own_address {
            dial.failures = 0;
            if !dial.is_seed {
                self.dials.remove(addr);
            }
            return false;
        }

        dial.in_flight = true;
        dial.timer = Some(queue.push(now + DIAL_TIMEOUT, Due::Dial(addr.clone())));
        true
    }

    /// Records a failed dial and schedules the next: after `wait` if given, otherwise after the back-off.
    pub(super) fn record_failed_dial(
        &mut self,
        addr: &Addr,
        wait: Option<Duration>,
        now: Time,
        queue: &mut TimerQueue<Due>,
    ) {
        let dial = self.dials.entry(addr.clone()).or_default();
        dial.in_flight = false;
        dial.follows_close = false;
        dial.failures = dial.failures.saturating_add(1);

        let failures = dial.failures;
        if let Some(ticket) = dial.timer.take() {
            queue.cancel(ticket);
        }

        let wait = wait.unwrap_or_else(|| self.backoff(failures));
        self.schedule_at(addr, now + wait, queue);
    }

    /// Records that this node itself listens at `addr`, and stops dialling it.
    pub(super) fn record_own_address(&mut self, addr: &Addr, queue: &mut TimerQueue<Due>) {
        let dial = self.dials.entry(addr.clone()).or_default();
        dial.is_own_address = true;
        dial.in_flight = false;
        if let Some(ticket) = dial.timer.take() {
            queue.cancel(ticket);
        }
    }

    /// Records that a link to `addr` is open, and cancels its next dial.
    pub(super) fn record_link_up(&mut self, addr: &Addr, queue: &mut TimerQueue<Due>) {
        if let Some(dial) = self.dials.get_mut(addr) {
            dial.in_flight = false;
            dial.follows_close = false;
            dial.failures = 0;

            if let Some(ticket) = dial.timer.take() {
                queue.cancel(ticket);
            }
        }
    }

    /// Records that `node` answered at `addr`, although it advertises a different address.
    pub(super) fn record_alias(&mut self, addr: &Addr, node: &NodeId) {
        if let Some(dial) = self.dials.get_mut(addr) {
            dial.answered_by = Some(node.clone());
        }
    }

    /// The node that last answered at `addr`, if that node advertises a different address.
    pub(super) fn last_answerer(&self, addr: &Addr) -> Option<&NodeId> {
        self.dials.get(addr)?.answered_by.as_ref()
    }

    /// The addresses at which `node` answered, other than the one that it advertises.
    pub(super) fn aliases_of(&self, node: &NodeId) -> Vec<Addr> {
        let aliases = self.dials.iter().filter(|(_, dial)| dial.answered_by.as_ref() == Some(node));
        aliases.map(|(addr, _)| addr.clone()).collect()
    }

    /// Handles the close of a link to `addr` that lasted for the given time. Redials at once, or with back-off if links
    /// keep closing early.
    pub(super) fn record_link_down(&mut self, addr: &Addr, lifetime: Duration, now: Time, queue: &mut TimerQueue<Due>) {
        let lasted = lifetime >= self.max_backoff;
        let dial = self.dials.entry(addr.clone()).or_default();
        dial.short_links = if lasted { 0 } else { MAX_SHORT_LINKS.min(dial.short_links + 1) };
        dial.failures = dial.short_links;
        dial.follows_close = dial.short_links <= 1;

        if dial.follows_close {
            self.schedule_at(addr, now, queue);
        } else {
            self.schedule_retry(addr, now, queue);
        }
    }

    /// Stops dialling the address of a node that has left. A seed address is still dialled, because a node that
    /// restarts there may not dial any other node itself.
    pub(super) fn stop_dialling(&mut self, addr: &Addr, now: Time, queue: &mut TimerQueue<Due>) {
        if self.is_seed(addr) {
            return self.schedule_at(addr, now + self.max_backoff, queue);
        }

        let idle = |dial: &Dial| !dial.is_own_address && !dial.in_flight && dial.timer.is_none();
        if self.dials.get(addr).is_some_and(idle) {
            self.dials.remove(addr);
        }
    }

    /// Schedules a dial of each seed within the longest back-off. Called when the last link has closed.
    pub(super) fn hurry_seeds(&mut self, now: Time, queue: &mut TimerQueue<Due>) {
        let at = now + self.max_backoff;
        let Self { dials, .. } = self;
        let idle_seeds = dials
            .iter_mut()
            .filter(|(_, dial)| dial.is_seed && !dial.is_own_address && !dial.in_flight);
        for (addr, dial) in idle_seeds {
            if dial.timer.is_none_or(|(due, _)| due > at) {
                if let Some(ticket) = dial.timer.take() {
                    queue.cancel(ticket);
                }
                dial.timer = Some(queue.push(at, Due::Dial(addr.clone())));
            }
        }
    }

    /// Updates a dial's `timer` after the queue has postponed the dial.
    pub(super) fn update_timer(&mut self, addr: &Addr, ticket: TimerId) {
        if let Some(dial) = self.dials.get_mut(addr) {
            dial.timer = Some(ticket);
        }
    }

    /// A random back-off between half and all of a limit that doubles with each failure.
    fn backoff(&mut self, failures: u32) -> Duration {
        let doubled = self.min_backoff.saturating_mul(1 << failures.saturating_sub(1).min(20));
        let most = u64::try_from(doubled.min(self.max_backoff).as_micros())
            .unwrap_or(u64::MAX)
            .max(2);
        Duration::from_micros(self.rng.random_range(most / 2..=most))
    }
}
