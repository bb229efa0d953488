//! Schedules dials: at most one in flight for each address, with exponential back-off after failures.

use alloc::vec::Vec;
use core::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::Due;
use super::queue::{Queue, Ticket};
use crate::config::MembershipConfig;
use crate::id::{Addr, NodeId};
use crate::small_map::SmallMap;
use crate::time::Time;

/// The timeout of a dial.
const LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
struct Dial {
    /// The configuration lists this address, so it is never forgotten.
    seed: bool,
    /// A dial of this address reached this node itself.
    myself: bool,
    in_flight: bool,
    failures: u32,
    ticket: Option<Ticket>,
    /// The node that last answered at this address, if that node advertises a different one.
    answered: Option<NodeId>,
}

#[derive(Debug)]
pub(super) struct Dials {
    dials: SmallMap<Addr, Dial>,
    shortest: Duration,
    longest: Duration,
    rng: ChaCha8Rng,
}

impl Dials {
    pub(super) fn new(config: &MembershipConfig, seed: u64) -> Self {
        Self {
            dials: SmallMap::new(),
            shortest: config.redial_min,
            longest: config.redial_max,
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Adds a seed address, which is never forgotten, and schedules its first dial at once.
    pub(super) fn add_seed(&mut self, addr: &Addr, queue: &mut Queue<Due>) {
        self.dials.entry(addr.clone()).or_default().seed = true;
        self.at(addr, Time::ZERO, queue);
    }

    /// The failure count of `addr`, which determines its back-off. A long-lived link resets it.
    pub(super) fn failures(&self, addr: &Addr) -> u32 {
        self.dials.get(addr).map_or(0, |dial| dial.failures)
    }

    pub(super) fn is_seed(&self, addr: &Addr) -> bool {
        self.dials.get(addr).is_some_and(|dial| dial.seed)
    }

    /// Schedules a dial of `addr` at `at`, unless one is scheduled earlier or is in flight.
    pub(super) fn at(&mut self, addr: &Addr, at: Time, queue: &mut Queue<Due>) {
        let dial = self.dials.entry(addr.clone()).or_default();
        if dial.myself || dial.in_flight {
            return;
        }
        match dial.ticket {
            Some((due, _)) if due <= at => return,
            Some(ticket) => queue.cancel(ticket),
            None => {}
        }
        dial.ticket = Some(queue.push(at, Due::Dial(addr.clone())));
    }

    /// Schedules a dial of `addr` after its back-off.
    pub(super) fn later(&mut self, addr: &Addr, now: Time, queue: &mut Queue<Due>) {
        let failures = self.dials.get(addr).map_or(0, |dial| dial.failures);
        let wait = self.wait(failures);
        self.at(addr, now + wait, queue);
    }

    /// Handles a dial's timer. Returns whether to dial now; an address that is not `wanted` is not dialled.
    pub(super) fn due(&mut self, addr: &Addr, wanted: bool, now: Time, queue: &mut Queue<Due>) -> bool {
        let Some(dial) = self.dials.get_mut(addr) else { return false };
        dial.ticket = None;
        if dial.in_flight {
            dial.in_flight = false;
            dial.failures = dial.failures.saturating_add(1);
        }
        if !wanted || dial.myself {
            dial.failures = 0;
            if !dial.seed {
                self.dials.remove(addr);
            }
            return false;
        }
        dial.in_flight = true;
        dial.ticket = Some(queue.push(now + LIMIT, Due::Dial(addr.clone())));
        true
    }

    /// Records a failed dial and schedules the next: after `wait` if given, otherwise after the back-off.
    pub(super) fn failed(&mut self, addr: &Addr, wait: Option<Duration>, now: Time, queue: &mut Queue<Due>) {
        let dial = self.dials.entry(addr.clone()).or_default();
        dial.in_flight = false;
        dial.failures = dial.failures.saturating_add(1);
        let failures = dial.failures;
        if let Some(ticket) = dial.ticket.take() {
            queue.cancel(ticket);
        }
        let wait = wait.unwrap_or_else(|| self.wait(failures));
        self.at(addr, now + wait, queue);
    }

    /// Records that this node itself listens at `addr`, and stops dialling it.
    pub(super) fn is_myself(&mut self, addr: &Addr, queue: &mut Queue<Due>) {
        let dial = self.dials.entry(addr.clone()).or_default();
        dial.myself = true;
        dial.in_flight = false;
        if let Some(ticket) = dial.ticket.take() {
            queue.cancel(ticket);
        }
    }

    /// Records that a link to `addr` is open, and cancels its next dial.
    pub(super) fn linked(&mut self, addr: &Addr, queue: &mut Queue<Due>) {
        if let Some(dial) = self.dials.get_mut(addr) {
            dial.in_flight = false;
            // Cap the failure count instead of resetting it: a link that keeps closing must not be reopened in a tight
            // loop.
            dial.failures = dial.failures.min(2);
            if let Some(ticket) = dial.ticket.take() {
                queue.cancel(ticket);
            }
        }
    }

    /// Records that `node` answered at `addr`, although it advertises a different address.
    pub(super) fn answered(&mut self, addr: &Addr, node: &NodeId) {
        if let Some(dial) = self.dials.get_mut(addr) {
            dial.answered = Some(node.clone());
        }
    }

    /// The node that last answered at `addr`, if that node advertises a different address.
    pub(super) fn last_answerer(&self, addr: &Addr) -> Option<&NodeId> {
        self.dials.get(addr)?.answered.as_ref()
    }

    /// The addresses at which `node` answered, other than the one that it advertises.
    pub(super) fn aliases_of(&self, node: &NodeId) -> Vec<Addr> {
        let aliases = self.dials.iter().filter(|(_, dial)| dial.answered.as_ref() == Some(node));
        aliases.map(|(addr, _)| addr.clone()).collect()
    }

    /// Handles the close of a link to `addr` that lasted for the given time. Redials at once, or with back-off if links
    /// keep closing early.
    pub(super) fn unlinked(&mut self, addr: &Addr, lifetime: Duration, now: Time, queue: &mut Queue<Due>) {
        let lasted = lifetime >= self.longest;
        let dial = self.dials.entry(addr.clone()).or_default();
        dial.failures = if lasted { 0 } else { dial.failures.saturating_add(1) };
        if lasted || dial.failures == 1 {
            self.at(addr, now, queue);
        } else {
            self.later(addr, now, queue);
        }
    }

    /// Stops dialling the address of a node that has left. A seed address is still dialled, because a node that
    /// restarts there may not dial any other node itself.
    pub(super) fn rest(&mut self, addr: &Addr, now: Time, queue: &mut Queue<Due>) {
        if self.is_seed(addr) {
            return self.at(addr, now + self.longest, queue);
        }
        let idle = |dial: &Dial| !dial.myself && !dial.in_flight && dial.ticket.is_none();
        if self.dials.get(addr).is_some_and(idle) {
            self.dials.remove(addr);
        }
    }

    /// Schedules a dial of each seed within the longest back-off. Called when the last link has closed.
    pub(super) fn hurry_seeds(&mut self, now: Time, queue: &mut Queue<Due>) {
        let at = now + self.longest;
        let Self { dials, .. } = self;
        for (addr, dial) in dials.iter_mut().filter(|(_, dial)| dial.seed && !dial.myself && !dial.in_flight) {
            if dial.ticket.is_none_or(|(due, _)| due > at) {
                if let Some(ticket) = dial.ticket.take() {
                    queue.cancel(ticket);
                }
                dial.ticket = Some(queue.push(at, Due::Dial(addr.clone())));
            }
        }
    }

    /// Updates a dial's `ticket` (its handle in the timer queue) after the queue has postponed the dial.
    pub(super) fn moved(&mut self, addr: &Addr, ticket: Ticket) {
        if let Some(dial) = self.dials.get_mut(addr) {
            dial.ticket = Some(ticket);
        }
    }

    /// A random back-off between half and all of a limit that doubles with each failure.
    fn wait(&mut self, failures: u32) -> Duration {
        let doubled = self.shortest.saturating_mul(1 << failures.saturating_sub(1).min(20));
        let most = u64::try_from(doubled.min(self.longest).as_micros()).unwrap_or(u64::MAX).max(2);
        Duration::from_micros(self.rng.random_range(most / 2..=most))
    }
}
