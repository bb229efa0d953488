//! The requests of callers and operators. Children are counted from 0 here, and get their names in the acts.

use std::ops::Range;

use process_hub_core::config::limits;

use super::Generator;
use crate::base::names::child_number;
use crate::base::{HostId, MILLISECOND, SECOND, percent};
use crate::plan::space::{Feature, Group};
use crate::world::World;
use crate::world::act::{Act, Declared, Operation, Restarts};
use crate::world::contract::MIN_DRAWN_TIMEOUT;
use crate::world::mail::Burst;

/// How many further children only get-or-starts declare.
const ON_DEMAND: usize = 4;

impl Generator {
    /// One of the drawn children whose instance on `host` is in the midst of a start, a handover, a merge or a stop.
    pub(super) fn child_in_transition(&mut self, world: &World, host: HostId) -> Option<usize> {
        let numbers = world.hosts[host].children.in_transition().filter_map(child_number);
        let drawn = numbers.filter_map(|number| number.checked_sub(self.plan.first_child));
        self.random.pick(&Vec::from_iter(drawn.filter(|nth| *nth < self.plan.children)))
    }

    /// Makes a request for the `aimed` child, or else for any. A flurry or a storm may follow.
    pub(super) fn requests(&mut self, now: u64, kind: Feature, host: HostId, aimed: Option<usize>) {
        let mut target = (host, aimed.unwrap_or_else(|| self.random.below(self.plan.children)));
        if kind == Feature::Call && aimed.is_none() {
            // Only a repeated call finds a shortcut.
            if let Some(last) = self.last_call
                && self.random.coin()
            {
                target = last;
            }
            self.last_call = Some(target);
        }

        self.request(now, kind, target.0, target.1);
        if self.occurs(Feature::Flurry) {
            self.flurry(now, host, target.1);
        }

        for _ in 0..if self.occurs(Feature::Storm) {
            self.random.log_between(10, 200)
        } else {
            0
        } {
            let child = self.random.below(self.plan.children);
            self.any_request(now, host, child);
        }
    }

    /// Makes a quick series of requests for one child.
    pub(super) fn flurry(&mut self, mut at: u64, host: HostId, child: usize) {
        for _ in 0..self.random.between(2, 8) {
            self.any_request(at, host, child);
            at += self.random.log_between(16, SECOND / 2);
        }
    }

    fn any_request(&mut self, at: u64, host: HostId, child: usize) {
        let host = if self.random.coin() { host } else { self.any_host() };
        if let Some(kind) = self.plan.point.pick(Group::Request, &mut self.random) {
            self.request(at, kind, host, child);
        }
    }

    pub(super) fn request(&mut self, mut at: u64, kind: Feature, host: HostId, nth: usize) {
        self.origin = (0, kind);
        let child = self.plan.first_child + nth;
        let timeout = self.timeout();
        let other = self.any_host();
        let batch = nth..self
            .plan
            .children
            .min(nth + self.random.log_between(1, self.plan.children as u64) as usize);
        let mut operate = |what, undo| Act::Operate { host, what: if self.random.coin() { what } else { undo } };
        let act = match kind {
            Feature::Cordon => operate(Operation::Cordon, Operation::Uncordon),
            Feature::Pause => operate(Operation::Pause, Operation::Resume),
            Feature::Start => return self.start(at, host, batch, false),
            Feature::Stop => return self.stop(at, host, batch),
            Feature::GetOrStart => return self.race(at, host, nth),
            Feature::Call => Act::Call { host, child, operation: self.next_number(), timeout },
            Feature::Cast => Act::Cast { host, child, operation: self.next_number() },
            Feature::LargeCall => {
                let bytes = self.random.log_between(32 << 10, limits::PAYLOAD as u64) as usize;
                Act::Burst {
                    host,
                    child,
                    burst: Burst { first: self.next_number(), count: 1, bytes, waits: true },
                }
            }
            Feature::Metadata => {
                if self.random.coin() {
                    self.request(at, kind, other, nth);
                    at += self.random.log_between(1, 50 * MILLISECOND);
                }

                let key = ["tag", "room", "owner"][self.random.below(3)].to_owned();
                let value = self.random.chance(percent(75)).then(|| self.next_number());
                Act::Metadata { host, child, key, value, timeout }
            }
            Feature::Move => {
                // Calls reach the child while it is frozen.
                for _ in 1..if self.random.coin() { self.random.log_between(1, 15) } else { 0 } {
                    let after = self.random.log_between(100, 10 * self.plan.setup.delay);
                    let operation = self.next_number();
                    self.at(at + after, Act::Call { host, child, operation, timeout });
                }
                Act::Migrate { host: if self.random.coin() { host } else { other }, child, to: host, timeout }
            }
            Feature::Drain if self.random.coin() => Act::Drain { host, deadline: timeout },
            Feature::Drain => Act::Operate { host, what: Operation::Undrain },
            Feature::Weight => Act::Weight { host, weight: self.random.below(4) as u32 },
            Feature::Labels => Act::Labels { host, labels: self.random.below(3) },
            Feature::Query if self.random.coin() => Act::Explain { host, child },
            Feature::Query => Act::Plan { host, leaves: other },
            _ => unreachable!("{kind:?} is no request"),
        };

        self.at(at, act);
    }

    /// Half of the requests wait long enough for most recoveries.
    fn timeout(&mut self) -> u64 {
        let longest = (self.plan.bounds.convergence_time(0) / 2).min(10 * SECOND);
        match self.random.coin() {
            _ if self.is_healthy() => self.random.between(MIN_DRAWN_TIMEOUT, 2 * MIN_DRAWN_TIMEOUT),
            true => longest,
            false => self.random.log_between(50 * MILLISECOND, longest),
        }
    }

    fn declared(&mut self, nth: usize) -> Declared {
        let rules = [(Restarts::Permanent, 7), (Restarts::Transient, 2), (Restarts::Temporary, 1)];
        let restart = self.random.weighted(rules.into_iter()).unwrap_or(Restarts::Permanent);
        Declared {
            child: self.plan.first_child + nth,
            version: self.next_number(),
            restart,
            tagged: self.random.coin(),
        }
    }

    /// Starts children. If they `must_stay`, the start is never rolled back.
    pub(super) fn start(&mut self, at: u64, host: HostId, children: Range<usize>, must_stay: bool) {
        let mut children: Vec<_> = children.map(|nth| self.declared(nth)).collect();
        self.random.shuffle(&mut children);

        let wait = self.random.chance(percent(80));
        let timeout = self.timeout();
        let mapped = self.plan.mapped;
        let check_existing = !must_stay && self.random.coin();
        let rollback = !must_stay && self.random.chance(percent(30));
        self.at(at, Act::Start { host, children, wait, timeout, check_existing, rollback, mapped });
    }

    pub(super) fn stop(&mut self, at: u64, host: HostId, children: Range<usize>) {
        let children = children.map(|nth| self.plan.first_child + nth).collect();
        let wait = self.random.chance(percent(80));
        let timeout = self.timeout();
        self.at(at, Act::Stop { host, children, wait, timeout });
    }

    /// Several callers get or start one child, mostly just after its stop.
    fn race(&mut self, mut at: u64, mut host: HostId, nth: usize) {
        let nth = if self.random.chance(percent(30)) {
            nth
        } else {
            self.plan.children + nth % ON_DEMAND
        };

        if self.random.chance(percent(60)) {
            self.stop(at, host, nth..nth + 1);
            at += self.random.log_between(1, 300 * MILLISECOND);
        }

        for _ in 0..self.random.between(2, 6) {
            let declared = self.declared(nth);
            let other_kind = self.random.chance(percent(10));
            let timeout = self.timeout();
            self.at(at, Act::GetOrStart { host, declared, other_kind, timeout });
            at += self.random.log_between(1, 20 * MILLISECOND);

            if self.random.chance(percent(10)) {
                self.at(at, Act::Cancel { host, child: declared.child });
            }
            host = self.any_host();
        }
    }
}
