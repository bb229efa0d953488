//! The state after convergence: invariants CONVERGED and PLACED of `simtests/README.md`.

use std::collections::BTreeSet;

use process_hub_core::id::{NodeId, Pid};
use process_hub_core::steering::NodeSteering;

use super::seen::{Census, Oracle, Seen, Verdict, kind};
use super::steering::misplacement_reason;
use super::truth::Truth;
use crate::base::HostId;

/// The first host's census, which those of all other hosts must equal.
fn reference_census(truth: &Truth) -> Option<(&HostId, &Census)> {
    truth.census.first_key_value()
}

/// CONVERGED: the surviving hosts have one view, and agree on owners, dormant starts and the operators' orders.
#[derive(Debug)]
pub(super) struct Agreement;

impl Oracle for Agreement {
    fn id(&self) -> &'static str {
        "CONVERGED"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) {
            return;
        }

        let Some((first, one)) = reference_census(truth) else { return };
        for (host, census) in &truth.census {
            verdict.count_check();

            // AGREE compares the lookups.
            let odd = census.rows.iter().zip(&one.rows).find(|(own, other)| own.2 != other.2);
            if let Some(((id, _, owners), _)) = odd {
                verdict.fails(
                    Some(*host),
                    Some(id),
                    format!("its owners {owners:?} differ from those on n{}", first + 1),
                );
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
            let view: BTreeSet<_> = truth.hosts[*host]
                .view
                .iter()
                .filter_map(|member| truth.host_of(member))
                .collect();
            if view != truth.survivors.iter().copied().collect() {
                verdict.fails(Some(*host), None, format!("its view is {:?}", truth.hosts[*host].view));
            }
        }
    }
}

/// PLACED: every declared child has one copy on each node that it is assigned to and none elsewhere.
#[derive(Debug)]
pub(super) struct Placed;

impl Oracle for Placed {
    fn id(&self) -> &'static str {
        "PLACED"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) {
            return;
        }

        let Some((first, census)) = reference_census(truth) else { return };
        for (id, row, owners) in &census.rows {
            let Some(spec) = &row.spec else { continue };
            let live: Vec<_> = truth.live(id).iter().filter(|key| truth.survivors.contains(&key.0)).collect();
            let version = super::ledger::version(spec);

            let places: Vec<_> = live.iter().map(|key| &truth.instances[*key]).collect();
            let runs_on = |node: &NodeId| places.iter().any(|place| place.pid.node == *node);
            let steering_of = |node: &NodeId| census.steering.nodes.get(node);
            // Two deviations from the assigned nodes (`owners`) are allowed: a cordoned owner gets no new copy, and a
            // draining node keeps the copies that no other node takes.
            let owed = owners.iter().filter(|owner| !runs_on(owner));
            let spares = owed.clone().all(|owner| steering_of(owner).is_some_and(|node| node.cordoned));

            let odd = || places.iter().filter(|place| !owners.contains(&place.pid.node));
            let empties = |node: &NodeSteering| node.draining || node.weight == 0;
            let stays =
                odd().all(|place| owed.clone().count() > 0 || steering_of(&place.pid.node).is_some_and(empties));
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
                let found = live
                    .iter()
                    .map(|key| (&truth.instances[*key].pid, truth.instances[*key].version));
                let found = found_text(found.collect());
                format!("start {version} belongs to {owners:?} and runs as {found}")
            });

            if let Some(text) = misplacement_reason(spec, &places, census, truth) {
                verdict.fails(Some(*first), Some(id), text);
            }
        }

        for (id, has, should) in &census.under_replicated {
            verdict.fails(Some(*first), Some(id), format!("it belongs to {has} nodes, and could to {should}"));
        }
    }
}

fn found_text(found: Vec<(&Pid, u64)>) -> String {
    if found.is_empty() {
        "nothing".to_owned()
    } else {
        format!("{found:?}")
    }
}
