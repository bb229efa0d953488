//! The test's view into an [`Embedded`](crate::Embedded) node: its work, and the events that no child can see.

use core::mem;
use std::collections::BTreeSet;

use bytes::Bytes;
use process_hub_core::Node;
use process_hub_core::driver::{Belongings, ChildEvent, Effect, Input, Reply, StateUse};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{NodeId, RequestId};

use super::history::{Fact, Facts};
use super::observed::split;
use super::probes::number;
use super::recorder::Recorder;
use super::{Probes, Replies};
use crate::Instances;
use crate::instances::Key;

#[derive(Default)]
pub(crate) struct Tap {
    pub(super) steps: u32,
    /// Set under a user's loop, whose requests and children the test sees only here.
    pub(super) recorder: Option<Recorder>,
    facts: Facts,
    /// The belongings of the next state that leaves, and of the next that arrives.
    leaving: Belongings,
    arriving: Belongings,
    /// The number and the message of the effect in progress, with its mailbox and the length of that mailbox.
    delivery: Option<(u64, Bytes, Key, usize)>,
    /// The test's own open requests, whose replies a user's loop must not see.
    pub(super) requests: BTreeSet<RequestId>,
    pub(super) replies: Replies,
    /// Whether the node has refused to leave.
    pub(super) has_stayed: bool,
}

impl Tap {
    /// Returns the input that the node is about to take.
    pub(crate) fn input<C>(&mut self, input: Input, node: &Node, instances: &Instances<C>) -> Input {
        self.steps += 1;
        let input = match &mut self.recorder {
            Some(recorder) => recorder.input(input, node, &mut self.facts),
            None => input,
        };

        let Input::Child { hub, sequence, event } = &input else { return input };
        match event {
            ChildEvent::Belongings { belongings, .. } => self.leaving = (**belongings).clone(),
            ChildEvent::State { state, .. } => {
                let belongings = mem::take(&mut self.leaving);
                if let (Ok(state), Some((instance, _))) = (state, instances.mailbox(&(hub.clone(), *sequence))) {
                    self.facts
                        .push((instance.spec.id.clone(), Fact::Packed(stable_hash(state), belongings)));
                }
            }
            _ => {}
        }
        input
    }

    /// The children have handled this pump's messages.
    pub(crate) fn children_ran<C>(&mut self, instances: &Instances<C>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.children_ran(instances, &mut self.facts);
        }
    }

    /// The driver is about to carry out this effect.
    pub(crate) fn begin_effect<C>(&mut self, effect: &Effect, instances: &Instances<C>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.begin_effect(effect, &mut self.facts);
        }

        match effect {
            Effect::Deliver { hub, sequence, payload, .. } => {
                let key = (hub.clone(), *sequence);
                let operation = match &mut self.recorder {
                    Some(recorder) => recorder.take_traced_operation(),
                    None => number(split(payload).0),
                };
                self.delivery = instances
                    .mailbox(&key)
                    .map(|(_, queued)| (operation, payload.clone(), key, queued));
            }
            Effect::Dropped { id, count, .. } => self.facts.push((id.clone(), Fact::Dropped(*count))),
            Effect::Belongings(belongings) => self.arriving = (**belongings).clone(),
            Effect::GiveState { id, state, why, .. } => {
                let belongings = mem::take(&mut self.arriving);
                if matches!(why, StateUse::Handover) && !state.is_empty() {
                    self.facts.push((id.clone(), Fact::Unpacked(stable_hash(state), belongings)));
                }
            }
            Effect::Reply { reply: Reply::Stayed(_), .. } => self.has_stayed = true,
            _ => {}
        }
    }

    /// Returns the effect that is left, unless it is the reply to a request of the test.
    pub(crate) fn end_effect<C>(&mut self, effect: Option<Effect>, instances: &Instances<C>) -> Option<Effect> {
        if let Some((operation, message, key, before)) = self.delivery.take()
            && let Some((instance, queued)) = instances.mailbox(&key)
        {
            let fact = if queued > before {
                if let Some(recorder) = &mut self.recorder {
                    recorder.delivered(key, operation, message);
                }
                Fact::Delivered(operation)
            } else {
                Fact::Overflowed(instance.pid.clone(), operation)
            };
            self.facts.push((instance.spec.id.clone(), fact));
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.end_effect(instances, &mut self.facts);
        }

        match effect? {
            Effect::Reply { id, reply } if self.requests.remove(&id) => {
                self.replies.push((id, reply));
                None
            }
            other => Some(other),
        }
    }

    /// Adds the events of the last pump to the history.
    pub(super) fn record(&mut self, node: &NodeId, probes: &mut Probes) {
        probes.sees_mail = true;
        for (child, fact) in self.facts.drain(..) {
            probes.add_fact(node, &child, fact);
        }
    }
}
