//! A model of the child instances on one test node. It checks that the node's effects on them follow the contract
//! between a node and its driver.

#![cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the feature `internals` exports the model"))]

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::SmolStr;

use super::Due;
use crate::driver::{ChildEvent, Effect, ExitReason, StateUse};
use crate::id::{ChildId, HubId, Pid};

/// An instance, from [`Effect::Start`] until its end is reported.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Instance {
    /// The child that this instance runs.
    pub id: ChildId,
    /// The id of this instance.
    pub pid: Pid,
    /// Whether the node has asked it to stop.
    pub ending: bool,
    /// False while the instance is a standby, which has been started but may not handle messages yet.
    pub serves: bool,
    /// Whether it has finished starting.
    pub up: bool,
    pub(super) frozen: bool,
    /// Whether the instance has received its predecessor's state.
    has_received_state: bool,
}

/// A model of one node's instances. The test decides when and how they answer. **Unstable**, like everything that the
/// feature `internals` exports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Instances {
    pub(super) all: BTreeMap<(HubId, u64), Instance>,
    /// The children that have an instance in `all`, so that a start can detect a duplicate without scanning `all`.
    children: BTreeSet<(HubId, ChildId)>,
}

impl Instances {
    /// The instances, ordered by hub and sequence.
    pub fn iter(&self) -> impl Iterator<Item = &Instance> {
        self.all.values()
    }

    /// Applies an effect to the model, and returns the answer that the node now awaits, if any. Ignores effects that do
    /// not address one particular instance.
    ///
    /// # Panics
    /// When the effect breaks the contract, for example by starting a child twice or delivering to a frozen instance.
    pub fn apply(&mut self, effect: &Effect) -> Option<Due> {
        match effect {
            Effect::Start { hub, spec, pid, standby, .. } => {
                let id = spec.id.clone();
                assert!(self.children.insert((hub.clone(), id.clone())), "a second instance of {id}, {pid} (LOCAL)");

                let given = false;
                let instance = Instance {
                    id,
                    pid: pid.clone(),
                    up: false,
                    ending: false,
                    frozen: false,
                    serves: !standby,
                    has_received_state: given,
                };

                assert!(self.all.insert((hub.clone(), pid.sequence), instance).is_none(), "{pid} was there before");
                return Some(Due::Start(hub.clone(), pid.sequence));
            }
            Effect::Stop { hub, id, sequence, .. } => {
                let instance = self.instance(hub, id, *sequence);
                assert!(!instance.ending, "{id} is stopped twice");
                instance.ending = true;
                return Some(Due::Stop(hub.clone(), *sequence));
            }
            Effect::TakeState { hub, id, sequence, attempt, .. } => {
                let instance = self.instance(hub, id, *sequence);
                assert!(instance.up, "{id} is asked for its state before it is up");
                instance.frozen = true;
                return Some(Due::State(hub.clone(), *sequence, *attempt));
            }
            Effect::GiveState { hub, id, sequence, why, .. } => {
                let instance = self.instance(hub, id, *sequence);
                assert!(instance.up, "{id} is given a state before it is up");

                if *why == StateUse::Handover {
                    assert!(
                        !instance.serves && !instance.has_received_state,
                        "{id} is given a second state (HANDOVER)"
                    );
                    instance.has_received_state = true;
                }
                return Some(Due::Give(hub.clone(), *sequence));
            }
            Effect::Deliver { hub, sequence, call, .. } if *sequence == crate::id::Pid::SERVICES => {
                return call.clone().map(|call| Due::Call(hub.clone(), *sequence, call));
            }
            Effect::Deliver { hub, id, sequence, call, .. } => {
                let instance = self.instance(hub, id, *sequence);
                assert!(instance.up && !instance.frozen, "{id} is handed a message: {instance:?}");
                return call.clone().map(|call| Due::Call(hub.clone(), *sequence, call));
            }
            Effect::Alter { hub, pid, spec } => return Some(Due::Alter(hub.clone(), pid.sequence, spec.clone())),
            Effect::BeginServing { hub, id, sequence, .. } => {
                let instance = self.instance(hub, id, *sequence);
                let is_waiting = instance.up && (instance.frozen || !instance.serves);
                assert!(is_waiting, "{id} is asked to begin serving: {instance:?}");
                return Some(Due::Begin(hub.clone(), *sequence));
            }
            Effect::Serve { hub, id, sequence, .. } => {
                let instance = self.instance(hub, id, *sequence);
                instance.frozen = false;
                instance.serves = true;
            }
            Effect::SetRole { hub, id, sequence, .. } => drop(self.instance(hub, id, *sequence)),
            _ => {}
        }

        None
    }

    /// The event that answers `due`, with its hub and sequence; `None` for [`Due::Load`]. An `Ok` outcome holds the
    /// state or reply. A stop with an `Err` outcome kills the instance.
    pub fn answer(due: Due, outcome: Result<Bytes, SmolStr>) -> Option<(HubId, u64, ChildEvent)> {
        Some(match (due, outcome) {
            (Due::Start(hub, sequence), Ok(_)) => (hub, sequence, ChildEvent::Started),
            (Due::Start(hub, sequence), Err(reason)) => (hub, sequence, ChildEvent::StartFailed { reason }),
            (Due::Stop(hub, sequence), Ok(_)) => (hub, sequence, ChildEvent::Exited { reason: ExitReason::Shutdown }),
            (Due::Stop(hub, sequence), Err(_)) => (hub, sequence, ChildEvent::Exited { reason: ExitReason::Killed }),
            (Due::State(hub, sequence, attempt), state) => {
                (hub, sequence, ChildEvent::State { attempt, state, queued: Vec::new() })
            }
            (Due::Give(hub, sequence), result) => (hub, sequence, ChildEvent::StateTaken { result: result.map(drop) }),
            (Due::Begin(hub, sequence), result) => {
                (hub, sequence, ChildEvent::ServingBegun { result: result.map(drop) })
            }
            (Due::Call(hub, sequence, call), reply) => (hub, sequence, ChildEvent::Replied { call, reply }),
            (Due::Alter(hub, sequence, spec), _) => (hub, sequence, ChildEvent::Altered { spec }),
            (Due::Load(_), _) => return None,
        })
    }

    /// Records an event that the node is about to receive. Returns the instance that the event ends, if any.
    pub fn report(&mut self, hub: &HubId, sequence: u64, event: &ChildEvent) -> Option<Instance> {
        let key = (hub.clone(), sequence);
        self.all.get_mut(&key)?.up |= matches!(event, ChildEvent::Started);
        let ends = matches!(event, ChildEvent::Exited { .. } | ChildEvent::StartFailed { .. });
        if !ends {
            return None;
        }

        let ended = self.all.remove(&key)?;
        self.children.remove(&(key.0, ended.id.clone()));
        Some(ended)
    }

    /// Abandons the instances of a closed hub. Returns how many of them the node had not asked to stop.
    pub(super) fn close(&mut self, hub: &HubId) -> usize {
        self.children.retain(|(of, _)| of != hub);
        let abandoned = self
            .all
            .iter()
            .filter(|((of, _), instance)| of == hub && !instance.ending)
            .count();
        self.all.retain(|(of, _), _| of != hub);
        abandoned
    }

    fn instance(&mut self, hub: &HubId, id: &ChildId, sequence: u64) -> &mut Instance {
        let instance = self.all.get_mut(&(hub.clone(), sequence)).filter(|instance| instance.id == *id);
        instance.unwrap_or_else(|| panic!("there is no instance {sequence} of {id}"))
    }
}
