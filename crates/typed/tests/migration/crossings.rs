//! Situations that cross belongings, moves and bad releases, each with the result that the manual promises.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use process_hub_typed::__private::leaving::leave_without_signals;
use process_hub_typed::core::hashing::{Ring, stable_hash};
use process_hub_typed::leaving::SignalLeaveError;
use process_hub_typed::prelude::*;
use process_hub_typed::{EndReason, NodeHandle, NotReady, ServeCause};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::{Network, config, node};

const HOT: Migration = Migration::hot_swap();
const COLD: Migration = Migration::cold_swap();

#[derive(Clone, Copy, PartialEq)]
enum Release {
    Old,
    LacksKind,
    OtherType,
    ReadsBoth,
    /// Panics at the end of each `begin_serving`.
    Panics,
}

/// The behaviour of a subject's callbacks. Times are in milliseconds.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Plan {
    closes_after: Option<u64>,
    ticks_every: Option<u64>,
    watches: Option<String>,
    subscribes: Option<String>,
    greets_in_start: bool,
    greets_in_serving: bool,
    /// Until when `accept_handover` finds its database down.
    has_database_from: u64,
}

#[derive(Clone, Serialize, Deserialize)]
enum Order {
    Add(u64),
    Note(String),
    Tick,
    SetTimer(String, u64),
    Watch(String),
    SlowPanic,
    Events,
}

/// The notes of all callbacks, each with its node and its time in milliseconds.
#[derive(Clone)]
struct Diary {
    began: Arc<Mutex<Instant>>,
    notes: Arc<Mutex<Vec<(String, String, u64)>>>,
}

impl Diary {
    fn now(&self) -> u64 {
        self.began.lock().unwrap().elapsed().as_millis() as u64
    }

    /// Where and when a note was made. The time is rounded to half a second.
    fn of(&self, text: &str) -> Vec<(String, u64)> {
        let notes = self.notes.lock().unwrap();
        let matching = notes.iter().filter(|(note, ..)| note == text);
        matching.map(|(_, node, at)| (node.clone(), (at + 250) / 500 * 500)).collect()
    }

    fn nodes_of(&self, text: &str) -> Vec<String> {
        self.of(text).into_iter().map(|(node, _)| node).collect()
    }

    fn with_prefix(&self, prefix: &str) -> Vec<String> {
        let notes = self.notes.lock().unwrap();
        notes
            .iter()
            .filter_map(|(note, ..)| Some(note.strip_prefix(prefix)?.to_owned()))
            .collect()
    }
}

/// The subject's kind has the bad releases. The bystander's kind is always sound.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Party<const IS_SUBJECT: bool> {
    count: u64,
    /// The received events, with 0 for a gap.
    events: Vec<u64>,
    plan: Plan,
}

type Subject = Party<true>;
type Bystander = Party<false>;

#[derive(Serialize, Deserialize)]
struct OtherState<T> {
    inner: T,
}

impl<const IS_SUBJECT: bool> Publisher for Party<IS_SUBJECT> {
    type Event = u64;
}

impl<const IS_SUBJECT: bool> Party<IS_SUBJECT> {
    fn release(ctx: &Context<Self>) -> Release {
        if IS_SUBJECT {
            *ctx.resource::<Release>().unwrap()
        } else {
            Release::Old
        }
    }

    fn note(ctx: &Context<Self>, text: impl Into<String>) {
        let diary = ctx.resource::<Diary>().unwrap();
        let note = (text.into(), ctx.hub().member().node.to_string(), diary.now());
        diary.notes.lock().unwrap().push(note);
    }

    fn watch(ctx: &mut Context<Self>, name: &str) {
        if IS_SUBJECT {
            ctx.watch(&ctx.hub().child_ref::<Bystander>(name).unwrap());
        } else {
            ctx.watch(&ctx.hub().child_ref::<Subject>(name).unwrap());
        }
    }

    fn record(&mut self, update: Update<u64>, _: &mut Context<Self>) {
        self.events.push(if let Update::Event(_, count) = update { *count } else { 0 });
    }
}

impl<const IS_SUBJECT: bool> Child for Party<IS_SUBJECT> {
    const KIND: &'static str = if IS_SUBJECT { "subject" } else { "bystander" };
    type Args = Plan;
    type Message = Order;
    type Reply = Vec<u64>;

    async fn start(plan: Plan, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if let Some(span) = plan.closes_after {
            ctx.set_timer("close", millis(span), Order::Note("close".into()));
        }
        if let Some(period) = plan.ticks_every {
            ctx.set_interval("tick", millis(period), Order::Tick);
        }

        if let Some(name) = &plan.watches {
            Self::watch(ctx, name);
        }
        match &plan.subscribes {
            Some(name) if IS_SUBJECT => ctx.subscribe(&ctx.hub().child_ref::<Bystander>(name)?, Self::record),
            Some(name) => ctx.subscribe(&ctx.hub().child_ref::<Subject>(name)?, Self::record),
            None => {}
        }

        if plan.greets_in_start {
            let this = ctx.hub().child_ref::<Self>(ctx.id().as_str())?;
            this.cast(Order::Note("hello".into())).await?;
        }
        Ok(Self { plan, ..Self::default() })
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        if IS_SUBJECT {
            Self::note(ctx, "serves");
        }
        if self.plan.greets_in_serving {
            let this = ctx.hub().child_ref::<Self>(ctx.id().as_str()).unwrap();
            this.cast(Order::Note("hello".into())).await.unwrap();
        }
        assert!(Self::release(ctx) != Release::Panics, "no connection");
    }

    async fn handle(&mut self, order: Order, ctx: &mut Context<Self>) -> Vec<u64> {
        match order {
            Order::Add(0) => {}
            Order::Add(amount) => {
                self.count += amount;
                Self::note(ctx, "add");
                ctx.publish(&self.count).unwrap();
            }
            Order::Tick => {
                self.count += 1;
                Self::note(ctx, "tick");
                ctx.publish(&self.count).unwrap();
            }
            Order::Note(text) => Self::note(ctx, text),
            Order::SetTimer(name, span) => ctx.set_timer(name.clone(), millis(span), Order::Note(name)),
            Order::Watch(name) => Self::watch(ctx, &name),
            Order::SlowPanic => {
                ctx.sleep(millis(200)).await;
                panic!("asked to");
            }
            Order::Events => return self.events.clone(),
        }

        vec![self.count]
    }

    async fn watch_ended(&mut self, _: ChildId, reason: EndReason, ctx: &mut Context<Self>) {
        Self::note(ctx, format!("ended {reason:?}"));
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        match Self::release(ctx) {
            Release::OtherType => State::of(&OtherState { inner: self.clone() }).map(Some),
            _ => State::of(&*self).map(Some),
        }
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        let read_other = || state.read::<OtherState<Self>>().map(|other| other.inner);
        *self = match Self::release(ctx) {
            Release::OtherType => read_other()?,
            Release::ReadsBoth => read_other().or_else(|_| state.read())?,
            _ => state.read()?,
        };

        if ctx.resource::<Diary>()?.now() < self.plan.has_database_from {
            return Err(ChildError::new("the database is down"));
        }
        Ok(())
    }
}

fn millis(span: u64) -> Duration {
    Duration::from_millis(span)
}

/// An id that the ring gives to these nodes, in this order.
fn id_for(prefix: &str, order: &[&str]) -> String {
    let ring = Ring::new(order.iter().map(|name| (name.parse().unwrap(), 1)));
    let fits = |id: &String| {
        let owners = ring.owners(stable_hash(id.as_bytes()), order.len());
        owners.map(|node| node.as_str()).eq(order.iter().copied())
    };
    (0..).map(|number| format!("{prefix}{number}")).find(fits).unwrap()
}

struct Scene {
    network: Network,
    swap: Migration,
    diary: Diary,
}

impl Scene {
    fn new(swap: Migration) -> Self {
        let diary = Diary { began: Arc::new(Mutex::new(Instant::now())), notes: Arc::default() };
        Self { network: Network::default(), swap, diary }
    }

    async fn join(&self, name: &str, release: Release) -> (NodeHandle, Hub) {
        let node = node(&self.network, name, &["n1"]).await;
        let builder = node.hub(HubConfig { migration: self.swap.clone().with_handover(), ..config() });
        let builder = builder.child::<Bystander>().resource(release).resource(self.diary.clone());
        let builder = if release == Release::LacksKind {
            builder
        } else {
            builder.child::<Subject>()
        };

        let hub = builder.start().await.unwrap();
        hub.joined().await.unwrap();
        (node, hub)
    }

    /// Starts the subject, and with it the clock.
    async fn start(&self, hub: &Hub, order: &[&str], plan: Plan) -> ChildRef<Subject> {
        hub.ready().await.unwrap();
        *self.diary.began.lock().unwrap() = Instant::now();
        hub.get_or_start::<Subject>(id_for("x", order), plan).await.unwrap()
    }

    async fn at(&self, time: u64) {
        let began = *self.diary.began.lock().unwrap();
        sleep_until(began + millis(time)).await;
    }
}

async fn bystander(hub: &Hub, order: &[&str], plan: Plan) -> ChildRef<Bystander> {
    hub.get_or_start::<Bystander>(id_for("b", order), plan).await.unwrap()
}

/// The subject's node and its count.
async fn look(subject: &ChildRef<Subject>) -> (String, u64) {
    let count = subject.call(Order::Add(0)).await.unwrap()[0];
    (subject.pid().unwrap().node.to_string(), count)
}

fn on(node: &str, value: u64) -> (String, u64) {
    (node.to_owned(), value)
}

fn leave(node: &NodeHandle, seconds: u64) -> tokio::task::JoinHandle<Result<(), SignalLeaveError>> {
    let node = node.clone();
    tokio::spawn(async move { leave_without_signals(&node, Duration::from_secs(seconds)).await })
}

#[tokio::test(start_paused = true)]
async fn a_deadline_and_casts_outlast_a_successor_that_cannot_serve() {
    let scene = Scene::new(HOT);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let plan = Plan { closes_after: Some(4_000), greets_in_serving: true, ..Plan::default() };
    let subject = scene.start(&hub, &["n2", "n1"], plan).await;
    subject.call(Order::Add(7)).await.unwrap();

    scene.at(3_000).await;
    let (_n2, bad) = scene.join("n2", Release::Panics).await;
    crate::support::until("the first panic", || scene.diary.of("serves").len() > 1).await;
    for number in 0..20 {
        subject.cast(Order::Note(format!("cast {number}"))).await.unwrap();
        sleep(millis(50)).await;
    }

    scene.at(7_000).await;
    let tries = scene.diary.nodes_of("serves");
    assert!(tries.len() > 2 && tries.chunks(2).all(|pair| pair[0] == "n1"), "{tries:?}");
    assert_eq!(look(&subject).await, on("n1", 7));
    assert!(scene.diary.nodes_of("hello").iter().all(|node| node == "n1"));

    for time in (7_000..12_000).step_by(100) {
        scene.at(time).await;
        assert_eq!(bad.readiness(), Err(NotReady::CannotServe));
    }
    assert_eq!(scene.diary.nodes_of("close"), ["n1"]);
    assert_eq!(scene.diary.with_prefix("cast "), Vec::from_iter((0..20).map(|number| number.to_string())));
    assert!((0..20).all(|number| scene.diary.nodes_of(&format!("cast {number}")) == ["n1"]));
}

#[tokio::test(start_paused = true)]
async fn a_watcher_and_subscriber_misses_nothing_of_a_child_that_is_refused() {
    let scene = Scene::new(COLD);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let subject = scene
        .start(&hub, &["n2", "n1"], Plan { ticks_every: Some(200), ..Plan::default() })
        .await;
    let name = Some(subject.id().to_string());
    let watcher =
        bystander(&hub, &["n1", "n2"], Plan { watches: name.clone(), subscribes: name, ..Plan::default() }).await;

    scene.at(2_000).await;
    let (n2, _) = scene.join("n2", Release::Panics).await;
    scene.at(20_000).await;
    n2.leave(millis(15_000)).await.unwrap();

    scene.at(25_000).await;
    assert_eq!(scene.diary.with_prefix("ended "), [""; 0]);
    let events = watcher.call(Order::Events).await.unwrap();
    assert_eq!(events, Vec::from_iter(0..events.len() as u64));
    assert!(events.len() > 100, "a try hardly pauses the ticks: {events:?}");

    hub.stop_children([subject.id().clone()]).await.unwrap();
    scene.at(30_000).await;
    assert_eq!(scene.diary.with_prefix("ended "), ["Stopped"]);
}

#[tokio::test(start_paused = true)]
async fn a_state_and_its_timer_outlast_failures_on_two_nodes_in_a_row() {
    let scene = Scene::new(HOT);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let _n2 = scene.join("n2", Release::Old).await;
    let subject = scene.start(&hub, &["n3", "n4", "n1", "n2"], Plan::default()).await;
    subject.call(Order::Add(7)).await.unwrap();
    subject.call(Order::SetTimer("late".into(), 60_000)).await.unwrap();

    scene.at(1_000).await;
    let _n3 = scene.join("n3", Release::Panics).await;
    scene.at(2_000).await;
    let (n4, _) = scene.join("n4", Release::Panics).await;

    scene.at(20_000).await;
    assert_eq!(n4.checkup().await.unwrap().hubs[0].lost_states, 0);
    assert_eq!(look(&subject).await, on("n1", 7));
    scene.at(70_000).await;
    assert_eq!(scene.diary.nodes_of("late"), ["n1"]);
}

#[tokio::test(start_paused = true)]
async fn cold_swap_keeps_everything_of_a_refused_child_beyond_its_state_ttl() {
    let scene = Scene::new(COLD);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let subject = scene.start(&hub, &["n2", "n1"], Plan::default()).await;
    let guest = bystander(&hub, &["n1", "n2"], Plan::default()).await;
    subject.call(Order::Add(7)).await.unwrap();
    subject.call(Order::SetTimer("late".into(), 10_000)).await.unwrap();
    subject.call(Order::Watch(guest.id().to_string())).await.unwrap();

    let casts = async {
        for time in (1_000..41_000).step_by(100) {
            scene.at(time).await;
            subject.cast(Order::Add(1)).await.unwrap();
        }
    };
    let operator = async {
        scene.at(2_000).await;
        let (n2, bad) = scene.join("n2", Release::OtherType).await;
        scene.at(15_000).await;
        hub.stop_children([guest.id().clone()]).await.unwrap();

        scene.at(45_000).await;
        assert_eq!((hub.readiness(), bad.readiness()), (Ok(()), Err(NotReady::UndecodableStates)));
        assert_eq!(leave(&n2, 30).await.unwrap(), Ok(()));
    };
    tokio::join!(casts, operator);

    assert_eq!(look(&subject).await, on("n1", 407));
    assert!(scene.diary.nodes_of("add").iter().all(|node| node == "n1"));
    assert_eq!(scene.diary.of("late"), [on("n1", 10_000)]);
    assert_eq!(scene.diary.with_prefix("ended "), ["Stopped"]);
}

#[tokio::test(start_paused = true)]
async fn the_last_node_with_a_kind_waits_for_a_taker() {
    let scene = Scene::new(HOT);
    let (n1, hub) = scene.join("n1", Release::Old).await;
    let plan = Plan { closes_after: Some(6_000), ticks_every: Some(1_000), ..Plan::default() };
    let subject = scene.start(&hub, &["n2", "n1", "n3"], plan).await;
    subject.call(Order::Add(700)).await.unwrap();

    scene.at(1_000).await;
    let (_n2, lacking) = scene.join("n2", Release::LacksKind).await;
    let watch = lacking.watch(subject.id()).await.unwrap();
    scene.at(2_000).await;
    assert_eq!(lacking.readiness(), Ok(()));
    let left = leave(&n1, 30);

    scene.at(9_000).await;
    let (_n3, mended) = scene.join("n3", Release::Old).await;
    assert_eq!(left.await.unwrap(), Ok(()));

    scene.at(20_500).await;
    assert_eq!(look(&mended.child_ref(subject.id().as_str()).unwrap()).await, on("n3", 720));
    assert_eq!(scene.diary.of("close"), [on("n1", 6_000)]);
    assert_eq!((lacking.readiness(), watch.into_future().now_or_never()), (Ok(()), None));
}

#[tokio::test(start_paused = true)]
async fn a_state_of_the_new_type_waits_for_a_node_that_reads_both() {
    let scene = Scene::new(HOT);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let (n2, new) = scene.join("n2", Release::OtherType).await;
    new.ready().await.unwrap();
    let subject = scene.start(&hub, &["n2", "n1", "n3"], Plan::default()).await;
    subject.call(Order::Add(7)).await.unwrap();
    subject.call(Order::SetTimer("late".into(), 60_000)).await.unwrap();

    scene.at(2_000).await;
    let left = leave(&n2, 30);
    scene.at(6_000).await;
    assert_eq!((hub.readiness(), look(&subject).await), (Ok(()), on("n2", 7)));

    scene.at(8_000).await;
    let _n3 = scene.join("n3", Release::ReadsBoth).await;
    scene.at(12_000).await;
    // The node that reads both types has written the old one, so the owner can take the child after all.
    assert_eq!(look(&subject).await, on("n1", 7));
    assert_eq!(left.await.unwrap(), Ok(()));
    scene.at(70_000).await;
    assert_eq!(scene.diary.of("late"), [on("n1", 60_000)]);
}

#[tokio::test(start_paused = true)]
async fn an_accepted_loss_starts_the_child_afresh_once_its_node_leaves() {
    let scene = Scene::new(HOT);
    let (n1, hub) = scene.join("n1", Release::Old).await;
    let subject = scene
        .start(&hub, &["n2", "n1"], Plan { closes_after: Some(20_000), ..Plan::default() })
        .await;
    subject.call(Order::Add(7)).await.unwrap();
    subject.call(Order::SetTimer("extra".into(), 15_000)).await.unwrap();

    scene.at(2_000).await;
    let (_n2, new) = scene.join("n2", Release::OtherType).await;
    scene.at(5_000).await;
    new.operator()
        .set_labels(["accept-loss:subject"].into_iter().collect())
        .await
        .unwrap();
    scene.at(7_000).await;
    assert_eq!(new.readiness(), Ok(()));

    scene.at(12_000).await;
    assert_eq!(look(&subject).await, on("n1", 7));
    n1.leave(millis(15_000)).await.unwrap();
    scene.at(30_000).await;
    assert_eq!(look(&new.child_ref(subject.id().as_str()).unwrap()).await, on("n2", 0));
}

#[tokio::test(start_paused = true)]
async fn a_panic_and_a_drain_each_run_start_again() {
    let scene = Scene::new(COLD);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let (_n2, second) = scene.join("n2", Release::Old).await;
    second.ready().await.unwrap();
    let guest = bystander(&hub, &["n2", "n1"], Plan::default()).await;
    let watches = Some(guest.id().to_string());
    let plan = Plan { closes_after: Some(2_000), watches, greets_in_start: true, ..Plan::default() };
    let subject = scene.start(&hub, &["n1", "n2"], plan).await;

    scene.at(3_000).await;
    subject.call(Order::SetTimer("extra".into(), 5_000)).await.unwrap();
    scene.at(4_000).await;
    subject.cast(Order::SlowPanic).await.unwrap();
    for _ in 0..5 {
        subject.cast(Order::Add(1)).await.unwrap();
    }
    scene.at(5_000).await;
    hub.stop_children([guest.id().clone()]).await.unwrap();
    scene.at(5_500).await;
    assert_eq!(hub.operator().drain(millis(10_000)).await, Ok(0));

    scene.at(15_000).await;
    assert_eq!(look(&subject).await, on("n2", 5));
    assert_eq!(scene.diary.of("close"), [on("n1", 2_000), on("n2", 6_000)]);
    assert_eq!(scene.diary.of("extra"), []);
    assert_eq!(scene.diary.with_prefix("ended "), ["Stopped"]);
    assert_eq!(scene.diary.nodes_of("ended Stopped"), ["n1"]);
    assert_eq!(scene.diary.of("hello").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_publisher_ends_during_its_subscribers_aborted_moves() {
    let scene = Scene::new(HOT);
    let (_n1, hub) = scene.join("n1", Release::Old).await;
    let (_n2, second) = scene.join("n2", Release::Old).await;
    second.ready().await.unwrap();
    let publisher = bystander(&hub, &["n2", "n1"], Plan { ticks_every: Some(100), ..Plan::default() }).await;
    let name = Some(publisher.id().to_string());
    let plan = Plan {
        watches: name.clone(),
        subscribes: name,
        has_database_from: 6_000,
        ..Plan::default()
    };
    let subject = scene.start(&hub, &["n1", "n2"], plan).await;

    let stop = async {
        scene.at(4_000).await;
        assert_eq!((hub.readiness(), second.readiness()), (Ok(()), Err(NotReady::UndecodableStates)));
        hub.stop_children([publisher.id().clone()]).await.unwrap();
    };
    let drain = async {
        scene.at(2_000).await;
        assert_eq!(hub.operator().drain(millis(60_000)).await, Ok(0));
    };
    tokio::join!(stop, drain);

    scene.at(70_000).await;
    let published = scene.diary.of("tick").len() as u64;
    assert_eq!(look(&subject).await.0, "n2");
    // The successor cannot know that no publisher has come and gone during the move, so it gets a gap of its own.
    let events = subject.call(Order::Events).await.unwrap();
    assert_eq!(events, Vec::from_iter((0..=published).chain([0, 0])));
    assert_eq!(scene.diary.with_prefix("ended "), ["Stopped"]);
}
