//! Limits on the number of copies: invariants S2, S3 and S12 of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, NodeId, RequestId};
use process_hub_core::steering::Steer;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{HostTruth, Instance, Key, Truth};
use crate::base::{HostId, micros};

/// The instances of a child that serve.
fn serving<'a>(truth: &'a Truth, id: &ChildId) -> Vec<(Key, &'a Instance)> {
    let known = truth.live(id).iter().filter_map(|key| Some((*key, truth.instances.get(key)?)));
    known.filter(|(_, instance)| instance.serves()).collect()
}

/// The time since which two instances have coexisted in one settled component: a group of connected nodes that share a
/// view and are not disturbed by faults.
fn together(truth: &Truth, one: &(Key, &Instance), other: &(Key, &Instance)) -> Option<u64> {
    let settled = truth.settled_together(one.0.0, other.0.0)?;
    // If the old copy serves until the new one is up, a slow start does not count as overlap.
    let there = |copy: &Instance| copy.up.filter(|_| truth.bounds.overlaps).unwrap_or(copy.asked);
    // A standby may wait for a fence. Once it serves, that wait still does not count against the copy that it replaces.
    let waited =
        [one, other].into_iter().filter(|(_, copy)| copy.standby).map(|(_, copy)| copy.up.unwrap_or(truth.now));
    let on_purpose_until = if truth.bounds.overlaps { Some(truth.now) } else { waited.max() };
    let fenced = on_purpose_until.map_or(0, |until| fence_ends(truth, one.0.0).min(until));
    Some(settled.max(there(one.1)).max(there(other.1)).max(fenced))
}

/// The time until which the leases of a lost or restarted node may keep the view of `host` incomplete (rule V2 in
/// `docs/placement.md`). No home can end a copy, or go on with its move, before then.
fn fence_ends(truth: &Truth, host: HostId) -> u64 {
    let in_view = |other: &&HostTruth| other.member.as_ref().is_some_and(|it| truth.hosts[host].view.contains(it));
    let last = truth.hosts.iter().filter(in_view).map(|other| other.shrank.max(other.restarted)).max();
    last.filter(|last| *last > 0).map_or(0, |last| last + truth.bounds.fence)
}

/// S2: no surplus copy comes up among nodes that have been connected and agreed on the membership for longer than the
/// `overlap` time limit. If a child is started again while it is still being stopped, its old copies do not count; S3
/// limits how long they last.
#[derive(Debug, Default)]
pub(super) struct SettledSingleton {
    migrations: BTreeMap<(HostId, RequestId), Migration>,
}

/// A recent `migrate` request under autonomous migration.
#[derive(Debug)]
struct Migration {
    child: ChildId,
    to: NodeId,
    asked: u64,
    deadline: u64,
}

impl SettledSingleton {
    fn note_migration(&mut self, seen: &Seen<'_>, now: u64) {
        match *seen {
            Seen::Input { host, input: Input::Request { id, request } } => {
                let Request::Steer { act: Steer::Migrate { id: child, to, timeout }, .. } = request else { return };
                let (child, to, deadline) = (child.clone(), to.clone(), now.saturating_add(micros(*timeout)));
                self.migrations.insert((host, *id), Migration { child, to, asked: now, deadline });
            }
            // A request that is refused at once has written no pin.
            Seen::Effect { host, effect: Effect::Reply { id, reply: Reply::Steered(Err(_)) } } => {
                self.migrations.retain(|key, migration| *key != (host, *id) || migration.asked < now);
            }
            _ => {}
        }
    }
}

impl Oracle for SettledSingleton {
    fn id(&self) -> &'static str {
        "S2"
    }

    fn wants(&self) -> u32 {
        kind::SERVING | kind::REQUEST | kind::REPLY
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if truth.bounds.autonomous {
            self.note_migration(seen, truth.now);
        }
        let Seen::Serving { host, sequence } = *seen else { return };
        let Some(instance) = truth.instance(host, sequence) else { return };
        let long = |since: u64| truth.now.saturating_sub(since) > truth.overlap();
        if !truth.hosts[host].settled.is_some_and(long) {
            return;
        }
        let others = serving(truth, &instance.id);
        let beside =
            others.iter().filter(|(key, _)| key.0 != host && truth.settled_together(host, key.0).is_some_and(long));
        let mut beside = beside.filter(|(_, other)| !truth.ledger.stop_under_way(instance.version, other.version));
        // Allow twice as many copies under hot swap without handover and under autonomous migration, where a copy and
        // its predecessor briefly both serve. Invariant S3 limits for how long.
        let most = truth.copies(host) * (1 + usize::from(truth.bounds.overlaps));
        // An autonomous node acts on the first pin that it sees, so each further concurrent `migrate` may add a copy.
        self.migrations.retain(|_, migration| !long(migration.deadline));
        let recent = self.migrations.values().filter(|migration| migration.child == instance.id);
        let rivals = recent.map(|migration| &migration.to).collect::<BTreeSet<_>>().len().saturating_sub(1);
        let other = beside.nth(most + rivals - 1);
        verdict.check(other.is_none(), host, &instance.id, || {
            let pid = other.map(|(_, other)| other.pid.to_string()).unwrap_or_default();
            format!("{} serves beside {pid} in a long settled component", instance.pid)
        });
    }
}

/// Returns an entry for each instance that coexists with other copies on nodes that are connected and agree on the
/// membership. The entry holds how long there have been too many copies, the instance, and the copy that exceeded the
/// limit, if any.
fn surplus<'a>(truth: &'a Truth, copies: &'a [(Key, &'a Instance)]) -> Vec<(u64, &'a Instance, Option<&'a Instance>)> {
    let mut found = Vec::new();
    for one in copies {
        let others = copies.iter().filter(|other| other.0 != one.0);
        let mut beside: Vec<_> =
            others.filter_map(|other| Some((together(truth, one, other)?, &other.0, other.1))).collect();
        beside.sort_unstable_by_key(|(since, key, _)| (*since, **key));
        // `beside` is sorted oldest first. Its first entries are within the allowed number of copies, and the next
        // entry is the first surplus copy.
        match beside.get(truth.copies(one.0.0) - 1) {
            Some((since, _, other)) => found.push((truth.now - since, one.1, Some(*other))),
            None if !beside.is_empty() => found.push((0, one.1, None)),
            None => {}
        }
    }
    found
}

/// S3: on nodes that are connected and agree on the membership, surplus copies last no longer than the `overlap` time
/// limit.
#[derive(Debug, Default)]
pub(super) struct DuplicateWindow {
    twice: BTreeSet<ChildId>,
}

impl Oracle for DuplicateWindow {
    fn id(&self) -> &'static str {
        "S3"
    }

    fn wants(&self) -> u32 {
        kind::SERVING | kind::PROBE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Serving { host, sequence } => {
                let Some(instance) = truth.instance(host, sequence) else { return };
                if serving(truth, &instance.id).len() > 1 {
                    self.twice.insert(instance.id.clone());
                }
            }
            Seen::Probe => self.twice.retain(|id| {
                let copies = serving(truth, id);
                let mut still = copies.len() > 1;
                for (lasts, one, other) in surplus(truth, &copies) {
                    verdict.checked();
                    if let Some(other) = other.filter(|_| lasts > truth.overlap() && still) {
                        still = false;
                        let text = format!("{} and {} both serve for {lasts} us", one.pid, other.pid);
                        verdict.fails(None, Some(id), text);
                    }
                }
                still
            }),
            _ => {}
        }
    }
}

/// S12: once nodes have been connected and agreed on the membership for longer than the `overlap` time limit, a child
/// has no more instances on them, in any state, than its allowed number of copies. A registry never places two copies
/// on one node. Except under cold swap, a copy counts only once it is up, since the hub does not control how long a
/// start takes.
#[derive(Debug, Default)]
pub(super) struct Copies {
    suspects: BTreeSet<ChildId>,
}

impl Oracle for Copies {
    fn id(&self) -> &'static str {
        "S12"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::PROBE | kind::ROW
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Effect { effect: Effect::Start { spec, .. }, .. } if truth.live(&spec.id).len() > 1 => {
                self.suspects.insert(spec.id.clone());
            }
            Seen::Row { host, id, lookup: Some(row), .. } if row.placements.len() > 1 => {
                let nodes: BTreeSet<_> = row.placements.iter().map(|placement| &placement.pid.node).collect();
                let distinct = nodes.len() == row.placements.len();
                verdict.check(distinct, host, id, || format!("two placements on one node: {:?}", row.placements));
            }
            Seen::Probe => self.suspects.retain(|id| {
                let live = truth.live(id).iter().map(|key| (*key, &truth.instances[key]));
                let live: Vec<_> = live.filter(|(_, copy)| truth.bounds.cold || copy.known_up).collect();
                let mut still = live.len() > 1;
                // Add the stop timeout, because a surplus copy that was ordered to stop may take that long to end.
                let bound = truth.overlap() + truth.bounds.stop;
                for (lasts, one, other) in surplus(truth, &live) {
                    verdict.checked();
                    if let Some(other) = other.filter(|_| lasts > bound && still) {
                        still = false;
                        verdict.fails(None, Some(id), format!("{} and {} both live", one.pid, other.pid));
                    }
                }
                still
            }),
            _ => {}
        }
    }
}
