//! The test's view into an [`Embedded`](crate::Embedded) node: its work, and the events that no child can see.

use core::mem;
use std::collections::BTreeSet;
use std::vec::Vec;

use process_hub_checks::Event;
use process_hub_core::driver::{Belongings, ChildEvent, Effect, Input, Reply, StateUse};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{ChildId, Pid, RequestId};

use super::observed::split;
use super::probes::number;
use super::{Probes, Replies};
use crate::Instances;
use crate::instances::Key;

#[derive(Default)]
pub(crate) struct Tap {
    pub(super) steps: u32,
    mail: Vec<(ChildId, Mail)>,
    /// The belongings of the next state that leaves, and of the next that arrives.
    leaving: Belongings,
    arriving: Belongings,
    /// The message of the effect in progress, with its mailbox and the length of that mailbox.
    delivery: Option<(u64, Key, usize)>,
    /// The test's own open requests, whose replies a user's loop must not see.
    pub(super) requests: BTreeSet<RequestId>,
    pub(super) replies: Replies,
    /// Whether the node has refused to leave.
    pub(super) has_stayed: bool,
}

enum Mail {
    Delivered(u64),
    Overflowed(Pid, u64),
    Dropped(u64),
    Packed(u64, Belongings),
    Unpacked(u64, Belongings),
}

impl Tap {
    /// The node is about to take this input.
    pub(crate) fn input<C>(&mut self, input: &Input, instances: &Instances<C>) {
        self.steps += 1;
        let Input::Child { hub, sequence, event } = input else { return };
        match event {
            ChildEvent::Belongings { belongings, .. } => self.leaving = (**belongings).clone(),
            ChildEvent::State { state, .. } => {
                let belongings = mem::take(&mut self.leaving);
                if let (Ok(state), Some((instance, _))) = (state, instances.mailbox(&(hub.clone(), *sequence))) {
                    self.mail
                        .push((instance.spec.id.clone(), Mail::Packed(stable_hash(state), belongings)));
                }
            }
            _ => {}
        }
    }

    /// The driver is about to carry out this effect.
    pub(crate) fn begin_effect<C>(&mut self, effect: &Effect, instances: &Instances<C>) {
        match effect {
            Effect::Deliver { hub, sequence, payload, .. } => {
                let key = (hub.clone(), *sequence);
                self.delivery = instances
                    .mailbox(&key)
                    .map(|(_, queued)| (number(split(payload).0), key, queued));
            }
            Effect::Dropped { id, count, .. } => self.mail.push((id.clone(), Mail::Dropped(*count))),
            Effect::Belongings(belongings) => self.arriving = (**belongings).clone(),
            Effect::GiveState { id, state, why, .. } => {
                let belongings = mem::take(&mut self.arriving);
                if matches!(why, StateUse::Handover) && !state.is_empty() {
                    self.mail.push((id.clone(), Mail::Unpacked(stable_hash(state), belongings)));
                }
            }
            Effect::Reply { reply: Reply::Stayed(_), .. } => self.has_stayed = true,
            _ => {}
        }
    }

    /// Returns the effect that is left, unless it is the reply to a request of the test.
    pub(crate) fn end_effect<C>(&mut self, effect: Option<Effect>, instances: &Instances<C>) -> Option<Effect> {
        if let Some((operation, key, before)) = self.delivery.take()
            && let Some((instance, queued)) = instances.mailbox(&key)
        {
            let mail = if queued > before {
                Mail::Delivered(operation)
            } else {
                Mail::Overflowed(instance.pid.clone(), operation)
            };
            self.mail.push((instance.spec.id.clone(), mail));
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
    pub(super) fn record(&mut self, probes: &mut Probes) {
        probes.sees_mail = true;
        for (child, mail) in self.mail.drain(..) {
            probes.deliveries += u64::from(matches!(mail, Mail::Delivered(_)));
            probes.moved_states += u64::from(matches!(mail, Mail::Unpacked(..)));

            let event = match &mail {
                &Mail::Delivered(operation) => Event::Delivered { operation },
                Mail::Overflowed(instance, operation) => Event::Overflowed { instance, operation: *operation },
                &Mail::Dropped(count) => Event::Dropped { count },
                Mail::Packed(snapshot, belongings) => Event::Packed { snapshot: *snapshot, belongings },
                Mail::Unpacked(snapshot, belongings) => Event::Unpacked { snapshot: *snapshot, belongings },
            };
            probes.record(&child, event);
        }
    }
}
