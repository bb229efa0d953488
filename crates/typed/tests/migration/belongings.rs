//! One rule decides between a predecessor's belongings and those of its successor's `start`.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use process_hub_typed::{ChildAddress, EndReason, NodeHandle, ServeCause};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::streams::moving_subscriptions::{Nodes, Ticker, move_on, number, swaps};
use crate::support::{Network, cluster_of, config, id, log, node, until};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// Carries out orders, and replies with its notes.
struct Owner {
    plan: Plan,
    notes: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Plan {
    has_state: bool,
    in_start: Vec<Order>,
    /// The further orders for the `start` of a successor, as in a new release.
    in_next_start: Vec<Order>,
    in_begin_serving: Vec<Order>,
    freezes_for: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
enum Order {
    Read,
    Note(String),
    NoteTimeLeft(String),
    Timer(String, Duration),
    Interval(String, Duration),
    Cancel(String),
    Watch(String),
    Subscribe(ChildAddress<Ticker>),
    CastToItself(Box<Order>),
    /// Works for a moment, and casts the next step.
    Step,
    Panic,
}

impl Owner {
    async fn run_all(&mut self, orders: Vec<Order>, ctx: &mut Context<Self>) {
        for order in orders {
            self.handle(order, ctx).await;
        }
    }
}

impl Child for Owner {
    const KIND: &'static str = "owner";
    type Args = Plan;
    type Message = Order;
    type Reply = Vec<String>;

    async fn start(plan: Plan, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let mut owner = Self { plan: plan.clone(), notes: Vec::new() };
        owner.run_all(plan.in_start, ctx).await;
        if ctx.start_cause() == StartCause::Moved {
            owner.run_all(plan.in_next_start, ctx).await;
        }
        Ok(owner)
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        self.run_all(self.plan.in_begin_serving.clone(), ctx).await;
    }

    async fn handle(&mut self, order: Order, ctx: &mut Context<Self>) -> Vec<String> {
        let me = ctx.address().open(ctx.hub()).unwrap();
        match order {
            Order::Read => {}
            Order::Note(text) => self.notes.push(text),
            Order::NoteTimeLeft(name) => self.notes.push(format!("{:?}", ctx.time_left(name))),
            Order::Timer(name, span) => ctx.set_timer(&name, span, Order::Note(name.clone())),
            Order::Interval(name, period) => ctx.set_interval(&name, period, Order::Note(name.clone())),
            Order::Cancel(name) => _ = ctx.cancel_timer(name),
            Order::Watch(name) => ctx.watch(&ctx.hub().child_ref::<Self>(name).unwrap()),
            Order::Subscribe(ticker) => {
                if let Ok(ticker) = ticker.open(ctx.hub()) {
                    ctx.subscribe(&ticker, |owner, update, _| owner.notes.push(number(update).to_string()));
                }
            }
            Order::CastToItself(order) => me.cast(*order).await.unwrap(),
            Order::Step => {
                ctx.sleep(SECOND / 10).await;
                me.cast(Order::Step).await.unwrap();
            }
            Order::Panic => panic!("asked to"),
        }

        self.notes.clone()
    }

    async fn watch_ended(&mut self, id: ChildId, reason: EndReason, _: &mut Context<Self>) {
        self.notes.push(format!("{id} {reason:?}"));
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        ctx.sleep(self.plan.freezes_for).await;
        self.plan.has_state.then(|| State::of(&self.notes)).transpose()
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|notes| self.notes = notes)
    }
}

fn plan(has_state: bool, in_start: impl Into<Vec<Order>>) -> Plan {
    Plan { has_state, in_start: in_start.into(), ..Plan::default() }
}

fn timer(name: &str, span: Duration) -> Order {
    Order::Timer(name.into(), span)
}

async fn three(config: HubConfig, plan: Plan) -> (Nodes, ChildRef<Owner>) {
    let nodes = cluster_of::<Owner>(&Network::slow(Duration::from_millis(2)), 3, config).await;
    let owner = nodes[0].1.get_or_start::<Owner>("o", plan).await.unwrap();
    (nodes, owner)
}

async fn notes(owner: &ChildRef<Owner>) -> Vec<String> {
    sleep(SECOND * 4).await;
    owner.call(Order::Read).await.unwrap()
}

fn dropped(nodes: &Nodes) -> u64 {
    nodes.iter().map(|(node, _)| node.stats().casts_dropped).sum()
}

#[test]
fn without_a_state_start_wins_and_other_timers_arrive() {
    let mut owner = TestChild::<Owner>::start("o", plan(false, [timer("load", SECOND), timer("close", HOUR)]));
    owner.call(timer("later", HOUR * 3 / 4));
    owner.advance(HOUR / 2);
    owner.hand_over().unwrap();

    owner.advance(HOUR * 3 / 4);
    assert_eq!(owner.call(Order::Read), ["load", "later"]);
    owner.advance(HOUR / 4);
    assert_eq!(owner.call(Order::Read), ["load", "later", "close"]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_start_reports_again_only_to_a_successor_without_a_state() {
    for config in swaps() {
        for has_state in [false, true] {
            let (nodes, owner) = three(config.clone(), plan(has_state, [Order::Watch("nobody".into())])).await;
            assert_eq!(notes(&owner).await, ["nobody Unknown"]);

            // With a state, this is the inherited note.
            assert!(move_on(&nodes, "o").await);
            assert_eq!(notes(&owner).await, ["nobody Unknown"]);
        }
    }
}

#[test]
fn a_new_timer_of_start_runs_however_many_names_the_child_has_used() {
    let in_next_start = vec![timer("added", SECOND), timer("seat7", SECOND * 2)];
    let mut owner = TestChild::<Owner>::start("o", Plan { in_next_start, ..plan(true, [timer("first", SECOND)]) });
    for seat in 0..300 {
        owner.call(timer(&format!("seat{seat}"), HOUR));
        owner.call(Order::Cancel(format!("seat{seat}")));
    }

    for _ in 0..3 {
        owner.advance(SECOND * 5);
        owner.hand_over().unwrap();
    }
    assert_eq!(owner.call(Order::Read), ["first", "added", "seat7"]);
}

/// In skyring, timers began again when they were handed on twice (esatterwhite/skyring#22).
#[test]
fn an_interval_keeps_its_period_through_moves_until_it_is_cancelled() {
    let mut owner = TestChild::<Owner>::start("o", plan(true, [Order::Interval("tick".into(), HOUR)]));
    for _ in 0..14 {
        owner.advance(HOUR / 4);
        owner.abort_handover().unwrap();
        owner.hand_over().unwrap();
    }
    assert_eq!(owner.call(Order::Read), ["tick"; 3]);
    assert_eq!(owner.with(|_, ctx| ctx.time_left("tick")), Some(HOUR / 2));

    owner.call(Order::Cancel("tick".into()));
    owner.hand_over().unwrap();
    owner.advance(HOUR * 2);
    assert_eq!(owner.call(Order::Read), ["tick"; 3]);
}

/// An owner whose first `start` ticks every hour, and whose later ones every `period`.
fn owner_before_a_release(period: Duration) -> TestChild<Owner> {
    let in_next_start = vec![Order::Interval("tick".into(), period)];
    TestChild::start("o", Plan { in_next_start, ..plan(true, [Order::Interval("tick".into(), HOUR)]) })
}

#[test]
fn a_new_period_of_start_counts_from_the_last_tick() {
    for (period, left) in [(HOUR * 3, HOUR * 5 / 2), (HOUR * 3 / 4, HOUR / 4), (HOUR / 5, HOUR / 10)] {
        let mut owner = owner_before_a_release(period);
        owner.advance(HOUR / 2);
        for _ in 0..2 {
            owner.hand_over().unwrap();
            assert_eq!(owner.with(|_, ctx| ctx.time_left("tick")), Some(left));
        }

        owner.advance(left);
        assert_eq!(owner.with(|_, ctx| ctx.time_left("tick")), Some(period));
    }
}

#[test]
fn a_period_that_a_call_has_chosen_stays() {
    for (chosen, after_the_move) in [(SECOND * 7, SECOND * 7), (HOUR, HOUR * 2)] {
        let mut owner = owner_before_a_release(HOUR * 2);
        owner.call(Order::Cancel("tick".into()));
        owner.call(Order::Interval("tick".into(), chosen));
        for _ in 0..2 {
            owner.hand_over().unwrap();
            assert_eq!(owner.with(|_, ctx| ctx.time_left("tick")), Some(after_the_move));
        }
    }
}

/// In Dapr, the missed ticks of a reminder pile up (dapr/dapr#4500).
#[test]
fn an_interval_skips_the_ticks_that_a_slow_move_has_missed() {
    let plan = Plan {
        freezes_for: SECOND * 11 / 2,
        ..plan(true, [Order::Interval("tick".into(), SECOND)])
    };
    let mut owner = TestChild::<Owner>::start("o", plan);
    owner.hand_over().unwrap();
    assert_eq!(owner.call(Order::Read), ["tick"]);
    assert_eq!(owner.with(|_, ctx| ctx.time_left("tick")), Some(SECOND / 2));
}

#[tokio::test(start_paused = true)]
async fn an_interval_keeps_no_idle_child_alive() {
    struct Poller;

    impl Child for Poller {
        const KIND: &'static str = "poller";
        const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(5));
        type Args = ();
        type Message = ();
        type Reply = ();

        async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
            ctx.set_interval("poll", SECOND, ());
            Ok(Self)
        }

        async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
    }

    let nodes = cluster_of::<Poller>(&Network::default(), 1, config()).await;
    let poller = nodes[0].1.get_or_start::<Poller>("p", ()).await.unwrap();
    assert_eq!(nodes[0].1.watch(poller.id()).await.unwrap().await, EndReason::Idle);
}

#[test]
fn begin_serving_sees_an_overdue_timer_which_then_fires_once() {
    let in_begin_serving = vec![Order::NoteTimeLeft("close".into())];
    let plan = Plan {
        in_begin_serving,
        freezes_for: SECOND * 2,
        ..plan(true, [timer("close", SECOND)])
    };
    let mut owner = TestChild::<Owner>::start("o", plan);
    owner.hand_over().unwrap();
    owner.advance(HOUR);
    assert_eq!(owner.call(Order::Read), ["Some(1s)", "Some(0ns)", "close"]);
}

#[tokio::test(start_paused = true)]
async fn a_doubled_loop_of_casts_gets_one_warning() {
    const WARNING: &str = "so a loop doubles";
    let to_itself = |order| [Order::CastToItself(Box::new(order))];
    log::listen();

    for config in swaps().into_iter().chain([config()]) {
        for (in_start, warnings) in [(to_itself(Order::Read), 0), (to_itself(Order::Step), 1)] {
            let (nodes, _) = three(config.clone(), plan(true, in_start)).await;
            sleep(SECOND).await;
            assert!(move_on(&nodes, "o").await);
            sleep(SECOND).await;
            assert_eq!(log::about(WARNING).len(), warnings);
            nodes[0].1.stop_child(id("o")).await.unwrap().unwrap();
        }
    }

    let (_nodes, owner) = three(config(), plan(true, to_itself(Order::Step))).await;
    for _ in 0..2 {
        owner.call(Order::Panic).await.unwrap_err();
        sleep(SECOND).await;
    }
    assert_eq!(log::about(WARNING).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_move_without_handover_counts_the_belongings_made_after_start() {
    let in_start = [Order::Watch("a".into()), Order::Interval("a".into(), HOUR)];
    let (nodes, owner) = three(config(), plan(true, in_start)).await;
    for name in ["a", "b"] {
        nodes[0].1.get_or_start::<Owner>(name, Plan::default()).await.unwrap();
    }
    assert!(move_on(&nodes, "o").await);
    assert_eq!((notes(&owner).await.len(), dropped(&nodes)), (0, 0));

    let ticker = ChildAddress::from(&nodes[0].1.child_ref::<Ticker>("t").unwrap());
    for order in [Order::Watch("b".into()), Order::Interval("b".into(), HOUR), Order::Subscribe(ticker)] {
        owner.call(order).await.unwrap();
    }
    assert!(move_on(&nodes, "o").await);
    assert_eq!((notes(&owner).await.len(), dropped(&nodes)), (0, 3));
}

async fn open_tickers(node: &NodeHandle) -> Hub {
    let mut config = HubConfig::new(HubId::new("tickers").unwrap());
    config.migration = Migration::hot_swap().with_handover();
    node.hub(config).child::<Ticker>().start().await.unwrap()
}

/// An owner that has read event 1 of a ticker in a second hub, and a node that has only the owner's hub.
async fn subscribed_across_hubs(config: HubConfig, has_state: bool) -> (Nodes, ChildRef<Owner>, ChildRef<Ticker>) {
    let network = Network::slow(Duration::from_millis(2));
    let mut nodes = Nodes::new();
    for name in ["n1", "n2"] {
        let node = node(&network, name, &["n1"]).await;
        let hub = node.hub(config.clone()).child::<Owner>().start().await.unwrap();
        hub.ready().await.unwrap();
        nodes.push((node, hub));
    }
    until("both have joined", || nodes.iter().all(|(_, hub)| hub.members().len() == 2)).await;

    let host = nodes[0]
        .1
        .get_or_start::<Owner>("o", Plan::default())
        .await
        .unwrap()
        .pid()
        .unwrap()
        .node;
    nodes[0].1.stop_child(id("o")).await.unwrap().unwrap();
    nodes.sort_by_key(|(_, hub)| hub.member().node != host);

    let tickers = open_tickers(&nodes[0].0).await;
    let ticker = tickers.get_or_start::<Ticker>("t", None).await.unwrap();

    let in_begin_serving = vec![Order::Subscribe((&ticker).into())];
    let plan = Plan { in_begin_serving, ..plan(has_state, []) };
    let owner = nodes[0].1.get_or_start::<Owner>("o", plan).await.unwrap();
    sleep(SECOND).await;
    ticker.call(1).await.unwrap();
    assert_eq!(notes(&owner).await, ["0", "1"]);

    (nodes, owner, ticker)
}

async fn move_to_second(nodes: &Nodes) {
    nodes[0]
        .1
        .operator()
        .migrate(&id("o"), &nodes[1].1.member().node, HOUR)
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_move_waits_for_a_hub_that_opens_a_moment_later() {
    for config in swaps() {
        for (has_state, expected) in [(true, &["0", "1", "2"][..]), (false, &["0", "2"])] {
            let (nodes, owner, ticker) = subscribed_across_hubs(config.clone(), has_state).await;
            let open_late = async {
                sleep(SECOND / 2).await;
                open_tickers(&nodes[1].0).await
            };
            let _tickers = tokio::join!(move_to_second(&nodes), open_late);

            sleep(SECOND * 3).await;
            ticker.call(1).await.unwrap();
            assert_eq!(notes(&owner).await, expected);
            assert_eq!(dropped(&nodes), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscription_waits_for_its_hub_after_the_move_and_is_counted_if_none_opens() {
    let [hot, _] = swaps();
    let (nodes, owner, ticker) = subscribed_across_hubs(hot.clone(), true).await;
    move_to_second(&nodes).await;
    let _tickers = open_tickers(&nodes[1].0).await;
    owner.call(Order::Subscribe((&ticker).into())).await.unwrap();
    ticker.call(1).await.unwrap();
    assert_eq!(notes(&owner).await, ["0", "1", "2"]);

    log::listen();
    let (nodes, ..) = subscribed_across_hubs(hot, true).await;
    move_to_second(&nodes).await;
    sleep(SECOND * 25).await;
    assert_eq!(dropped(&nodes), 0);

    sleep(SECOND * 10).await;
    assert_eq!((dropped(&nodes), log::about("open the publisher's hub").len()), (1, 1));
}
