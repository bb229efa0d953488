//! Tracks instances that are ending their child for good, but that the registry still shows as running.
//!
//! A get-or-start must not return such an instance: the caller's next message would find no child. So the instance's
//! node announces that it is finishing: to its callers before they get their replies, and to all members if the exit
//! takes a while. A lost announcement only costs a caller a `NotFound`.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::children::calls::Calls;
use crate::config::limits;
use crate::id::{Member, Pid};
use crate::membership::peers::Topology;
use crate::registry::{Key, Record, Registry, Row};
use crate::site::supervision::Supervisor;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, WireGone};

/// The delay before a finishing instance is announced to all members. Most exit sooner, and need no announcement.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(1);

/// The finishing instances on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FinishingInstances {
    pids: BTreeSet<Pid>,
    /// The sequence numbers of this node's finishing instances that are yet to be announced to all members. `due` is
    /// the time of that announcement.
    unannounced: VecDeque<u64>,
    due: Option<Time>,
}

impl FinishingInstances {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }

    /// Records that a local instance is finishing. Returns false if that was known.
    pub(crate) fn begin(&mut self, now: Time, sequence: u64, pid: Pid) -> bool {
        let is_new = self.pids.insert(pid);
        if is_new {
            self.unannounced.push_back(sequence);
            self.due.get_or_insert(now + ANNOUNCE_DELAY);
        }
        is_new
    }

    /// Announces a finishing instance to the members whose calls it has not answered.
    pub(crate) fn announce_to_callers(step: &mut Step<'_>, topology: &Topology, calls: &Calls, instance: WireGone) {
        let callers = calls
            .delivered_to(instance.sequence)
            .map(|call| &call.caller)
            .collect::<BTreeSet<_>>();
        for caller in callers {
            send(step, topology, caller, core::slice::from_ref(&instance));
        }
    }

    /// Announces to all members which of this node's instances are finishing but have not exited yet.
    pub(crate) fn announce(&mut self, step: &mut Step<'_>, topology: &Topology, supervisor: &Supervisor) {
        let some = self.unannounced.drain(..self.unannounced.len().min(limits::FEW));
        let alive = |sequence| Some(WireGone { id: supervisor.get(sequence)?.key.id.clone(), sequence });
        let instances: Vec<WireGone> = some.filter_map(alive).collect();
        if self.unannounced.is_empty() {
            self.due = None;
        }

        if instances.is_empty() {
            return;
        }
        for peer in topology.view_peers() {
            send(step, topology, &peer.member, &instances);
        }
    }

    /// Records a member's announcement. Returns false if it is no news, or the registry has no such instance.
    pub(crate) fn record_announcement(&mut self, registry: &Registry, from: &Member, instance: &WireGone) -> bool {
        let rows = registry.record(&Key::new(&instance.id)).map_or(&[][..], Record::rows);
        let its = |row: &&Row| row.sequence == instance.sequence && registry.host(row.host).member == *from;
        rows.iter().find(its).is_some_and(|row| self.pids.insert(registry.pid(row)))
    }

    pub(super) fn has(&self, registry: &Registry, row: &Row) -> bool {
        !self.pids.is_empty() && self.pids.contains(&registry.pid(row))
    }

    /// Stops tracking an instance, because it is being removed from the registry.
    pub(crate) fn forget_instance(&mut self, registry: &Registry, row: &Row) {
        if !self.pids.is_empty() {
            self.pids.remove(&registry.pid(row));
        }
    }
}

fn send(step: &mut Step<'_>, topology: &Topology, to: &Member, instances: &[WireGone]) {
    if topology.can_call(to) {
        step.send(to, HubMessage::Finishing { instances: instances.to_vec() });
    }
}
