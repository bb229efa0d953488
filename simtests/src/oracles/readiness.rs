//! Checks that a node is ready only after it has joined: invariant READY of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{DialFailure, Effect, Input, LinkEvent, SearchEvent};
use process_hub_core::id::Addr;
use process_hub_core::status::Phase;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::names::address;
use crate::base::{HostId, SECOND};

/// For how long after a peer rejects it a node must not become ready as a cluster of its own. The core waits 20 s, but
/// by its own clock, which may run fast.
const WAIT_AFTER_REJECTION: u64 = 19 * SECOND;

/// READY: a node that is rejected by a peer, cannot resolve a peer's address, or is cut off from a member that it has
/// met, does not found a new cluster, and so starts nothing.
/// A node's first start is exempt: the simulator sets `first_start`, which founds a cluster on purpose.
#[derive(Debug, Default)]
pub(super) struct NoEarlyFounding {
    /// For each joining host: the addresses at which its cluster may still exist, each with the reason why it was not
    /// reached and the time at which that reason expires.
    joining: BTreeMap<HostId, BTreeMap<(Addr, JoinObstacle), u64>>,
    /// The restarted hosts that have not been ready yet.
    restarted: BTreeSet<HostId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JoinObstacle {
    Rejected,
    Unresolved,
}

impl Oracle for NoEarlyFounding {
    fn id(&self) -> &'static str {
        "READY"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::OTHER_INPUT | kind::VIEW | kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } if truth.hosts[host].incarnation > 1 => {
                self.restarted.insert(host);
                drop(self.joining.insert(host, BTreeMap::new()))
            }
            Seen::Input { host, input: Input::Link(event) } => {
                let Some(obstacles) = self.joining.get_mut(&host) else { return };
                match event {
                    LinkEvent::Failed { addr, reason: DialFailure::Rejected, .. } => {
                        verdict.count_check();
                        obstacles.insert((addr.clone(), JoinObstacle::Rejected), truth.now + WAIT_AFTER_REJECTION);
                    }
                    LinkEvent::Failed { reason: DialFailure::Unreachable, .. } => {}
                    LinkEvent::Failed { addr, .. } => drop(obstacles.remove(&(addr.clone(), JoinObstacle::Rejected))),
                    // A node that has a link to a peer may join through that peer, so stop tracking it.
                    LinkEvent::Up { .. } => drop(self.joining.remove(&host)),
                    _ => {}
                }
            }
            Seen::Input { host, input: Input::Search(event) } => {
                let Some(obstacles) = self.joining.get_mut(&host) else { return };
                match event {
                    SearchEvent::LookingUp { seed } if *seed != address(host) => {
                        verdict.count_check();
                        obstacles.insert((seed.clone(), JoinObstacle::Unresolved), u64::MAX);
                    }
                    SearchEvent::Resolved { seed } => drop(obstacles.remove(&(seed.clone(), JoinObstacle::Unresolved))),
                    _ => {}
                }
            }
            Seen::View { host, phase: Phase::Ready, view, .. } => {
                // With leases, a lone founder stays locked.
                if self.restarted.remove(&host) && view.len() == 1 && truth.bounds.lease == 0 {
                    verdict.count_check();
                    let mut met = truth.hosts[host]
                        .met_while_joining
                        .iter()
                        .filter_map(|member| truth.host_of(member));
                    let serves = |other: HostId| truth.hosts[other].phase == Some(Phase::Ready);
                    if let Some(lost) = met.find(|other| serves(*other) && truth.is_cut(*other, host)) {
                        let text = format!("it begins alone, although it has met {}", truth.names[lost]);
                        verdict.fails(Some(host), None, text);
                    }
                }

                let mut obstacles = self.joining.remove(&host).into_iter().flatten();
                if let Some(((addr, why), _)) = obstacles.find(|(_, until)| *until > truth.now) {
                    verdict.fails(
                        Some(host),
                        None,
                        format!("it begins alone, although its cluster may be at {addr} ({why:?})"),
                    );
                }
            }
            Seen::Effect { host, effect: Effect::Start { spec, .. } } if truth.is_down_or_joining(host) => {
                verdict.fails(Some(host), Some(&spec.id), "it is started by a node that has not joined");
            }
            _ => {}
        }
    }
}
