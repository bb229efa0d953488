//! Judges a world that should be at rest, also while its faults last. Each premise here is a sentence of
//! "Coming to rest" in `docs/internals/checked-guarantees.md`.

use std::collections::BTreeSet;

use process_hub_core::__private::HubExt;
use process_hub_core::Hub;
use process_hub_core::config::{Distribution, Model, Partition, limits};
use process_hub_core::id::{ChildId, Member, NodeId};
use process_hub_core::status::NotReady;
use process_hub_core::steering::NodeSteering;
use process_hub_history::checks::{Check, Part};

use super::World;
use crate::base::{HostId, micros};
use crate::oracles::ledger::version;
use crate::oracles::seen::Violation;

impl World {
    /// Begins a quiet phase. Cuts, dead and broken hosts and cordons stay. No new mishap occurs, slow links and hosts
    /// recover, and the operator interrupts a rolling restart.
    pub(crate) fn begin_quiet_phase(&mut self) {
        self.count("quiet_phase");
        self.dice.is_quiet = true;
        for host in &mut self.hosts {
            host.service_time = 0;
        }
        self.net.end_slowdowns();
        self.operator.interrupt();
    }

    /// Ends a quiet phase.
    pub(crate) fn end_quiet_phase(&mut self) {
        self.dice.is_quiet = false;
        self.operator.resume();
        self.moments.clear();
    }

    /// Whether children and links may fail at random.
    pub(crate) fn has_random_faults(&self) -> bool {
        !self.healed && !self.dice.is_quiet
    }

    /// The groups of running hosts that are all linked with each other, can find each other, and have no link to any
    /// other host. The guarantees promise progress for no other shape.
    pub(crate) fn connected_parts(&self) -> Vec<Vec<HostId>> {
        let truth = &self.observer.truth;
        let up = self.running_hosts();
        let part_of = |host| Vec::from_iter(up.iter().copied().filter(|other| !truth.is_cut(host, *other)));
        let is_closed = |part: &Vec<HostId>| {
            let is_right =
                |one, other| [truth.is_cut(one, other), truth.is_cut(other, one)] == [!part.contains(&other); 2];
            part.iter().all(|one| up.iter().all(|other| is_right(*one, *other)))
        };

        let parts = up
            .iter()
            .map(|host| (host, part_of(*host)))
            .filter(|(host, part)| part.first() == Some(host));
        parts
            .map(|(_, part)| part)
            .filter(|part| is_closed(part) && self.can_meet(part))
            .collect()
    }

    /// Judges a part during the faults, and returns its hosts that serve. Every other host must give a true reason.
    pub(crate) fn judge_part(&mut self, part: &[HostId]) -> Result<Vec<HostId>, Violation> {
        let mut serving = Vec::new();
        for &host in part {
            let text = match self.hub(host).map_or(Err(NotReady::Leaving), Hub::readiness) {
                _ if self.observer.truth.hosts[host].stalled || self.is_leaving(host) => "has not finished".to_owned(),
                _ if self.hub(host).is_some_and(hides_lock) => "does not say why it is locked".to_owned(),
                Err(reason) if !self.is_true_unready_reason(reason, host, part) => {
                    format!("is not ready ({})", reason.code())
                }
                readiness => {
                    serving.extend(readiness.is_ok().then_some(host));
                    continue;
                }
            };

            let oracle = Check::Rest.name();
            let text = format!("the node {text}, in a part of {} nodes", part.len());
            return Err(Violation { oracle, time: self.now, host: Some(host), child: None, text });
        }

        let knows_all = serving.len() == self.hosts.len() || self.contract_state.checks.contains(&Check::Stopped);
        let clusters = self.split_by_settings(part, serving);
        for cluster in &clusters {
            self.judge(cluster, knows_all && clusters.len() == 1)?;
        }

        Ok(clusters.into_iter().next().unwrap_or_default())
    }

    /// A node keeps the casts of a child that runs nowhere, and counts them only when they expire. Returns that time in
    /// microseconds if the violation is about such casts, and otherwise zero.
    pub(crate) fn time_to_count_casts(&self, violation: &Violation) -> u64 {
        let instances = violation.child.as_deref().and_then(|child| self.observer.truth.live.get(child));
        let are_kept = violation.oracle == Check::Counted.name() && instances.is_none_or(|all| all.is_empty());
        if are_kept { micros(limits::BACKLOG_TIME) } else { 0 }
    }

    /// Whether the hosts of a part have different settings in effect, and one host cannot adopt those of the others.
    fn has_conflicting_settings(&self, part: &[HostId]) -> bool {
        let settings = part.iter().filter_map(|host| Some(self.hub(*host)?.config().shared_fields()));
        part.iter().any(|host| self.lacks_custom_strategy(*host)) && settings.collect::<BTreeSet<_>>().len() > 1
    }

    /// Splits the serving hosts of a divided part by their settings.
    fn split_by_settings(&self, part: &[HostId], mut serving: Vec<HostId>) -> Vec<Vec<HostId>> {
        if !self.has_conflicting_settings(part) {
            return vec![serving];
        }

        // A newcomer that sees both clusters stays unready, but takes its share of the children.
        let truth = &self.observer.truth;
        let members = serving
            .iter()
            .flat_map(|host| &truth.hosts[*host].view)
            .filter_map(|it| truth.host_of(it));
        let is_unready = |host: &HostId| {
            self.hub(*host)
                .is_some_and(|hub| hub.readiness() == Err(NotReady::ConfigMismatch))
        };
        let unready: BTreeSet<_> = members.filter(|host| part.contains(host) && is_unready(host)).collect();
        serving.extend(unready);

        let settings = |host: &HostId| self.hub(*host).map(|hub| hub.config().shared_fields());
        serving.sort_by_key(settings);
        serving
            .chunk_by(|one, other| settings(one) == settings(other))
            .map(<[HostId]>::to_vec)
            .collect()
    }

    /// Whether the world gives a host this reason not to be ready.
    fn is_true_unready_reason(&self, reason: NotReady, host: HostId, part: &[HostId]) -> bool {
        let has_quorum = || match self.hub(host).map(|hub| &hub.config().partition) {
            Some(Partition::Divergence) => true,
            _ if self.has_conflicting_settings(part) => false,
            _ => (1..=part.iter().filter(|it| self.contract_state.voters.contains_key(it)).count())
                .contains(&self.contract_state.quorum),
        };

        match reason {
            NotReady::Leaving => self.is_forgotten(host),
            NotReady::ConfigMismatch => self.has_conflicting_settings(part),
            NotReady::Rejected => self.hosts.iter().any(|other| other.encoding != self.hosts[host].encoding),
            NotReady::BackingOff => self.hosts[host].incarnation > 2,
            NotReady::Joining if self.awaits_lost_member(host, part) => true,
            _ => !has_quorum(),
        }
    }

    /// The condition of guarantee 10: no node of the part has joined, and this host has met a member outside the part.
    pub(crate) fn awaits_lost_member(&self, host: HostId, part: &[HostId]) -> bool {
        let truth = &self.observer.truth;
        let mut met = truth.hosts[host]
            .met_while_joining
            .iter()
            .filter_map(|member| truth.members.get(member));
        part.iter().all(|host| truth.is_down_or_joining(*host)) && met.any(|(other, _)| !part.contains(other))
    }

    /// Whether the hosts that must converge would pass [`Self::judge_converged`] now.
    pub(crate) fn is_at_rest(&mut self, survivors: &[HostId]) -> bool {
        self.insider.is_some() || self.judge(survivors, true).is_ok()
    }

    /// Judges the hosts that have converged after the faults. From now on none of their instances may begin or end.
    pub(crate) fn judge_converged(&mut self, survivors: &[HostId]) {
        match self.judge(survivors, true) {
            Ok(part) => self.observer.history.checker.rest(&part),
            Err(violation) => self.observer.report(violation),
        }
    }

    fn judge(&mut self, hosts: &[HostId], knows_all: bool) -> Result<Part, Violation> {
        let part = self.lookups(hosts).knows_all(knows_all);
        let judged = self.observer.history.checker.judge(&part);
        judged
            .map(|()| part)
            .map_err(|found| Violation::of_check(found, self.now, None))
    }

    fn has_waiting_messages(&self, child: &ChildId) -> bool {
        self.running_hosts().into_iter().any(|host| {
            self.hosts[host].children.has_messages_for(child)
                || self.hub(host).is_some_and(|hub| hub.keeps_messages_for(child))
        })
    }

    /// The lookups on these hosts, and the number of copies that each child must have.
    fn lookups(&self, hosts: &[HostId]) -> Part {
        let name = |host: &HostId| self.observer.truth.names[*host].clone();
        let hubs = || hosts.iter().filter_map(|host| Some((name(host), self.hub(*host)?)));
        let mut part = Part::new(hosts.iter().map(name));
        for (node, hub) in hubs() {
            for (id, row) in hub.registry().iter() {
                part.lists(&node, id, row.spec.as_deref().map(version), &row.placements);
                if let Some(spec) = row.spec {
                    part.lists_metadata(&node, id, &spec.metadata);
                }
            }
        }

        // Under faults a backlog may wait for minutes, also on a node that is cut off.
        for id in self
            .observer
            .history
            .receivers()
            .filter(|id| !self.is_healthy() && self.has_waiting_messages(id))
        {
            process_hub_history::__private::keeps_messages_for(&mut part, id);
        }

        let Some((_, hub)) = hubs().next() else { return part };
        let config = hub.config();
        let steering = hub.steering();
        let names_nodes = matches!(config.distribution, Distribution::Guided | Distribution::Custom(_));
        // Without leases each node counts its own losses, so a part may be locked on some nodes only.
        let is_locked = |member: &Member| {
            self.host_named(&member.node)
                .and_then(|it| self.hub(it))
                .is_some_and(Hub::is_locked)
        };

        // Below such a quorum, only the nodes that have once seen the quorum are locked.
        let judges_alone = match config.partition {
            Partition::StaticQuorum { quorum_size, startup_confirm: false } => hub.view().len() < quorum_size as usize,
            _ => !config.partition.is_leased(),
        };
        let has_locked_member = judges_alone && hub.view().iter().any(is_locked);
        let is_minority = hub.is_locked() && !(1..=hosts.len()).contains(&self.observer.truth.bounds.quorum);
        let copies = |nodes| if is_minority { 0 } else { config.redundancy.copies(nodes).min(nodes) };

        // A locked member stays an owner, and so counts for the number of copies.
        let is_outside = |member: &&Member| !hosts.iter().any(|host| name(host) == member.node);
        let locked = hub
            .view()
            .iter()
            .filter(is_outside)
            .filter(|member| judges_alone && is_locked(member))
            .count();
        let most = copies(hosts.len() + locked).min(hosts.len());

        for (id, spec) in hub.registry().iter().filter_map(|(id, row)| Some((id, row.spec?))) {
            let is_able = |(name, node): &(&NodeId, &NodeSteering)| {
                let takes = !node.cordoned && !node.draining && node.weight > 0 && node.labels.cover(&spec.requires);
                let is_named = !names_nodes || hub.owners(id).contains(name);
                takes && is_named && self.host_named(name).is_some_and(|host| !self.cannot_read(host, id))
            };
            let able = if has_locked_member {
                0
            } else {
                steering.nodes.iter().filter(is_able).count()
            };
            part.expects(id, copies(able)..=most);

            // Only a hub with leases keeps states through a lock.
            if has_locked_member && config.partition.is_leased() && hubs().any(|(_, hub)| !hub.is_locked()) {
                part.may_await_state(id);
            }
        }

        // The copy that waits for a locked member may be the active one.
        part.one_active(config.redundancy.model() == Model::ActivePassive && !has_locked_member)
    }
}

/// Whether a hub that has joined is locked, and gives its operator no cause.
fn hides_lock(hub: &Hub) -> bool {
    hub.readiness() == Err(NotReady::Locked) && hub.lock_cause().is_none_or(|cause| cause.to_string().is_empty())
}
