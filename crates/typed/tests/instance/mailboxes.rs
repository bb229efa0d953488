//! A kind's mailbox size and idle time, waiting for room, and calls that would wait for themselves.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use process_hub_typed::prelude::*;
use process_hub_typed::{EndReason, NodeHandle};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, config, id, node, until};

const IDLE: Duration = Duration::from_secs(4);

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The numbers that all instances have handled.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<Vec<u64>>>);

impl Handled {
    fn take(&self) -> Vec<u64> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

struct Desk;

#[derive(Serialize, Deserialize)]
enum Job {
    /// Records a number, and sleeps for some milliseconds.
    Work(u64, u64),
    ReplyAfter(Duration),
    StreamAfter(Duration),
    SendToItself,
}

impl Child for Desk {
    const KIND: &'static str = "desk";
    const MAILBOX_CAPACITY: Option<u32> = Some(4);
    const IDLE_TIMEOUT: Option<Duration> = Some(IDLE);
    type Args = ();
    type Message = Job;
    type Reply = Option<Streamed<()>>;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.run_every(millis(700), |_, _| {});
        if ctx.id().as_str() == "frail" && !ctx.resource::<Handled>().unwrap().0.lock().unwrap().is_empty() {
            return Err(ChildError::new("the database is down"));
        }

        if ctx.id().as_str() == "vain" {
            ctx.address().open(ctx.hub())?.call(Job::Work(0, 0)).await?;
        }

        Ok(Desk)
    }

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) -> Self::Reply {
        match job {
            Job::Work(number, takes) => {
                ctx.resource::<Handled>().unwrap().0.lock().unwrap().push(number);
                ctx.sleep(millis(takes)).await;
            }
            Job::ReplyAfter(span) => {
                let responder = ctx.reply_later();
                ctx.run_after(span, |_, _| _ = responder.send(None));
            }
            Job::StreamAfter(span) => return Some(ctx.stream(futures_util::stream::once(sleep(span)))),
            Job::SendToItself => {
                let me = ChildRef::with_backpressure(ctx.address().open(ctx.hub()).unwrap());
                let refusal = Some(CallError::SelfCall(ctx.id().clone()));
                assert_eq!(me.call(Job::Work(0, 0)).await.err(), refusal);
                assert_eq!(me.clone().with_pid(ctx.pid()).call(Job::Work(0, 0)).await.err(), refusal);

                for number in 1..=5 {
                    assert_eq!(me.cast(Job::Work(number, 0)).await.err(), refusal.clone().filter(|_| number == 5));
                }
                ctx.spawn(async move { me.call(Job::Work(6, 0)).await }, |_, _, _| {});
            }
        }

        None
    }
}

/// Two nodes, so that a child is local to one of them and remote to the other.
async fn pair(is_direct: bool) -> (Vec<(NodeHandle, Hub)>, Handled) {
    let network = Network::slow(millis(2));
    let handled = Handled::default();
    let mut nodes = Vec::new();
    for name in ["n1", "n2"] {
        let node = node(&network, name, &["n1"]).await;
        let hub = node.hub(HubConfig { migration: Migration::hot_swap().with_handover(), ..config() });
        let hub = hub
            .direct_messages(is_direct)
            .resource(handled.clone())
            .child::<Desk>()
            .start()
            .await
            .unwrap();

        nodes.push((node, hub));
    }

    until("both are ready", || {
        nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 2)
    })
    .await;
    (nodes, handled)
}

/// A handle that does not start its child again.
async fn desk(hub: &Hub) -> ChildRef<Desk> {
    hub.get_or_start::<Desk>("d", ()).await.unwrap();
    hub.child_ref("d").unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_refuses_calls_unless_their_sender_waits() {
    for (_, hub) in &pair(true).await.0 {
        for (desk, expected) in [(desk(hub).await, 4), (ChildRef::with_backpressure(desk(hub).await), 9)] {
            desk.cast(Job::Work(0, 500)).await.unwrap();
            sleep(millis(50)).await;
            let replies = join_all((0..9).map(|_| desk.call(Job::Work(0, 10)))).await;
            assert_eq!(replies.iter().flatten().count(), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn casts_wait_for_room_in_order_and_until_their_timeout() {
    let (nodes, handled) = pair(true).await;
    for (_, hub) in &nodes {
        let desk = desk(hub).await.with_timeout(millis(300));
        for number in 0..50 {
            desk.cast(Job::Work(number, if number == 47 { 1_000 } else { 20 }))
                .await
                .unwrap();
        }
        assert_eq!(desk.cast(Job::Work(50, 0)).await, Err(CallRefusal::Overloaded(id("d")).into()));

        sleep(millis(2_000)).await;
        assert_eq!(handled.take(), Vec::from_iter(0..50));
    }
}

#[tokio::test(start_paused = true)]
async fn steady_calls_do_not_starve_a_waiting_cast() {
    let (nodes, _) = pair(true).await;
    let host = desk(&nodes[0].1).await.pid().unwrap().node;
    let (_, hub) = nodes.iter().find(|(_, hub)| hub.member().node == host).unwrap();
    let desk = ChildRef::with_backpressure(desk(hub).await).with_timeout(millis(500));
    let calls = join_all((0..4).map(|_| async {
        for _ in 0..50 {
            desk.call(Job::Work(0, 10)).await.unwrap();
        }
    }));
    let cast = async {
        sleep(millis(55)).await;
        desk.cast(Job::Work(1, 0)).await.unwrap();
    };
    tokio::join!(calls, cast);
}

#[tokio::test(start_paused = true)]
async fn waiting_casts_survive_moves_in_order() {
    let (nodes, handled) = pair(true).await;

    for (_, hub) in &nodes {
        let desk = desk(hub).await;
        let send = async {
            for number in 0..200 {
                desk.cast(Job::Work(number, 20)).await.unwrap();
            }
        };

        let migrate = async {
            for _ in 0..8 {
                sleep(millis(300)).await;
                let (_, to) = nodes
                    .iter()
                    .find(|(_, to)| to.member().node != desk.pid().unwrap().node)
                    .unwrap();
                hub.operator().migrate(desk.id(), &to.member().node, IDLE).await.unwrap();
            }
        };

        tokio::join!(send, migrate);
        sleep(millis(500)).await;
        assert_eq!(handled.take(), Vec::from_iter(0..200));
    }
}

#[tokio::test(start_paused = true)]
async fn the_idle_time_begins_when_the_last_reply_is_complete() {
    for (_, hub) in &pair(true).await.0 {
        for job in [Job::Work(0, 9_500), Job::ReplyAfter(millis(9_500)), Job::StreamAfter(millis(9_500))] {
            let desk = desk(hub).await.with_timeout(IDLE * 5);
            let monitor = hub.monitor(desk.id()).await.unwrap();
            desk.call(Job::Work(0, 0)).await.unwrap();
            if let Some(items) = desk.call(job).await.unwrap() {
                assert!(matches!(items.open(hub).collect::<Vec<_>>().await[..], [Ok(())]));
            }

            let replied = Instant::now();
            assert_eq!(monitor.await, EndReason::Idle);
            assert!((IDLE..IDLE * 5 / 4).contains(&replied.elapsed()), "{:?}", replied.elapsed());
            assert_eq!(desk.call(Job::Work(0, 0)).await.err(), Some(CallRefusal::NotFound(id("d")).into()));
            sleep(millis(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn messages_after_get_or_start_are_handled_once_around_the_removal() {
    let (nodes, handled) = pair(true).await;
    // Each child gets its message at another millisecond around the end of its idle time.
    let race = async |number: u64| {
        let hub = &nodes[number as usize % 2].1;
        let name = format!("d{number}");
        let first = hub.get_or_start::<Desk>(&name, ()).await.unwrap().pid();
        sleep(IDLE * 5 / 4 - millis(20) + millis(number / 12)).await;

        let desk = hub.get_or_start::<Desk>(&name, ()).await.unwrap();
        match number / 2 % 2 {
            0 => _ = desk.call(Job::Work(number, 0)).await.unwrap(),
            _ => desk.cast(Job::Work(number, 0)).await.unwrap(),
        }

        desk.pid() == first
    };
    let stayed = join_all((0..480).map(race)).await;
    assert!(stayed.contains(&true) && stayed.contains(&false));
    sleep(millis(100)).await;
    let mut numbers = handled.take();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..480));

    let kept = nodes[0].1.get_or_start::<Desk>("d", ()).await.unwrap();
    until("all are removed", || nodes[0].1.children().count() == 0).await;
    kept.call(Job::Work(7, 0)).await.unwrap();
    assert_eq!(handled.take(), [7]);
}

#[tokio::test(start_paused = true)]
async fn a_callback_cannot_wait_for_its_own_instance_but_a_task_can() {
    for is_direct in [true, false] {
        let (nodes, handled) = pair(is_direct).await;
        desk(&nodes[0].1)
            .await
            .with_timeout(millis(200))
            .call(Job::SendToItself)
            .await
            .unwrap();

        sleep(millis(200)).await;
        assert_eq!(handled.take(), [1, 2, 3, 4, 6]);
        let error = nodes[0].1.get_or_start::<Desk>("vain", ()).await.unwrap_err().to_string();
        assert!(error.contains("child `vain` would wait for itself"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_caller_learns_why_an_idle_child_cannot_start_again() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node
        .hub(config())
        .child::<Desk>()
        .resource(Handled::default())
        .start()
        .await
        .unwrap();

    let desk = hub.get_or_start::<Desk>("frail", ()).await.unwrap();
    assert!(desk.call(Job::Work(0, 0)).await.is_ok());

    until("it is removed", || hub.child(desk.id()).lookup().is_none()).await;
    let error = desk.call(Job::Work(1, 0)).await.map(drop).unwrap_err();
    assert_eq!(error.to_string(), "child `frail` could not be started again: the database is down");
    assert!(!error.may_have_been_handled());
}
