//! A mailbox follows its child: whole, in order, and without overflowing anything on its way.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Runtime, ServeCause};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, TestRuntime, config, id, options, until};

const MINUTE: Duration = Duration::from_secs(60);

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The data that all instances share with the test.
#[derive(Default)]
struct Office {
    handled: Vec<u64>,
    start_time: Duration,
    work_time: Duration,
    casts_to_itself: bool,
    /// The count of the [`Tally`].
    tally: u64,
}

type Shared = Arc<Mutex<Office>>;

struct Clerk(Shared);

#[derive(Serialize, Deserialize)]
enum Job {
    Note(u64, Bytes),
    /// Sleeps for a second, so that later messages stay in the mailbox.
    Pause,
    PauseAndPanic,
}

fn note(number: u64) -> Job {
    Job::Note(number, Bytes::new())
}

impl Clerk {
    async fn remind_itself(&mut self, number: u64, ctx: &mut Context<Self>) {
        if self.0.lock().unwrap().casts_to_itself {
            ctx.address().open(ctx.hub()).unwrap().cast(note(number)).await.unwrap();
        }
    }
}

impl Child for Clerk {
    const KIND: &'static str = "clerk";
    type Args = ();
    type Message = Job;
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let mut clerk = Self(Shared::clone(&*ctx.resource::<Shared>()?));
        let takes = clerk.0.lock().unwrap().start_time;
        ctx.sleep(takes).await;
        clerk.remind_itself(0, ctx).await;
        Ok(clerk)
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        self.remind_itself(1, ctx).await;
    }

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) {
        let takes = if let Job::Note(number, _) = job {
            let mut office = self.0.lock().unwrap();
            office.handled.push(number);
            office.work_time
        } else {
            millis(1_000)
        };

        if !takes.is_zero() {
            ctx.sleep(takes).await;
        }
        assert!(!matches!(job, Job::PauseAndPanic), "asked to");
    }
}

struct Cluster {
    network: Network,
    nodes: Vec<(NodeHandle, Hub)>,
    office: Shared,
}

impl Cluster {
    /// Three nodes with the child `c`, which runs on the first.
    async fn new(migration: Migration, mailbox: usize) -> Self {
        let network = Network::slow(millis(2));
        let office = Shared::default();
        let mut nodes = Vec::new();
        for name in ["n1", "n2", "n3"] {
            let mut options = options(name, &["n1"]);
            options.mailbox_capacity = mailbox;

            let node = process_hub_typed::start(options, TestRuntime::current(), network.clone())
                .await
                .unwrap();
            let hub = node.hub(HubConfig { migration: migration.clone(), ..config() });
            let hub = hub
                .resource(office.clone())
                .child::<Clerk>()
                .child::<Tally>()
                .start()
                .await
                .unwrap();
            nodes.push((node, hub));
        }

        until("all are ready", || nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 3))
            .await;

        let host = nodes[0].1.get_or_start::<Clerk>("c", ()).await.unwrap().pid().unwrap().node;
        nodes.sort_by_key(|(node, _)| node.member().node != host);
        sleep(millis(100)).await;
        Self { network, nodes, office }
    }

    fn plain(&self, from: usize) -> ChildRef<Clerk> {
        self.nodes[from].1.child_ref("c").unwrap()
    }

    fn patient(&self, from: usize) -> ChildRef<Clerk> {
        ChildRef::with_backpressure(self.plain(from))
    }

    async fn migrate(&self, to: usize) {
        self.nodes[to]
            .1
            .operator()
            .migrate(&id("c"), &self.nodes[to].1.member().node, MINUTE)
            .await
            .unwrap();
    }

    async fn handled(&self) -> Vec<u64> {
        sleep(millis(10_000)).await;
        std::mem::take(&mut self.office.lock().unwrap().handled)
    }

    async fn assert_handled(&self, count: u64) {
        let handled = self.handled().await;
        assert_eq!((handled.len() as u64, handled.is_sorted()), (count, true));
        assert_eq!((self.total("casts_dropped"), self.total("mailbox_full")), (0, 0));
    }

    fn total(&self, counter: &str) -> u64 {
        let of = |node: &NodeHandle| {
            node.stats()
                .iter()
                .find(|(name, _)| *name == counter)
                .map_or(0, |(_, count)| count)
        };

        self.nodes.iter().map(|(node, _)| of(node)).sum()
    }

    /// The causes of dropped casts that `doctor` would get from the first node.
    fn reported_causes(&self) -> Vec<String> {
        let layer = Layer::of(&self.nodes[0].1);
        let symptoms = layer.vitals().symptoms(layer.now()).into_iter();
        symptoms.filter(|it| it.check == "casts_dropped").map(|it| it.cause).collect()
    }
}

/// Puts `count` confirmed casts into a local mailbox, behind `first`.
async fn fill(clerk: ChildRef<Clerk>, first: Job, count: u64, size: usize) {
    let clerk = ChildRef::with_backpressure(clerk);
    let padding = Bytes::from(vec![7; size]);
    clerk.cast(first).await.unwrap();
    for number in 0..count {
        clerk.cast(Job::Note(number, padding.clone())).await.unwrap();
    }
}

fn hot() -> Migration {
    Migration::hot_swap().with_handover()
}

fn ordered_migrations() -> [Migration; 3] {
    [hot(), Migration::cold_swap().with_handover(), Migration::cold_swap().without_handover()]
}

#[tokio::test(start_paused = true)]
async fn a_leave_takes_a_hundred_full_mailboxes_along() {
    let cluster = Cluster::new(hot(), 1_024).await;
    let (node, hub) = &cluster.nodes[0];
    let clerks = join_all((0..500).map(|number| hub.get_or_start::<Clerk>(format!("c{number}"), ()))).await;
    let local = clerks
        .into_iter()
        .flatten()
        .filter(|clerk| clerk.pid().unwrap().node == hub.member().node);
    join_all(local.take(100).map(|clerk| fill(clerk, Job::Pause, 50, 8 << 10))).await;
    cluster.office.lock().unwrap().work_time = millis(100);
    assert_eq!(node.leave(MINUTE).await, Ok(0));
    assert_eq!(cluster.handled().await.len(), 5_000);
}

#[tokio::test(start_paused = true)]
async fn a_mailbox_larger_than_a_links_queue_arrives_ahead_of_a_newer_call() {
    for migration in ordered_migrations() {
        let cluster = Cluster::new(migration, 1_024).await;
        fill(cluster.plain(0), Job::Pause, 300, 64 << 10).await;
        cluster.migrate(1).await;
        cluster.plain(2).call(note(300)).await.unwrap();
        cluster.assert_handled(301).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_mailbox_outlasts_each_move_without_handover_and_a_panic() {
    for migration in [Migration::cold_swap().without_handover(), Migration::hot_swap().without_handover()] {
        let cluster = Cluster::new(migration, 10_000).await;
        fill(cluster.plain(0), Job::PauseAndPanic, 4_000, 0).await;
        cluster.assert_handled(4_000).await;
        fill(cluster.plain(0), Job::Pause, 4_000, 0).await;
        cluster.migrate(1).await;
        cluster.assert_handled(4_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_mailbox_outlasts_a_slow_start_even_if_its_node_leaves() {
    for leaves in [false, true] {
        let cluster = Cluster::new(Migration::cold_swap().without_handover(), 1_024).await;
        fill(cluster.plain(0), Job::Pause, 100, 0).await;
        cluster.office.lock().unwrap().start_time = millis(6_000);

        if leaves {
            assert_eq!(cluster.nodes[0].0.leave(millis(3_000)).await, Ok(0))
        } else {
            cluster.migrate(1).await
        }
        cluster.assert_handled(100).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_senders_casts_keep_their_order_through_fifty_moves() {
    for (migration, is_confirmed) in ordered_migrations()
        .into_iter()
        .flat_map(|it| [(it.clone(), true), (it, false)])
    {
        let cluster = Cluster::new(migration, 1_024).await;
        cluster.office.lock().unwrap().work_time = millis(if is_confirmed { 6 } else { 0 });

        let clerk = if is_confirmed { cluster.patient(2) } else { cluster.plain(2) };
        let moves = std::cell::Cell::new(0);
        let send = async {
            let mut sent = 0;
            while moves.get() < 50 {
                clerk.cast(note(sent)).await.unwrap();
                sent += 1;
                sleep(millis(1)).await;
            }

            sent
        };

        let migrate = async {
            for number in 1..=50 {
                sleep(millis(number % 5 * 7)).await;
                cluster.migrate(number as usize % 3).await;
                moves.set(number);
            }
        };
        cluster.assert_handled(tokio::join!(send, migrate).0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_a_move_has_delayed_overflow_no_small_mailbox() {
    for migration in ordered_migrations() {
        let cluster = Cluster::new(migration, 2).await;
        cluster.office.lock().unwrap().work_time = millis(1);
        cluster.plain(0).cast(Job::Pause).await.unwrap();

        let send = async |number: u64| {
            sleep(millis(200 + number)).await;
            let clerk = cluster.plain(number as usize % 3);
            if number.is_multiple_of(2) {
                clerk.call(note(0)).await
            } else {
                clerk.cast(note(0)).await
            }
            .unwrap();
        };

        let began = Instant::now();
        tokio::join!(cluster.migrate(1), join_all((0..60).map(send)));
        assert!(began.elapsed() < millis(1_300), "the messages have waited for a timer");
        cluster.assert_handled(60).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_casts_that_a_start_has_delayed_overflow_no_link() {
    let cluster = Cluster::new(Migration::cold_swap().with_handover(), 1_024).await;
    cluster.office.lock().unwrap().start_time = millis(1_000);

    let send = async |_| {
        sleep(millis(500)).await;
        cluster.plain(2).cast(Job::Note(0, vec![7; 64 << 10].into())).await.unwrap();
    };
    tokio::join!(cluster.migrate(1), join_all((0..300).map(send)));
    cluster.assert_handled(300).await;
}

#[tokio::test(start_paused = true)]
async fn thousands_of_waiting_senders_follow_a_move() {
    let cluster = Cluster::new(hot(), 16).await;
    let clerk = cluster.patient(2);
    clerk.cast(Job::Pause).await.unwrap();
    let send = async |_| clerk.cast(note(0)).await.unwrap();
    tokio::join!(cluster.migrate(1), join_all((0..3_000).map(send)));
    cluster.assert_handled(3_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_starting_child_can_cast_to_itself() {
    for migration in ordered_migrations() {
        let cluster = Cluster::new(migration, 1_024).await;
        cluster.office.lock().unwrap().casts_to_itself = true;
        cluster.nodes[0].1.get_or_start::<Clerk>("new", ()).await.unwrap();
        cluster.assert_handled(2).await;
        cluster.migrate(1).await;
        cluster.assert_handled(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn senders_get_their_turns_and_send_each_message_once() {
    let cluster = Cluster::new(hot(), 16).await;
    cluster.office.lock().unwrap().work_time = millis(50);

    let before = cluster.total("bytes_sent");
    let padding = Bytes::from(vec![7; 4_000]);
    for from in [0, 1] {
        let caller = async |_| {
            for _ in 0..10 {
                cluster
                    .patient(from)
                    .with_timeout(millis(2_000))
                    .call(Job::Note(0, padding.clone()))
                    .await
                    .unwrap();
            }
        };

        join_all((0..32).map(caller)).await;
        cluster.assert_handled(320).await;
    }
    assert!(cluster.total("bytes_sent") - before < 320 * 5_000);
}

#[tokio::test(start_paused = true)]
async fn without_handover_the_casts_of_a_child_that_never_returns_are_dropped_and_reported() {
    let cluster = Cluster::new(Migration::cold_swap().without_handover(), 1_024).await;
    fill(cluster.plain(0), Job::PauseAndPanic, 100, 0).await;
    cluster.office.lock().unwrap().start_time = 60 * MINUTE;
    sleep(4 * MINUTE).await;
    assert_eq!(cluster.total("casts_dropped"), 0);

    sleep(MINUTE + millis(5_000)).await;
    assert_eq!((cluster.total("casts_dropped"), cluster.reported_causes()), (100, vec!["expired".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn casts_to_a_pid_stay_behind_and_a_stop_ends_the_mailbox() {
    let cluster = Cluster::new(hot(), 1_024).await;
    fill(cluster.plain(2).with_pid(cluster.plain(2).pid().unwrap()), Job::Pause, 3, 0).await;
    cluster.migrate(1).await;
    fill(cluster.plain(1), Job::Pause, 4, 0).await;
    cluster.nodes[0].1.stop_child(id("c")).await.unwrap().unwrap();
    cluster.nodes[0].1.get_or_start::<Clerk>("c", ()).await.unwrap();
    assert_eq!((cluster.handled().await.len(), cluster.total("casts_dropped")), (0, 7));
}

#[tokio::test(start_paused = true)]
async fn a_leave_awaits_its_nodes_calls_for_five_seconds() {
    for (timeout, work_time, is_answered) in
        [(millis(5_000), 4_000, true), (MINUTE, 4_000, true), (MINUTE, 6_000, false)]
    {
        let cluster = Cluster::new(hot(), 1_024).await;
        cluster.office.lock().unwrap().work_time = millis(work_time);

        let clerk = cluster.plain(2).with_timeout(timeout);
        let leave = async {
            sleep(millis(200)).await;
            cluster.nodes[2].0.leave(MINUTE).await
        };
        let (answer, left) = tokio::join!(clerk.call(note(0)), leave);
        assert_eq!((answer.is_ok(), left), (is_answered, Ok(0)), "{answer:?}");
    }
}

/// Counts its notes, and hands the count over.
struct Tally(u64);

impl Child for Tally {
    const KIND: &'static str = "tally";
    type Args = ();
    type Message = Job;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(0))
    }

    async fn handle(&mut self, job: Job, ctx: &mut Context<Self>) {
        let Job::Note(number, _) = job else { return ctx.sleep(millis(1_000)).await };
        self.0 += 1;

        let office = ctx.resource::<Shared>().unwrap();
        let mut office = office.lock().unwrap();
        office.handled.push(number);
        office.tally = self.0;
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

/// The mailbox takes 20 s to arrive. A leave of 15 s cannot wait for it, and one of 90 s can.
#[tokio::test(start_paused = true)]
async fn a_leave_saves_the_state_of_a_child_whose_mailbox_is_still_arriving() {
    for migration in [hot(), Migration::cold_swap().with_handover()] {
        for (timeout, keeps_order) in [(millis(15_000), false), (millis(90_000), true)] {
            let mut cluster = Cluster::new(migration.clone(), 4_000).await;
            let host = cluster.nodes[0]
                .1
                .get_or_start::<Tally>("t", ())
                .await
                .unwrap()
                .pid()
                .unwrap()
                .node;
            cluster.nodes.sort_by_key(|(node, _)| node.member().node != host);
            let [(_, first), (leaver, _), _] = &cluster.nodes[..] else { unreachable!() };

            let tally = ChildRef::with_backpressure(first.child_ref::<Tally>("t").unwrap());
            tally.cast(Job::Pause).await.unwrap();
            for number in 0..1_200 {
                tally.cast(Job::Note(number, vec![7; 16 << 10].into())).await.unwrap();
            }

            cluster.network.throttle(1_000_000);
            first.operator().migrate(&id("t"), &leaver.member().node, MINUTE).await.unwrap();
            assert!(cluster.office.lock().unwrap().handled.len() < 100, "the mailbox has arrived");
            assert_eq!(leaver.leave(timeout).await, Ok(0), "{migration:?}");

            sleep(MINUTE).await;
            let handled = cluster.handled().await;
            assert_eq!(cluster.office.lock().unwrap().tally, handled.len() as u64, "the state is lost");
            assert_eq!(handled.len() as u64 + cluster.total("casts_dropped"), 1_200, "{migration:?}");
            assert!(!keeps_order || handled.into_iter().eq(0..1_200), "{migration:?}");
        }
    }
}
