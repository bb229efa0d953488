//! The messages to one child: `CALLS` and `SERVED`.

use std::collections::BTreeMap;

use process_hub_core::id::{NodeId, Pid};

use crate::checks::check::{Check, Verdict};
use crate::checks::starts::Starts;

#[derive(Debug, Default)]
pub(crate) struct Calls {
    messages: BTreeMap<u64, Message>,
}

#[derive(Debug, Default)]
struct Message {
    /// The start that the sender's node listed, if that start had succeeded.
    target_start: Option<u64>,
    span: u64,
    is_handled: bool,
    is_refused: bool,
}

impl Calls {
    pub(crate) fn was_handled(&self, operation: u64) -> bool {
        self.messages.get(&operation).is_some_and(|message| message.is_handled)
    }

    /// Whether the message was sent to a start that has succeeded, and that cannot have been stopped or replaced.
    pub(crate) fn has_taker(&self, operation: u64, starts: &Starts) -> bool {
        let start = self.messages.get(&operation).and_then(|message| message.target_start);
        start.is_some_and(|start| starts.is_certainly_declared(start))
    }

    pub(crate) fn sent(&mut self, node: &NodeId, operation: u64, span: u64, starts: &Starts) {
        let to = starts.listed_on(node).filter(|start| starts.is_certainly_declared(*start));
        self.messages
            .insert(operation, Message { target_start: to, span, ..Message::default() });
    }

    pub(crate) fn handled(&mut self, instance: &Pid, operation: u64, verdict: &mut Verdict) {
        let wrong = match self.messages.get(&operation) {
            None => Some("which was not sent to this child"),
            Some(message) if message.is_handled => Some("for the second time"),
            Some(message) if message.is_refused => Some("after its call was refused"),
            Some(_) => None,
        };

        let text = || format!("{instance} handles operation {operation}, {}", wrong.unwrap_or_default());
        verdict.check(Check::Calls, wrong.is_none(), text);
        self.messages.entry(operation).or_default().is_handled = true;
    }

    pub(crate) fn replied(&self, operation: u64, to: u64, verdict: &mut Verdict) {
        verdict.check(Check::Calls, to == operation, || format!("call {operation} returns the reply to {to}"));
        let text = || format!("call {operation} returns a reply, and was never handled");
        verdict.check(Check::Calls, self.was_handled(operation), text);
    }

    pub(crate) fn failed(&mut self, operation: u64, may_be_handled: bool, starts: &Starts, verdict: &mut Verdict) {
        let message = self.messages.entry(operation).or_default();
        message.is_refused = !may_be_handled;

        let text = || format!("call {operation} is refused, and was handled");
        verdict.check(Check::Calls, may_be_handled || !message.is_handled, text);
        if message.target_start.is_some_and(|start| starts.is_certainly_declared(start)) {
            verdict.check_message(Check::Served, message.span, false, || format!("call {operation} fails"));
        }
    }

    /// A node lists or runs this start. The messages to any other start may be lost with that start.
    pub(crate) fn saw_start(&mut self, start: u64) {
        for message in self.messages.values_mut() {
            message.target_start = message.target_start.filter(|to| *to == start);
        }
    }

    pub(crate) fn check_at_rest(&self, starts: &Starts, verdict: &mut Verdict) {
        for (operation, message) in &self.messages {
            if message.target_start.is_some_and(|start| starts.is_certainly_declared(start)) {
                let text = || format!("message {operation} is never handled");
                verdict.check_message(Check::Served, message.span, message.is_handled, text);
            }
        }
    }
}
