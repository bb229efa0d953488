//! Builds the requests that chains and hazards place at exact times.

use process_hub_core::config::Distribution;

use super::Plan;
use crate::base::{HostId, SECOND};
use crate::world::act::{Act, Declared, Restarts};

const TIMEOUT: u64 = 5 * SECOND;

/// A source of requests. Its starts and calls have numbers that no other source uses.
#[derive(Debug)]
pub(super) struct Requests {
    last_number: u64,
    /// The number of nodes that a caller names for each child under guided distribution; otherwise 0.
    nodes_per_child: usize,
}

impl Requests {
    /// The first numbers of the two sources. The random callers stay far below both.
    pub(super) const FIRST_CHAIN_NUMBER: u64 = 1 << 30;
    pub(super) const FIRST_HAZARD_NUMBER: u64 = 2 << 30;

    pub(super) fn new(plan: &Plan, first: u64) -> Self {
        let (hub, nodes) = (&plan.world.hub, plan.world.nodes.len());
        Self {
            last_number: first,
            nodes_per_child: if hub.distribution == Distribution::Guided { hub.redundancy.copies(nodes) } else { 0 },
        }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn declared(&mut self, child: usize) -> Declared {
        Declared { child, version: self.next_number(), restart: Restarts::Permanent, tagged: false }
    }

    pub(super) fn start(&mut self, host: HostId, children: impl Iterator<Item = usize>) -> Act {
        let (children, mapped) = (children.map(|child| self.declared(child)).collect(), self.nodes_per_child);
        Act::Start { host, children, wait: true, timeout: TIMEOUT, check_existing: false, rollback: false, mapped }
    }

    pub(super) fn get_or_start(&mut self, host: HostId, child: usize) -> Act {
        Act::GetOrStart { host, declared: self.declared(child), other_kind: false, timeout: TIMEOUT }
    }

    pub(super) fn call(&mut self, host: HostId, child: usize) -> Act {
        Act::Call { host, child, operation: self.next_number(), timeout: TIMEOUT }
    }

    pub(super) fn stop(host: HostId, children: impl Iterator<Item = usize>) -> Act {
        Act::Stop { host, children: children.collect(), wait: true, timeout: TIMEOUT }
    }

    /// Asks `to` to take a child.
    pub(super) fn migrate(to: HostId, child: usize) -> Act {
        Act::Migrate { host: to, child, to, timeout: TIMEOUT }
    }
}
