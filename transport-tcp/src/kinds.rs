//! A child that holds a counter. The manual's examples of custom strategies run it, as does the program `process-hub`.

use process_hub_typed::{Child, ChildError, Context, Encoding, State};
use serde::{Deserialize, Serialize};

/// A counter that starts at its argument, or at 0. The count is lost when the instance ends, but moves with the child
/// if the hub's migration uses handover.
#[derive(Debug)]
pub struct Counter(i64);

/// A message to a [`Counter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CounterMessage {
    /// Adds this amount, which may be negative. In JSON: `{"add":3}`
    Add(i64),
    /// Returns the count. In JSON: `{"get":null}`
    Get,
}

/// A [`Counter`]'s reply to every message. In JSON: `{"value":3}`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// The count after the message. It saturates at the bounds of an `i64`.
    pub value: i64,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = Option<i64>;
    type Message = CounterMessage;
    type Reply = Count;
    // Fixed encoding, so that any release can restore this child from another release's data directory.
    const ENCODING: Encoding = Encoding::Bincode;

    async fn start(args: Option<i64>, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Counter(args.unwrap_or(0)))
    }

    async fn handle(&mut self, message: CounterMessage, _: &mut Context<Self>) -> Count {
        match message {
            CounterMessage::Add(n) => self.0 = self.0.saturating_add(n),
            CounterMessage::Get => {}
        }
        Count { value: self.0 }
    }

    fn only_reads(message: &CounterMessage) -> bool {
        matches!(message, CounterMessage::Get)
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }

    /// Merges two copies that ran at the same time, by keeping the higher count. Both continued from the same unknown
    /// value, so a sum would count that value twice.
    async fn merge(&mut self, other: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = self.0.max(other.read()?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Count, CounterMessage};
    use serde_json::json;

    #[test]
    fn the_json_forms_are_those_of_the_manual() {
        for (message, form) in
            [(CounterMessage::Add(3), json!({"add": 3})), (CounterMessage::Get, json!({"get": null}))]
        {
            assert_eq!(serde_json::from_value::<CounterMessage>(form).unwrap(), message);
        }
        assert_eq!(serde_json::to_value(Count { value: 3 }).unwrap(), json!({"value": 3}));
    }
}
