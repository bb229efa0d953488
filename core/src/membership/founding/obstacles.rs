//! A node that was rejected, or could not look a name up, must not found a second cluster.

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::config::NodeConfig;
use crate::driver::{DialFailure, LinkEvent, SearchEvent};
use crate::id::Addr;
use crate::membership::peers::readiness::NotReady;
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// How long a rejected handshake keeps this node from founding a cluster, unless the rejection is repeated. This is
/// longer than a dial's timeout plus back-off, so that one lost dial does not let the node found a cluster.
const REJECTION_TTL: Duration = Duration::from_secs(20);

/// The most addresses for which a rejected handshake is remembered. The limit is harmless, since one rejection is
/// enough to keep the node from founding a cluster.
const MAX_REJECTIONS: usize = 64;

/// The reasons to doubt that the node is the first of its cluster.
#[derive(Debug)]
pub(crate) struct Obstacles {
    /// The join addresses, except this node's own.
    seeds: BTreeSet<Addr>,
    /// The join addresses whose host names are not resolved, each with the reason.
    unresolved_seeds: SmallMap<Addr, NotReady>,
    /// The addresses of the processes with which a handshake has failed, each with the time at which that failure
    /// expires.
    rejections: SmallMap<Addr, Time>,
}

impl Obstacles {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        let seeds = config.join.iter().filter(|addr| **addr != config.advertise).cloned().collect();
        Self { seeds, unresolved_seeds: SmallMap::new(), rejections: SmallMap::new() }
    }

    /// Applies the driver's report about the search. `is_up` returns whether a member is up at an address; failures at
    /// such an address are ignored.
    pub(crate) fn apply_search_report(&mut self, now: Time, event: &SearchEvent, is_up: impl Fn(&Addr) -> bool) {
        let counts = |seed: &Addr| self.seeds.contains(seed) && !is_up(seed);
        match event {
            SearchEvent::LookingUp { seed } if counts(seed) => {
                self.unresolved_seeds.entry(seed.clone()).or_insert(NotReady::LookingUp);
            }
            SearchEvent::LookUpFailed { seed } if counts(seed) => {
                self.unresolved_seeds.insert(seed.clone(), NotReady::LookUpFailed);
            }
            SearchEvent::Resolved { seed } => {
                self.unresolved_seeds.remove(seed);
            }
            SearchEvent::Rejected { seed, at } if self.seeds.contains(seed) && !is_up(at) => {
                self.record_rejection(now, at)
            }
            // Any stranger can cause this event, so it counts only if the node has no other way to find its cluster.
            SearchEvent::RejectedIncoming { from } if self.seeds.is_empty() => self.record_rejection(now, from),
            _ => {}
        }
    }

    /// Applies the outcome of a dial, or a link that a peer has opened.
    pub(crate) fn apply_link_event(&mut self, now: Time, event: &LinkEvent, is_up: impl Fn(&Addr) -> bool) {
        match event {
            LinkEvent::Up { addr, dialled, .. } => {
                for addr in dialled.iter().chain([addr]) {
                    self.unresolved_seeds.remove(addr);
                    self.rejections.remove(addr);
                }
            }
            LinkEvent::Failed { addr, reason, .. } => match reason {
                DialFailure::Rejected if self.seeds.contains(addr) && !is_up(addr) => self.record_rejection(now, addr),
                // The rejecting process has ended, or accepts this node now.
                DialFailure::Refused | DialFailure::Duplicate | DialFailure::Myself => {
                    self.rejections.remove(addr);
                }
                DialFailure::Rejected | DialFailure::Unreachable => {}
            },
            _ => {}
        }
    }

    fn record_rejection(&mut self, now: Time, addr: &Addr) {
        if self.rejections.len() >= MAX_REJECTIONS {
            self.rejections.pop_last();
        }
        self.rejections.insert(addr.clone(), now + REJECTION_TTL);
    }

    /// Drops the rejections that were not repeated in time.
    pub(crate) fn expire(&mut self, now: Time) {
        self.rejections.retain(|_, until| *until > now);
    }

    /// When the next rejection expires.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.rejections.values().copied().min()
    }

    /// The strongest reason not to found a cluster, and the address that it concerns.
    pub(crate) fn strongest(&self) -> Option<(NotReady, &Addr)> {
        let rejected = self.rejections.keys().next().map(|addr| (NotReady::Rejected, addr));
        let unresolved = self.unresolved_seeds.iter().map(|(addr, why)| (*why, addr));
        rejected.or_else(|| unresolved.min_by_key(|(why, _)| *why != NotReady::LookUpFailed))
    }
}
