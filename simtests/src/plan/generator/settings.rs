//! Changes of shared settings: node by node, on one node alone, or on all nodes at once.

use std::time::Duration;

use process_hub_core::config::{Distribution, HubConfig};

use super::{Generator, around_a_timeout};
use crate::base::random::Random;
use crate::base::{HostId, SECOND, percent};
use crate::plan::strategies;
use crate::plan::strategies::{RunFacts, Wanted};
use crate::world::World;
use crate::world::act::Act;

impl Generator {
    pub(super) fn change_settings(&mut self, world: &mut World, now: u64, host: HostId, until: u64) {
        let changes = other_settings(world, &mut self.random);
        let mut order = self.shuffled_hosts();
        let way = self.random.below(6).saturating_sub(2);
        if way == 3 {
            order = vec![host];
        }

        // Also configure the hosts to start with the new values, unless `way` is 2. In that case the operator changes
        // the running cluster but forgets to update the nodes' command-line flags.
        if way != 2 {
            for (host, (field, value)) in
                order.iter().flat_map(|host| changes.iter().map(move |change| (*host, change)))
            {
                self.at(now, Act::Wish { host, field: field.clone(), value: value.clone() });
            }
        }

        match way {
            0 if now >= self.busy_until => {
                let deadline = self.random.between(SECOND, 15 * SECOND);
                self.busy_until = now + order.len() as u64 * 4 * SECOND;
                self.at(now, Act::RollOut { order, deadline, setting: None });
            }
            0..=2 => {
                let mut at = now;
                for (field, value) in changes {
                    self.at(at, Act::Set { host, field, value });
                    at += self.random.log_between(1, SECOND);
                }

                if self.random.chance(percent(30)) {
                    self.partition_during_change(world, now, host);
                }
            }
            _ => {
                self.at(now, Act::Crash { host, silent: false });
                self.restart(now + (until - now) / 4, host);
            }
        }
    }

    /// Cuts some nodes off just as `host` changes a setting, so that the two sides use different values for a while.
    fn partition_during_change(&mut self, world: &mut World, now: u64, host: HostId) {
        world.count("setting_meets_cut");
        let from = now + self.random.between(0, 2 * self.plan.setup.delay);
        let until = from + around_a_timeout(world, &mut self.random) * self.random.between(1, 2);
        let share = if self.random.coin() { 0 } else { percent(50) };
        let with: Vec<_> = (0..world.hosts.len())
            .map(|other| other == host || self.random.chance(share))
            .collect();
        self.cut(from, until, |one, other| with[one] != with[other]);
    }
}

/// Returns new values for some shared settings: either freshly drawn, or the run's original ones.
pub(crate) fn other_settings(world: &World, random: &mut Random) -> Vec<(String, String)> {
    let base = &world.config.hub;
    let mut other = base.clone();
    if !random.chance(percent(25)) {
        let frame = RunFacts::of(base, world.config.nodes.len());
        if strategies::draw(&mut other, random.next_u64(), &Wanted::default(), frame).is_err() {
            return Vec::new();
        }
        other.lease = Duration::from_millis(random.between(2_000, 4_000));
    }

    // The simulated callers depend on whether the distribution is `Guided` (callers name each child's nodes) and, if
    // so, on the number of copies, so neither may change. Custom strategies are left alone too, because they cannot be
    // set from text.
    let is_guided = |hub: &HubConfig| hub.distribution == Distribution::Guided;
    let is_custom = |name: &str| {
        let fields = [base.shared_fields(), other.shared_fields()].concat();
        fields
            .iter()
            .any(|(field, value)| field == name && value.starts_with("custom "))
    };

    let may = |name: &str| match name {
        "distribution" => !is_guided(base) && !is_guided(&other),
        "redundancy" => !is_guided(base),
        name => ["migration", "synchronization", "partition", "lease"].contains(&name),
    };
    let fields = other
        .shared_fields()
        .into_iter()
        .filter(|(name, _)| may(name) && !is_custom(name));
    let fields: Vec<_> = fields.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    fields.into_iter().filter(|_| random.coin()).collect()
}
