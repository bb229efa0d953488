//! A node that cannot take a kind halts a rollout, and its children run on the other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use process_hub_typed::__private::leaving::leave_without_signals;
use process_hub_typed::core::config::{HubConfig, Migration};
use process_hub_typed::core::spec::Restart;
use process_hub_typed::{Child, ChildError, ChildSpec, Context, Hub, NodeHandle, NotReady, ServeCause, SpecExt, State};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::instance::timers::Order;
use crate::reporting::symptoms::checks;
use crate::support::{Ask, Counter, Network, config, id, log, node, until};

const MINUTE: Duration = Duration::from_secs(60);
const HOT: Migration = Migration::hot_swap().without_handover();
const LOTS: usize = 12;

/// How the lots behave on one node.
enum Release {
    Sound,
    NewField,
    /// Writes and reads a state of another type.
    OtherType,
    /// `begin_serving` panics while the flag is set.
    Panics(Arc<AtomicBool>),
    /// Decodes no state while the flag is set.
    NewFieldWhile(Arc<AtomicBool>),
    /// Cannot decode the first state that it meets, however often that state is offered.
    OneOdd(std::sync::OnceLock<process_hub_typed::ChildId>),
    /// Cannot decode the states of the first two lots.
    TwoOdd,
    /// `begin_serving` fails this often, by a panic and by `Context::fail` in turn.
    Failing(AtomicU32),
}

impl Release {
    /// Why a new node with this bad release is not ready.
    fn verdict(&self) -> &'static str {
        match self {
            Self::Panics(_) | Self::Failing(_) => "cannot_serve",
            _ => "undecodable_states",
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Lot {
    bids: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
struct NewLot {
    reserve: u32,
}

#[derive(Serialize, Deserialize)]
struct OtherLot {
    offers: Vec<u32>,
}

impl Child for Lot {
    const KIND: &'static str = "lot";
    type Args = ();
    type Message = u32;
    type Reply = Vec<u32>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        sleep(Duration::from_millis(50)).await;
        Ok(Self { bids: Vec::new() })
    }

    async fn handle(&mut self, bid: u32, _: &mut Context<Self>) -> Vec<u32> {
        self.bids.push(bid);
        self.bids.clone()
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        let release = ctx.resource::<Release>().unwrap();
        assert!(!matches!(&*release, Release::Panics(is_set) if is_set.load(Ordering::Relaxed)), "no connection");

        if let Release::Failing(left) = &*release
            && left.load(Ordering::Relaxed) > 0
        {
            self.bids.clear();
            assert!(left.fetch_sub(1, Ordering::Relaxed).is_multiple_of(2), "no connection");
            ctx.fail(ChildError::new("no connection"));
        }
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        match *ctx.resource::<Release>()? {
            Release::OtherType => State::of(&OtherLot { offers: self.bids.clone() }).map(Some),
            _ => State::of(self).map(Some),
        }
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        let release = ctx.resource::<Release>()?;
        let as_new = state.read::<NewLot>().map(drop);
        match &*release {
            Release::NewField => as_new,
            Release::NewFieldWhile(is_set) if is_set.load(Ordering::Relaxed) => as_new,
            Release::OtherType => state.read().map(|OtherLot { offers }| self.bids = offers),
            Release::OneOdd(odd) if odd.get_or_init(|| ctx.id().clone()) == ctx.id() => as_new,
            Release::TwoOdd if ["lot0", "lot1"].contains(&ctx.id().as_str()) => as_new,
            _ => state.read().map(|state| *self = state),
        }
    }
}

/// Has no state, but a timer that no successor can decode.
struct Bell;

impl Child for Bell {
    const KIND: &'static str = "bell";
    type Args = ();
    type Message = Order;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn begin_serving(&mut self, _: process_hub_typed::ServeCause, ctx: &mut Context<Self>) {
        ctx.set_timer("ring", MINUTE, Order::Retired);
    }

    async fn handle(&mut self, _: Order, _: &mut Context<Self>) {}
}

async fn open(network: &Network, name: &str, swap: &Migration, release: Release) -> (NodeHandle, Hub) {
    join(network, name, "n1", swap, release).await
}

async fn join(network: &Network, name: &str, seed: &str, swap: &Migration, release: Release) -> (NodeHandle, Hub) {
    let node = node(network, name, &[seed]).await;
    let config = HubConfig { migration: swap.clone().with_handover(), ..config() };
    let hub = node
        .hub(config)
        .child::<Lot>()
        .child::<Bell>()
        .resource(release)
        .start()
        .await
        .unwrap();

    hub.joined().await.unwrap();
    (node, hub)
}

async fn bid(hub: &Hub, lot: usize, amount: u32) -> Vec<u32> {
    hub.child(&id(&format!("lot{lot}"))).typed::<Lot>().call(amount).await.unwrap()
}

/// An old node whose lots each have the bid 7, and a new node that has just joined.
async fn rollout(network: &Network, swap: &Migration, release: Release) -> (Hub, NodeHandle, Hub) {
    let (_, old) = open(network, "n1", swap, Release::Sound).await;
    for lot in 0..LOTS {
        old.start_child(ChildSpec::of::<Lot>(format!("lot{lot}"), ()).unwrap())
            .await
            .unwrap()
            .unwrap();
        bid(&old, lot, 7).await;
    }

    let (node, new) = open(network, "n2", swap, release).await;
    (old, node, new)
}

async fn halts(hub: &Hub, span: Duration) {
    halts_for("undecodable_states", hub, span).await;
}

async fn halts_for(reason: &str, hub: &Hub, span: Duration) {
    assert!(timeout(span, hub.ready()).await.is_err(), "the rollout goes on");
    assert_eq!(hub.readiness().map_err(NotReady::code), Err(reason));
    assert!(checks(hub).contains(&reason.to_owned()));
}

/// Drops the lots' states that wait on these nodes, and returns their number.
async fn drop_waiting_lots(hubs: &[&Hub]) -> usize {
    let mut dropped = 0;
    for hub in hubs {
        dropped += hub.operator().drop_states(&Lot::KIND.parse().unwrap()).await.unwrap();
    }
    usize::try_from(dropped).unwrap()
}

fn swaps() -> [Migration; 2] {
    [HOT, Migration::cold_swap().without_handover()]
}

fn always_panics() -> Release {
    Release::Panics(Arc::new(AtomicBool::new(true)))
}

fn running(hub: &Hub) -> usize {
    hub.children().local().running().len()
}

async fn start_lots(hub: &Hub, lots: std::ops::Range<usize>) {
    for lot in lots {
        let spec = ChildSpec::of::<Lot>(format!("lot{lot}"), ()).unwrap();
        hub.start_child(spec).await.unwrap().unwrap();
        bid(hub, lot, 7).await;
    }
}

/// The nodes n1 and n2, whose lots each have the bid 7.
async fn two_old_nodes(network: &Network, swap: &Migration, lots: usize) -> [(NodeHandle, Hub); 2] {
    let first = open(network, "n1", swap, Release::Sound).await;
    let second = open(network, "n2", swap, Release::Sound).await;
    second.1.ready().await.unwrap();
    start_lots(&first.1, 0..lots).await;
    [first, second]
}

/// How many of the lots have lost the bid 7.
async fn lost_lots(hub: &Hub, lots: std::ops::Range<usize>) -> usize {
    let mut lost = 0;
    for lot in lots {
        lost += usize::from(bid(hub, lot, 8).await[0] != 7);
    }
    lost
}

/// Runs `work`, and fails if one of the hubs is unready at any time.
async fn staying_ready<T>(hubs: [&Hub; 2], work: impl Future<Output = T>) -> T {
    tokio::select! {
        result = work => result,
        _ = hubs[0].readiness_when(|now| now.is_err()) => panic!("the first node is not ready"),
        _ = hubs[1].readiness_when(|now| now.is_err()) => panic!("the second node is not ready"),
    }
}

#[tokio::test(start_paused = true)]
async fn new_children_avoid_a_node_that_cannot_read_the_states() {
    for swap in swaps() {
        let network = Network::default();
        let [(_n1, first), (_n2, second)] = two_old_nodes(&network, &swap, 21).await;
        let (n3, bad) = open(&network, "n3", &swap, Release::OtherType).await;
        halts(&bad, Duration::from_secs(5)).await;

        start_lots(&first, 21..61).await;
        assert_eq!(running(&bad), 0, "{swap:?}");
        assert_eq!(staying_ready([&first, &second], n3.leave(MINUTE)).await.unwrap(), 0);
        assert_eq!(lost_lots(&first, 0..61).await, 0, "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_states_of_a_newer_node_make_no_old_node_unready() {
    for swap in swaps() {
        let network = Network::default();
        let [(_n1, first), (_n2, second)] = two_old_nodes(&network, &swap, 0).await;
        sleep(2 * MINUTE).await;
        let (n3, bad) = open(&network, "n3", &swap, Release::OtherType).await;
        bad.ready().await.unwrap();
        start_lots(&first, 0..40).await;
        let stranded = running(&bad);
        assert!(stranded > 2);

        let stop = async {
            n3.leave(MINUTE).await.unwrap();
            sleep(Duration::from_secs(5)).await;
        };
        staying_ready([&first, &second], stop).await;
        assert_eq!(drop_waiting_lots(&[&first, &second]).await, stranded, "{swap:?}");
        assert_eq!(lost_lots(&first, 0..40).await, stranded, "{swap:?}");
        let refuses = |hub: &Hub| checks(hub).iter().any(|check| check == "undecodable_states");
        until("the findings clear", || !refuses(&first) && !refuses(&second)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_node_leaves_its_states_to_the_node_that_reads_them() {
    for swap in swaps() {
        for release in [Release::OtherType, always_panics()] {
            let network = Network::default();
            let [(_n1, first), (n2, _)] = two_old_nodes(&network, &swap, 42).await;
            let verdict = release.verdict();
            let (_n3, bad) = open(&network, "n3", &swap, release).await;
            halts_for(verdict, &bad, Duration::from_secs(5)).await;

            let left = tokio::select! {
                left = n2.leave(Duration::from_secs(15)) => left.unwrap(),
                _ = bad.ready() => panic!("the rollout goes on"),
            };
            halts_for(verdict, &bad, MINUTE).await;
            assert_eq!((left, lost_lots(&first, 0..42).await), (0, 0), "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_begin_serving_that_always_panics_halts_the_rollout_and_loses_nothing() {
    for swap in swaps() {
        let network = Network::default();
        let (old, n2, bad) = rollout(&network, &swap, always_panics()).await;
        halts_for("cannot_serve", &bad, Duration::from_secs(5)).await;
        halts_for("cannot_serve", &bad, 3 * MINUTE).await;
        assert_eq!(old.readiness(), Ok(()));
        assert_eq!(lost_lots(&old, 0..LOTS).await, 0, "{swap:?}");
        assert_eq!(n2.checkup().await.unwrap().hubs[0].lost_states, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_node_that_can_take_a_kind_keeps_its_children_or_deposits_them() {
    for swap in swaps() {
        for release in [Release::OtherType, always_panics()] {
            let network = Network::default();
            let (n1, old) = open(&network, "n1", &swap, Release::Sound).await;
            start_lots(&old, 0..20).await;
            let verdict = release.verdict();
            let (_n2, bad) = open(&network, "n2", &swap, release).await;
            halts_for(verdict, &bad, Duration::from_secs(5)).await;

            until("no retry is under way", || running(&old) == 20).await;
            assert_eq!(old.operator().drain(Duration::from_secs(10)).await, Ok(20), "{swap:?}");
            assert_eq!(lost_lots(&old, 0..20).await, 0, "{swap:?}");
            assert_eq!(n1.leave(Duration::from_secs(15)).await, Ok(0), "{swap:?}");

            let (_n3, mended) = join(&network, "n3", "n2", &swap, Release::Sound).await;
            until("the lots serve", || running(&mended) == 20).await;
            assert_eq!(lost_lots(&mended, 0..20).await, 0, "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_corrupt_states_cost_a_leave_no_other_state() {
    for swap in swaps() {
        let network = Network::default();
        let (n1, old) = open(&network, "n1", &swap, Release::Sound).await;
        let (_n2, new) = open(&network, "n2", &swap, Release::TwoOdd).await;
        new.ready().await.unwrap();
        new.operator().cordon().await.unwrap();
        start_lots(&old, 0..60).await;

        let target = new.member().node.clone();
        for lot in ["lot2", "lot0", "lot1"] {
            let moved = old.operator().migrate(&id(lot), &target, Duration::from_secs(1)).await;
            let is_refused = matches!(
                moved,
                Err(process_hub_typed::SteerError::Refused(
                    process_hub_typed::core::steering::SteerError::Unreadable { .. }
                ))
            );
            assert_eq!(is_refused, lot != "lot2", "{moved:?}");
        }
        new.operator().uncordon().await.unwrap();

        assert_eq!(n1.leave(Duration::from_secs(15)).await, Ok(0), "{swap:?}");
        until("the sound lots serve", || running(&new) == 58).await;
        assert_eq!(drop_waiting_lots(&[&new]).await, 2, "{swap:?}");
        assert_eq!(lost_lots(&new, 0..60).await, 2, "{swap:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_corrupt_states_do_not_make_every_node_unready() {
    let network = Network::default();
    let (_n1, old) = open(&network, "n1", &HOT, Release::Sound).await;
    start_lots(&old, 0..40).await;

    let mut others = Vec::new();
    for name in ["n2", "n3", "n4", "n5"] {
        others.push(open(&network, name, &HOT, Release::TwoOdd).await);
        sleep(2 * MINUTE).await;
    }

    assert_eq!(old.operator().drain(Duration::from_secs(20)).await, Ok(2));
    assert!(others.iter().filter(|(_, hub)| hub.readiness().is_err()).count() <= 1);
    assert_eq!(lost_lots(&old, 0..40).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_leavers_states_wait_until_a_taker_joins() {
    for swap in swaps() {
        let network = Network::default();
        let (n1, old) = open(&network, "n1", &swap, Release::Sound).await;
        start_lots(&old, 0..20).await;
        let (_n2, bad) = open(&network, "n2", &swap, Release::OtherType).await;
        halts(&bad, Duration::from_secs(5)).await;

        let joins_late = async {
            sleep(Duration::from_secs(25)).await;
            join(&network, "n3", "n2", &swap, Release::Sound).await
        };
        let (left, (_n3, taker)) = tokio::join!(leave_without_signals(&n1, MINUTE), joins_late);
        assert_eq!((left, lost_lots(&taker, 0..20).await), (Ok(()), 0), "{swap:?}");
    }
}

/// In <https://github.com/dotnet/orleans/issues/9772>, a new node placed children before it knew the others' kinds.
#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_joined_starts_a_kind_that_it_lacks_elsewhere() {
    let network = Network::slow(Duration::from_millis(20));
    let (_n1, old) = open(&network, "n1", &HOT, Release::Sound).await;
    old.ready().await.unwrap();

    let n2 = node(&network, "n2", &["n1"]).await;
    let new = n2.hub(old.config().clone()).start().await.unwrap();
    let starts = (0..LOTS).map(|lot| new.get_or_start::<Lot>(format!("lot{lot}"), ()));
    for started in futures_util::future::join_all(starts).await {
        started.unwrap();
    }
    assert_eq!(running(&old), LOTS);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_ends_by_itself_with_its_cause() {
    for swap in swaps() {
        for release in [Release::Panics, Release::NewFieldWhile] {
            let is_broken = Arc::new(AtomicBool::new(true));
            let release = release(is_broken.clone());
            let verdict = release.verdict();
            let (old, _n2, new) = rollout(&Network::default(), &swap, release).await;
            halts_for(verdict, &new, Duration::from_secs(20)).await;

            is_broken.store(false, Ordering::Relaxed);
            timeout(MINUTE, new.ready()).await.unwrap().unwrap();
            until("the finding clears", || checks(&new).is_empty()).await;
            assert!(running(&new) > 2, "{swap:?}");
            assert_eq!(lost_lots(&old, 0..LOTS).await, 0, "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bad_release_that_restarts_halts_the_rollout_again() {
    for swap in swaps() {
        for release in [|| Release::OtherType, always_panics] {
            let network = Network::default();
            let (old, n2, bad) = rollout(&network, &swap, release()).await;
            halts_for(release().verdict(), &bad, Duration::from_secs(5)).await;
            n2.leave(MINUTE).await.unwrap();

            let (_n2, bad) = open(&network, "n2", &swap, release()).await;
            halts_for(release().verdict(), &bad, Duration::from_secs(5)).await;
            assert_eq!(lost_lots(&old, 0..LOTS).await, 0, "{swap:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_kind_starts_on_the_one_node_that_has_it() {
    for swap in
        [HOT, Migration::cold_swap().without_handover(), Migration::hot_swap().with_handover(), Migration::Autonomous]
    {
        let network = Network::default();
        let config = HubConfig { migration: swap.clone(), ..config() };
        let mut hubs = Vec::new();
        for name in ["n1", "n2", "n3"] {
            let node = node(&network, name, &["n1"]).await;
            let builder = node.hub(config.clone()).child::<Lot>().resource(Release::Sound);
            let builder = if name == "n3" { builder.child::<Counter>() } else { builder };
            let hub = builder.start().await.unwrap();
            hub.ready().await.unwrap();
            hubs.push((node, hub));
        }

        let (n3, new) = &hubs[2];
        for number in 0..12 {
            let counter = new.get_or_start::<Counter>(format!("c{number}"), 0).await.unwrap();
            counter.call(Ask::Get).await.unwrap();
        }
        assert_eq!(running(new), 12, "{swap:?}");
        assert!(hubs.iter().all(|(_, hub)| hub.readiness().is_ok()));

        // The children wait for a node that has their kind.
        assert_eq!(n3.try_leave(Duration::from_secs(3)).await.unwrap(), 0, "{swap:?}");
        let n3 = node(&network, "n3", &["n1"]).await;
        let back = n3.hub(config).child::<Counter>().start().await.unwrap();
        until("the counters run again", || running(&back) == 12).await;
    }
}

/// In <https://github.com/dotnet/orleans/issues/1872>, too, an upgrade left the states unreadable.
#[tokio::test(start_paused = true)]
async fn a_field_without_a_default_halts_the_rollout_and_loses_nothing() {
    for swap in [HOT, Migration::cold_swap().without_handover()] {
        let network = Network::default();
        let (old, n2, new) = rollout(&network, &swap, Release::NewField).await;
        halts(&new, MINUTE).await;
        assert_eq!(old.readiness(), Ok(()));

        n2.leave(MINUTE).await.unwrap();
        let (_, mended) = open(&network, "n2", &swap, Release::Sound).await;
        timeout(MINUTE, mended.ready()).await.unwrap().unwrap();
        for lot in 0..LOTS {
            assert_eq!(bid(&mended, lot, 8).await, [7, 8], "{swap:?}");
        }
    }
}

/// <https://github.com/dotnet/orleans/issues/2452> asks for such an override for single kinds.
#[tokio::test(start_paused = true)]
async fn a_label_overrides_the_reason_which_ends_with_the_states() {
    let (old, _, new) = rollout(&Network::default(), &HOT, Release::NewField).await;
    halts(&new, Duration::from_secs(5)).await;
    for (label, is_ready) in [("accept-loss:lot", true), ("accept-loss:agent", false)] {
        new.operator().set_labels([label].into_iter().collect()).await.unwrap();
        until(label, || new.readiness().is_ok() == is_ready).await;
    }
    old.stop_children((0..LOTS).map(|lot| id(&format!("lot{lot}")))).await.unwrap();
    until("the reason clears", || new.readiness().is_ok() && checks(&new).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn one_odd_state_does_not_hold_a_rollout() {
    for release in [Release::Sound, Release::OneOdd(Default::default())] {
        let (_, _, new) = rollout(&Network::default(), &HOT, release).await;
        timeout(Duration::from_secs(1), new.ready()).await.unwrap().unwrap();
        assert!(timeout(MINUTE, new.readiness_when(|now| now.is_err())).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_counts_no_refused_state() {
    log::listen();
    let (_, _, new) = rollout(&Network::default(), &HOT, Release::OneOdd(Default::default())).await;
    sleep(MINUTE).await;
    let count = |line: &String| line.split_once("with_state=")?.1.split(' ').next()?.parse::<usize>().ok();
    let logged: usize = log::about("went=0").iter().filter_map(count).sum();
    assert_eq!(logged, new.children().local().running().len());
}

#[tokio::test(start_paused = true)]
async fn a_failed_begin_serving_damages_neither_the_state_nor_the_mailbox() {
    for swap in swaps() {
        for restart in [Restart::Temporary, Restart::Permanent] {
            let network = Network::default();
            let (_, old) = open(&network, "n1", &swap, Release::Sound).await;
            let mut spec = ChildSpec::of::<Lot>("lot0", ()).unwrap();
            spec.restart = restart;
            old.start_child(spec).await.unwrap().unwrap();
            bid(&old, 0, 7).await;

            let (n2, _) = open(&network, "n2", &swap, Release::Failing(AtomicU32::new(4))).await;
            until("both share the hub", || old.members().len() == 2).await;
            let lot = old.child(&id("lot0")).typed::<Lot>();
            let (drained, cast) = tokio::join!(old.operator().drain(MINUTE), lot.cast(8));
            assert_eq!((drained, cast), (Ok(0), Ok(())));

            assert_eq!(bid(&old, 0, 9).await, [7, 8, 9], "{swap:?}");
            assert_eq!(n2.checkup().await.unwrap().hubs[0].lost_states, 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn undecodable_timers_of_a_kind_without_state_halt_the_rollout() {
    for swap in [HOT, Migration::cold_swap().without_handover()] {
        let network = Network::default();
        let (_, old) = open(&network, "n1", &swap, Release::Sound).await;
        old.start_children((0..20).map(|n| ChildSpec::of::<Bell>(format!("bell{n}"), ()).unwrap()))
            .await
            .unwrap();

        let (_, new) = open(&network, "n2", &swap, Release::Sound).await;
        // A new node awaits no trial of such a kind, so it may be ready until the refusals.
        sleep(Duration::from_secs(5)).await;
        halts(&new, Duration::from_secs(5)).await;
    }
}
