//! The pauses between attempts, the notices of failed ones, and an operator's acts, on a real node.
//! The simulation of a long life tests them under faults.

use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::{
    Activity, ActivityError, Attempt, ErrorKind, FailedAttempt, Limits, PendingInfo, Rate, Results,
};
use process_hub_typed::{ChildError, Hub, NodeHandle};
use serde::{Deserialize, Serialize};

use crate::support::{Cart, Items, add, assert_error, cart, node, shop, until};

const HOUR: Duration = Duration::from_secs(3_600);

/// The behaviours of its attempts, separated by spaces.
#[derive(Serialize, Deserialize)]
struct Deliver(String);

impl Activity for Deliver {
    const NAME: &'static str = "deliver";
    /// No test waits this long, so only another source of pauses lets it pass.
    const BACKOFF: Duration = HOUR;
    const RETRY_FOR: Duration = Duration::MAX;
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        let down = ActivityError::unavailable("down");
        match self.0.split(' ').nth(attempt.number() as usize - 1).unwrap() {
            "down" => Err(down),
            "soon" => Err(down.retry_after(Duration::from_millis(1))),
            "no" => Err(ActivityError::rejected("no")),
            "enough" => Err(ActivityError::unknown("enough")),
            "never" => Err(down.retry_after(Duration::MAX)),
            "zero" => Err(down.retry_after(Duration::ZERO)),
            "panic" => panic!("on purpose"),
            "shop" => Ok(cart(attempt.hub(), "c").ask_once(attempt.key(), add("tea")).await.map(drop)?),
            _ => Ok(()),
        }
    }

    fn backoff(attempt: u32) -> Option<Duration> {
        (attempt == 1).then_some(Duration::ZERO)
    }
}

/// The history of its deliveries.
#[derive(Default, Serialize, Deserialize)]
struct Endpoint(Vec<String>);

#[derive(Serialize, Deserialize)]
enum Step {
    Deliver(String),
    Tried(Deliver, FailedAttempt),
    Remind,
    Log(String),
}

impl Durable for Endpoint {
    const KIND: &'static str = "endpoint";
    type Message = Step;
    type Query = ();
    type Reply = Vec<String>;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Deliver, result| Step::Log(result.map_or_else(|it| it.to_string(), |()| "done".to_owned())));
        on.failed_attempt(Step::Tried);
    }

    async fn handle(&mut self, step: Step, ctx: &mut Turn<Self>) -> Vec<String> {
        match step {
            Step::Deliver(behaviours) => drop(ctx.run(Deliver(behaviours)).unwrap()),
            Step::Tried(_, failed) => {
                self.0.push(format!("{} {}", failed.number(), failed.may_have_taken_effect()));
                if failed.text() == "enough" {
                    ctx.cancel(failed.key());
                }
            }
            Step::Remind => ctx.set_alarm("digest", HOUR),
            Step::Log(line) => self.0.push(line),
        }

        Vec::new()
    }

    async fn alarm(&mut self, name: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        self.0.push(name.to_owned());
        Ok(())
    }

    fn query(&self, (): ()) -> Vec<String> {
        self.0.clone()
    }
}

async fn start(store: &Memory) -> (NodeHandle, Hub) {
    let node = node("n1", None).await;
    let hub = shop(&node, store.clone())
        .durable::<Endpoint>()
        .durable::<Cart>()
        .start()
        .await
        .unwrap();

    (node, hub)
}

fn endpoint(hub: &Hub) -> DurableRef<Endpoint> {
    hub.durable_ref("e").unwrap().with_timeout(Duration::from_secs(120))
}

async fn pending(hub: &Hub) -> Vec<PendingInfo> {
    hub.durables().info("endpoint", "e").await.unwrap().unwrap().pending
}

/// The endpoint's history, once it has no pending activity.
async fn history(hub: &Hub) -> Vec<String> {
    until("the activities end", async || pending(hub).await.is_empty()).await;
    endpoint(hub).query(()).await.unwrap()
}

#[tokio::test]
async fn an_error_or_the_activity_chooses_the_pause_and_an_attempt_reaches_its_hub() {
    let (_node, hub) = start(&Memory::default()).await;
    endpoint(&hub).call(Step::Deliver("panic soon shop".into())).await.unwrap();
    assert_eq!(history(&hub).await, ["1 true", "2 false", "done"]);
    assert_eq!(cart(&hub, "c").read(Items).await.unwrap(), ["tea"]);
}

#[tokio::test]
async fn the_last_failed_attempt_comes_before_the_result_and_its_handler_can_cancel() {
    for (behaviours, expected) in [
        ("down no", ["1 false", "2 false", "it was rejected: no"].as_slice()),
        ("enough fine", ["1 true", "it was cancelled, and may have taken effect: enough"].as_slice()),
    ] {
        let (_node, hub) = start(&Memory::default()).await;
        endpoint(&hub).call(Step::Deliver(behaviours.into())).await.unwrap();
        assert_eq!(history(&hub).await, expected);
    }
}

/// Neither a pause that overflows nor an empty one makes the next attempt begin at once.
#[tokio::test]
async fn only_an_operator_ends_a_long_pause() {
    let (_node, hub) = start(&Memory::default()).await;
    endpoint(&hub).call(Step::Deliver("down never zero fine".into())).await.unwrap();

    let request = pending(&hub).await.remove(0).id;
    for attempts in [2, 3] {
        let waits = |it: &PendingInfo| (it.stage, it.attempts) == ("waiting", attempts);
        until("the attempt has failed", async || pending(&hub).await.iter().any(waits)).await;
        assert_eq!(hub.durables().retry_request("endpoint", "e", &request).await, Ok(true));
    }
    assert_eq!(history(&hub).await, ["1 false", "2 false", "3 false", "done"]);
    assert_eq!(hub.durables().retry_request("endpoint", "e", &request).await, Ok(false));
}

#[tokio::test]
async fn an_operator_fires_an_alarm_once() {
    let (_node, hub) = start(&Memory::default()).await;
    let durables = hub.durables();
    endpoint(&hub).call(Step::Remind).await.unwrap();
    assert_eq!(durables.fire_alarm("endpoint", "e", "digest").await, Ok(true));

    until("the alarm fires", async || endpoint(&hub).query(()).await.unwrap() == ["digest"]).await;
    assert_eq!(durables.fire_alarm("endpoint", "e", "digest").await, Ok(false));
    assert_eq!(durables.fire_alarm("endpoint", "typo", "digest").await, Ok(false));
    assert_eq!(durables.info("endpoint", "typo").await, Ok(None));
}

#[tokio::test]
async fn a_pause_outlasts_a_restart_and_costs_no_attempt() {
    let store = Memory::default();
    let (node, hub) = start(&store).await;
    // The first call waits for the mark of the protocol.
    endpoint(&hub).query(()).await.unwrap();
    let durables = hub.durables();
    assert_error(durables.change_limits("delivery", |_| {}).await, ErrorKind::UnknownKind, "[\"deliver\"]");
    let to_zero = |limits: &mut Limits| limits.rate = Some(Rate::per_second(0));
    assert_error(durables.change_limits("deliver", to_zero).await, ErrorKind::Invalid, "pause the activity");
    durables
        .change_limits("deliver", |limits| limits.is_paused = true)
        .await
        .unwrap();
    node.shutdown().await;

    let (_node, hub) = start(&store).await;
    assert!(hub.durables().activities()[0].limits.is_paused);
    endpoint(&hub).call(Step::Deliver("fine".into())).await.unwrap();
    let queued = pending(&hub).await.remove(0);
    assert_eq!((queued.stage, queued.attempts), ("queued", 0));
    hub.durables()
        .change_limits("deliver", |limits| limits.is_paused = false)
        .await
        .unwrap();
    assert_eq!(history(&hub).await, ["done"]);
}
