//! Ready means joined: invariant READY of `simtests/README.md`.

use std::collections::BTreeMap;

use process_hub_core::driver::{Effect, Input, LinkEvent, SearchEvent};
use process_hub_core::id::Addr;
use process_hub_core::{DialFailure, Phase};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::names::address;
use crate::base::{HostId, SECOND};

/// How long a rejection must hold a node back, unless it is repeated. The core allows 20 s by its own clock.
const REJECTION: u64 = 19 * SECOND;

/// READY: a node that a peer rejects, or that cannot look a peer up, does not begin a cluster of its own, and so starts
/// nothing. A node's first start is exempt: the simulator declares it with `first_start`, which founds one on purpose.
#[derive(Debug, Default)]
pub(super) struct Joined {
    /// For each joining host, the addresses behind which its cluster may be, why, and until when.
    joining: BTreeMap<HostId, BTreeMap<(Addr, Doubt), u64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    Rejected,
    Unresolved,
}

impl Oracle for Joined {
    fn id(&self) -> &'static str {
        "READY"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::OTHER_INPUT | kind::VIEW | kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } if truth.hosts[host].lives > 1 => {
                drop(self.joining.insert(host, BTreeMap::new()))
            }
            Seen::Input { host, input: Input::Link(event) } => {
                let Some(doubts) = self.joining.get_mut(&host) else { return };
                match event {
                    LinkEvent::Failed { addr, reason: DialFailure::Rejected, .. } => {
                        verdict.checked();
                        doubts.insert((addr.clone(), Doubt::Rejected), truth.now + REJECTION);
                    }
                    LinkEvent::Failed { reason: DialFailure::Unreachable, .. } => {}
                    LinkEvent::Failed { addr, .. } => drop(doubts.remove(&(addr.clone(), Doubt::Rejected))),
                    // A node that has met a peer may join through that one.
                    LinkEvent::Up { .. } => drop(self.joining.remove(&host)),
                    _ => {}
                }
            }
            Seen::Input { host, input: Input::Search(event) } => {
                let Some(doubts) = self.joining.get_mut(&host) else { return };
                match event {
                    SearchEvent::LookingUp { seed } if *seed != address(host) => {
                        verdict.checked();
                        doubts.insert((seed.clone(), Doubt::Unresolved), u64::MAX);
                    }
                    SearchEvent::Resolved { seed } => drop(doubts.remove(&(seed.clone(), Doubt::Unresolved))),
                    _ => {}
                }
            }
            Seen::View { host, phase: Phase::Ready, .. } => {
                let mut doubts = self.joining.remove(&host).into_iter().flatten();
                if let Some(((addr, why), _)) = doubts.find(|(_, until)| *until > truth.now) {
                    verdict.fails(
                        Some(host),
                        None,
                        format!("it begins alone, although its cluster may be at {addr} ({why:?})"),
                    );
                }
            }
            Seen::Effect { host, effect: Effect::Start { spec, .. } } if truth.joins(host) => {
                verdict.fails(Some(host), Some(&spec.id), "it is started by a node that has not joined");
            }
            _ => {}
        }
    }
}
