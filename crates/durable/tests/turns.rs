//! The questions and requests of a single turn.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::testing::TestChild;
use process_hub_durable::{Activity, ActivityError, Attempt, Results};
use process_hub_typed::ChildError;
use serde::{Deserialize, Serialize};

use crate::support::{node, shop};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize)]
struct Refund;

impl Activity for Refund {
    const NAME: &'static str = "refund";
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        Ok(())
    }
}

/// Takes the steps of a message in one turn.
#[derive(Default, Serialize, Deserialize)]
struct Order;

#[derive(Serialize, Deserialize)]
enum Step {
    Refund,
    Delete,
    /// Sets the alarm of each number, or cancels it.
    Alarms(Range<u32>, bool),
    HasAlarm(u32),
}

impl Durable for Order {
    const KIND: &'static str = "order";
    type Message = Vec<Step>;
    type Query = ();
    type Reply = Vec<bool>;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Refund, _| Vec::new());
    }

    async fn handle(&mut self, steps: Vec<Step>, ctx: &mut Turn<Self>) -> Vec<bool> {
        let mut answers = Vec::new();
        for step in steps {
            match step {
                Step::Refund => answers.push(ctx.run(Refund).is_ok()),
                Step::Delete => ctx.delete(),
                Step::Alarms(numbers, true) => {
                    for number in numbers {
                        ctx.set_alarm(number.to_string(), HOUR * (number + 1));
                    }
                }
                Step::Alarms(numbers, false) => {
                    for number in numbers {
                        ctx.cancel_alarm(number.to_string());
                    }
                }
                Step::HasAlarm(number) => answers.push(ctx.has_alarm(&number.to_string()).await),
            }
        }
        answers
    }

    async fn alarm(&mut self, name: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        assert!(!ctx.has_alarm(name).await);
        Ok(())
    }

    fn query(&self, (): ()) -> Vec<bool> {
        Vec::new()
    }
}

#[test]
fn a_turn_that_requests_an_activity_and_deletes_its_child_fails() {
    for steps in [vec![Step::Refund, Step::Delete], vec![Step::Delete, Step::Refund]] {
        let mut order = TestChild::<Order>::new("o1");
        order.call(Vec::new());

        let panic = catch_unwind(AssertUnwindSafe(|| order.call(steps))).unwrap_err();
        let failure = panic.downcast::<String>().unwrap();
        assert!(failure.contains("`refund`: delete the child when it handles that result"), "{failure}");
        assert!(order.state().is_some() && order.running::<Refund>().is_empty());
    }
}

#[test]
fn a_deletion_abandons_the_activities_of_earlier_turns() {
    let mut order = TestChild::<Order>::new("o1");
    order.call(vec![Step::Refund]);
    order.call(vec![Step::Delete]);
    assert!(order.state().is_none() && order.running::<Refund>().is_empty());
}

#[test]
fn a_turn_sees_the_alarms_with_its_own_changes() {
    use Step::{Alarms, Delete, HasAlarm};

    let mut order = TestChild::<Order>::new("o1");
    assert_eq!(order.call(vec![HasAlarm(0), Alarms(0..3, true), HasAlarm(0)]), [false, true]);
    assert_eq!(order.call(vec![HasAlarm(1), Alarms(1..2, false), HasAlarm(1)]), [true, false]);

    order.advance(HOUR);
    assert_eq!(order.call(vec![HasAlarm(0), HasAlarm(2), Delete, HasAlarm(2)]), [false, true, false]);
}

#[tokio::test]
async fn a_turn_sees_the_alarms_that_are_in_rows() {
    use Step::{Alarms, HasAlarm};

    let store = Memory::default();
    let start = async || {
        let node = node("n1", None).await;
        let hub = shop(&node, store.clone()).durable::<Order>().start().await.unwrap();
        (node, hub.durable_ref::<Order>("o1").unwrap())
    };

    let (node, order) = start().await;
    order.call(vec![Alarms(0..2_000, true)]).await.unwrap();
    node.shutdown().await;

    // The calls share a write, so the last one runs before the rows have changed.
    let (_node, order) = start().await;
    let questions = || vec![HasAlarm(1_500), HasAlarm(1_999), HasAlarm(2_000), HasAlarm(2_001)];
    assert_eq!(order.call(questions()).await, Ok(vec![true, true, false, false]));
    let change = order.call(vec![Alarms(1_999..2_000, false), Alarms(2_000..2_001, true)]);
    let (changed, answers) = tokio::join!(biased; change, order.call(questions()));
    assert_eq!((changed, answers), (Ok(Vec::new()), Ok(vec![true, false, true, false])));
}
