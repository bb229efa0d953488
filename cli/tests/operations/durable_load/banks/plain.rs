//! The bank without rows or stored events. `.ci/run upgrades` also builds that of the previous release.

mod node;

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_typed::{ChildError, Publisher};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::node::{Change, Question};

#[derive(Default, Serialize, Deserialize)]
struct Account {
    value: i64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    credits: BTreeMap<String, i64>,
}

impl Publisher for Account {
    type Event = Value;
}

impl Durable for Account {
    const KIND: &'static str = "tally";
    type Message = Change;
    type Query = Question;
    type Reply = Value;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Value {
        match change {
            Change::Add(amount) => {
                self.value += amount;
                let credit = Change::Credit { from: ctx.id().to_string(), amount };
                assert!(ctx.publish(&json!({"value": self.value})).is_ok());
                assert!(ctx.send::<Self>(format!("t{}", amount % 3), credit).is_ok());
            }
            Change::Later { add, after_ms } => ctx.set_alarm(add.to_string(), Duration::from_millis(after_ms)),
            Change::Credit { from, amount } => *self.credits.entry(from).or_default() += amount,
        }

        self.query(Question::Get)
    }

    fn query(&self, question: Question) -> Value {
        match question {
            Question::Get | Question::Added => json!({"value": self.value}),
            Question::Credits(from) => json!({"value": self.credits.get(&from).unwrap_or(&0)}),
        }
    }

    async fn alarm(&mut self, amount: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        self.value += amount.parse().unwrap_or(0);
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    node::run::<Account>()
}
