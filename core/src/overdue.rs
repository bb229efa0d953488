//! Detects a driver that does not answer an [`Effect::Stop`]. Without this check, the child would silently never
//! restart.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::driver::Effect;
use crate::hub::Hub;
use crate::id::{ChildId, HubId};
use crate::time::Time;

/// One step checks this many earlier stops, and one more for each stop that it emits. The list of overdue stops is also
/// limited to this length.
const SLICE: usize = 256;

/// An instance that should have ended: see [`Node::overdue_stops`](crate::Node::overdue_stops).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OverdueStop {
    /// Its hub.
    pub hub: HubId,
    /// Its child.
    pub id: ChildId,
    /// Its sequence number, the last part of its pid.
    pub sequence: u64,
}

/// The `Stop` effects that the driver may not have answered yet. They are tracked only for diagnostics, and never
/// affect the protocol.
#[derive(Debug, Default)]
pub(crate) struct Stops {
    /// The stops to check, oldest first, each with the time at which it becomes overdue.
    recent: VecDeque<(Time, HubId, u64)>,
    overdue: Vec<OverdueStop>,
}

impl Stops {
    pub(crate) fn overdue(&self) -> &[OverdueStop] {
        &self.overdue
    }

    /// Records the stops among a step's effects, and checks earlier stops for being overdue. Runs after each step.
    pub(crate) fn watch<'a>(
        &mut self,
        now: Time,
        effects: impl Iterator<Item = &'a mut Effect>,
        hubs: &BTreeMap<HubId, Hub>,
    ) {
        let running = |hub: &HubId, sequence| {
            hubs.get(hub)?.supervisor().get(sequence).filter(|local| !local.is_idle()).map(|local| &local.key.id)
        };
        let mut budget = SLICE;
        for effect in effects {
            if let Effect::Stop { hub, sequence, deadline, .. } = effect {
                self.recent.push_back((now + *deadline + *deadline, hub.clone(), *sequence));
                budget += 1;
            }
        }
        self.overdue.retain(|stop| running(&stop.hub, stop.sequence).is_some());
        for _ in 0..budget {
            let is_settled =
                |(due, hub, sequence): &mut (Time, HubId, u64)| *due < now || running(hub, *sequence).is_none();
            let Some((_, hub, sequence)) = self.recent.pop_front_if(is_settled) else { break };
            if let Some(id) = running(&hub, sequence).cloned() {
                tracing::warn!(%hub, %id, sequence, "an instance was told to stop, and its end is overdue: the child cannot start again until the driver reports it");
                if self.overdue.len() < SLICE {
                    self.overdue.push(OverdueStop { hub, id, sequence });
                }
            }
        }
        if self.recent.is_empty() {
            self.recent.shrink_to(SLICE);
        }
    }
}
