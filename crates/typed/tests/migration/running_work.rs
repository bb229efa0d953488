//! Tasks and streamed replies keep their child where it is.

use std::cell::Cell;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use process_hub_typed::{NodeHandle, StreamError};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, cluster_of, config, until};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);
const ENDLESS: Duration = Duration::from_secs(3_600);

thread_local! {
    /// The jobs that any instance has finished since the last look.
    static DONE: Cell<u32> = const { Cell::new(0) };
}

/// Counts its finished jobs.
struct Assistant(u32);

/// Spawns a task of this length, and replies with the number of tasks.
#[derive(Serialize, Deserialize)]
struct Job(Duration);
/// Streams this many items, ten in a second.
#[derive(Serialize, Deserialize)]
struct Answer(u32);
#[derive(Serialize, Deserialize)]
struct Finished;

process_hub_typed::messages! {
    enum Request -> Response for Assistant {
        job(Job) -> usize;
        answer(Answer) -> Streamed<u32>;
        finished(Finished) -> u32;
    }
}

impl Assistant {
    async fn job(&mut self, Job(span): Job, ctx: &mut Context<Self>) -> usize {
        ctx.spawn(ctx.sleep(span), |assistant, (), _| {
            assistant.0 += 1;
            DONE.set(DONE.get() + 1);
        });
        ctx.task_count()
    }

    async fn answer(&mut self, Answer(items): Answer, ctx: &mut Context<Self>) -> Streamed<u32> {
        ctx.stream(stream::iter(0..items).then(async |item| {
            sleep(100 * MS).await;
            item
        }))
    }

    async fn finished(&mut self, _: Finished, _: &mut Context<Self>) -> u32 {
        self.0
    }
}

impl Child for Assistant {
    const KIND: &'static str = "assistant";
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(40));
    type Args = ();
    type Message = Request;
    type Reply = Response;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(0))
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

struct Pair {
    host: NodeHandle,
    hub: Hub,
    _other: NodeHandle,
    /// Handles on the other node.
    children: Vec<ChildRef<Assistant>>,
}

impl Pair {
    async fn new(migration: Migration, count: usize) -> Self {
        let config = HubConfig { migration, ..config() };
        let mut nodes = cluster_of::<Assistant>(&Network::slow(2 * MS), 2, config).await;
        let (other, other_hub) = nodes.remove(1);
        let (host, hub) = nodes.remove(0);

        let mut children = Vec::new();
        for number in 0.. {
            let child = other_hub.get_or_start::<Assistant>(format!("a{number}"), ()).await.unwrap();
            if child.pid().unwrap().node == host.member().node {
                children.push(child);
            }
            if children.len() == count {
                break;
            }
        }
        Self { host, hub, _other: other, children }
    }

    /// Returns the length of the drain in whole seconds.
    async fn drain(&self) -> u64 {
        let began = Instant::now();
        assert_eq!(self.hub.operator().drain(ENDLESS).await, Ok(0));
        began.elapsed().as_secs()
    }

    async fn leave_fails(&self) -> bool {
        self.host.leave(15 * S).await.unwrap();
        self.host.leave_account().unwrap().is_failure()
    }
}

fn handovers() -> [Migration; 2] {
    [Migration::cold_swap(), Migration::hot_swap()]
}

/// Reads an answer, and returns its length and its error.
async fn read(child: ChildRef<Assistant>, items: u32) -> (usize, Option<StreamError>) {
    let items: Vec<_> = child.stream(Answer(items)).await.unwrap().collect().await;
    (items.iter().flatten().count(), items.into_iter().find_map(Result::err))
}

#[tokio::test(start_paused = true)]
async fn a_move_waits_for_a_task_while_the_child_serves() {
    for migration in handovers().into_iter().chain([Migration::cold_swap().without_handover()]) {
        let pair = Pair::new(migration, 1).await;
        let child = &pair.children[0];
        assert_eq!(child.ask(Job(20 * S + 500 * MS)).await, Ok(1));

        let meanwhile = async {
            sleep(10 * S).await;
            child.clone().with_timeout(50 * MS).ask(Job(S)).await
        };
        assert_eq!(tokio::join!(pair.drain(), meanwhile), (20, Ok(2)));
        assert_eq!(DONE.take(), 2);
        assert_eq!(pair.host.stats().tasks_cut_off, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_always_has_work_pauses_its_messages_and_loses_nothing() {
    for migration in handovers() {
        let pair = Pair::new(migration, 1).await;
        let child = &pair.children[0];
        let callers = async {
            for _ in 0..40 {
                child.ask(Job(4 * S)).await.unwrap();
                sleep(S).await;
            }
        };
        let drain = async {
            sleep(100 * MS).await;
            pair.drain().await
        };

        let (took, ()) = tokio::join!(drain, callers);
        assert!((25..30).contains(&took), "{took}");
        sleep(4 * S).await;
        assert_eq!(child.ask(Finished).await, Ok(40));
    }
}

#[tokio::test(start_paused = true)]
async fn endless_work_is_cut_after_half_a_minute_with_an_error() {
    for migration in handovers() {
        let pair = Pair::new(migration, 1).await;
        let child = &pair.children[0];
        child.ask(Job(S)).await.unwrap();
        child.ask(Job(ENDLESS)).await.unwrap();
        let answer = tokio::spawn(read(child.clone(), u32::MAX));

        assert_eq!(pair.drain().await, 30);
        assert_eq!(answer.await.unwrap().1, Some(StreamError::Moved));
        assert_eq!(pair.host.stats().tasks_cut_off, 1);
        assert_eq!(child.ask(Finished).await, Ok(1));
        assert_eq!(child.ask(Job(S)).await, Ok(1), "the count of tasks does not move");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_under_constant_load_cuts_no_answer_of_four_seconds() {
    for migration in handovers() {
        let pair = Pair::new(migration, 20).await;
        let mut answers = Vec::new();
        let callers = async {
            for _ in 0..30 {
                answers.extend(pair.children.iter().map(|child| tokio::spawn(read(child.clone(), 40))));
                sleep(490 * MS).await;
            }
        };
        let leave = async {
            sleep(2 * S).await;
            pair.leave_fails().await
        };

        assert_eq!(tokio::join!(leave, callers), (false, ()));
        for answer in answers {
            assert_eq!(answer.await.unwrap(), (40, None));
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_leave_that_cuts_tasks_fails_but_moves_more_states_than_any_budget() {
    for migration in handovers() {
        let pair = Pair::new(migration, 300).await;
        for child in &pair.children {
            child.ask(Job(MS)).await.unwrap();
            child.ask(Job(ENDLESS)).await.unwrap();
        }

        let began = Instant::now();
        assert!(pair.leave_fails().await);
        assert!((7..10).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        assert_eq!(pair.host.stats().tasks_cut_off, 300);
        for child in &pair.children {
            assert_eq!(child.ask(Finished).await, Ok(1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_leave_ends_the_last_seconds_of_an_earlier_move() {
    let pair = Pair::new(Migration::cold_swap(), 1).await;
    let child = &pair.children[0];
    child.ask(Job(S)).await.unwrap();
    child.ask(Job(ENDLESS)).await.unwrap();
    assert_eq!(pair.hub.operator().drain(26 * S).await, Ok(1));

    pair.host.leave(2 * S).await.unwrap();
    assert_eq!(child.ask(Finished).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_move_that_does_not_wait_still_lets_a_short_task_end() {
    let pair = Pair::new(Migration::hot_swap().without_handover(), 1).await;
    pair.children[0].ask(Job(2 * S)).await.unwrap();
    pair.children[0].ask(Job(ENDLESS)).await.unwrap();
    assert_eq!(pair.drain().await, 2);
    assert_eq!(DONE.take(), 1);
    assert_eq!((pair.host.stats().tasks_cut_off, pair.host.stats().callbacks_killed), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_last_node_finishes_its_tasks_before_it_leaves() {
    let config = HubConfig { migration: Migration::cold_swap(), ..config() };
    let (node, hub) = cluster_of::<Assistant>(&Network::default(), 1, config).await.remove(0);
    let child = hub.get_or_start::<Assistant>("a", ()).await.unwrap();
    child.ask(Job(4 * S)).await.unwrap();

    node.leave(15 * S).await.unwrap();
    assert_eq!(DONE.take(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_task_keeps_its_child_from_being_idle() {
    let pair = Pair::new(Migration::cold_swap(), 1).await;
    let child = &pair.children[0];
    child.ask(Job(100 * S)).await.unwrap();
    sleep(101 * S).await;
    assert_eq!(DONE.take(), 1);
    until("the child is removed", || child.pid().is_none()).await;
}

#[test]
fn a_test_child_waits_for_its_tasks_as_a_node_does() {
    let mut child = TestChild::<Assistant>::start("a", ());
    for span in [20 * S, 29 * S, 31 * S] {
        child.cast(Request::Job(Job(span)));
    }

    child.hand_over().unwrap();
    assert_eq!(child.with(|assistant, ctx| (assistant.0, ctx.task_count())), (2, 0));
}

/// Starts slowly, and then counts the result of a task.
struct Warmer;

impl Child for Warmer {
    const KIND: &'static str = "warmer";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.spawn(async {}, |_, (), _| DONE.set(DONE.get() + 1));
        ctx.sleep(2 * S).await;
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_must_move_during_its_start_handles_no_result() {
    let config = HubConfig { migration: Migration::cold_swap(), ..config() };
    let nodes = cluster_of::<Warmer>(&Network::slow(2 * MS), 2, config).await;
    let hub = &nodes[0].1;
    let specs = (0..20).map(|number| ChildSpec::of::<Warmer>(format!("w{number}"), ()).unwrap());
    hub.start_children(specs).initiate().await.unwrap();
    sleep(S).await;

    assert_eq!(hub.operator().drain(ENDLESS).await, Ok(0));
    sleep(5 * S).await;
    assert_eq!(DONE.take(), 20);
}
