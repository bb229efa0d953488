//! A node for the load test. Its kind answers like the program's `tally`, and also sends each addition to another child,
//! keeps a log and a map, and stores its events.

mod node;

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::{Log, Map, Rows};
use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::node::{Change, Question};

const ADDED: Log<i64> = Log::new("added");
const CREDITS: Map<String, i64> = Map::new("credits");

#[derive(Default, Serialize, Deserialize)]
struct Account {
    value: i64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    later: BTreeMap<String, i64>,
}

impl Publisher for Account {
    type Event = Value;
}

impl Account {
    async fn change(&mut self, change: Change, ctx: &mut Turn<Self>) -> Result<(), DurableError> {
        match change {
            Change::Add(amount) => {
                self.value += amount;
                ctx.publish(&json!({"value": self.value}))?;
                ctx.log(ADDED).append(&amount)?;
                ctx.send::<Self>(format!("t{}", amount % 3), Change::Credit { from: ctx.id().to_string(), amount })
            }
            Change::Later { add, after_ms } => {
                self.later.insert("later".to_owned(), add);
                ctx.set_alarm("later", Duration::from_millis(after_ms));
                Ok(())
            }
            Change::Credit { from, amount } => {
                let before = ctx.map(CREDITS).get(&from).await.unwrap_or(0);
                ctx.map(CREDITS).put(&from, &(before + amount))
            }
        }
    }
}

impl Durable for Account {
    const KIND: &'static str = "tally";
    const ROWS: bool = true;
    const KEEP_EVENTS: Duration = Duration::from_secs(24 * 3_600);
    type Message = Change;
    type Query = Question;
    type Reply = Value;

    async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Value {
        self.change(change, ctx)
            .await
            .map_or_else(|error| error.to_string().into(), |()| self.query(Question::Get))
    }

    fn query(&self, _: Question) -> Value {
        json!({"value": self.value})
    }

    async fn query_rows(self, question: Question, rows: &Rows) -> Value {
        let mut sum = 0;
        let mut next = 0;
        match question {
            Question::Get => sum = self.value,
            Question::Credits(from) => sum = rows.map(CREDITS).get(&from).await.unwrap_or(0),
            Question::Added => {
                while let page @ [.., (last, _)] = &rows.log(ADDED).range(next.., 1_000).await[..] {
                    sum += page.iter().map(|(_, amount)| amount).sum::<i64>();
                    next = last + 1;
                }
            }
        }

        json!({"value": sum})
    }

    async fn alarm(&mut self, name: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        self.value += self.later.remove(name).unwrap_or(0);
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    node::run::<Account>()
}
