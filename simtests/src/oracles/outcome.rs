//! The state after convergence: invariants L1, L2, L3, S8 and R6 of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Reply};
use process_hub_core::id::{ChildId, NodeId, Pid};
use process_hub_core::registry::Lookup;
use process_hub_core::steering::NodeSteering;

use super::ledger::{LifeKey, Start};
use super::seen::{Census, Oracle, Seen, Verdict, kind};
use super::steering::misplaced;
use super::truth::Truth;
use crate::base::HostId;

/// The first host's census (the snapshot of its final state), which those of all other hosts must equal.
fn reference(truth: &Truth) -> Option<(&HostId, &Census)> {
    truth.census.first_key_value()
}

/// For each child that the surviving hosts declare, the version (unique number) of its start.
fn declared(truth: &Truth) -> BTreeMap<ChildId, u64> {
    let Some((_, census)) = reference(truth) else { return BTreeMap::new() };
    let version =
        |(id, row, _): &(ChildId, Lookup, _)| Some((id.clone(), super::ledger::version(row.spec.as_deref()?)));
    census.rows.iter().filter_map(version).collect()
}

/// Whether this node incarnation is still running, on one of the hosts that survive the faults and must converge.
fn survives(truth: &Truth, life: LifeKey) -> bool {
    truth.core.contains(&life.0) && truth.hosts[life.0].lives == life.1
}

/// Whether a surviving node holds the start. A forgotten incarnation's starts do not count, even if its successor has
/// read them from the disk and passed them on: the operator has given them up.
fn is_held(truth: &Truth, start: &Start) -> bool {
    let is_given_up = |host| start.holders.iter().any(|life| life.0 == host && truth.ledger.is_forgotten(*life));
    !start.given_up && start.holders.iter().any(|life| survives(truth, *life) && !is_given_up(life.0))
}

/// Whether the effect of an acknowledged request must have survived the loss of nodes since then. Invariant R6 promises
/// that if at most one node was lost.
fn outlives(truth: &Truth, acked: Option<(u64, u32, usize)>) -> bool {
    let Some((_, deaths, view)) = acked else { return false };
    let cut_off = (0..truth.hosts.len()).filter(|host| !truth.core.contains(host));
    let cut_off = cut_off.filter(|host| truth.hosts[*host].member.is_some()).count();
    let lost = (truth.ledger.deaths - deaths) as usize + cut_off;
    view >= 2 && lost <= 1
}

/// L1: the registries of the surviving hosts are equal, and match the instances that really run.
#[derive(Debug)]
pub(super) struct Agreement;

impl Oracle for Agreement {
    fn id(&self) -> &'static str {
        "L1"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) {
            return;
        }
        let Some((first, one)) = reference(truth) else { return };
        for (host, census) in &truth.census {
            verdict.checked();
            // The search for a differing row is quadratic, so skip it if the lists are equal.
            let odd = if census.rows == one.rows {
                None
            } else {
                let odd = census.rows.iter().find(|row| !one.rows.contains(row));
                odd.or_else(|| one.rows.iter().find(|row| !census.rows.contains(row)))
            };
            if let Some((id, row, owners)) = odd {
                let text = format!("it differs from n{} on {row:?}, owners {owners:?}", first + 1);
                verdict.fails(Some(*host), Some(id), text);
            } else if census.digest != one.digest {
                verdict.fails(Some(*host), None, format!("its digest differs from that of n{}", first + 1));
            }
            if census.steering != one.steering {
                let text = format!(
                    "operators have said {:?} there, and {:?} at n{}",
                    census.steering,
                    one.steering,
                    first + 1
                );
                verdict.fails(Some(*host), None, text);
            }
            // Compare as sets: the member list is sorted by name, so n10 comes before n2, unlike in the list of hosts.
            let view: BTreeSet<_> = truth.hosts[*host].view.iter().filter_map(|member| truth.host_of(member)).collect();
            if view != truth.core.iter().copied().collect() {
                verdict.fails(Some(*host), None, format!("its view is {:?}", truth.hosts[*host].view));
            }
        }
        let placed: BTreeMap<&Pid, &ChildId> =
            one.rows.iter().flat_map(|(id, row, _)| row.placements.iter().map(move |place| (&place.pid, id))).collect();
        for (id, keys) in &truth.live {
            for key in keys.iter().filter(|key| truth.core.contains(&key.0)) {
                let pid = &truth.instances[key].pid;
                verdict
                    .check(placed.get(pid) == Some(&id), key.0, id, || format!("{pid} runs and no registry says so"));
            }
        }
        let rows: BTreeMap<&ChildId, &Lookup> = one.rows.iter().map(|(id, row, _)| (id, row)).collect();
        for (pid, id) in placed {
            let real = truth.pids.get(pid).filter(|key| truth.live(id).contains(key));
            let real = real.map(|key| &truth.instances[key]);
            let told = rows.get(id).into_iter().flat_map(|row| &row.placements);
            let told = told.filter(|place| place.pid == *pid).map(|place| (place.role, &place.token)).next();
            if let (Some(real), Some(told)) = (real, told)
                && told != (real.role, &real.token)
            {
                let text = format!("{pid} is {:?} with token {} and was told as {told:?}", real.role, real.token);
                verdict.fails(Some(*first), Some(id), text);
            }
            if real.is_none() {
                verdict.fails(Some(*first), Some(id), format!("{pid} is in the registry and does not run"));
            }
        }
    }
}

/// L2: every child that should run is running, with one copy on each node that it is assigned to and none elsewhere.
#[derive(Debug)]
pub(super) struct NoneLost;

impl Oracle for NoneLost {
    fn id(&self) -> &'static str {
        "L2"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) {
            return;
        }
        let Some((first, census)) = reference(truth) else { return };
        for (id, row, owners) in &census.rows {
            let Some(spec) = &row.spec else { continue };
            let live: Vec<_> = truth.live(id).iter().filter(|key| truth.core.contains(&key.0)).collect();
            let version = super::ledger::version(spec);
            let places: Vec<_> = live.iter().map(|key| &truth.instances[*key]).collect();
            let runs_on = |node: &NodeId| places.iter().any(|place| place.pid.node == *node);
            let said = |node: &NodeId| census.steering.nodes.get(node);
            // Two deviations from the assigned nodes (`owners`) are allowed: a cordoned owner gets no new copy, and a
            // draining node keeps the copies that no other node takes.
            let owed = owners.iter().filter(|owner| !runs_on(owner));
            let spares = owed.clone().all(|owner| said(owner).is_some_and(|node| node.cordoned));
            let odd = || places.iter().filter(|place| !owners.contains(&place.pid.node));
            let empties = |node: &NodeSteering| node.draining || node.weight == 0;
            let stays = odd().all(|place| owed.clone().count() > 0 || said(&place.pid.node).is_some_and(empties));
            if owners.is_empty() && truth.bounds.guided {
                // None of the nodes that the caller chose can take the child, so it waits. While rebalancing is paused,
                // it may stay on its old node.
                let rests = census.steering.paused && places.len() <= truth.bounds.copies.max(1);
                verdict.check(stays || rests, *first, id, || format!("{live:?} run off their nodes"));
                continue;
            }
            // No owner runs more than one copy.
            let once = places.len() + owed.clone().count() == owners.len() + odd().count();
            // While rebalancing is paused, copies stay where they are.
            let placed = census.steering.paused || once && spares && stays;
            let right = places.iter().all(|place| place.version == version)
                && placed
                && places.len() <= truth.bounds.copies.max(1);
            verdict.check(right, *first, id, || {
                let found = live.iter().map(|key| (&truth.instances[*key].pid, truth.instances[*key].version));
                let found = found_text(found.collect());
                format!("start {version} belongs to {owners:?} and runs as {found}")
            });
            if let Some(text) = misplaced(spec, &places, census, truth) {
                verdict.fails(Some(*first), Some(id), text);
            }
        }
        for (id, has, should) in &census.lacking {
            verdict.fails(Some(*first), Some(id), format!("it belongs to {has} nodes, and could to {should}"));
        }
        let declared = declared(truth);
        for (version, start) in truth.ledger.starts.iter().filter(|(_, start)| start.is_wanted()) {
            let Some(id) = &start.id else { continue };
            if is_held(truth, start) {
                verdict.check(declared.contains_key(id), start.by.0, id, || format!("start {version} is lost"));
            }
        }
    }
}

fn found_text(found: Vec<(&Pid, u64)>) -> String {
    if found.is_empty() { "nothing".to_owned() } else { format!("{found:?}") }
}

/// R6: an acknowledged start or stop survives the loss of any one node. Other members know of a start before its caller
/// gets the reply, and the result still holds after convergence.
#[derive(Debug)]
pub(super) struct Acknowledged;

impl Acknowledged {
    /// Checks the reply to a start: another member of the view must know of the start by then. Under a quorum, a whole
    /// quorum must know, counting the replying node.
    fn answered(host: HostId, truth: &Truth, verdict: &mut Verdict<'_>) {
        let here = &truth.hosts[host];
        let others = here.view.iter().filter(|member| here.member.as_ref() != Some(member));
        // Skip the check if a member that the host still sees has died: it may be the member that knew of the start,
        // and R6 allows for the loss of one node.
        let Some(others) = others.map(|member| truth.host_of(member)).collect::<Option<Vec<HostId>>>() else { return };
        if others.is_empty() {
            return;
        }
        let needed = truth.bounds.quorum.saturating_sub(1).max(1);
        for version in &truth.ledger.just_acked {
            let Some(start) = truth.ledger.starts.get(version).filter(|start| start.is_wanted()) else { continue };
            let Some(id) = &start.id else { continue };
            let told = others.iter().filter(|other| truth.ledger.knows(**other, id, *version)).count();
            verdict.check(told >= needed, host, id, || {
                format!("start {version} is acknowledged, and {told} others know of it, of {needed}")
            });
        }
    }
}

impl Oracle for Acknowledged {
    fn id(&self) -> &'static str {
        "R6"
    }

    fn wants(&self) -> u32 {
        kind::PHASE | kind::REPLY
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if let Seen::Effect { host, effect: Effect::Reply { reply: Reply::Start(_), .. } } = *seen {
            return Self::answered(host, truth, verdict);
        }
        if let Seen::Effect { effect: Effect::Reply { reply: Reply::GetOrStart(_), .. }, .. } = *seen
            && let Some(start) = truth.ledger.just_acked.first().and_then(|version| truth.ledger.starts.get(version))
        {
            return Self::answered(start.by.0, truth, verdict);
        }
        if !matches!(seen, Seen::Converged) || truth.census.is_empty() {
            return;
        }
        let declared = declared(truth);
        for (version, start) in &truth.ledger.starts {
            let Some(id) = &start.id else { continue };
            if start.is_wanted() && outlives(truth, start.acked) {
                verdict.check(declared.contains_key(id), start.by.0, id, || {
                    format!("acknowledged start {version} is lost")
                });
            }
            let bound = start.stopped.iter().any(|stop| outlives(truth, stop.acked));
            if bound {
                let gone = declared.get(id) != Some(version);
                verdict.check(gone, start.by.0, id, || format!("the acknowledged stop of start {version} is lost"));
            }
        }
    }
}

/// L3: no stopped or undeclared child runs.
#[derive(Debug)]
pub(super) struct NoZombie;

impl Oracle for NoZombie {
    fn id(&self) -> &'static str {
        "L3"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) || truth.census.is_empty() {
            return;
        }
        let declared = declared(truth);
        for (id, keys) in &truth.live {
            for key in keys.iter().filter(|key| truth.core.contains(&key.0)) {
                let instance = &truth.instances[key];
                verdict.check(declared.get(id) == Some(&instance.version), key.0, id, || {
                    format!("{} runs start {}, declared is {:?}", instance.pid, instance.version, declared.get(id))
                });
            }
        }
        for (version, start) in &truth.ledger.starts {
            let Some(id) = &start.id else { continue };
            let Some(stop) = start.stopped.iter().find(|stop| survives(truth, stop.by)) else { continue };
            let gone = declared.get(id) != Some(version);
            verdict.check(gone, stop.by.0, id, || format!("start {version} was stopped here and is declared"));
        }
    }
}

/// S8: a stop removes only the starts that its node knew of. A start unknown to every stopping node survives.
#[derive(Debug)]
pub(super) struct StopScope;

impl Oracle for StopScope {
    fn id(&self) -> &'static str {
        "S8"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) || truth.census.is_empty() {
            return;
        }
        let declared = declared(truth);
        let mut stopped: BTreeMap<&ChildId, bool> = BTreeMap::new();
        for start in truth.ledger.starts.values() {
            if let (Some(id), false) = (&start.id, start.stopped.is_empty()) {
                stopped.insert(id, true);
            }
        }
        for (version, start) in truth.ledger.starts.iter().filter(|(_, start)| start.is_wanted()) {
            let Some(id) = start.id.as_ref().filter(|id| stopped.contains_key(id)) else { continue };
            if is_held(truth, start) {
                verdict.check(declared.contains_key(id), start.by.0, id, || {
                    format!("start {version} was removed by a stop that cannot have observed it")
                });
            }
        }
    }
}
