//! Tests of deferred replies and of tasks that a child spawns. Each of the test child's messages has its own reply
//! type.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::{Network, cluster_of, config, id, node, until};

struct Worker(Vec<u64>);

/// Asks the worker to work for this many milliseconds, then record the number and reply with it.
#[derive(Serialize, Deserialize)]
struct Work(u64);
#[derive(Serialize, Deserialize)]
struct Read;
#[derive(Serialize, Deserialize)]
enum Trick {
    ReplyAtOnce,
    DropResponder,
    PanicInTask,
    HoldResource,
    SendToSelf,
}

process_hub_typed::messages! {
    enum Request -> Response for Worker {
        work(Work) -> u64, later;
        read(Read) -> Vec<u64>;
        trick(Trick) -> (), later;
    }
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Worker {
    async fn work(&mut self, Work(millis): Work, responder: Responder<u64>, ctx: &mut Context<Self>) {
        ctx.spawn(ctx.sleep(ms(millis)), move |worker, (), _| {
            worker.0.push(millis);
            responder.send(millis);
        });
    }

    async fn read(&mut self, _: Read, _: &mut Context<Self>) -> Vec<u64> {
        self.0.clone()
    }

    async fn trick(&mut self, trick: Trick, responder: Responder<()>, ctx: &mut Context<Self>) {
        match trick {
            Trick::ReplyAtOnce => {}
            Trick::DropResponder => return,
            Trick::PanicInTask => ctx.spawn_message(async { panic!("asked to") }),
            Trick::HoldResource => {
                let held = Arc::clone(&*ctx.resource::<Arc<()>>().unwrap());
                ctx.spawn(pending(), |_, (), _| drop(held));
            }
            Trick::SendToSelf => {
                let sender = ctx.self_sender();
                ctx.spawn_message(async move {
                    for n in 1..=2 {
                        sender.send(move |worker, _| worker.0.push(n)).await.unwrap();
                    }
                    Request::Work(Work(3))
                });

                let timer = ctx.run_every(ms(10), |worker, _| worker.0.push(10));
                ctx.run_after(ms(25), move |_, ctx| ctx.cancel(timer));
            }
        }
        responder.send(());
    }
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = ();
    type Message = Request;
    type Reply = Response;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Worker(Vec::new()))
    }

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        request.dispatch(self, ctx).await
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

/// Returns handles of one worker from its own node and from a second node, and the second node's hub.
async fn local_and_remote() -> (ChildRef<Worker>, ChildRef<Worker>, Hub) {
    let config = HubConfig { migration: Migration::hot_swap().with_handover(), ..config() };
    let mut nodes = cluster_of::<Worker>(&Network::default(), 2, config).await;
    let host = nodes[0].1.get_or_start::<Worker>("w", ()).await.unwrap().pid().unwrap().node;
    nodes.sort_by_key(|(node, _)| node.member().node != host);

    let remote = nodes[1].1.get_or_start("w", ()).await.unwrap();
    // Once the child has received its first message, callers on its own node send straight to its mailbox, bypassing
    // the driver.
    remote.ask(Read).await.unwrap();
    (nodes[0].1.child_ref("w").unwrap(), remote, nodes[1].1.clone())
}

#[tokio::test(start_paused = true)]
async fn other_messages_are_handled_while_replies_are_deferred() {
    let (local, remote, _) = local_and_remote().await;
    let replies = tokio::join!(local.ask(Work(300)), remote.ask(Work(200)), local.ask(Work(100)), local.ask(Read));
    assert_eq!(replies, (Ok(300), Ok(200), Ok(100), Ok(vec![])));
    assert_eq!(remote.ask(Read).await.unwrap(), [100, 200, 300]);
}

#[tokio::test(start_paused = true)]
async fn responders_affect_only_their_own_call() {
    let (local, remote, _) = local_and_remote().await;
    for worker in [local, remote] {
        assert_eq!(worker.ask(Trick::ReplyAtOnce).await, Ok(()));
        let dropped = worker.ask(Trick::DropResponder).await.unwrap_err().to_string();
        assert!(dropped.contains("dropped its responder"), "{dropped}");
        assert_eq!(worker.ask(Work(60_000)).await, Err(CallRefusal::Timeout(id("w")).into()));
        worker.tell(Work(60_000)).await.unwrap();
        assert_eq!(worker.ask(Read).await, Ok(vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn handovers_wait_for_the_replies_of_tasks() {
    for millis in [500, 3_000] {
        let (local, remote, other) = local_and_remote().await;
        let moved = async {
            sleep(ms(10)).await;
            other
                .operator()
                .migrate(local.id(), &other.member().node, ms(20_000))
                .await
                .unwrap();
        };

        let replies = tokio::join!(local.ask(Work(millis)), remote.ask(Work(millis)), moved);
        assert_eq!(replies, (Ok(millis), Ok(millis), ()));
        sleep(ms(5_000)).await;
        assert_eq!(local.ask(Read).await.unwrap(), [millis; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn closures_from_tasks_and_timers_run_in_order() {
    let (worker, ..) = local_and_remote().await;
    worker.ask(Trick::SendToSelf).await.unwrap();
    sleep(ms(100)).await;
    assert_eq!(worker.ask(Read).await.unwrap(), [1, 2, 3, 10, 10]);
}

#[tokio::test(start_paused = true)]
async fn task_panics_fail_the_whole_instance() {
    let node = node(&Network::default(), "n1", &[]).await;
    let resource = Arc::new(());
    let hub = node
        .hub(config())
        .child::<Worker>()
        .resource(resource.clone())
        .start()
        .await
        .unwrap();

    let worker = hub.get_or_start::<Worker>("w", ()).await.unwrap();
    worker.ask(Trick::HoldResource).await.unwrap();
    assert_eq!(Arc::strong_count(&resource), 3);

    worker.ask(Trick::PanicInTask).await.unwrap();
    until("the instance has ended", || node.stats().children_ended == 1).await;
    assert_eq!((Arc::strong_count(&resource), node.stats().children_panicked), (2, 1));
}
