//! Follows takeovers, moves and locks, for the summary and the story, and aborts chosen moves.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{ChildEvent, Effect};
use process_hub_typed::{ChildId, Role, StopReason};

use super::hub::{HubHistory, InstanceKey, node};
use crate::coverage::Reached;
use crate::log::Event;
use crate::platform::name;
use crate::story::LineKind;
use crate::world::World;

/// The error that replaces a doomed snapshot.
pub(super) const LOST_SNAPSHOT: &str = "the simulation drops the result of `prepare_handover`";

#[derive(Default)]
pub(super) struct Ownership {
    /// The machine on which each child last became active, unless the child has left that machine in order.
    owners: BTreeMap<ChildId, usize>,
    pub(super) unlocked: BTreeSet<usize>,
    /// The children whose next snapshot is lost.
    doomed: BTreeSet<ChildId>,
}

impl HubHistory {
    /// Returns whether that has changed anything.
    pub(crate) fn doom_snapshot(&mut self, child: &ChildId, is_doomed: bool) -> bool {
        if is_doomed {
            self.ownership.doomed.insert(child.clone())
        } else {
            self.ownership.doomed.remove(child)
        }
    }

    /// A locked or leaving node keeps its snapshot, because it may have no time for another.
    pub(crate) fn lose_doomed_snapshot(&mut self, key: InstanceKey, event: &mut ChildEvent) {
        if let ChildEvent::State { state, .. } = event
            && let Some(it) = self
                .instances
                .get(&key)
                .filter(|it| self.ordinary_children.contains(&it.spec.id))
            && state.is_ok()
            && self.contract.is_ready(key.0)
            && self.ownership.doomed.remove(&it.spec.id)
        {
            *state = Err(LOST_SNAPSHOT.into());
        }
    }

    /// The machine on which an ordinary child last became active.
    pub(crate) fn host_of(&self, child: &ChildId) -> Option<usize> {
        let machine = *self.ownership.owners.get(child)?;
        let runs = self
            .instances
            .iter()
            .any(|((host, _), it)| *host == machine && it.spec.id == *child);
        (runs && self.is_ordinary(child)).then_some(machine)
    }

    pub(crate) fn is_ordinary(&self, child: &ChildId) -> bool {
        self.ordinary_children.contains(child)
    }

    pub(super) fn follow_lock(&mut self, world: &World, machine: usize, is_locked: bool) {
        if !is_locked {
            self.ownership.unlocked.insert(machine);
        } else if self.ownership.unlocked.remove(&machine) {
            world.count(Reached::Lock);
            world.log(machine, Event::Note(format!("{} loses its quorum in the hub {}.", name(machine), self.id)));
        }
    }

    /// Call this after the effect has been applied to the instances.
    pub(super) fn follow_owner(&mut self, world: &World, machine: usize, core: &Node, effect: &Effect) {
        let key = match effect {
            Effect::Start { hub, pid, standby: false, .. } if *hub == self.id => (machine, pid.sequence),
            Effect::Serve { hub, sequence, .. } | Effect::SetRole { hub, sequence, .. } if *hub == self.id => {
                (machine, *sequence)
            }
            Effect::Stop { hub, id, why, .. } if *hub == self.id => {
                if *why == StopReason::Moved {
                    world.count(Reached::Move);
                }
                if *why != StopReason::Locked && self.ownership.owners.get(id) == Some(&machine) {
                    self.ownership.owners.remove(id);
                }
                return;
            }
            _ => return,
        };

        if let Some(it) = self.instances.get(&key).filter(|it| it.role == Role::Active)
            && let Some(former) = self.ownership.owners.insert(it.spec.id.clone(), machine).map(node)
            && core
                .hub(&self.id)
                .is_some_and(|hub| hub.view().iter().all(|member| member.node != former))
        {
            world.count(Reached::Takeover);
            if self.is_ordinary(&it.spec.id) {
                world.narrate(machine, &it.spec.id, LineKind::Milestone, format_args!("takes over from {former}"));
            }
        }
    }
}
