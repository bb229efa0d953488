//! Simulates changes of the settings that all nodes share. A change comes from an operator or from a node's own
//! configuration (its *wish*). While nodes use different settings, the oracles check only the guarantees that all of
//! those settings give. Once all nodes use the same settings, the oracles check their full guarantees.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::__private::spell_out_stored;
use process_hub_core::Hub;
use process_hub_core::config::{HubConfig, MembershipConfig, Synchronization};
use process_hub_core::hashing::stable_hash;
use process_hub_core::status::Phase;
use process_hub_core::steering::{Hindrance, Steer};

use super::World;
use super::act::Act;
use crate::base::HostId;
use crate::oracles::bounds::{Bounds, bounds};

/// Tracks settings that differ from the world's initial ones.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    /// The oracles' limits under the initial settings. `None` until some node may have other settings, and until then
    /// settings are not tracked.
    initial_bounds: Option<Bounds>,
    /// For each host, the settings that its next process starts with, as if given by command-line flags.
    flags: BTreeMap<HostId, BTreeMap<String, String>>,
    /// The effective configuration of each host when it was last looked at.
    last_seen_configs: BTreeMap<HostId, HubConfig>,
    /// The hashes of all shared settings that the oracles' current limits take into account.
    covered_digests: BTreeSet<u64>,
    /// Whether a host has stalled. If the setup has no leases, the stall may have exceeded `pause_bound`.
    stalled: bool,
}

fn digest(config: &HubConfig) -> u64 {
    stable_hash(format!("{:?}", config.shared_fields()).as_bytes())
}

impl World {
    /// Configures a host with this value of a setting from its next start on.
    pub(crate) fn set_startup_flag(&mut self, host: HostId, field: &str, value: &str) {
        self.settings
            .flags
            .entry(host)
            .or_default()
            .insert(field.to_owned(), value.to_owned());
        self.expect_setting(field, value);
    }

    /// Changes a setting for the whole cluster, by an operator's request to this host.
    pub(crate) fn set_shared_setting(&mut self, host: HostId, field: &str, value: &str) {
        self.count("setting_ordered");
        self.note_act(&Act::Set { host, field: field.to_owned(), value: value.to_owned() });
        self.expect_setting(field, value);
        self.steer(host, Steer::Set { name: field.into(), value: spell_out_stored(value) });
    }

    /// Prepares the oracles for a setting's new value, which may take effect later, even after the faults have ended.
    /// If the value enables leases, enough nodes for a quorum must remain when the faults end.
    fn expect_setting(&mut self, field: &str, value: &str) {
        self.watch_settings();
        let mut config = self.config.hub.clone();
        if field == "partition" && config.set(field, &spell_out_stored(value)).is_ok() {
            self.set_bounds(self.config.bounds.with_times_of(&self.bounds_of(&config)));
        }
    }

    /// Makes each host's own configuration match the settings that are in effect, now and after a restart, so that the
    /// settings do not change again.
    pub(crate) fn align_wishes(&mut self, host: HostId) {
        let in_effect = |world: &World| -> BTreeMap<String, String> {
            let fields = world.hub_in_effect().shared_fields().into_iter();
            let fields = fields.filter(|(_, value)| !value.starts_with("custom "));
            fields.map(|(field, value)| (field.to_string(), value.to_string())).collect()
        };

        // Read the value in effect again for each field: setting one field may make all nodes' configurations equal,
        // and their values for the other fields then take effect.
        for field in in_effect(self).keys() {
            if let Some(value) = in_effect(self).get(field).filter(|_| self.settings_differ()) {
                self.set_shared_setting(host, field, value);
                self.run_until(self.now + 10 * self.config.bounds.delay + 1_000);
            }
        }

        // Include two more hosts, which may join later.
        self.settings.flags = (0..self.hosts.len() + 2).map(|host| (host, in_effect(self))).collect();
    }

    /// Applies a host's flags to the configuration that its process starts with, unless they contradict each other.
    pub(super) fn apply_flags(&self, host: HostId, config: &mut HubConfig) {
        let mut wish = config.clone();
        let mut flags = self.settings.flags.get(&host).into_iter().flatten();
        let is_read = flags.all(|(field, value)| wish.set(field, &spell_out_stored(value)).is_ok());
        let has_handover_with_replicas = wish.migration.hands_over() && wish.redundancy.is_several();
        if is_read && !has_handover_with_replicas && wish.check().is_ok() {
            if let Synchronization::PubSub { sync_interval } | Synchronization::Gossip { sync_interval, .. } =
                &mut wish.synchronization
            {
                *sync_interval = config.synchronization.sync_interval();
            }
            *config = wish;
        }
    }

    /// Takes account of the configuration that a process starts with. If it differs from the run's initial
    /// configuration, widens the oracles' time limits to cover it.
    pub(super) fn note_wish(&mut self, host: HostId, wish: &HubConfig) {
        self.settings.last_seen_configs.remove(&host);
        let may_differ = self.hosts[host].has_skewed_settings || self.settings.flags.contains_key(&host);
        if may_differ && digest(wish) != digest(&self.config.hub) {
            self.count("other_wish");
            self.watch_settings();
            self.set_bounds(self.config.bounds.with_times_of(&self.bounds_of(wish)));
        }
    }

    /// Records that a host is paused or slow. The simulator keeps such stalls within `pause_bound` only if the run's
    /// initial settings use leases.
    pub(crate) fn note_stall(&mut self) {
        self.settings.stalled = true;
        if self.settings.initial_bounds.is_some_and(|base| !base.mutex) {
            self.set_bounds(Bounds { mutex: false, ..self.config.bounds });
        }
    }

    fn watch_settings(&mut self) {
        if self.settings.initial_bounds.is_none() {
            self.settings.initial_bounds = Some(self.config.bounds);
            self.settings.covered_digests.insert(digest(&self.config.hub));
            for host in self.running_hosts() {
                self.observe_settings(host, true);
            }
        }
    }

    /// Updates the oracles' record of a host's settings after a step. The settings can change only together with the
    /// view, so they are read only if `viewed` is set.
    pub(super) fn observe_settings(&mut self, host: HostId, viewed: bool) {
        let Some(hub) = self.settings.initial_bounds.and_then(|_| self.hub(host)) else { return };
        let is_settled = hub.is_settled();
        let takes_part = hub.phase() != Phase::Joining;
        let config = viewed.then(|| hub.config().clone());
        self.observer.truth.hosts[host].is_settled = is_settled;

        let Some(config) = config else { return };
        self.contract_state
            .voters
            .retain(|voter, rule| *voter != host || *rule == config.partition);

        if self.settings.last_seen_configs.get(&host) != Some(&config) {
            let history = &mut self.observer.truth.hosts[host].settings_digests;
            let has_switched = history.last().is_some_and(|last| *last != digest(&config));
            history.push(digest(&config));

            if has_switched {
                self.observer.truth.has_switched_settings = true;
                self.count(if takes_part { "settings_switched" } else { "settings_adopted" });
            }
            self.set_bounds(self.config.bounds.with_times_of(&self.bounds_of(&config)));
            self.settings.last_seen_configs.insert(host, config.clone());
        }

        let now = self.observer.truth.hosts[host].settings_digests.last().copied();
        if takes_part && now.is_some_and(|now| self.settings.covered_digests.insert(now)) {
            self.set_bounds(self.config.bounds.mixed_with(&self.bounds_of(&config)));
            self.observer.truth.has_mixed_settings = true;
        }
    }

    /// Once all hosts have settled on the same settings, has the oracles check all guarantees of those settings again.
    pub(super) fn restore_guarantees(&mut self, should_rest: bool) {
        if !self.observer.truth.has_mixed_settings {
            return;
        }

        let truth = &self.observer.truth;
        let up = self.running_hosts();
        let hubs: Vec<&Hub> = up.iter().filter_map(|host| self.hub(*host)).collect();
        let rests =
            |hub: &&Hub| hub.is_settled() && hub.view().len() == up.len() && hub.view_hash() == hubs[0].view_hash();
        let serves = |key| truth.instances[key].serves() && truth.instances[key].stop_reason.is_none();
        let is_calm = hubs.iter().all(rests) && truth.live.values().flatten().all(serves);
        let digests: BTreeSet<_> = up
            .iter()
            .filter_map(|host| truth.hosts[*host].settings_digests.last().copied())
            .collect();

        // Wait a while after the last view change, because placement orders (grants) and registry updates may still be
        // in flight.
        let is_old = up
            .iter()
            .all(|host| truth.hosts[*host].view_since + truth.allowed_overlap() < self.now);
        if digests.len() != 1 || !(should_rest || is_calm && is_old) {
            return;
        }

        let all = hubs.iter().map(|hub| self.bounds_of(hub.config()));
        let Some(one) = all.reduce(|one, other| one.mixed_with(&other)) else { return };
        self.set_bounds(one.with_times_of(&self.config.bounds));
        self.settings.covered_digests = digests;
        self.observer.truth.has_mixed_settings = false;
        self.observer.truth.settings_generation += 1;
    }

    /// Lets the oracles accept a quorum of `needed` nodes from now on, before an operator makes the cluster smaller.
    pub(crate) fn lower_quorum(&mut self, needed: usize) {
        self.set_bounds(Bounds { quorum: self.config.bounds.quorum.min(needed), ..self.config.bounds });
    }

    fn set_bounds(&mut self, bounds: Bounds) {
        self.config.bounds = bounds;
        self.observer.truth.bounds = bounds;
    }

    pub(super) fn bounds_of(&self, config: &HubConfig) -> Bounds {
        let base = self.settings.initial_bounds.unwrap_or(self.config.bounds);
        let nodes = self.config.nodes.len();
        let membership = MembershipConfig::default();
        let plain = |config| bounds(config, &membership, nodes, base.delay / 2, self.config.dial_timeout);
        let mut bounds = plain(config);

        // Add the extra convergence time that the run's initial limits allow for disks and handlers.
        bounds.converge += base.converge.saturating_sub(plain(&self.config.hub).converge);
        bounds.mutex &= base.mutex || !self.settings.stalled;
        bounds
    }

    /// The hub configuration that the hosts currently use: the run's initial one, unless it has been changed.
    pub(crate) fn hub_in_effect(&self) -> &HubConfig {
        let takes_part = |host: &HostId| self.hub(*host).filter(|hub| hub.phase() != Phase::Joining);
        self.running_hosts()
            .iter()
            .find_map(takes_part)
            .map_or(&self.config.hub, Hub::config)
    }

    /// Whether the host's program was started without a custom strategy that the others have.
    pub(super) fn lacks_custom_strategy(&self, host: HostId) -> bool {
        let own = self.hub(host).map(|hub| hub.wish().shared_fields()).unwrap_or_default();
        let mut fields = self.config.hub.shared_fields().into_iter();
        self.hosts[host].has_skewed_settings
            && fields.any(|field| field.1.starts_with("custom ") && !own.contains(&field))
    }

    pub(crate) fn may_have_other_settings(&self) -> bool {
        self.settings.initial_bounds.is_some()
    }

    /// Whether the same partition rule is in effect on all running hosts.
    pub(crate) fn has_one_partition_rule(&self) -> bool {
        let rules = self
            .running_hosts()
            .into_iter()
            .filter_map(|host| Some(&self.hub(host)?.config().partition));
        rules.collect::<Vec<_>>().windows(2).all(|pair| pair[0] == pair[1])
    }

    /// Whether the running hosts disagree about the shared settings, counting both the settings in effect and those in
    /// each node's own configuration.
    pub(crate) fn settings_differ(&self) -> bool {
        let hubs = self
            .settings
            .initial_bounds
            .iter()
            .flat_map(|_| self.running_hosts())
            .filter_map(|host| self.hub(host));

        hubs.flat_map(|hub| [digest(hub.config()), digest(hub.wish())])
            .collect::<BTreeSet<_>>()
            .len()
            > 1
    }

    /// Describes a settings error on hosts that have converged, if there is one: their settings differ, or a node's
    /// configured settings have not taken effect although no valid reason prevents it.
    pub(crate) fn settings_problem(&self, survivors: &[HostId]) -> Option<String> {
        let hubs: Vec<&Hub> = survivors.iter().filter_map(|host| self.hub(*host)).collect();
        let first = self.settings.initial_bounds.and(hubs.first())?;
        let one_wish = hubs.iter().all(|hub| digest(hub.wish()) == digest(first.wish()));
        let is_wrong = |hub: &&&Hub| {
            let settings = hub.settings();
            let waits_in_vain = match settings.hindrance {
                None => digest(hub.wish()) != digest(hub.config()) && hub.is_settled() && hub.phase() == Phase::Ready,
                Some(Hindrance::OtherWishes(_)) => one_wish,
                Some(_) => false,
            };
            digest(hub.config()) != digest(first.config()) || !settings.behind.is_empty() || waits_in_vain
        };

        hubs.iter()
            .find(is_wrong)
            .map(|hub| format!("the settings have not converged: {:?}", hub.settings()))
    }
}
