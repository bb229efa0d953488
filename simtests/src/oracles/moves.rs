//! Placement of children: invariants GUIDED and OWNERS of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Request};
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::spec::Labels;
use process_hub_core::steering::{NodeSteering, Steer};

use super::ledger::version;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;

/// OWNERS: under consistent hashing, built-in or custom, a child's owners depend only on its id and the set of members.
/// Children that an operator has pinned to a node are exempt. The shards of a durable kind must instead be spread
/// evenly.
#[derive(Debug, Default)]
pub(super) struct DeterministicOwners {
    /// The children that are exempt from the check: those that an operator has moved, those that some node cannot
    /// run, and those that require labels.
    exempt_children: BTreeSet<ChildId>,
    unfit: super::unfit::Unfit,
    /// Whether all children are exempt from the check, because placement was influenced by a load balancer, a caller's
    /// choice of nodes, a cordon, a drain or a changed weight.
    are_all_exempt: bool,
    /// Whether a child may be pinned to a node, which overrides the spread of shards.
    has_pins: bool,
    owners: BTreeMap<(Vec<NodeId>, ChildId), Vec<NodeId>>,
    /// The generation of the settings under which `owners` was recorded.
    settings_generation: u32,
}

impl DeterministicOwners {
    fn note(&mut self, seen: &Seen<'_>) {
        match seen {
            Seen::Input { input: Input::Request { request, .. }, .. } => match request {
                Request::Steer { act: Steer::Migrate { id, .. }, .. } => {
                    self.exempt_children.insert(id.clone());
                    self.has_pins = true;
                }
                // 1 is the default weight, so setting it changes nothing.
                Request::Steer { act: Steer::Weight(1), .. } => {}
                Request::Steer { act: Steer::Cordon, .. } => {
                    self.are_all_exempt = true;
                    self.has_pins = true;
                }
                // The hub places any child around a node that lacks its kind.
                Request::OpenHub(_, options) if options.kinds.is_some() => {
                    self.are_all_exempt = true;
                    self.has_pins = true;
                }
                Request::Steer { act: Steer::Drain { .. } | Steer::Weight(_), .. } => self.are_all_exempt = true,
                Request::Start { children, options, .. } => {
                    self.are_all_exempt |= options.child_mapping.is_some();
                    self.has_pins |= options.child_mapping.is_some();
                    // Exempt the children that require labels: operators may change the nodes' labels, and with them
                    // these children's owners.
                    let asks = children.iter().filter(|spec| !spec.requires.is_empty());
                    self.exempt_children.extend(asks.map(|spec| spec.id.clone()));
                }
                _ => {}
            },
            Seen::Effect { effect: Effect::SampleLoad { .. }, .. } => {
                self.are_all_exempt = true;
                self.has_pins = true;
            }
            _ => {}
        }
    }

    /// Checks that no node runs more of a kind's 256 shards than 1.25 times its share, or than its share rounded up.
    fn judge_shards(&self, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Some((host, census)) = truth.census.first_key_value() else { return };
        let is_by_hash = !(truth.bounds.guided || truth.bounds.by_spec || self.has_pins || census.steering.paused);
        if !is_by_hash || census.wanted_copies != 1 {
            return;
        }

        let mut counts: BTreeMap<(&Labels, &NodeId), u32> = BTreeMap::new();
        for (id, row, _) in census.rows.iter().filter(|(id, ..)| id.as_str().contains(".shard.")) {
            let (Some(spec), Some(place)) = (&row.spec, row.placements.first()) else { continue };
            let nodes = &census.steering.nodes;
            let node = &place.pid.node;
            let weight = |it: &NodeSteering| {
                if it.labels.cover(&spec.requires) && !it.draining {
                    it.weight
                } else {
                    0
                }
            };

            let own = nodes.get(node).map_or(0, weight);
            let total = nodes.values().map(weight).sum::<u32>();
            let count = counts.entry((&spec.requires, node)).or_default();
            *count += 1;

            let fits = total == 0 || *count * total <= 320 * own || (*count - 1) * total < 256 * own;
            verdict.check(fits, *host, id, || format!("{node} runs {count} shards, with weight {own} of {total}"));
        }
    }
}

/// GUIDED: under `Guided` distribution, a child runs only on the nodes that its caller or an operator chose for it.
/// After convergence it runs on each of those nodes that is available.
#[derive(Debug, Default)]
pub(super) struct Guided {
    /// The nodes that the caller chose for each start, keyed by the start's version.
    chosen_nodes: BTreeMap<u64, Vec<NodeId>>,
    migrated: BTreeMap<ChildId, BTreeSet<NodeId>>,
}

impl Guided {
    /// Checks that each child has one copy per node that its caller chose, except for nodes that are absent or take no
    /// children. A node to which an operator moved the child may run one of those copies, but does not raise their
    /// number.
    fn check_copies(&self, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Some((first, census)) = truth.census.first_key_value() else { return };
        if !truth.bounds.guided || census.locked || truth.is_down_or_joining(*first) {
            return;
        }

        for (id, row, _) in &census.rows {
            let Some(spec) = &row.spec else { continue };
            let Some(mapped) = self.chosen_nodes.get(&version(spec)) else { continue };
            let nodes: BTreeSet<&NodeId> = mapped.iter().chain(self.migrated.get(id).into_iter().flatten()).collect();
            let takes = |node: &NodeId| {
                let steering = census.steering.nodes.get(node);
                steering.is_some_and(|node| {
                    !node.draining && !node.cordoned && node.weight > 0 && node.labels.cover(&spec.requires)
                })
            };

            let away = nodes.iter().filter(|node| !takes(node)).count();
            let should = census.wanted_copies.min(mapped.len().saturating_sub(away));
            let runs = truth.live(id).iter().filter(|key| truth.survivors.contains(&key.0)).count();
            verdict.check(runs >= should, *first, id, || {
                format!("{runs} copies run, and {should} could: it is mapped to {mapped:?}, and {away} of {nodes:?} are away")
            });
        }
    }
}

impl Oracle for Guided {
    fn id(&self) -> &'static str {
        "GUIDED"
    }

    fn wants(&self) -> u32 {
        kind::REQUEST | kind::CHILD_EFFECT | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Converged => self.check_copies(truth, verdict),
            Seen::Input { input: Input::Request { request, .. }, .. } => match request {
                Request::Steer { act: Steer::Migrate { id, to, .. }, .. } => {
                    self.migrated.entry(id.clone()).or_default().insert(to.clone());
                }
                Request::Start { children, options, .. } => {
                    let Some(mapping) = &options.child_mapping else { return };
                    let mapped = children
                        .iter()
                        .filter_map(|spec| Some((version(spec), mapping.get(&spec.id)?.clone())));
                    self.chosen_nodes.extend(mapped);
                }
                _ => {}
            },
            Seen::Effect { host, effect: Effect::Start { spec, pid, .. } } => {
                let Some(nodes) = self.chosen_nodes.get(&version(spec)) else { return };
                let migrated = self.migrated.get(&spec.id).is_some_and(|nodes| nodes.contains(&pid.node));
                verdict.check(nodes.contains(&pid.node) || migrated, host, &spec.id, || {
                    format!("{pid} is started, and it is mapped to {nodes:?}")
                });
            }
            _ => {}
        }
    }
}

impl Oracle for DeterministicOwners {
    fn id(&self) -> &'static str {
        "OWNERS"
    }

    fn wants(&self) -> u32 {
        kind::ROW | kind::REQUEST | kind::OTHER_INPUT | kind::CHILD_EVENT | kind::CHILD_EFFECT | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if matches!(seen, Seen::Converged) {
            return self.judge_shards(truth, verdict);
        }

        self.note(seen);
        if let Some(unfit) = self.unfit.see(seen, truth) {
            self.exempt_children.insert(unfit);
            self.has_pins = true;
        }

        if self.settings_generation != truth.settings_generation {
            self.owners.clear();
            self.settings_generation = truth.settings_generation;
        }

        let Seen::Row { host, id, lookup, owners } = *seen else { return };
        if self.are_all_exempt || self.exempt_children.contains(id) || truth.has_mixed_settings {
            return;
        }
        if truth.bounds.by_spec && lookup.is_none_or(|row| row.spec.is_none()) {
            verdict.check(owners.is_empty(), host, id, || format!("it is not declared and belongs to {owners:?}"));
            return;
        }

        let here = &truth.hosts[host];
        // Joining and leaving members are assigned no children. So the set of members determines a child's owners only
        // once all members are ready and agree on the membership (`settled_since`).
        if here.settled_since.is_none() || here.view.len() < 2 {
            return;
        }

        let mut names: Vec<_> = here.view.iter().map(|member| member.node.clone()).collect();
        names.sort_unstable();
        match self.owners.get(&(names.clone(), id.clone())) {
            Some(known) => {
                let same = known == owners;
                verdict.check(same, host, id, || format!("the owners among {names:?} are {owners:?}, were {known:?}"));
            }
            None => {
                // One node more or less moves a child only to or from that node. A custom strategy need not do so.
                for node in truth
                    .names
                    .iter()
                    .filter(|_| !truth.bounds.by_spec && !id.as_str().contains(".shard."))
                {
                    let mut others = names.clone();
                    match others.binary_search(node) {
                        Ok(at) => drop(others.remove(at)),
                        Err(at) => others.insert(at, node.clone()),
                    }

                    let Some(known) = self.owners.get(&(others, id.clone())) else { continue };
                    let firsts = [known.first(), owners.first()];
                    let is_minimal = firsts[0] == firsts[1] || firsts.contains(&Some(node));
                    verdict.check(is_minimal, host, id, || format!("{node} moves the child between {firsts:?}"));
                }
                self.owners.insert((names, id.clone()), owners.to_vec());
            }
        }
    }
}
