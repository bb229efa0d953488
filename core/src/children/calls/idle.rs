//! The idle instances whose removal awaits a round trip to all members. A message to an instance cancels its removal.

use alloc::collections::{BTreeMap, BTreeSet};

use super::Calls;
use crate::membership::peers::Topology;

/// Each instance's sequence number with the operation number of its probe, indexed both ways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct IdleProbes {
    by_instance: BTreeMap<u64, u64>,
    by_probe: BTreeSet<(u64, u64)>,
}

impl IdleProbes {
    #[inline]
    pub(super) fn cancel(&mut self, sequence: u64) {
        if !self.by_instance.is_empty()
            && let Some(probe) = self.by_instance.remove(&sequence)
        {
            self.by_probe.remove(&(probe, sequence));
        }
    }

    #[inline]
    fn first_confirmed(&self, topology: &Topology) -> Option<u64> {
        let (probe, sequence) = self.by_probe.first()?;
        topology.is_acked_by_all(*probe).then_some(*sequence)
    }
}

impl Calls {
    pub(crate) fn has_idle_probe(&self, sequence: u64) -> bool {
        self.idle_probes.by_instance.contains_key(&sequence)
    }

    pub(crate) fn add_idle_probe(&mut self, sequence: u64, probe: u64) {
        self.idle_probes.by_instance.insert(sequence, probe);
        self.idle_probes.by_probe.insert((probe, sequence));
    }

    /// A member that was lost or has given this node up may have served the child meanwhile.
    pub(crate) fn cancel_idle_probes(&mut self) {
        self.idle_probes = IdleProbes::default();
    }

    #[inline]
    pub(crate) fn has_confirmed_idle(&self, topology: &Topology) -> bool {
        self.idle_probes.first_confirmed(topology).is_some()
    }

    pub(crate) fn take_confirmed_idle(&mut self, topology: &Topology) -> Option<u64> {
        let sequence = self.idle_probes.first_confirmed(topology)?;
        self.idle_probes.cancel(sequence);
        Some(sequence)
    }
}
