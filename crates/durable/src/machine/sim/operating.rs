//! An operator who fires alarms, retries requests, limits activities, and erases children.
//!
//! The oracle `rate` demands that a node keeps its share of the limits that it has read, as the manual states them.

use super::activities::{POLICIES, policy};
use super::world::{Boot, GROUPS, World};
use super::{HOUR, SECOND};
use crate::machine::PermitUsage;
use crate::record::Scheduled;
use crate::record::rows::{Name, PREFIX};
use crate::requests::{Limits, Rate};
use crate::wire::Op;

/// A node with one group of shards waits at most this long for a token of the lowest rate.
const LONGEST_WAIT: u64 = 5 * SECOND;

/// The attempts of one activity on one node, since its limits or its shards have last changed.
#[derive(Debug, Default)]
pub(super) struct Pace {
    limits: Limits,
    groups: u64,
    /// The permits that the node had at that change. Their attempts may exceed the new limits.
    earlier: u64,
    began: Vec<u64>,
}

impl Pace {
    fn concurrency(&self) -> u64 {
        self.limits
            .concurrency
            .map_or(u64::MAX, |all| (u64::from(all) * self.groups).div_ceil(GROUPS.len() as u64))
    }

    /// Whether children may wait for a permit after the nodes have had nothing to do for this long.
    pub(super) fn may_queue(&self, name: &str, taken: usize, lull: u64) -> bool {
        let is_full = taken >= policy(name).at_once || taken as u64 >= self.concurrency();
        is_full || self.limits.is_paused || self.limits.rate.is_some() && lull <= LONGEST_WAIT
    }
}

impl World {
    /// Lets the operator act at random moments within a span.
    pub(super) fn steer_activities(&mut self, span: u64) {
        if self.setting.has_requests {
            let acts = self.pick(&[0, 0, 8]);
            let changes = self.pick(&[0, 0, 1, 3]);
            self.scatter(acts, span, Self::expedite);
            self.scatter(changes, span, Self::change_limits);
        }
    }

    fn change_limits(&mut self) {
        if self.now < self.weather.no_writes_until {
            return;
        }

        let name = self.pick(&POLICIES).name;
        let rate = self.pick(&[None, Some(Rate::per_second(1)), Some(Rate::per_second(7))]);
        let limits = Limits {
            rate,
            concurrency: self.pick(&[None, Some(1), Some(3)]),
            is_paused: self.chance(25),
        };
        self.change_control(|control| control.change_limits(name, |it| *it = limits));
    }

    /// Ends the pauses. Rates and concurrencies stay.
    pub(super) fn resume_activities(&mut self) {
        if self.setting.has_requests {
            self.change_control(|control| {
                for policy in &POLICIES {
                    control.change_limits(policy.name, |it| it.is_paused = false);
                }
            });
        }
    }

    /// Notes a node's limits and shards.
    pub(super) fn review_paces(&mut self, boot: Boot) {
        let groups = self.holders.iter().filter(|holders| holders.contains(&boot)).count() as u64;
        let Some(node) = self.nodes.get_mut(&boot) else { return };
        for PermitUsage { name, taken, .. } in node.host.permits() {
            let limits = node.host.settings().overrides(name);
            let pace = node.paces.entry(name).or_default();
            if (pace.limits, pace.groups) != (limits, groups) {
                *pace = Pace { limits, groups, earlier: taken as u64, began: Vec::new() };
            }
        }
    }

    /// Checks an attempt that begins, and is one of `running` on its node.
    pub(super) fn check_pace(&mut self, boot: Boot, name: &'static str, running: u64) {
        self.review_paces(boot);
        let pace = self.nodes.get_mut(&boot).unwrap().paces.get_mut(name).unwrap();
        check!("rate", !pace.limits.is_paused, "node {boot} begins the paused {name}");
        check!(
            "rate",
            running <= pace.concurrency().max(pace.earlier),
            "node {boot} runs {running} {name}: {pace:?}"
        );

        let Some(rate) = pace.limits.rate else { return };
        pace.began.push(self.now);
        for (count, first) in (1..=32_u64).zip(pace.began.iter().rev()) {
            let allowed = (self.now - first + SECOND) * rate.hourly() * pace.groups / (HOUR * GROUPS.len() as u64);
            check!("rate", count <= allowed + 1 + pace.earlier, "node {boot} begins {name} too often: {pace:?}");
        }
    }

    /// Takes a step of an erasure, with a few of the child's rows of named keys, and one of a caller.
    pub(super) fn erase(&mut self) {
        let child = self.any_child();
        let table = self.store.rows.get(&self.setting.config.key(&child));
        let names = table
            .into_iter()
            .flat_map(|table| table.entries())
            .map(|row| row.key.slice(PREFIX..));
        let (callers, mut rows): (Vec<_>, Vec<_>) =
            names.partition(|name| matches!(Name::of(name), Some(Name::Caller(_))));
        rows.retain(|name| matches!(Name::of(name), Some(Name::Named(_))));
        rows.truncate(3);

        if !callers.is_empty() {
            rows.push(self.pick(&callers));
        }
        self.call(&child, |key| Op::Erase { key, rows });
    }

    /// Makes an alarm or a request of any child due, in whatever stage that is.
    fn expedite(&mut self) {
        let child = self.any_child();
        let key = self.setting.config.key(&child);
        let Some(head) = self.store.record(&key) else { return };
        let record = head.with_rows(self.store.rows[&key].entries()).unwrap();
        let requests = record.pending.into_keys().map(Scheduled::Request);
        let all: Vec<_> = record.alarms.into_keys().map(Scheduled::Alarm).chain(requests).collect();
        if !all.is_empty() {
            let work = self.pick(&all);
            self.call(&child, |key| Op::Expedite { key, work });
        }
    }
}
