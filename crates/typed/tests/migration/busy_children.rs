//! Children that work long, or that send and wait in their callbacks, during moves, leaves and stops.

use std::cell::RefCell;
use std::time::Duration;

use process_hub_typed::core::id::NodeId;
use process_hub_typed::prelude::*;
use process_hub_typed::{
    GetOrStartError, LeaveError, LeaveHubError, NodeHandle, StartError, SteerError, StopCause, StopError,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, cluster_of, config, id, log, node, until};

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

thread_local! {
    /// What the children have done, in order.
    static NOTES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    /// The node that a child asks to leave.
    static HOST: RefCell<Option<NodeHandle>> = const { RefCell::new(None) };
}

fn note(text: impl Into<String>) {
    NOTES.with_borrow_mut(|notes| notes.push(text.into()));
}

fn notes() -> Vec<String> {
    NOTES.take()
}

/// A child that does what its messages say, and counts its finished jobs.
#[derive(Default, Serialize, Deserialize)]
struct Busy {
    done: u32,
    in_stop: Option<Act>,
    in_snapshot: Option<Act>,
    in_accept: Option<Act>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Act {
    Count,
    Work(Duration),
    /// Works for 50 ms, and then passes the message to the other child by a confirmed cast, this many more times.
    Pass(String, u32),
    Call(String),
    Cast(String),
    CastOrDrop(String),
    CallGroup,
    /// Works for 200 ms first.
    Later(Box<Act>),
    Each(Vec<Act>),
    Get(String),
    Task(Duration),
    CancelledTask,
    AttachedTask,
    Watch(String),
    InStop(Box<Act>),
    InSnapshot(Box<Act>),
    InAccept(Box<Act>),
    Await(OwnEnd),
    FloodSelf,
    Crash,
}

/// The operations that need the end of the callback which awaits them.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum OwnEnd {
    Stop,
    SubmittedStop,
    StartAgain,
    GetOrStart,
    Migrate(NodeId),
    Drain,
    LeaveHub,
    TryLeave,
    Leave,
    Watch,
}

impl Busy {
    async fn act(&mut self, act: Act, ctx: &mut Context<Self>) {
        let hub = ctx.hub().clone();
        let child = |name: &str| hub.child_ref::<Busy>(name).unwrap();
        match act {
            Act::Count => {}
            Act::Work(span) => {
                ctx.sleep(span).await;
                self.done += 1;
            }
            Act::Pass(_, 0) => note("passed"),
            Act::Pass(to, left) => {
                ctx.sleep(50 * MS).await;
                let next = Act::Pass(ctx.id().to_string(), left - 1);
                if let Err(error) = child(&to).cast(next).await {
                    note(error.to_string());
                }
            }
            Act::Call(to) => note(format!("{:?}", child(&to).call(Act::Count).await)),
            Act::Cast(to) => note(format!("{:?}", child(&to).cast(Act::Work(MS)).await)),
            Act::CastOrDrop(to) => note(format!("{:?}", child(&to).cast_or_drop(Act::Work(MS)).await)),
            Act::CallGroup => {
                let replies = hub.children().group::<Busy>().call(Act::Count).await;
                note(format!("{} errors", replies.errors().count()));
            }
            Act::Later(act) => {
                ctx.sleep(200 * MS).await;
                Box::pin(self.act(*act, ctx)).await;
            }
            Act::Each(acts) => {
                for act in acts {
                    Box::pin(self.act(act, ctx)).await;
                }
            }
            Act::Get(other) => note(format!("{:?}", hub.get_or_start::<Busy>(other, None).await)),
            Act::Task(span) => ctx.spawn(ctx.sleep(span), |busy, (), _| busy.done += 1),
            Act::CancelledTask => {
                let key = ctx.spawn_cancellable(ctx.sleep(600 * S), |_, (), _| {});
                ctx.cancel_task(key);
            }
            Act::AttachedTask => _ = ctx.attach_task(ctx.sleep(600 * S), |_, (), _| {}),
            Act::Watch(other) => {
                ctx.watch(&child(&other));
                ctx.monitor(&child(&other), |_, _, _| {});
            }
            Act::InStop(act) => self.in_stop = Some(*act),
            Act::InSnapshot(act) => self.in_snapshot = Some(*act),
            Act::InAccept(act) => self.in_accept = Some(*act),
            Act::Await(end) => note(format!("refused: {}", is_refused(end, ctx).await)),
            Act::Crash => ctx.fail(ChildError::new("asked to")),
            Act::FloodSelf => {
                let sender = ctx.self_sender();
                for _ in 0..20_000 {
                    sender.send(|busy, _| busy.done += 1).await.unwrap();
                }
            }
        }
    }
}

async fn is_refused(end: OwnEnd, ctx: &mut Context<Busy>) -> bool {
    let hub = ctx.hub().clone();
    let me = ctx.id().clone();
    let host = || HOST.take().unwrap();
    match end {
        OwnEnd::Stop => matches!(hub.stop_child(me).await, Err(StopError::SelfWait(_))),
        OwnEnd::SubmittedStop => {
            matches!(hub.stop_children([me]).submit().await.unwrap().await, Err(StopError::SelfWait(_)))
        }
        OwnEnd::StartAgain => {
            let start = hub.start_children([ctx.spec().clone()]).check_existing(false);
            matches!(start.await, Err(StartError::SelfWait(_)))
        }
        OwnEnd::GetOrStart => matches!(hub.get_or_start::<Busy>(me, None).await, Err(GetOrStartError::SelfWait(_))),
        OwnEnd::Migrate(to) => matches!(hub.operator().migrate(&me, &to, 30 * S).await, Err(SteerError::SelfWait(_))),
        OwnEnd::Drain => matches!(hub.operator().drain(30 * S).await, Err(SteerError::SelfWait(_))),
        OwnEnd::LeaveHub => matches!(hub.leave(30 * S).await, Err(LeaveHubError::SelfWait(_))),
        OwnEnd::TryLeave => matches!(host().try_leave(30 * S).await, Err(LeaveError::SelfWait(_))),
        OwnEnd::Leave => host().leave(30 * S).await.is_err(),
        OwnEnd::Watch => ctx.clock().timeout(S, hub.watch(&me).await.unwrap()).await.is_err(),
    }
}

impl Child for Busy {
    const KIND: &'static str = "busy";
    /// An act for `start`.
    type Args = Option<Act>;
    type Message = Act;
    type Reply = u32;

    async fn start(act: Option<Act>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let mut busy = Busy::default();
        if let Some(act) = act {
            busy.act(act, ctx).await;
        }
        Ok(busy)
    }

    async fn handle(&mut self, act: Act, ctx: &mut Context<Self>) -> u32 {
        self.act(act, ctx).await;
        self.done
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        if let Some(act) = self.in_snapshot.take() {
            self.act(act, ctx).await;
        }
        State::of(&self.done).map(Some)
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        self.done = state.read()?;
        if let Some(act) = self.in_accept.take() {
            self.act(act, ctx).await;
        }
        Ok(())
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        if let Some(act) = self.in_stop.take() {
            self.act(act, ctx).await;
            note("stopped");
        }
    }
}

fn handovers() -> [Migration; 2] {
    [Migration::cold_swap().with_handover(), Migration::hot_swap().with_handover()]
}

/// Two nodes, of which the first runs the children `c0`, `c1` and so on.
struct Pair {
    host: NodeHandle,
    hub: Hub,
    taker: Hub,
    /// Handles on the taker.
    children: Vec<ChildRef<Busy>>,
}

impl Pair {
    async fn new(migration: Migration, count: usize) -> Self {
        let network = Network::slow(2 * MS);
        let nodes = cluster_of::<Busy>(&network, 2, HubConfig { migration, ..config() }).await;
        let [(host, hub), (_, taker)] = <[_; 2]>::try_from(nodes).unwrap();

        taker.operator().cordon().await.unwrap();
        sleep(S).await;
        let mut children = Vec::new();
        for number in 0..count {
            let child = taker.get_or_start::<Busy>(format!("c{number}"), None).await.unwrap();
            assert_eq!(child.pid().unwrap().node, host.member().node);
            children.push(child.with_timeout(60 * S));
        }
        taker.operator().uncordon().await.unwrap();
        sleep(S).await;

        Self { host, hub, taker, children }
    }

    /// Starts a further child on the first node, with an act for each of its starts.
    async fn add(&mut self, in_start: Act) {
        self.taker.operator().cordon().await.unwrap();
        sleep(S).await;
        let name = format!("c{}", self.children.len());
        self.children
            .push(self.taker.get_or_start::<Busy>(name, Some(in_start)).await.unwrap());
        self.taker.operator().uncordon().await.unwrap();
        sleep(S).await;
        notes();
    }

    /// Moves a child to the taker within a second.
    async fn migrate(&self, number: usize) {
        let child = id(&format!("c{number}"));
        self.hub.operator().migrate(&child, &self.taker.member().node, S).await.unwrap();
    }

    async fn cast(&self, number: usize, act: Act) {
        self.children[number].cast(act).await.unwrap();
    }

    /// Leaves without a loss, and returns how long that took.
    async fn leave(&self) -> Duration {
        let began = Instant::now();
        assert_eq!(self.host.leave(15 * S).await, Ok(0));
        began.elapsed()
    }

    async fn count(&self, number: usize) -> u32 {
        self.children[number].call(Act::Count).await.unwrap()
    }

    fn has_moved(&self, number: usize) -> bool {
        self.children[number]
            .pid()
            .is_some_and(|pid| pid.node == self.taker.member().node)
    }

    /// The killed callbacks and the cut tasks of the first node.
    fn cut_off(&self) -> (u64, u64) {
        (self.host.stats().callbacks_killed, self.host.stats().tasks_cut_off)
    }
}

fn findings(hub: &Hub) -> Vec<String> {
    let layer = process_hub_typed::__private::layer::Layer::of(hub);
    layer
        .vitals()
        .symptoms(process_hub_typed::Runtime::now(&layer))
        .into_iter()
        .map(|it| it.check.to_string())
        .collect()
}

/// There are more children than the node asks for their snapshots at once.
#[tokio::test(start_paused = true)]
async fn leaving_children_begin_no_second_job() {
    for migration in handovers() {
        let pair = Pair::new(migration, 10).await;
        for span in [12 * S, 12 * S].into_iter().chain([MS; 10]) {
            for number in 0..10 {
                pair.cast(number, Act::Work(span)).await;
            }
        }

        pair.leave().await;
        for number in 0..10 {
            assert_eq!(pair.count(number).await, 12);
        }
        assert_eq!(pair.cut_off(), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn drains_and_migrations_wait_for_one_callback_only() {
    for migration in handovers() {
        let pair = Pair::new(migration, 2).await;
        for number in [0, 0, 1, 1] {
            pair.cast(number, Act::Work(12 * S)).await;
        }

        let operator = pair.hub.operator();
        let first = id("c0");
        let (moved, drained) =
            tokio::join!(operator.migrate(&first, &pair.taker.member().node, 13 * S), operator.drain(13 * S));
        assert_eq!((moved.is_ok(), drained), (true, Ok(0)));
        assert_eq!((pair.count(0).await, pair.count(1).await), (2, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_child_serves_again_after_its_snapshot_times_out() {
    for migration in handovers() {
        let pair = Pair::new(migration, 1).await;
        pair.cast(0, Act::InSnapshot(Act::Work(600 * S).into())).await;
        pair.cast(0, Act::Work(12 * S)).await;
        assert_eq!(pair.hub.operator().drain(S).await, Ok(1));

        pair.cast(0, Act::Work(MS)).await;
        assert_eq!(pair.count(0).await, 2);
        assert!(!pair.has_moved(0));
        until("the next attempt succeeds", || pair.has_moved(0)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_callback_holds_up_no_other_move() {
    let pair = Pair::new(Migration::cold_swap().with_handover(), 12).await;
    for number in 0..8 {
        pair.cast(number, Act::Work(600 * S)).await;
    }
    assert_eq!(pair.hub.operator().drain(2 * S).await, Ok(8));
}

#[tokio::test(start_paused = true)]
async fn children_that_pass_confirmed_casts_do_not_block_their_move() {
    for migration in handovers().into_iter().chain([Migration::cold_swap().without_handover()]) {
        let pair = Pair::new(migration.clone(), 2).await;
        pair.cast(0, Act::Pass("c1".into(), 40)).await;
        pair.cast(1, Act::Pass("c0".into(), 40)).await;

        sleep(110 * MS).await;
        assert!(pair.leave().await < S, "{migration}");
        sleep(10 * S).await;
        assert_eq!(notes(), ["passed"; 2], "{migration}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_callbacks_of_moving_children_may_cast_to_each_other() {
    for migration in handovers() {
        for wrap in [Act::InSnapshot, Act::InStop] {
            let pair = Pair::new(migration.clone(), 2).await;
            pair.cast(0, wrap(Act::Cast("c1".into()).into())).await;
            pair.cast(1, wrap(Act::Cast("c0".into()).into())).await;

            assert!(pair.leave().await < S, "{migration}");
            assert_eq!(notes().iter().filter(|note| *note == "Ok(())").count(), 2);
            assert_eq!((pair.count(0).await, pair.count(1).await), (1, 1));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cast_does_not_wait_for_a_successor_that_waits_for_the_sender() {
    let call = Act::Call("c0".into());
    let [cold, hot] = handovers();
    let cases = [
        (Migration::cold_swap().without_handover(), call.clone()),
        (cold.clone(), call.clone()),
        (cold, Act::InAccept(call.clone().into())),
        (hot, Act::InAccept(call.into())),
    ];

    for (migration, in_start) in cases {
        for cast in [Act::Cast, Act::CastOrDrop] {
            let mut pair = Pair::new(migration.clone(), 1).await;
            pair.add(in_start.clone()).await;

            pair.cast(0, Act::Later(cast("c1".into()).into())).await;
            pair.migrate(1).await;
            assert_eq!(notes(), ["Ok(())", "Ok(0)"], "{migration}, {in_start:?}");
            assert_eq!(pair.count(1).await, 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cast_does_not_wait_for_a_first_start_that_waits_for_the_sender() {
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;

    // Some of these children start beside the sender, and some on the other node.
    for number in 0..8 {
        let name = format!("new{number}");
        pair.cast(0, Act::Later(Act::CastOrDrop(name.clone()).into())).await;
        let child = pair.hub.get_or_start::<Busy>(name, Some(Act::Call("c0".into()))).await.unwrap();

        assert_eq!(notes(), ["Ok(())", "Ok(0)"]);
        assert_eq!(child.call(Act::Count).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_successor_still_slows_its_senders_down() {
    for migration in handovers() {
        let mut pair = Pair::new(migration.clone(), 0).await;
        pair.add(Act::InAccept(Act::Work(4 * S).into())).await;
        pair.hub.operator().drain(S).await.unwrap();
        assert!(!pair.has_moved(0), "{migration}");

        let began = Instant::now();
        let mut kept = 0;
        while began.elapsed() < 2 * S {
            pair.cast(0, Act::Work(MS)).await;
            kept += 1;
        }

        assert!((15..=21).contains(&kept), "{kept}");
        assert_eq!(pair.count(0).await, 1 + kept);
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_calls_its_predecessor_does_not_wait_for_itself() {
    let mut pair = Pair::new(Migration::hot_swap().with_handover(), 0).await;
    pair.add(Act::Call("c0".into())).await;

    // The call waits behind a job that the deadline of the leave kills.
    pair.cast(0, Act::Work(600 * S)).await;
    assert_eq!(pair.host.leave(S).await, Ok(1));
    sleep(S).await;
    assert!(notes().first().is_some_and(|call| call.contains("runs: start it first")));
    assert!(pair.has_moved(0));
}

#[tokio::test(start_paused = true)]
async fn a_group_call_in_accept_handover_does_not_wait_for_the_frozen_predecessor() {
    let mut pair = Pair::new(Migration::hot_swap().with_handover(), 1).await;
    pair.add(Act::InAccept(Act::CallGroup.into())).await;

    // Later calls from the taker bypass its driver.
    pair.count(1).await;
    pair.migrate(1).await;
    assert_eq!(notes(), ["1 errors"]);
}

#[tokio::test(start_paused = true)]
async fn migrate_fails_as_soon_as_its_target_leaves() {
    let pair = Pair::new(Migration::cold_swap().with_handover(), 1).await;
    pair.cast(0, Act::Work(20 * S)).await;

    let child = id("c0");
    let operator = pair.hub.operator();
    let target = pair.taker.member().node.clone();
    let leave = async {
        sleep(S).await;
        pair.taker.leave(15 * S).await
    };
    let (moved, _) = tokio::join!(operator.migrate(&child, &target, 10 * S), leave);
    assert_eq!(moved, Err(process_hub_typed::SteerRefusal::NotAMember(target).into()));
}

#[tokio::test(start_paused = true)]
async fn calls_in_stop_fail_at_once_on_the_last_node() {
    let (node, hub) = cluster_of::<Busy>(&Network::default(), 1, config()).await.remove(0);
    for number in 0..6 {
        let call = Act::Call(format!("c{}", (number + 1) % 6));
        hub.get_or_start::<Busy>(format!("c{number}"), Some(Act::InStop(call.into())))
            .await
            .unwrap();
    }

    assert_eq!(node.leave(15 * S).await, Ok(0));
    let notes = notes();
    assert_eq!(notes.iter().filter(|note| note.contains("has no successor")).count(), 6, "{notes:?}");
    assert_eq!(notes.iter().filter(|note| *note == "stopped").count(), 6);
}

#[tokio::test(start_paused = true)]
async fn get_or_start_in_stop_fails_at_once_on_the_last_node() {
    let (node, hub) = cluster_of::<Busy>(&Network::default(), 1, config()).await.remove(0);
    for (name, other) in [("c0", "c1"), ("c1", "new")] {
        let get = Act::InStop(Act::Get(other.into()).into());
        hub.get_or_start::<Busy>(name, Some(get)).await.unwrap();
    }

    assert_eq!(node.leave(15 * S).await, Ok(0));
    let notes = notes();
    assert_eq!(notes.iter().filter(|note| note.contains("no other takes children")).count(), 2, "{notes:?}");
    assert_eq!(notes.iter().filter(|note| *note == "stopped").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn get_or_start_that_is_under_way_fails_at_once_when_all_nodes_leave() {
    let nodes = cluster_of::<Busy>(&Network::default(), 2, config()).await;
    let gets = Vec::from_iter((0..6).map(|number| {
        let hub = nodes[0].1.clone();
        tokio::spawn(async move { hub.get_or_start::<Busy>(format!("c{number}"), Some(Act::Work(2 * S))).await })
    }));
    sleep(100 * MS).await;

    for (node, _) in nodes.clone() {
        tokio::spawn(async move { node.leave(15 * S).await });
    }
    sleep(S).await;

    for get in gets {
        assert!(get.is_finished());
        let error = get.await.unwrap().unwrap_err();
        assert!(error.to_string().contains("no other takes children"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_to_the_own_name_in_stop_does_not_wait_for_the_successor() {
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
    pair.cast(0, Act::InStop(Act::Call("c0".into()).into())).await;
    pair.leave().await;
    assert!(matches!(&notes()[..], [call, _] if call.contains("would wait for itself")));
}

#[tokio::test(start_paused = true)]
async fn a_call_from_stop_to_the_successor_follows_an_earlier_cast() {
    let pair = Pair::new(Migration::hot_swap().with_handover(), 1).await;
    let acts = vec![Act::Cast("c0".into()), Act::Call("c0".into())];
    pair.cast(0, Act::InStop(Act::Each(acts).into())).await;

    pair.migrate(0).await;
    sleep(S).await;
    assert_eq!(notes(), ["Ok(())", "Ok(1)", "stopped"]);
}

#[tokio::test(start_paused = true)]
async fn a_cast_is_kept_for_a_busy_child_that_stops_without_handover() {
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
    pair.cast(0, Act::Work(3 * S)).await;

    let cast = async {
        sleep(200 * MS).await;
        let began = Instant::now();
        pair.cast(0, Act::Work(MS)).await;
        began.elapsed()
    };
    let (_, waited) = tokio::join!(pair.leave(), cast);
    assert!(waited < S, "{waited:?}");
    assert_eq!(pair.count(0).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_queued_call_from_stop_fails_at_once_when_the_successor_crashes() {
    for has_route in [false, true] {
        let pair = Pair::new(Migration::hot_swap().with_handover(), 1).await;
        pair.cast(0, Act::InStop(Act::Later(Act::Call("c0".into()).into()).into()))
            .await;

        let crash = async {
            until("the successor serves", || pair.has_moved(0)).await;
            if has_route {
                // After this call, the old node could send the next one past its driver.
                sleep(50 * MS).await;
                pair.hub.child_ref::<Busy>("c0").unwrap().call(Act::Count).await.unwrap();
            }
            pair.cast(0, Act::Later(Act::Later(Act::Crash.into()).into())).await;
            pair.children[0].pid()
        };
        let ((), crashed) = tokio::join!(pair.migrate(0), crash);

        sleep(S).await;
        assert!(pair.children[0].pid().is_some_and(|pid| Some(pid) != crashed), "the restart waits");
        let refusal = Err::<u32, _>(CallError::from(process_hub_typed::CallRefusal::NotFound(id("c0"))));
        assert_eq!(notes(), [format!("{refusal:?}"), "stopped".to_owned()]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_awaited_stop_of_the_own_child_fails_and_takes_effect() {
    for end in [OwnEnd::Stop, OwnEnd::SubmittedStop] {
        let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
        pair.cast(0, Act::InStop(Act::Count.into())).await;
        pair.children[0].call(Act::Await(end)).await.unwrap();

        sleep(S).await;
        assert_eq!(notes(), ["refused: true", "stopped"]);
        assert_eq!(pair.children[0].pid(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn an_awaited_move_of_the_own_child_fails_and_takes_effect() {
    let migrate = OwnEnd::Migrate("n2".parse().unwrap());
    for end in [migrate, OwnEnd::Drain, OwnEnd::LeaveHub, OwnEnd::TryLeave, OwnEnd::Leave] {
        let pair = Pair::new(Migration::hot_swap().with_handover(), 1).await;
        HOST.set(Some(pair.host.clone()));
        pair.cast(0, Act::Work(MS)).await;
        pair.cast(0, Act::Await(end.clone())).await;

        sleep(3 * S).await;
        assert_eq!(notes(), ["refused: true"], "{end:?}");
        assert!(pair.has_moved(0), "{end:?}");
        assert_eq!(pair.count(0).await, 1);
        assert_eq!(pair.host.is_alive(), !matches!(end, OwnEnd::TryLeave | OwnEnd::Leave));
        HOST.set(None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_cannot_await_its_own_move_even_without_handover() {
    let pair = Pair::new(Migration::hot_swap().without_handover(), 0).await;
    pair.taker.operator().cordon().await.unwrap();
    sleep(S).await;

    let migrate = Act::Await(OwnEnd::Migrate("n2".parse().unwrap()));
    let child = pair.hub.get_or_start::<Busy>("own", Some(migrate)).await.unwrap();
    sleep(3 * S).await;
    assert_eq!(notes()[0], "refused: true");
    assert_eq!(child.pid().unwrap().node, pair.taker.member().node);
}

#[tokio::test(start_paused = true)]
async fn a_hot_swap_without_handover_can_be_awaited_by_its_child() {
    let pair = Pair::new(Migration::hot_swap().without_handover(), 1).await;
    pair.children[0]
        .call(Act::Await(OwnEnd::Migrate("n2".parse().unwrap())))
        .await
        .unwrap();
    assert_eq!(notes(), ["refused: false"]);
    assert_eq!(pair.cut_off(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_child_cannot_await_its_own_start() {
    let (_node, hub) = cluster_of::<Busy>(&Network::default(), 1, config()).await.remove(0);
    hub.get_or_start::<Busy>("a", Some(Act::Await(OwnEnd::GetOrStart)))
        .await
        .unwrap();
    let restart = Act::InStop(Act::Await(OwnEnd::StartAgain).into());
    hub.get_or_start::<Busy>("b", Some(restart)).await.unwrap();
    hub.stop_child(id("b")).await.unwrap().unwrap();
    assert_eq!(notes(), ["refused: true", "refused: true", "stopped"]);
}

#[tokio::test(start_paused = true)]
async fn awaiting_the_own_end_is_logged() {
    log::listen();
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
    pair.children[0].call(Act::Await(OwnEnd::Watch)).await.unwrap();
    assert_eq!(log::about("needs the callback's own end").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_callback_never_waits_for_room_in_its_own_sender() {
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
    pair.children[0].call(Act::FloodSelf).await.unwrap();
    sleep(S).await;
    assert_eq!(pair.count(0).await, 20_000);
}

#[tokio::test(start_paused = true)]
async fn a_join_reports_the_handlers_that_it_kills() {
    log::listen();
    let network = Network::default();
    let (first, hub) = cluster_of::<Busy>(&network, 1, config()).await.remove(0);
    let mut children = Vec::new();
    for number in 0..8 {
        let child = hub.get_or_start::<Busy>(format!("c{number}"), None).await.unwrap();
        child.cast(Act::Work(8 * S)).await.unwrap();
        children.push(child);
    }

    let second = node(&network, "n2", &["n1"]).await;
    second.hub(config()).child::<Busy>().start().await.unwrap();
    sleep(10 * S).await;

    let moved = children
        .iter()
        .filter(|child| child.pid().unwrap().node == second.member().node)
        .count();
    assert!(moved > 1);
    assert_eq!(first.stats().callbacks_killed, moved as u64);
    assert!(matches!(&log::about("was killed")[..], [line] if line.contains("raise `stop_timeout`")));
    assert!(findings(&hub).contains(&"callback_killed".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_stop_reports_its_killed_callback_but_not_its_tasks() {
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
    pair.cast(0, Act::Task(600 * S)).await;
    pair.cast(0, Act::Work(8 * S)).await;
    pair.hub.stop_child(id("c0")).await.unwrap().unwrap();
    assert_eq!(pair.cut_off(), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_handover_reports_the_tasks_that_outlast_its_wait() {
    log::listen();
    for migration in handovers() {
        let pair = Pair::new(migration, 3).await;
        pair.cast(0, Act::Task(7_500 * MS)).await;
        pair.cast(0, Act::Work(7 * S)).await;
        for number in [1, 1, 2] {
            pair.cast(number, Act::Task(600 * S)).await;
        }

        assert_eq!(pair.hub.operator().drain(31 * S).await, Ok(0));
        assert_eq!(pair.count(0).await, 2);
        assert_eq!(pair.cut_off(), (0, 3));
        assert!(matches!(&log::about("cut off")[..], [line] if line.contains("attach_task")));
        assert_eq!(findings(&pair.hub), ["task_cut_off"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_without_handover_reports_its_tasks() {
    let pair = Pair::new(Migration::cold_swap().without_handover(), 1).await;
    pair.cast(0, Act::Task(600 * S)).await;
    assert_eq!(pair.hub.operator().drain(30 * S).await, Ok(0));
    assert_eq!(pair.cut_off(), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn attached_tasks_cancelled_tasks_and_watches_neither_delay_a_move_nor_count() {
    let pair = Pair::new(Migration::hot_swap().with_handover(), 1).await;
    for act in [Act::CancelledTask, Act::AttachedTask, Act::Watch("absent".into())] {
        pair.cast(0, act).await;
    }
    assert_eq!(pair.hub.operator().drain(500 * MS).await, Ok(0));
    assert_eq!(pair.cut_off(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn near_the_deadline_of_a_leave_the_state_goes_before_the_grace() {
    for migration in handovers() {
        let pair = Pair::new(migration, 1).await;
        pair.cast(0, Act::Task(600 * S)).await;
        pair.cast(0, Act::Work(14_300 * MS)).await;
        pair.leave().await;
        assert_eq!(pair.count(0).await, 1);
    }
}

/// A publisher, or a reader of its events that has an idle time.
struct Reader;

impl process_hub_typed::Publisher for Reader {
    type Event = ();
}

impl Child for Reader {
    const KIND: &'static str = "reader";
    const IDLE_TIMEOUT: Option<Duration> = Some(S);
    type Args = bool;
    type Message = ();
    type Reply = ();

    async fn start(reads: bool, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if reads {
            let publisher = ctx.hub().child_ref::<Reader>("publisher")?;
            ctx.subscribe(&publisher, |_, _, _| {});
        }
        Ok(Reader)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
        let _ = ctx.publish(&());
    }
}

#[tokio::test(start_paused = true)]
async fn events_keep_their_reader_from_being_idle() {
    let (_node, hub) = cluster_of::<Reader>(&Network::default(), 1, config()).await.remove(0);
    let publisher = hub.get_or_start::<Reader>("publisher", false).await.unwrap();
    let reader = hub.get_or_start::<Reader>("reader", true).await.unwrap();
    for _ in 0..35 {
        publisher.call(()).await.unwrap();
        sleep(S / 7).await;
    }
    assert!(reader.pid().is_some());

    sleep(2 * S).await;
    assert_eq!(reader.pid(), None);
}
