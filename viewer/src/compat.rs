//! Deprecated methods of [`Recorder`]. They take the types of the core's first driver interface, and convert them.

#![allow(deprecated, reason = "these methods convert deprecated types")]

use process_hub_core::driver::Packet;
use process_hub_core::{Effect, Input, Message};

use crate::Recorder;

impl Recorder {
    #[doc(hidden)]
    #[deprecated(note = "use `Recorder::add_packet`")]
    pub fn sent(&mut self, t: u64, from: u32, to: u32, message: &Message) -> u64 {
        self.add_packet(t, from, to, &Packet::try_from(message).unwrap_or(Packet::KEEPALIVE))
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Recorder::begin_step`")]
    pub fn begin(&mut self, t: u64, lane: u32, input: &Input) {
        self.begin_step(t, lane, &input.clone().into());
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Recorder::add_effect`")]
    pub fn effect(&mut self, effect: &Effect) {
        self.add_effect(&effect.clone().into());
    }
}
