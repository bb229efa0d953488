//! Checks that connected nodes that form a quorum do not keep refusing to serve: invariant LOCK of
//! `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::Phase;
use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::steering::Steer;

use super::bounds::BACK_OFF;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;
use crate::base::names::node_name;

/// Invariant LOCK: connected nodes that form a quorum must serve within a time limit, if they still have their quorum
/// state in memory or on disk. A node counts towards the cluster size from its first start until an operator removes it
/// with `forget` or resets the size.
///
/// When in doubt, the oracle assumes the larger quorum: it applies an operator's `forget` or size reset only if all
/// nodes could learn of it.
#[derive(Debug, Default)]
pub(super) struct MajorityServes {
    names: BTreeSet<HostId>,
    /// The largest cluster size that an operator has set and that some node may still use.
    size: usize,
    /// The hosts that have served, and have kept their quorum state since.
    remember: BTreeSet<HostId>,
    /// The hosts whose current or last incarnation has served.
    served: BTreeSet<HostId>,
    /// The hosts that an operator has asked the cluster to forget. Members need not count them towards a quorum.
    forgotten: BTreeSet<HostId>,
    forgets: BTreeMap<(HostId, RequestId), HostId>,
    /// The hosts that were asked to leave in their current incarnation.
    leaving: BTreeSet<HostId>,
    /// When an operator last removed a node with `forget`, or reset the cluster size.
    changed: u64,
}

/// Whether all running nodes are in the host's view and connected to it.
fn reaches_all(host: HostId, truth: &Truth) -> bool {
    let up = truth.hosts.iter().filter(|other| other.member.is_some()).count();
    truth.hosts[host].settled.is_some() && truth.hosts[host].view.len() == up && truth.troubled_until <= truth.now
}

impl MajorityServes {
    fn needed(&self, truth: &Truth) -> usize {
        let names = self.names.len().max(self.size);
        if truth.bounds.majority { truth.bounds.quorum.max(names / 2 + 1) } else { truth.bounds.quorum }
    }

    /// The running nodes that `host` can reach, and the time of the last disturbance. `None` unless these nodes all
    /// have links to each other, and no links to any other node.
    fn part_of(host: HostId, truth: &Truth) -> Option<(Vec<HostId>, u64)> {
        let up = || (0..truth.hosts.len()).filter(|other| truth.hosts[*other].member.is_some());
        let part: Vec<HostId> = up().filter(|other| !truth.is_cut(host, *other)).collect();
        let is_closed = |one: &HostId| {
            let is_apart = |other| !part.contains(&other);
            up().all(|other| {
                truth.is_cut(*one, other) == is_apart(other) && truth.is_cut(other, *one) == is_apart(other)
            })
        };
        let since = truth.hosts.iter().map(|host| host.disturbed).max()?.max(truth.troubled_until);
        part.iter().all(|one| is_closed(one) && !truth.hosts[*one].stalled).then_some((part, since))
    }

    fn judge(&self, host: HostId, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Some((part, since)) = Self::part_of(host, truth) else { return };
        let counts = |one: &HostId| {
            let stays = !self.leaving.contains(one) && truth.hosts[*one].phase != Some(Phase::Leaving);
            stays && self.remember.contains(one) && self.names.contains(one) && !self.forgotten.contains(one)
        };
        let (there, needed) = (part.iter().filter(|one| counts(one)).count(), self.needed(truth));
        if there < needed || !counts(&host) {
            return;
        }
        verdict.checked();
        let lasts = truth.now.saturating_sub(since.max(self.changed));
        // A joining node may back off, but only while the others are a quorum without it.
        let is_in = |one: HostId, phase| truth.hosts[one].phase == Some(phase);
        let ready = part.iter().filter(|one| is_in(**one, Phase::Ready)).count();
        let may_back_off = is_in(host, Phase::Joining) && ready >= truth.bounds.quorum;
        if lasts > truth.bounds.unlocks + u64::from(may_back_off) * BACK_OFF * truth.bounds.fence {
            let text = format!("it is locked, and {there} nodes that count have been together for {lasts} us");
            verdict.fails(Some(host), None, format!("{text}; {needed} are needed"));
        }
    }

    fn asked(&mut self, host: HostId, id: RequestId, request: &Request, truth: &Truth) {
        match request {
            Request::Leave { .. } | Request::LeaveHub { .. } | Request::TryLeave { .. } => {
                self.leaving.insert(host);
            }
            Request::ResetClusterSize { size, .. } => {
                (self.size, self.changed) = (self.size.max(*size as usize), truth.now);
                if reaches_all(host, truth) {
                    self.size = *size as usize;
                    self.names.retain(|name| truth.hosts[*name].member.is_some());
                }
                // Absent nodes miss the reset, so the quorum state on their disks no longer counts.
                self.served.retain(|other| truth.hosts[*other].member.is_some());
            }
            Request::Steer { act: Steer::Forget { node }, .. } => {
                let Some(name) = (0..truth.hosts.len()).find(|other| node_name(*other) == *node) else { return };
                self.forgotten.insert(name);
                self.served.remove(&name);
                if reaches_all(host, truth) {
                    self.forgets.insert((host, id), name);
                }
            }
            _ => {}
        }
    }
}

impl Oracle for MajorityServes {
    fn id(&self) -> &'static str {
        "LOCK"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::REQUEST | kind::REPLY | kind::PROBE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } => {
                self.names.insert(host);
                self.remember.remove(&host);
                self.leaving.remove(&host);
            }
            // The disk holds the last incarnation's quorum state only if that incarnation has served.
            Seen::Recalled { host, all } => {
                let has_served = self.served.remove(&host);
                self.remember.extend((has_served && all).then_some(host));
            }
            Seen::Input { host, input: Input::Request { id, request } } => self.asked(host, *id, request, truth),
            Seen::Effect { host, effect: Effect::Reply { id, reply: Reply::Steered(outcome) } } => {
                if let Some(name) = self.forgets.remove(&(host, *id)).filter(|_| outcome.is_ok()) {
                    self.names.remove(&name);
                    self.changed = truth.now;
                }
            }
            Seen::Probe if truth.bounds.quorum == 0 || truth.mixed => {
                // There is no fixed quorum, or the settings are changing. Forget which hosts have served: votes that a
                // node cast under earlier settings do not count under new ones.
                (self.remember, self.served) = Default::default();
            }
            Seen::Probe => {
                for (host, here) in (0..).zip(&truth.hosts).filter(|(_, here)| here.member.is_some()) {
                    if here.locked {
                        self.judge(host, truth, verdict);
                    } else if here.phase == Some(Phase::Ready) {
                        self.remember.insert(host);
                        self.served.insert(host);
                    }
                }
            }
            _ => {}
        }
    }
}
