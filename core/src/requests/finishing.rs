//! Tracks instances that are ending their child for good, but that the registry still shows as running.
//!
//! A get-or-start must not return such an instance: the caller's next message would find no child. So the instance's
//! node announces that it is finishing: to its callers before they get their replies, and to all members if the exit
//! takes a while. A lost announcement only costs a caller a `NotFound`.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::config::limits;
use crate::driver::ExitReason;
use crate::hub::{Hub, Step};
use crate::id::{Member, Pid};
use crate::protocol::{HubMessage, RowState, WireGone};
use crate::registry::{Key, Record, Row};
use crate::time::Time;

/// The delay before a finishing instance is announced to all members. Most exit sooner, and need no announcement.
const PAUSE: Duration = Duration::from_millis(1);

/// The finishing instances on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Finishing {
    pids: BTreeSet<Pid>,
    /// The sequence numbers of this node's finishing instances that are yet to be announced to all members. `due` is
    /// the time of that announcement.
    unannounced: VecDeque<u64>,
    due: Option<Time>,
}

impl Finishing {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }
}

impl Hub {
    pub(crate) fn child_is_ending(&mut self, step: &mut Step<'_>, sequence: u64, reason: &ExitReason) {
        let Some(key) = self.supervisor.get(sequence).map(|local| local.key.clone()) else { return };
        let mine = self.registry.record(&key).and_then(Record::mine);
        let finishes = |row: &&Row| row.state == RowState::Running && self.is_over(&key, row.dot(), reason);
        let Some(pid) = mine.filter(finishes).map(|row| self.registry.pid(row)) else { return };
        if !self.finishing.pids.insert(pid) {
            return;
        }
        self.changed(step, &key.id);
        self.finishing.unannounced.push_back(sequence);
        self.finishing.due.get_or_insert(step.now + PAUSE);
        let instance = [WireGone { id: key.id, sequence }];
        for caller in self.calls.delivered_to(sequence).map(|call| &call.caller).collect::<BTreeSet<_>>() {
            self.send_finishing(step, caller, &instance);
        }
    }

    /// Announces to all members which of this node's instances are finishing but have not exited yet.
    pub(crate) fn announce_finishing(&mut self, step: &mut Step<'_>) {
        let Finishing { unannounced, due, .. } = &mut self.finishing;
        let some = unannounced.drain(..unannounced.len().min(limits::FEW));
        let alive = |sequence| Some(WireGone { id: self.supervisor.get(sequence)?.key.id.clone(), sequence });
        let instances: Vec<WireGone> = some.filter_map(alive).collect();
        *due = due.filter(|_| !unannounced.is_empty());
        for peer in self.partners().filter(|_| !instances.is_empty()) {
            self.send_finishing(step, &peer.member, &instances);
        }
    }

    fn send_finishing(&self, step: &mut Step<'_>, to: &Member, instances: &[WireGone]) {
        let body = HubMessage::Finishing { instances: instances.to_vec() };
        if topology!(self).can_call(to) && topology!(self).protocol_with(&to.node) >= body.since() {
            step.send(to, body);
        }
    }

    pub(crate) fn finishing_arrived(&mut self, step: &mut Step<'_>, from: &Member, instances: &[WireGone]) {
        for WireGone { id, sequence } in instances {
            let rows = self.registry.record(&Key::new(id)).map_or(&[][..], Record::rows);
            let its = |row: &&Row| row.sequence == *sequence && self.registry.host(row.host).member == *from;
            if rows.iter().find(its).is_some_and(|row| self.finishing.pids.insert(self.registry.pid(row))) {
                self.changed(step, id);
            }
        }
    }

    pub(super) fn is_finishing(&self, row: &Row) -> bool {
        !self.finishing.pids.is_empty() && self.finishing.pids.contains(&self.registry.pid(row))
    }

    /// Stops tracking an instance as finishing, because it is being removed from the registry.
    pub(crate) fn has_finished(&mut self, row: &Row) {
        if !self.finishing.pids.is_empty() {
            self.finishing.pids.remove(&self.registry.pid(row));
        }
    }
}
