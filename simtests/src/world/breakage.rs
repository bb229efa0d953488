//! Simulates children that fail on some hosts only, and hubs that move such children.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::config::HubOptions;
use process_hub_core::id::ChildId;

use super::World;
use super::host::Arrival;
use crate::base::HostId;
use crate::base::names::counter_kind;

/// How a child fails on a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Breakage {
    /// Its start fails.
    Start,
    /// It comes up, and soon exits with an error.
    Exit,
    /// Its start fails, and the host knows that in advance.
    Precondition,
}

#[derive(Debug, Default)]
pub(crate) struct Breakages {
    /// The failures in a row after which the hubs move a child, if they do.
    pub(crate) max_failures: Option<u32>,
    pub(crate) broken: BTreeMap<(HostId, ChildId), Breakage>,
    /// The failed preconditions that each incarnation has reported.
    reported: BTreeSet<(HostId, u32, ChildId)>,
}

impl Breakages {
    pub(super) fn configure(&self, options: &mut HubOptions) {
        options
            .move_after_failures
            .extend(self.max_failures.map(|limit| (counter_kind(), limit)));
    }

    pub(super) fn fails_start(&self, host: HostId, child: &ChildId) -> bool {
        self.broken
            .get(&(host, child.clone()))
            .is_some_and(|breakage| *breakage != Breakage::Exit)
    }

    pub(super) fn exits(&self, host: HostId, child: &ChildId) -> bool {
        self.broken.get(&(host, child.clone())) == Some(&Breakage::Exit)
    }
}

impl World {
    /// Simulates the driver's check of a precondition after a child's registry entry has changed.
    pub(super) fn check_precondition(&mut self, host: HostId, child: &ChildId) {
        if self.breakages.broken.get(&(host, child.clone())) == Some(&Breakage::Precondition)
            && self
                .hub(host)
                .is_some_and(|hub| hub.registry().lookup(child).is_some_and(|row| row.spec.is_some()))
            && self
                .breakages
                .reported
                .insert((host, self.hosts[host].incarnation, child.clone()))
        {
            self.defer_arrival(host, Arrival::CannotRun { id: child.clone() });
        }
    }

    /// Breaks a child on a host. An instance that is up there fails now.
    pub(crate) fn break_child(&mut self, host: HostId, child: &ChildId, breakage: Breakage) {
        self.breakages.broken.insert((host, child.clone()), breakage);
        if let Some((.., sequence)) = self.observer.truth.live(child).iter().copied().find(|key| key.0 == host) {
            self.fail_child(host, sequence);
        }
    }
}
