//! Passes the steps of a node, and the calls of its custom strategies, to the checks.

use std::fmt::Debug;

use bytes::Bytes;
use driver::HubId;
use driver::core::driver::{ChildEvent, Effects, Input};
use driver::core::{ExitReason, Node};
use driver::layer::{Question, Witness};

use crate::failure::Promise;
use crate::platform::name;
use crate::process::Process;
use crate::strategies;
use crate::world::lock;

impl Witness for Process {
    fn input(&self, input: &Input) {
        let (Input::Child { hub, sequence, event }, false) = (input, self.is_killed()) else { return };
        match event {
            ChildEvent::StartFailed { .. } | ChildEvent::Exited { reason: ExitReason::Error(_) } => {
                *lock(&self.last_failure) = Some(self.world.now());
            }
            ChildEvent::Replied { call, reply: Ok(_) } => {
                let is_first = lock(&self.world.log).answered.insert((hub.clone(), call.clone()));
                if !is_first {
                    let (node, number, caller) = (name(self.machine), call.number, &call.caller.node);
                    let text =
                        format!("instance {sequence} on {node} gave a second answer to call {number} of {caller}");
                    self.world.violate(Promise::AnsweredOnce, text);
                }
            }
            _ => {}
        }
        lock(&self.world.history).report(&self.world, self.machine, hub, *sequence, event);
    }

    fn effects(&self, node: &Node, effects: &Effects) {
        if !self.is_killed() {
            let mut history = lock(&self.world.history);
            effects.iter().for_each(|effect| history.effect(&self.world, self.machine, node, effect));
        }
    }

    fn delivered(&self, hub: &HubId, sequence: u64, payload: &Bytes) {
        if !self.is_killed() {
            lock(&self.world.history).delivered(&self.world, self.machine, hub, sequence, payload);
        }
    }

    fn strategy_answered(&self, question: &Question<'_>, answer: &dyn Debug) {
        let verdict = lock(&self.world.answers).check(self.machine, question, answer);
        verdict.unwrap_or_else(|(promise, text)| self.world.violate(promise, text));
    }

    fn strategy_panicked(&self, question: &Question<'_>) {
        lock(&self.world.log).violate(strategies::panicked(self.machine, question));
    }
}
