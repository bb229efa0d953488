//! `tally`, the durable kind built into `process-hub`: a stored sum that survives crashes and publishes each new value.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_durable::{Durable, Turn};
use process_hub_typed::{ChildError, Publisher};
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// The current sum. It saturates at the bounds of an `i64`.
    value: i64,
    /// The amounts that pending alarms will add, keyed by alarm name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    later: BTreeMap<String, i64>,
    /// The tallies to which pending alarms will pay their amounts instead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    payees: BTreeMap<String, String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Change {
    /// Adds to the sum: `{"add":3}`.
    Add(i64),
    /// Sets an alarm that adds to the sum after a delay: `{"later":{"add":3,"after_ms":5000}}`.
    Later { add: i64, after_ms: u64 },
    /// Moves an amount to another tally with a message, at once or after a delay: `{"pay":{"to":"t2","amount":3}}`.
    Pay { to: String, amount: i64, after_ms: Option<u64> },
    /// Returns the sum: `{"get":null}`, as for the kind `counter`. Sending the same JSON as a query instead of a call
    /// avoids a write to the store.
    Get,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    /// Returns the sum without changing anything: `{"get":null}`.
    Get,
}

/// The current sum, as sent in replies and events: `{"value":3}`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Count {
    value: i64,
}

impl Tally {
    fn add(&mut self, amount: i64, ctx: &mut Turn<Self>) {
        self.value = self.value.saturating_add(amount);
        // Ignore the result: publishing fails if an event is too large, and a single number never is.
        let _ = ctx.publish(&Count { value: self.value });
    }

    /// Does nothing if `to` is no valid id.
    fn pay(&mut self, to: &str, amount: i64, ctx: &mut Turn<Self>) {
        if ctx.send::<Self>(to, Change::Add(amount)).is_ok() {
            self.add(amount.saturating_neg(), ctx);
        }
    }

    /// Sets an alarm for an amount, and returns its name.
    fn schedule(&mut self, amount: i64, after_ms: u64, ctx: &mut Turn<Self>) -> String {
        let mut names = (1_u32..).map(|number| format!("later-{number}"));
        let name = names.find(|name| !self.later.contains_key(name)).unwrap_or_default();
        ctx.set_alarm(&name, Duration::from_millis(after_ms));
        self.later.insert(name.clone(), amount);
        name
    }
}

impl Publisher for Tally {
    type Event = Count;
}

impl Durable for Tally {
    const KIND: &'static str = "tally";
    type Message = Change;
    type Query = Question;
    type Reply = Count;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Count {
        match change {
            Change::Add(amount) => self.add(amount, ctx),
            Change::Later { add, after_ms } => drop(self.schedule(add, after_ms, ctx)),
            Change::Pay { to, amount, after_ms: None } => self.pay(&to, amount, ctx),
            Change::Pay { to, amount, after_ms: Some(after_ms) } => {
                let name = self.schedule(amount, after_ms, ctx);
                self.payees.insert(name, to);
            }
            Change::Get => {}
        }

        Count { value: self.value }
    }

    fn query(&self, Question::Get: Question) -> Count {
        Count { value: self.value }
    }

    async fn alarm(&mut self, name: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        let amount = self.later.remove(name).unwrap_or(0);
        match self.payees.remove(name) {
            Some(to) => self.pay(&to, amount, ctx),
            None => self.add(amount, ctx),
        }
        Ok(())
    }
}
