//! Where children go: S14 and S20.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Request};
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::steering::Steer;

use super::ledger::version;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Key, Truth};
use crate::base::HostId;

/// S14: under ColdSwap a copy is started only after the former one has ended, as long as the node of the former one
/// is in the view: with several copies, only where fewer than all of them live elsewhere. Copies of a declaration that is
/// being stopped do not count for the next one.
#[derive(Debug)]
pub(super) struct ColdOrder;

/// Whether a host has to reckon with a copy on another one: the two have each other in their views, and it is none from the time
/// when they were apart, of which the host may act on older news for a while.
pub(super) fn mutual(truth: &Truth, one: HostId, copy: Key) -> bool {
    let other = copy.0;
    let sees = |from: HostId, to: HostId| {
        let member = truth.hosts[to].member.as_ref();
        member.is_some_and(|member| truth.hosts[from].view.contains(member))
    };
    // Whoever took part before it met the other may start at once what was its own all along: the other has its copy
    // from the time when they were apart, and the two are S3's. So it is until both have agreed on the view.
    let asked = truth.instances.get(&copy).map_or(0, |instance| instance.asked);
    let of_then = |time: u64| {
        time > 0 && truth.now - time <= truth.overlap() && asked <= time + truth.bounds.barrier + truth.bounds.delay
    };
    let (here, there) = (&truth.hosts[one], &truth.hosts[other]);
    let apart = [here.lost[other], there.lost[one], here.met[other]].into_iter().any(of_then);
    sees(one, other) && sees(other, one) && !apart
}

impl Oracle for ColdOrder {
    fn id(&self) -> &'static str {
        "S14"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Effect { host, effect: Effect::Start { spec, pid, .. } } = *seen else { return };
        if !truth.bounds.cold {
            return;
        }
        let others = || truth.live(&spec.id).iter().filter(|key| key.0 != host);
        let counts = |key: &&Key| {
            mutual(truth, host, **key) && !truth.ledger.stop_under_way(version(spec), truth.instances[*key].version)
        };
        // Where others are left out it is not known whether this one had to wait.
        if truth.hosts[host].view.len() > 1 && others().all(|key| counts(&key)) {
            verdict.checked();
        }
        if let Some(key) = others().filter(counts).nth(truth.copies(host) - 1) {
            let source = &truth.instances[key];
            let text = format!("{pid} is started while {} lives on a member of the view", source.pid);
            verdict.fails(Some(host), Some(&spec.id), text);
        }
    }
}

/// S20: by consistent hashing, or by a strategy of one's own that does so, the owners of a child are a function of the set
/// of members and the child's id, and of nothing else. Children that were given to nodes are not placed by it.
#[derive(Debug, Default)]
pub(super) struct PureOwner {
    /// Children that somebody gave to a node, where the assignment decides from then on, and those that ask for labels.
    given: BTreeSet<ChildId>,
    /// All may be given to nodes: by a load balancer, by their callers, or to spare or empty a node; or else owners are a
    /// matter of the members' weights, too, since an operator has changed one.
    all_given: bool,
    owners: BTreeMap<(Vec<NodeId>, ChildId), Vec<NodeId>>,
    /// The settings by which these are the owners.
    settings: u32,
}

impl PureOwner {
    fn note(&mut self, seen: &Seen<'_>) {
        match seen {
            Seen::Input { input: Input::Request { request, .. }, .. } => match request {
                Request::Steer { act: Steer::Migrate { id, .. } | Steer::Unreadable { id, .. }, .. } => {
                    self.given.insert(id.clone());
                }
                // All weigh 1 until somebody says another weight.
                Request::Steer { act: Steer::Weight(1), .. } => {}
                Request::Steer { act: Steer::Cordon | Steer::Drain { .. } | Steer::Weight(_), .. } => {
                    self.all_given = true
                }
                Request::Start { children, options, .. } => {
                    self.all_given |= options.child_mapping.is_some();
                    // Operators may change what nodes have.
                    let asks = children.iter().filter(|spec| !spec.requires.is_empty());
                    self.given.extend(asks.map(|spec| spec.id.clone()));
                }
                _ => {}
            },
            Seen::Effect { effect: Effect::SampleLoad { .. }, .. } => self.all_given = true,
            _ => {}
        }
    }
}

/// S19: under Guided a child never runs off the nodes that it was mapped to, by the caller of its start or later by an
/// operator; and at rest it runs on all of these that are there.
#[derive(Debug, Default)]
pub(super) struct Guided {
    /// By the version of a start.
    mapped: BTreeMap<u64, Vec<NodeId>>,
    migrated: BTreeMap<ChildId, BTreeSet<NodeId>>,
}

impl Guided {
    /// Whether each child has as many copies as callers have named nodes, but for those that are away or take none. Where an operator has
    /// moved one, it is mapped to as many of those nodes and of the ones that it was moved to.
    fn rests(&self, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Some((first, census)) = truth.census.first_key_value() else { return };
        if !truth.bounds.guided || census.locked || truth.joins(*first) {
            return;
        }
        for (id, row, _) in &census.rows {
            let Some(spec) = &row.spec else { continue };
            let Some(mapped) = self.mapped.get(&version(spec)) else { continue };
            let nodes: BTreeSet<&NodeId> = mapped.iter().chain(self.migrated.get(id).into_iter().flatten()).collect();
            let takes = |node: &NodeId| {
                let said = census.steering.nodes.get(node);
                said.is_some_and(|node| {
                    !node.draining && !node.cordoned && node.weight > 0 && node.labels.cover(&spec.requires)
                })
            };
            let away = nodes.iter().filter(|node| !takes(node)).count();
            let should = census.copies.min(mapped.len().saturating_sub(away));
            let runs = truth.live(id).iter().filter(|key| truth.core.contains(&key.0)).count();
            verdict.check(runs >= should, *first, id, || {
                format!("{runs} copies run, and {should} could: it is mapped to {mapped:?}, and {away} of {nodes:?} are away")
            });
        }
    }
}

impl Oracle for Guided {
    fn id(&self) -> &'static str {
        "S19"
    }

    fn wants(&self) -> u32 {
        kind::REQUEST | kind::CHILD_EFFECT | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Converged => self.rests(truth, verdict),
            Seen::Input { input: Input::Request { request, .. }, .. } => match request {
                Request::Steer { act: Steer::Migrate { id, to, .. }, .. } => {
                    self.migrated.entry(id.clone()).or_default().insert(to.clone());
                }
                Request::Start { children, options, .. } => {
                    let Some(mapping) = &options.child_mapping else { return };
                    let mapped =
                        children.iter().filter_map(|spec| Some((version(spec), mapping.get(&spec.id)?.clone())));
                    self.mapped.extend(mapped);
                }
                _ => {}
            },
            Seen::Effect { host, effect: Effect::Start { spec, pid, .. } } => {
                let Some(nodes) = self.mapped.get(&version(spec)) else { return };
                let migrated = self.migrated.get(&spec.id).is_some_and(|nodes| nodes.contains(&pid.node));
                verdict.check(nodes.contains(&pid.node) || migrated, host, &spec.id, || {
                    format!("{pid} is started, and it is mapped to {nodes:?}")
                });
            }
            _ => {}
        }
    }
}

impl Oracle for PureOwner {
    fn id(&self) -> &'static str {
        "S20"
    }

    fn wants(&self) -> u32 {
        kind::ROW | kind::REQUEST | kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        self.note(seen);
        if self.settings != truth.settings {
            self.owners.clear();
            self.settings = truth.settings;
        }
        let Seen::Row { host, id, lookup, owners } = *seen else { return };
        if self.all_given || self.given.contains(id) || truth.mixed {
            return;
        }
        if truth.bounds.by_recipe && lookup.is_none_or(|row| row.spec.is_none()) {
            verdict.check(owners.is_empty(), host, id, || format!("it is not declared and belongs to {owners:?}"));
            return;
        }
        let here = &truth.hosts[host];
        // Members that are still joining or already leaving own nothing, which is not a matter of the set alone.
        if here.settled.is_none() || here.view.len() < 2 {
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
                self.owners.insert((names, id.clone()), owners.to_vec());
            }
        }
    }
}
