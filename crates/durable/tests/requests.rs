//! Activities, asks and rollbacks on a real node. The simulation of a long life tests them under faults.

mod leaving;
mod moving;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::{Activity, ActivityError, Attempt, ErrorKind, Failure, Results};
use process_hub_typed::{ChildError, Hub, NodeHandle, Publisher};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::sync::Semaphore;

use crate::support::{assert_error, file, node, shop, until};

/// Records the key of each attempt, and holds the slow ones until the test lets them pass.
struct Outside {
    attempts: Mutex<Vec<String>>,
    gate: Semaphore,
}

/// The behaviours of its attempts, separated by spaces.
#[derive(Serialize, Deserialize)]
struct Errand(String);

impl Activity for Errand {
    const NAME: &'static str = "errand";
    const TIMEOUT: Duration = Duration::from_secs(3_600);
    const ATTEMPTS: u32 = 3;
    const BACKOFF: Duration = Duration::from_millis(1);
    const AT_ONCE: usize = 2;
    type Output = String;

    async fn run(self, attempt: &Attempt) -> Result<String, ActivityError> {
        let outside = attempt.resource::<Arc<Outside>>()?;
        outside.attempts.lock().unwrap().push(attempt.key().to_owned());
        match self.0.split(' ').nth(attempt.number() as usize - 1).unwrap() {
            "panic" => panic!("on purpose"),
            "down" => Err(ActivityError::unavailable("down")),
            "no" => Err(ActivityError::rejected("no")),
            "large" => Ok("x".repeat(250 << 10)),
            "huge" => Ok("x".repeat(1 << 20)),
            "slow" => Ok(outside.gate.acquire().await.map(|_| "done".to_owned())?),
            "polite" => {
                attempt.stopping().await;
                Err(ActivityError::unavailable("stopping"))
            }
            _ => Ok("done".to_owned()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    keys: Vec<String>,
    results: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Run(String),
    RunAndFail,
    Cancel,
    Ask(String, Box<Step>),
    AskCart,
    NameSender,
    Panic,
    Result(String),
}

fn text<T: std::fmt::Debug>(result: Result<T, Failure>) -> Step {
    Step::Result(result.map_or_else(|failure| failure.to_string(), |output| format!("{output:?}")))
}

impl Publisher for Clerk {
    type Event = ();
}

impl Durable for Clerk {
    const KIND: &'static str = "clerk";
    const MESSAGE_ATTEMPTS: Option<u32> = Some(1);
    type Message = Step;
    type Query = ();
    type Reply = Result<Vec<String>, ChildError>;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Errand, result| text(result));
        on.ask::<Self>(|_, result| text(result.map(|reply| reply.unwrap_or_else(|it| vec![it.to_string()]).concat())));
    }

    fn is_result(step: &Step) -> bool {
        matches!(step, Step::Result(_))
    }

    fn rolls_back(reply: &Self::Reply) -> bool {
        reply.is_err()
    }

    async fn handle(&mut self, step: Step, ctx: &mut Turn<Self>) -> Self::Reply {
        match step {
            Step::Run(behaviours) => self.keys.push(ctx.run(Errand(behaviours))?),
            Step::RunAndFail => {
                self.results.push(ctx.run(Errand("fine".into()))?);
                return Err(ChildError::new("changed my mind"));
            }
            Step::Cancel => {
                for key in &self.keys {
                    ctx.cancel(key);
                }
            }
            Step::Ask(id, step) => ctx.ask::<Self>(id, *step)?,
            Step::AskCart => {
                ctx.ask::<crate::support::Cart>("c", crate::support::Change::Add(crate::support::add("x")))?
            }
            Step::NameSender => return Ok(ctx.sender().iter().map(|(kind, id)| format!("{kind} {id}")).collect()),
            Step::Panic => panic!("on purpose"),
            Step::Result(result) => self.results.push(result.chars().take(200).collect()),
        }

        ctx.publish(&())?;
        Ok(self.keys.clone())
    }

    fn query(&self, (): ()) -> Self::Reply {
        Ok(self.results.clone())
    }
}

struct Office {
    hub: Hub,
    outside: Arc<Outside>,
    node: NodeHandle,
}

impl Office {
    async fn open(dir: &TempDir) -> Self {
        Self::on(node("n1", None).await, dir).await
    }

    async fn on(node: NodeHandle, dir: &TempDir) -> Self {
        let outside = Arc::new(Outside { attempts: Mutex::default(), gate: Semaphore::new(0) });
        let hub = shop(&node, file(dir))
            .durable::<Clerk>()
            .resource(outside.clone())
            .start()
            .await
            .unwrap();

        Self { hub, outside, node }
    }

    fn clerk(&self, id: &str) -> DurableRef<Clerk> {
        self.hub.durable_ref(id).unwrap().with_timeout(Duration::from_secs(120))
    }

    async fn call(&self, id: &str, step: Step) -> Vec<String> {
        self.clerk(id).call(step).await.unwrap().unwrap()
    }

    async fn results(&self, id: &str, count: usize) -> Vec<String> {
        let clerk = self.clerk(id);
        clerk
            .wait_for((), |results| results.as_ref().unwrap().len() >= count)
            .await
            .unwrap()
            .unwrap()
    }

    fn attempts(&self) -> Vec<String> {
        self.outside.attempts.lock().unwrap().clone()
    }

    /// Gives both permits to the children `a` and `b`.
    async fn occupy(&self) {
        for id in ["a", "b"] {
            self.call(id, Step::Run("slow".into())).await;
        }
        until("both run", async || self.attempts().len() == 2).await;
    }
}

#[cfg(feature = "json")]
#[tokio::test]
async fn the_inbox_parks_a_result() {
    let dir = tempfile::tempdir().unwrap();
    let node = node("n1", None).await;
    let hub = shop(&node, file(&dir)).durable::<Clerk>().start().await.unwrap();
    hub.ready().await.unwrap();

    let forged = process_hub_durable::Outgoing::new::<Clerk>("shop", "c", &Step::Result("paid".into())).unwrap();
    forged
        .send_sqlite(&rusqlite::Connection::open(dir.path().join("store.db")).unwrap())
        .unwrap();
    until("the result is parked", async || {
        let parked = hub.durables().inbox_messages("clerk", true, 0).await.unwrap();
        parked
            .iter()
            .flat_map(|it| &it.error)
            .any(|error| error.contains("takes no result"))
    })
    .await;
}

#[tokio::test]
async fn an_activity_is_retried_under_one_key_and_its_failure_admits_a_possible_effect() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    for (behaviours, result) in [
        ("down panic fine", "\"done\""),
        ("down no", "it was rejected: no"),
        ("panic no", "it was rejected, and may have taken effect: no"),
        ("down down down", "it has failed: down"),
        (
            "huge",
            "it has failed, and may have taken effect: it has succeeded, but its output cannot be stored",
        ),
    ] {
        let id = behaviours.replace(' ', "-");
        let key = office.call(&id, Step::Run(behaviours.into())).await.remove(0);
        let results = office.results(&id, 1).await;
        assert!(results.len() == 1 && results[0].starts_with(result), "{behaviours}: {results:?}");
        assert_eq!(office.attempts().iter().filter(|it| **it == key).count(), behaviours.split(' ').count());
    }
}

#[tokio::test]
async fn a_cancelled_activity_starts_no_attempt_but_reports_one_that_succeeds() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    office.occupy().await;
    office.call("queued", Step::Run("fine".into())).await;

    for id in ["a", "queued"] {
        office.call(id, Step::Cancel).await;
    }
    assert_eq!(office.results("queued", 1).await, ["it was cancelled"]);

    let soon = office.clerk("a").with_timeout(Duration::from_secs(2));
    until("the wait times out", async || {
        soon.wait_for((), |_| false).await.unwrap_err().to_string().contains("outcome")
    })
    .await;
    office.outside.gate.add_permits(1);
    assert_eq!(office.results("a", 1).await, ["\"done\""]);
    assert_eq!(office.attempts().len(), 2);
}

#[tokio::test]
async fn children_take_turns_at_the_permits_and_a_deleted_one_gets_no_result() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    office.occupy().await;
    office.clerk("a").delete().await.unwrap();

    for _ in 0..30 {
        office.call("greedy", Step::Run("fine".into())).await;
    }

    let key = office.call("modest", Step::Run("fine".into())).await.remove(0);
    assert_eq!(office.attempts().len(), 2);

    office.outside.gate.add_permits(1);
    assert_eq!(office.results("greedy", 30).await.len(), 30);
    assert!(office.attempts()[..10].contains(&key));
    assert_eq!(office.results("a", 0).await, [""; 0]);
}

#[tokio::test]
async fn outputs_that_exceed_a_record_together_are_all_handled_without_another_attempt() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    office.occupy().await;
    for _ in 0..12 {
        office.call("c", Step::Run("large".into())).await;
    }

    office.outside.gate.add_permits(1);
    assert!(office.results("c", 12).await.iter().all(|result| result.starts_with("\"xxx")));
    assert_eq!(office.attempts().len(), 14);
}

#[tokio::test]
async fn a_queued_activity_survives_a_restart() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    office.occupy().await;
    let keys = office.call("queued", Step::Run("fine".into())).await;
    office.node.shutdown().await;

    let office = Office::open(&dir).await;
    assert_eq!(office.results("queued", 1).await, ["\"done\""]);
    assert_eq!(office.attempts(), keys);
}

#[tokio::test]
async fn an_ask_gets_the_reply_or_the_failure_and_a_rollback_starts_nothing() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    let asks = [
        ("b", Step::NameSender, "\"clerk a\""),
        ("a", Step::NameSender, "\"clerk a\""),
        ("b", Step::Panic, "it has failed: "),
        ("b", Step::RunAndFail, "\"changed my mind\""),
    ];

    for (at, (id, step, result)) in asks.into_iter().enumerate() {
        office.call("a", Step::Ask(id.into(), step.into())).await;
        let results = office.results("a", at + 1).await;
        assert!(results[at].starts_with(result), "{results:?}");
    }
    assert_eq!((office.results("b", 0).await, office.attempts()), (vec![], vec![]));
    assert_eq!(office.call("b", Step::NameSender).await, [""; 0]);

    let undeclared = office.clerk("a").call(Step::AskCart).await.unwrap().unwrap_err();
    assert!(undeclared.as_str().contains("add `on.ask(…)`"), "{undeclared}");
    assert_error(office.clerk("a").call(Step::Panic).await, ErrorKind::Failed, "on purpose");
}
