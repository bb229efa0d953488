//! A node whose children queue work of every sort. No such work succeeds while the file in `HOLD_FILE` exists.
//! `.ci/run upgrades` also builds it against the previous release.

#[allow(dead_code, reason = "the banks use the rest")]
mod node;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use driver::ChildError;
use process_hub_durable::prelude::*;
use process_hub_durable::{Activity, ActivityError, Attempt, Results};
use serde::{Deserialize, Serialize};

use self::node::Question;

/// The numbers of the work that has taken effect, by its sort.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hoard(BTreeMap<String, Vec<u32>>);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Task {
    /// Queues this many messages and asks to the child `sink`, and as many activities and alarms.
    Fill(u32),
    Note {
        sort: String,
        number: u32,
        padding: String,
    },
}

#[derive(Serialize, Deserialize)]
struct Job(u32);

fn is_held() -> bool {
    std::env::var("HOLD_FILE").is_ok_and(|path| Path::new(&path).exists())
}

fn note(sort: &str, number: u32) -> Task {
    Task::Note { sort: sort.to_owned(), number, padding: "x".repeat(200) }
}

impl Activity for Job {
    const NAME: &'static str = "job";
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        if is_held() { Err(ActivityError::unavailable("held")) } else { Ok(()) }
    }
}

impl Durable for Hoard {
    const KIND: &'static str = "hoard";
    const MESSAGE_ATTEMPTS: Option<u32> = None;
    const ASK_TIMEOUT: Duration = Duration::from_secs(3_600);
    type Message = Task;
    type Query = Question;
    type Reply = Self;

    fn results(on: &mut Results<Self>) {
        on.activity::<Job>(|Job(number), result| note(if result.is_ok() { "activity" } else { "failure" }, number));
        on.ask::<Self>(|task, reply| match (task, reply) {
            (Task::Note { number, .. }, Ok(_)) => note("reply", number),
            _ => note("failure", 0),
        });
    }

    async fn handle(&mut self, task: Task, ctx: &mut Turn<Self>) -> Self {
        match task {
            Task::Fill(count) => {
                for number in 0..count {
                    assert!(ctx.send::<Self>("sink", note("message", number)).is_ok());
                    assert!(ctx.ask::<Self>("sink", note("ask", number)).is_ok());
                    assert!(ctx.run(Job(number)).is_ok());
                    ctx.set_alarm(number.to_string(), Duration::from_secs(20));
                }
            }
            Task::Note { sort, number, .. } => {
                assert!(!is_held(), "held");
                self.0.entry(sort).or_default().push(number);
            }
        }

        Self::default()
    }

    fn query(&self, _: Question) -> Self {
        self.clone()
    }

    async fn alarm(&mut self, name: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        if is_held() {
            return Err(ChildError::new("held"));
        }

        self.0
            .entry("alarm".to_owned())
            .or_default()
            .push(name.parse().unwrap_or(u32::MAX));
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    node::run::<Hoard>()
}
