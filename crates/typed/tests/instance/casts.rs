//! Casts wait for room, and those waits hold up no move.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use process_hub_typed::NodeHandle;
use process_hub_typed::prelude::*;
use process_hub_typed::testing::{FakeChildren, TestChild};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, TestRuntime, config, id, options, until};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// The numbers that all instances have handled, and those whose casts have failed.
#[derive(Default)]
struct Book {
    handled: Vec<u64>,
    refused: Vec<(u64, CallError)>,
}

type SharedBook = Arc<Mutex<Book>>;

struct Mill;

#[derive(Clone, Serialize, Deserialize)]
enum Job {
    /// Takes a millisecond.
    Grind(u64),
    Rest(Duration),
    /// Rests for 100 ms, and then casts each number to a mill.
    Feed(String, Range<u64>),
    Panic,
}

impl Child for Mill {
    const KIND: &'static str = "mill";
    /// A job for `start`.
    type Args = Option<Job>;
    type Message = Job;
    type Reply = ();

    async fn start(job: Option<Job>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if let Some(job) = job {
            Mill.handle(job, ctx).await;
        }
        Ok(Mill)
    }

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) {
        let book = ctx.resource::<SharedBook>().unwrap();
        match job {
            Job::Grind(number) => {
                ctx.sleep(MS).await;
                book.lock().unwrap().handled.push(number);
            }
            Job::Rest(span) => ctx.sleep(span).await,
            Job::Feed(to, numbers) => {
                ctx.sleep(100 * MS).await;
                let mill = ctx.hub().child_ref::<Mill>(to).unwrap().with_timeout(HOUR);
                for number in numbers {
                    if let Err(error) = mill.cast(Job::Grind(number)).await {
                        book.lock().unwrap().refused.push((number, error));
                    }
                }
            }
            Job::Panic => panic!("asked to"),
        }
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&()).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read()
    }
}

/// Three nodes.
struct Mills {
    nodes: Vec<(NodeHandle, Hub)>,
    book: SharedBook,
}

impl Mills {
    async fn new(mailbox: usize) -> Self {
        Self::with(mailbox, Migration::hot_swap().with_handover()).await
    }

    async fn with(mailbox: usize, migration: Migration) -> Self {
        let network = Network::slow(2 * MS);
        let book = SharedBook::default();
        let mut nodes = Vec::new();
        for name in ["n1", "n2", "n3"] {
            let mut options = options(name, &["n1"]);
            options.mailbox_capacity = mailbox;

            let node = process_hub_typed::start(options, TestRuntime::current(), network.clone())
                .await
                .unwrap();
            let hub = node.hub(HubConfig { migration: migration.clone(), ..config() });
            let hub = hub.resource(book.clone()).child::<Mill>().start().await.unwrap();
            nodes.push((node, hub));
        }

        let is_ready = |(_, hub): &(NodeHandle, Hub)| hub.readiness().is_ok() && hub.members().len() == 3;
        until("all are ready", || nodes.iter().all(is_ready)).await;
        Self { nodes, book }
    }

    fn hub(&self, node: usize) -> &Hub {
        &self.nodes[node].1
    }

    /// Starts a mill on this node, and returns a handle there.
    async fn start(&self, name: &str, node: usize) -> ChildRef<Mill> {
        let mill = self.hub(node).get_or_start::<Mill>(name, None).await.unwrap();
        if mill.pid().unwrap().node != self.hub(node).member().node {
            self.migrate(name, node).await;
        }
        sleep(S).await;
        mill
    }

    async fn migrate(&self, name: &str, to: usize) {
        let hub = self.hub(to);
        hub.operator().migrate(&id(name), &hub.member().node, 10 * S).await.unwrap();
    }

    /// Lets all work end, and returns the book's entries since the last call.
    async fn settle(&self) -> Book {
        sleep(10 * S).await;
        std::mem::take(&mut self.book.lock().unwrap())
    }

    fn dropped(&self) -> u64 {
        self.nodes.iter().map(|(node, _)| node.stats().casts_dropped).sum()
    }

    async fn assert_handled(&self, numbers: Range<u64>) {
        let book = self.settle().await;
        assert_eq!(book.refused, []);
        assert_eq!(book.handled, Vec::from_iter(numbers));
        assert_eq!(self.dropped(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn each_sort_of_cast_waits_for_room_and_keeps_its_order() {
    let mills = Mills::new(8).await;
    let pid = mills.start("a", 0).await.pid().unwrap();

    for hub in [mills.hub(0), mills.hub(1)] {
        let typed = hub.child_ref::<Mill>("a").unwrap();
        let pinned = typed.clone().with_pid(pid.clone());
        let raw = hub.child(&id("a")).raw();
        let group = hub.children().group::<Mill>();

        for sort in ["typed", "pinned", "raw", "group"] {
            typed.cast(Job::Rest(S)).await.unwrap();
            for number in 0..40 {
                let job = Job::Grind(number);
                match sort {
                    "typed" => typed.cast(job).await.unwrap(),
                    "pinned" => pinned.cast(job).await.unwrap(),
                    "raw" => raw.cast(State::of(&job).unwrap().into_bytes()).await.unwrap(),
                    _ => assert!(group.cast(job).await.is_complete()),
                }
            }
            mills.assert_handled(0..40).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cast_or_drop_does_not_wait_and_its_losses_are_counted() {
    let mills = Mills::new(8).await;
    let local = mills.start("a", 0).await;

    for (round, hub) in [(1, mills.hub(0)), (2, mills.hub(1))] {
        local.cast(Job::Rest(S)).await.unwrap();
        sleep(10 * MS).await;

        let began = Instant::now();
        for number in [0, 3, 6, 9] {
            let typed = hub.child_ref::<Mill>("a").unwrap();
            typed.cast_or_drop(Job::Grind(number)).await.unwrap();

            let encoded = State::of(&Job::Grind(number + 1)).unwrap().into_bytes();
            hub.child(&id("a")).raw().cast_or_drop(encoded).await.unwrap();

            let group = hub.children().group::<Mill>();
            assert!(group.cast_or_drop(Job::Grind(number + 2)).await.is_complete());
        }

        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_eq!(mills.settle().await.handled, Vec::from_iter(0..8));
        assert_eq!(mills.dropped(), round * 4);
    }
}

#[tokio::test(start_paused = true)]
async fn full_children_that_cast_to_each_other_hold_up_neither_a_move_nor_a_leave() {
    // Without handover the child stops, and a node keeps the other's casts for its next instance.
    let migrations = [
        (Migration::hot_swap().with_handover(), true),
        (Migration::cold_swap().with_handover(), true),
        (config().migration, false),
    ];
    for (migration, needs_refusal) in migrations {
        for (node_of_b, is_leave) in [(0, false), (0, true), (1, false), (1, true)] {
            let case = format!("{migration}, b on node {node_of_b}, leave: {is_leave}");
            let mills = Mills::with(4, migration.clone()).await;
            let a = mills.start("a", 0).await;
            let b = mills.start("b", node_of_b).await;

            a.cast(Job::Feed("b".into(), 4..6)).await.unwrap();
            b.cast(Job::Feed("a".into(), 6..8)).await.unwrap();
            for (mill, number) in [(&a, 0), (&a, 1), (&b, 2), (&b, 3)] {
                mill.cast(Job::Grind(number)).await.unwrap();
            }
            assert!(mills.settle().await.handled.is_empty(), "each waits for the other: {case}");

            let began = Instant::now();
            if is_leave {
                assert_eq!(mills.nodes[0].0.leave(15 * S).await, Ok(0), "{case}");
            } else {
                mills.migrate("a", 2).await;
            }
            assert!(began.elapsed() < 2 * S, "{case}");

            // Each number is either handled once, or refused to its sender.
            let Book { handled: mut numbers, refused } = mills.settle().await;
            assert!(!(needs_refusal && refused.is_empty()), "{case}");
            for (number, error) in refused {
                assert!(matches!(error, CallError::Refused(CallRefusal::Overloaded(_))), "{error}: {case}");
                numbers.push(number);
            }
            numbers.sort_unstable();
            assert_eq!(numbers, Vec::from_iter(0..8), "{case}");
            assert_eq!(mills.dropped(), 0, "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_must_move_still_feeds_a_child_that_makes_progress() {
    for node_of_b in [0, 1] {
        let mills = Mills::new(4).await;
        let a = mills.start("a", 0).await;
        mills.start("b", node_of_b).await;

        a.cast(Job::Feed("b".into(), 0..500)).await.unwrap();
        sleep(150 * MS).await;
        mills.migrate("a", 2).await;
        mills.assert_handled(0..500).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_child_waits_as_long_as_before() {
    let mills = Mills::new(4).await;
    let a = mills.start("a", 0).await;
    let b = mills.start("b", 1).await;
    mills.migrate("a", 2).await;

    b.cast(Job::Rest(3 * S)).await.unwrap();
    a.cast(Job::Feed("b".into(), 0..10)).await.unwrap();
    mills.assert_handled(0..10).await;
}

/// The last place of the mailbox is due to a waiting sender.
#[tokio::test(start_paused = true)]
async fn a_cast_to_itself_is_handled_or_refused_while_others_wait() {
    let mills = Mills::new(4).await;
    let a = mills.start("a", 0).await.with_timeout(HOUR);

    a.cast(Job::Feed("a".into(), 20..24)).await.unwrap();
    a.cast(Job::Feed("a".into(), 24..28)).await.unwrap();
    let sent = join_all((0..20).map(|number| a.cast(Job::Grind(number)))).await;
    assert!(sent.iter().all(Result::is_ok));

    let Book { handled: mut numbers, refused } = mills.settle().await;
    for (number, error) in refused {
        assert_eq!(error, CallError::SelfCall(id("a")));
        numbers.push(number);
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..28));
    assert_eq!(mills.dropped(), 0);
}

/// Senders fill a small mailbox before its child has started: <https://github.com/tqwewe/kameo/pull/84>.
#[tokio::test(start_paused = true)]
async fn early_casts_do_not_block_a_start_that_casts_to_itself() {
    let mills = Mills::new(2).await;
    let start = mills.hub(0).get_or_start::<Mill>("a", Some(Job::Feed("a".into(), 0..2)));
    let feed = async {
        sleep(20 * MS).await;
        let mill = mills.hub(1).child_ref::<Mill>("a").unwrap();
        for number in 2..30 {
            mill.cast(Job::Grind(number)).await.unwrap();
        }
    };

    let (started, ()) = tokio::join!(start, feed);
    started.unwrap();
    mills.assert_handled(0..30).await;
}

/// A receiver of broadcasts gets nothing more once its mailbox has been full: <https://github.com/actix/actix/issues/534>.
#[tokio::test(start_paused = true)]
async fn a_group_still_reaches_a_child_whose_mailbox_was_full() {
    let mills = Mills::new(16).await;
    mills.start("a", 0).await;

    let group = mills.hub(0).children().group::<Mill>();
    for burst in [0..50, 50..100] {
        let sent = join_all(burst.clone().map(|number| group.cast(Job::Grind(number)))).await;
        assert!(sent.iter().all(|gathered| gathered.is_complete()));

        let mut handled = mills.settle().await.handled;
        handled.sort_unstable();
        assert_eq!(handled, Vec::from_iter(burst));
    }
}

/// A restart loses the messages of a bounded mailbox: <https://github.com/tqwewe/kameo/issues/335>.
#[tokio::test(start_paused = true)]
async fn queued_and_waiting_casts_survive_a_panic() {
    let mills = Mills::new(8).await;
    mills.start("a", 0).await;

    for hub in [mills.hub(0), mills.hub(1)] {
        let mill = hub.child_ref::<Mill>("a").unwrap();
        mill.cast(Job::Rest(S)).await.unwrap();
        mill.cast(Job::Panic).await.unwrap();
        for number in 0..30 {
            mill.cast(Job::Grind(number)).await.unwrap();
        }
        mills.assert_handled(0..30).await;
    }
}

#[test]
fn a_fake_that_is_overloaded_gets_a_cast_once() {
    let book = SharedBook::default();
    let seen = book.clone();
    let fakes = FakeChildren::default().child::<Mill>("b", move |job| {
        let Job::Grind(number) = job else { panic!("mills only grind") };
        seen.lock().unwrap().handled.push(number);
        if number == 1 { Err(CallRefusal::Overloaded(id("b"))) } else { Ok(()) }
    });

    let mut mill = TestChild::<Mill>::start_with("a", None, |hub| hub.resource(fakes).resource(book.clone())).unwrap();
    mill.call(Job::Feed("b".into(), 0..3));

    let book = book.lock().unwrap();
    assert_eq!(book.handled, [0, 1, 2]);
    assert_eq!(book.refused, [(1, CallRefusal::Overloaded(id("b")).into())]);
}
