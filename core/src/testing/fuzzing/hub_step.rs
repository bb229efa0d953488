//! Runs a single [`Hub`] against the model of its instances, for tests that bring their own network and schedule.

use super::{Due, Instance, Instances};
use crate::coordinator::{Hub, HubInput};
use crate::driver::{Effect, Effects, Packet};
use crate::id::Member;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, Message};

/// One result of [`Instances::step`]. **Unstable**, like everything that the feature `internals` exports.
#[derive(Debug)]
pub enum Output {
    /// The input has ended this instance.
    Ended(Instance),
    /// The hub sends a message to this member.
    Send(Member, HubMessage),
    /// Any other effect, with the answer that the hub now awaits from an instance.
    Effect(Effect, Option<Due>),
}

impl Instances {
    /// Passes an input to `hub`, and applies the input and its effects to the instances. Calls `emit` with each output,
    /// and with the instances as that output has left them.
    ///
    /// # Panics
    /// When an effect breaks the contract between a hub and its driver.
    pub fn step(&mut self, hub: &mut Hub, now: Time, input: HubInput, mut emit: impl FnMut(Output, &Self)) {
        if let HubInput::Child { sequence, event } = &input
            && let Some(ended) = self.report(&hub.config().id, *sequence, event)
        {
            emit(Output::Ended(ended), self);
        }

        let mut effects = Effects::new();
        hub.step(now, input, &mut effects);
        for effect in effects {
            let due = self.apply(&effect);
            let output = match effect {
                Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } => Output::Send(to, body),
                effect => Output::Effect(effect, due),
            };
            emit(output, self);
        }
    }
}
