//! A child works only for callers that still wait.

use std::time::Duration;

use futures_util::future::join_all;
use process_hub_typed::NodeHandle;
use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{Network, cluster_of, config, until};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Desk {
    handled: u64,
    parked: Vec<Responder<u64>>,
    cancelled: u64,
}

#[derive(Serialize, Deserialize)]
enum Ask {
    Work(Duration),
    Handled,
    MillisLeft,
    Park,
    /// Counts the parked responders that are closed.
    Closed,
    /// Answers the parked calls, and counts those that still waited.
    Release,
    /// Keeps the responder in a task until it closes.
    AwaitClose,
    Cancelled,
}

impl Child for Desk {
    const KIND: &'static str = "desk";
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));
    type Args = ();
    type Message = Ask;
    type Reply = u64;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self::default())
    }

    async fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) -> u64 {
        match ask {
            Ask::Work(span) => {
                ctx.sleep(span).await;
                self.handled += 1;
            }
            Ask::Handled => return self.handled,
            Ask::MillisLeft => return ctx.caller_time_left().map_or(u64::MAX, |left| left.as_millis() as u64),
            Ask::Park => self.parked.push(ctx.reply_later()),
            Ask::Closed => return self.parked.iter().filter(|responder| responder.is_closed()).count() as u64,
            Ask::Release => return self.parked.drain(..).map(|responder| u64::from(responder.send(7))).sum(),
            Ask::AwaitClose => {
                let responder = ctx.reply_later();
                ctx.spawn(responder.closed(), move |desk, (), _| desk.cancelled += u64::from(!responder.send(0)));
            }
            Ask::Cancelled => return self.cancelled,
        }
        0
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        ctx.sleep(2 * S).await;
        Err(ChildError::new("this child stays"))
    }
}

/// Two nodes, the child's host first, and a handle on each that has made a call already.
async fn pair() -> (Vec<(NodeHandle, Hub)>, Vec<ChildRef<Desk>>) {
    let config = HubConfig { migration: Migration::cold_swap(), ..config() };
    let mut nodes = cluster_of::<Desk>(&Network::slow(2 * MS), 2, config).await;
    let host = nodes[0].1.get_or_start::<Desk>("d", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(node, _)| node.member().node != host);

    let mut desks = Vec::new();
    for (_, hub) in &nodes {
        let desk = hub.get_or_start::<Desk>("d", ()).await.unwrap();
        desk.call(Ask::Handled).await.unwrap();
        desks.push(desk);
    }
    (nodes, desks)
}

fn is_timeout(result: &Result<u64, CallError>) -> bool {
    matches!(result, Err(CallError::Refused(CallRefusal::Timeout(_))))
}

fn is_overloaded(result: &Result<u64, CallError>) -> bool {
    matches!(result, Err(CallError::Refused(CallRefusal::Overloaded(_))))
}

#[tokio::test(start_paused = true)]
async fn at_twice_its_capacity_a_child_keeps_answering() {
    for from in 0..2 {
        let (nodes, desks) = pair().await;
        let mut calls = Vec::new();
        for _ in 0..800 {
            let desk = desks[from].clone();
            calls.push(tokio::spawn(async move {
                let began = Instant::now();
                let result = desk.call(Ask::Work(50 * MS)).await;
                (result, began.elapsed(), Instant::now())
            }));
            sleep(25 * MS).await;
        }

        let end = Instant::now();
        desks[from].call(Ask::Handled).await.unwrap();
        let recovery = end.elapsed();

        // The child can handle 400 calls in those 20 s.
        let calls = Vec::from_iter(join_all(calls).await.into_iter().map(Result::unwrap));
        let in_time = calls.iter().filter(|(result, _, at)| result.is_ok() && *at <= end).count();
        assert!(in_time >= 360 && recovery <= S, "from {from}: {in_time} calls, recovery in {recovery:?}");

        for (result, took, _) in &calls[500..] {
            assert!((result.is_ok() || is_overloaded(result)) && *took < S, "{result:?} after {took:?}");
        }
        let refused = calls.iter().filter(|(result, ..)| is_overloaded(result)).count();
        assert_eq!(nodes[0].0.stats().calls_shed, refused as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_fits_its_timeout_loses_no_call() {
    let (_nodes, desks) = pair().await;
    for desk in desks {
        let desk = desk.with_timeout(55 * S);
        let results = join_all((0..1_000).map(|_| desk.call(Ask::Work(50 * MS)))).await;
        assert!(results.iter().all(Result::is_ok));
    }
}

#[tokio::test(start_paused = true)]
async fn expired_calls_are_skipped_and_counted_but_casts_are_handled() {
    for from in 0..2 {
        let (nodes, desks) = pair().await;
        let desk = &desks[from];
        desk.cast(Ask::Work(6 * S)).await.unwrap();
        desk.clone().with_timeout(S).cast(Ask::Work(MS)).await.unwrap();
        let results = join_all((0..20).map(|_| desk.call(Ask::Work(MS)))).await;
        assert!(results.iter().all(is_timeout), "{results:?}");

        assert_eq!(desk.call(Ask::Handled).await, Ok(2));
        assert_eq!(nodes[0].0.stats().calls_expired, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_local_call_is_skipped() {
    let (_nodes, desks) = pair().await;
    desks[0].cast(Ask::Work(S)).await.unwrap();
    timeout(MS, desks[0].call(Ask::Work(MS))).await.unwrap_err();
    assert_eq!(desks[0].call(Ask::Handled).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_call_keeps_its_deadline_through_an_aborted_move() {
    let (nodes, desks) = pair().await;
    desks[1].cast(Ask::Work(500 * MS)).await.unwrap();
    let impatient = desks[1].clone().with_timeout(S);
    let operator = nodes[0].1.operator();
    let migrate = async {
        sleep(100 * MS).await;
        operator.migrate(impatient.id(), &nodes[1].0.member().node, 3 * S).await
    };

    let (result, moved) = tokio::join!(impatient.call(Ask::Work(MS)), migrate);
    assert!(is_timeout(&result) && moved.is_err());
    assert_eq!(desks[1].call(Ask::Handled).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_handler_reads_the_time_that_its_caller_has_left() {
    let (_nodes, desks) = pair().await;
    for desk in desks {
        desk.cast(Ask::Work(2 * S)).await.unwrap();
        let left = desk.call(Ask::MillisLeft).await.unwrap();
        assert!((2_980..=3_020).contains(&left), "{left}");

        let left = desk.with_timeout(Duration::MAX).call(Ask::MillisLeft).await.unwrap();
        assert!(left > u64::from(u32::MAX), "{left}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_responder_closes_at_its_timeout() {
    let (_nodes, desks) = pair().await;
    for desk in &desks {
        let patient = desk.clone().with_timeout(30 * S);
        let release = async {
            assert!(is_timeout(&desk.call(Ask::Park).await));
            sleep(10 * MS).await;
            assert_eq!(desk.call(Ask::Closed).await, Ok(1));
            desk.call(Ask::Release).await
        };
        assert_eq!(tokio::join!(patient.call(Ask::Park), release), (Ok(7), Ok(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_can_await_the_end_of_its_caller() {
    let (nodes, desks) = pair().await;
    let cancelled = async |after| {
        sleep(after).await;
        desks[0].call(Ask::Cancelled).await.unwrap()
    };

    timeout(S, desks[0].call(Ask::AwaitClose)).await.unwrap_err();
    assert_eq!(cancelled(MS).await, 1);

    assert!(is_timeout(&desks[1].call(Ask::AwaitClose).await));
    assert_eq!(cancelled(10 * MS).await, 2);

    let patient = desks[1].clone().with_timeout(Duration::MAX);
    tokio::spawn(async move { patient.call(Ask::AwaitClose).await });
    assert_eq!(cancelled(20 * S).await, 2);
    nodes[1].0.shutdown().await;
    assert_eq!(cancelled(2 * S).await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_closed_responder_keeps_no_child_awake() {
    for from in 0..2 {
        let (_nodes, desks) = pair().await;
        let parked = desks[from].clone().with_timeout(100 * S);
        assert!(is_timeout(&parked.call(Ask::Park).await), "an open responder keeps the child");

        sleep(30 * S).await;
        until("the child is removed", || desks[0].pid().is_none()).await;
    }
}

#[test]
fn a_test_child_has_callers_that_give_up() {
    let mut desk = TestChild::<Desk>::start("d", ());
    assert_eq!(desk.call_within(2 * S, Ask::MillisLeft), Some(2_000));
    assert_eq!(desk.call_within(S, Ask::Park), None);
    assert_eq!(desk.call(Ask::Closed), 1);

    assert_eq!(desk.call_within(S, Ask::Work(3 * S)), None);
    assert_eq!(desk.call_within(S, Ask::Work(S)), None);
    assert_eq!(desk.call(Ask::Handled), 1);
}
