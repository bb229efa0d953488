//! Subscribers that the child knows.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use process_hub_typed::{CodecError, Subscription};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::streams::moving_subscriptions::{Nodes, move_on, swaps};
use crate::support::{Network, cluster_of, id, node, until};

const IDLE: Duration = Duration::from_secs(60);

/// Publishes each arrival and departure, greets each newcomer, and keeps a diary of its callbacks.
#[derive(Default, Serialize, Deserialize)]
struct Room {
    quirk: Option<Quirk>,
    diary: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Quirk {
    SlowArrival,
    Refuses,
    KeepsNoState,
    TalksInMove,
    NoPresence,
}

#[derive(Serialize, Deserialize)]
enum Ask {
    Diary,
    Names,
    /// For each number of the range, publishes it and then sends it to each subscriber.
    Count(u32, u32),
    /// Sends this many events to each subscriber.
    Flood(u32),
    Crash,
}

fn tell_each(text: &str, ctx: &mut Context<Room>) {
    for id in Vec::from_iter(ctx.subscribers().map(|(id, _)| id)) {
        ctx.send_to(id, &text.to_owned()).unwrap();
    }
}

impl Room {
    fn note(&mut self, line: String, ctx: &mut Context<Self>) {
        ctx.publish(&line).unwrap();
        self.diary.push(line);
    }

    fn talk_in_move(&self, text: &str, ctx: &mut Context<Self>) {
        if self.quirk == Some(Quirk::TalksInMove) {
            tell_each(text, ctx);
        }
    }
}

impl Publisher for Room {
    type Event = String;
}

impl Presence for Room {
    type Subscriber = String;

    async fn subscriber_arrived(&mut self, id: SubscriberId, name: String, ctx: &mut Context<Self>) {
        ctx.send_to(id, &format!("hello {name}")).unwrap();
        self.note(format!("+{name}"), ctx);
    }

    async fn subscriber_departed(&mut self, id: SubscriberId, name: String, ctx: &mut Context<Self>) {
        assert_eq!(ctx.subscriber(id), None);
        self.note(format!("-{name}"), ctx);
    }
}

impl Child for Room {
    const KIND: &'static str = "room";
    const IDLE_TIMEOUT: Option<Duration> = Some(IDLE);
    type Args = Option<Quirk>;
    type Message = Ask;
    type Reply = Vec<String>;

    async fn start(quirk: Option<Quirk>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if quirk != Some(Quirk::NoPresence) {
            ctx.accept_subscribers();
        }
        Ok(Self { quirk, diary: Vec::new() })
    }

    async fn handle(&mut self, ask: Ask, ctx: &mut Context<Self>) -> Vec<String> {
        match ask {
            Ask::Diary => return self.diary.clone(),
            Ask::Names => return sorted(ctx.subscribers().map(|(_, name)| name.clone())),
            Ask::Count(from, to) => {
                for number in from..to {
                    ctx.publish(&format!("all {number}")).unwrap();
                    tell_each(&format!("you {number}"), ctx);
                }
            }
            Ask::Flood(count) => (0..count).for_each(|number| tell_each(&number.to_string(), ctx)),
            Ask::Crash => ctx.fail(ChildError::new("asked to")),
        }
        Vec::new()
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        self.talk_in_move("packing", ctx);
        (self.quirk != Some(Quirk::KeepsNoState)).then(|| State::of(&*self)).transpose()
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        *self = state.read()?;
        self.talk_in_move("unpacking", ctx);
        match self.quirk {
            Some(Quirk::Refuses) => return Err(ChildError::new("not here")),
            Some(Quirk::SlowArrival) => ctx.sleep(Duration::from_secs(3)).await,
            _ => {}
        }
        Ok(())
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        self.talk_in_move("stopping", ctx);
    }
}

fn sorted(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut names = Vec::from_iter(names);
    names.sort();
    names
}

/// Three nodes, the room's host first, and a handle of the room on each.
async fn three(network: &Network, config: HubConfig, quirk: Option<Quirk>) -> (Nodes, Vec<ChildRef<Room>>) {
    let mut nodes = cluster_of::<Room>(network, 3, config).await;
    let pid = nodes[0].1.get_or_start::<Room>("r", quirk).await.unwrap().pid().unwrap();
    nodes.sort_by_key(|(_, hub)| hub.member().node != pid.node);

    let mut rooms = Vec::new();
    for (_, hub) in &nodes {
        rooms.push(hub.get_or_start::<Room>("r", quirk).await.unwrap());
    }
    (nodes, rooms)
}

fn slow() -> Network {
    Network::slow(Duration::from_millis(5))
}

fn hot() -> HubConfig {
    let [hot, _] = swaps();
    hot
}

async fn join(room: &ChildRef<Room>, name: &str) -> Subscription<String> {
    room.subscribe_as(name.to_owned()).await.unwrap()
}

/// Reads updates until none comes for 15 s, which is longer than any doubt about a subscriber lasts.
async fn drain(updates: &mut Subscription<String>) -> Vec<String> {
    let mut texts = Vec::new();
    while let Ok(Some(update)) = timeout(Duration::from_secs(15), updates.next()).await {
        texts.push(if let Update::Event(_, text) = update {
            text.to_string()
        } else {
            "gap".to_owned()
        });
    }
    texts
}

fn counted(to: u32) -> Vec<String> {
    (0..to)
        .flat_map(|number| [format!("all {number}"), format!("you {number}")])
        .collect()
}

/// Each tab of one user is a subscriber of its own, so closing one leaves the user present (Zuehlke/poinz#40).
#[tokio::test(start_paused = true)]
async fn the_child_sees_each_subscriber_arrive_and_depart() {
    let (_nodes, rooms) = three(&slow(), hot(), None).await;
    let mut plain = rooms[1].subscribe().await.unwrap();
    let mut ada = join(&rooms[0], "ada").await;
    let mut tab = join(&rooms[1], "bob").await;
    let other_tab = join(&rooms[1], "bob").await;
    assert_eq!(rooms[2].call(Ask::Names).await.unwrap(), ["ada", "bob", "bob"]);
    assert!(plain.subscriber_id().is_none() && tab.subscriber_id() != other_tab.subscriber_id());

    drop(other_tab);
    assert_eq!(drain(&mut ada).await, ["hello ada", "+ada", "+bob", "+bob", "-bob"]);
    assert_eq!(drain(&mut plain).await, ["+ada", "+bob", "+bob", "-bob"]);
    assert!(
        drain(&mut tab)
            .await
            .ends_with(&["hello bob", "+bob", "+bob", "-bob"].map(String::from))
    );
    assert_eq!(rooms[2].call(Ask::Names).await.unwrap(), ["ada", "bob"]);
}

#[tokio::test(start_paused = true)]
async fn subscribers_and_the_order_of_their_events_survive_moves_and_aborted_moves() {
    let [hot, cold] = swaps();
    for (config, quirk) in [(hot.clone(), None), (cold, None), (hot, Some(Quirk::Refuses))] {
        let (nodes, rooms) = three(&slow(), config, quirk).await;
        let mut subscriptions = Vec::new();
        for (room, name) in rooms.iter().zip(["a", "b", "c"]) {
            subscriptions.push(join(room, name).await);
        }
        for subscription in &mut subscriptions {
            drain(subscription).await;
        }

        let moves = async {
            for _ in 0..6 {
                assert_eq!(move_on(&nodes, "r").await, quirk.is_none());
                sleep(Duration::from_millis(30)).await;
            }
        };
        tokio::join!(moves, async {
            for round in 0..100 {
                rooms[round as usize % 3]
                    .call(Ask::Count(3 * round, 3 * round + 3))
                    .await
                    .unwrap();
            }
        });

        for subscription in &mut subscriptions {
            assert_eq!(drain(subscription).await, counted(300));
        }
        assert_eq!(rooms[0].call(Ask::Diary).await.unwrap(), ["+a", "+b", "+c"]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_instance_that_goes_on_reaches_a_subscriber() {
    for config in swaps() {
        let (nodes, rooms) = three(&slow(), config, Some(Quirk::TalksInMove)).await;
        let mut ada = join(&rooms[2], "ada").await;
        assert!(move_on(&nodes, "r").await);
        assert_eq!(drain(&mut ada).await, ["hello ada", "+ada", "packing", "unpacking"]);
    }
}

/// The departure goes to the old instance, whose snapshot still has the subscriber.
#[tokio::test(start_paused = true)]
async fn subscribers_come_and_go_during_a_move() {
    for config in swaps() {
        let (nodes, rooms) = three(&slow(), config, Some(Quirk::SlowArrival)).await;
        let ada = join(&rooms[2], "ada").await;
        let swap = async {
            sleep(Duration::from_secs(1)).await;
            drop(ada);
            join(&rooms[1], "bob").await
        };

        let (has_moved, _bob) = tokio::join!(move_on(&nodes, "r"), swap);
        sleep(Duration::from_millis(100)).await;
        assert!(has_moved);
        assert_eq!(sorted(rooms[0].call(Ask::Diary).await.unwrap()), ["+ada", "+bob", "-ada"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_times_out_in_a_slow_move() {
    for config in swaps() {
        let (nodes, rooms) = three(&slow(), config, Some(Quirk::SlowArrival)).await;
        // This subscriber keeps the node's feed at the old instance.
        let _ada = join(&rooms[2], "ada").await;
        let arrive = async |room: ChildRef<Room>| {
            sleep(Duration::from_millis(500)).await;
            room.with_timeout(Duration::from_secs(1)).subscribe_as("bob".to_owned()).await
        };

        // Only the handle from `get_or_start` starts an idle child again.
        let plain = nodes[2].1.child_ref::<Room>("r").unwrap();
        let (has_moved, first, second) = tokio::join!(move_on(&nodes, "r"), arrive(plain), arrive(rooms[2].clone()));
        assert!(has_moved);
        for error in [first.unwrap_err(), second.unwrap_err()] {
            assert!(matches!(error, CallError::Refused(CallRefusal::Timeout(_))), "{error}");
        }
    }
}

/// Observers of Orleans stay silent after their host restarts (dotnet/orleans#2977).
#[tokio::test(start_paused = true)]
async fn subscribers_arrive_again_at_an_instance_without_their_list() {
    for cause in ["crash", "lost node", "move"] {
        let (nodes, rooms) = three(&slow(), hot(), Some(Quirk::KeepsNoState)).await;
        let mut ada = join(&rooms[2], "ada").await;
        assert_eq!(drain(&mut ada).await, ["hello ada", "+ada"]);

        match cause {
            "crash" => drop(rooms[0].call(Ask::Crash).await),
            "lost node" => nodes[0].0.shutdown().await,
            _ => assert!(move_on(&nodes, "r").await),
        }
        assert_eq!(drain(&mut ada).await, ["gap", "hello ada", "+ada"], "after a {cause}");
    }
}

/// Elsewhere the users of a lost node have stayed present (cometd/cometd#456, phoenixframework/phoenix#2306).
#[tokio::test(start_paused = true)]
async fn the_subscribers_of_a_lost_node_depart_even_if_it_returns_at_once() {
    let network = slow();
    let (nodes, rooms) = three(&network, hot(), None).await;
    let mut ada = join(&rooms[0], "ada").await;
    let _bob = join(&rooms[1], "bob").await;
    drain(&mut ada).await;

    let began = Instant::now();
    nodes[1].0.shutdown().await;
    let _restarted = node(&network, nodes[1].1.member().node.as_str(), &[nodes[0].1.member().node.as_str()]).await;
    assert!(matches!(ada.next().await, Some(Update::Event(_, text)) if *text == "-bob"));
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
}

/// The successor has never seen the subscriber's node.
#[tokio::test(start_paused = true)]
async fn a_subscriber_whose_node_is_lost_during_a_move_departs() {
    let (nodes, rooms) = three(&slow(), hot(), Some(Quirk::SlowArrival)).await;
    let _bob = join(&rooms[2], "bob").await;
    let operator = nodes[0].1.operator();
    let room = id("r");
    let loss = async {
        sleep(Duration::from_secs(1)).await;
        nodes[2].0.shutdown().await;
    };

    let (moved, ()) = tokio::join!(operator.migrate(&room, &nodes[1].1.member().node, IDLE), loss);
    moved.unwrap();
    sleep(Duration::from_secs(15)).await;
    assert_eq!(rooms[0].call(Ask::Diary).await.unwrap(), ["+bob", "-bob"]);
}

#[tokio::test(start_paused = true)]
async fn presence_is_right_after_an_outage_of_the_network() {
    for (seconds, is_noticed) in [(2, false), (40, true)] {
        let network = slow();
        let (_nodes, rooms) = three(&network, hot(), None).await;
        let mut ada = join(&rooms[1], "ada").await;
        let bob = join(&rooms[2], "bob").await;
        drain(&mut ada).await;

        network.stall(true);
        drop(bob);
        sleep(Duration::from_secs(seconds)).await;
        network.stall(false);

        let seen = drain(&mut ada).await;
        assert_eq!(seen == ["-bob"], !is_noticed, "{seen:?}");
        assert_eq!(rooms[0].call(Ask::Names).await.unwrap(), ["ada"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_keeps_its_child_awake_and_starts_it_again() {
    let (_nodes, rooms) = three(&slow(), hot(), None).await;
    for _ in 0..2 {
        let ada = join(&rooms[1], "ada").await;
        sleep(5 * IDLE).await;
        assert_eq!(rooms[1].call(Ask::Diary).await.unwrap(), ["+ada"]);

        drop(ada);
        sleep(IDLE).await;
        until("the room is removed", || rooms[1].pid().is_none()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_subscriber_gets_a_gap_for_its_own_events() {
    let (_nodes, rooms) = three(&slow(), hot(), None).await;
    let mut ada = join(&rooms[1], "ada").await;
    drain(&mut ada).await;

    for (calls, count) in [(1, 10_000), (10, 1_000)] {
        for _ in 0..calls {
            rooms[1].call(Ask::Flood(count)).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;

        let seen = drain(&mut ada).await;
        assert!(seen[0] == "gap" && seen.len() <= 4_098, "{} updates", seen.len());
        assert_eq!(seen.last(), Some(&(count - 1).to_string()));
    }
}

#[tokio::test(start_paused = true)]
async fn more_subscribers_than_a_session_has_credit_for_follow_a_leave() {
    let (nodes, rooms) = three(&slow(), hot(), Some(Quirk::SlowArrival)).await;
    let arrivals = (0..600).map(|number| rooms[2].subscribe_as(format!("{number:0>3000}")));
    let subscriptions = futures_util::future::try_join_all(arrivals).await.unwrap();

    assert_eq!(nodes[0].0.leave(IDLE).await.unwrap(), 0);
    let mut last = join(&rooms[2], "last").await;
    assert_eq!(drain(&mut last).await, ["hello last", "+last"]);

    drop(subscriptions);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(rooms[1].call(Ask::Names).await.unwrap(), ["last"]);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_cannot_arrive_learns_why() {
    let (nodes, rooms) = three(&slow(), hot(), Some(Quirk::NoPresence)).await;
    let error = rooms[1].subscribe_as("ada".to_owned()).await.unwrap_err();
    assert!(error.to_string().contains("accept_subscribers"), "{error}");

    let large = rooms[1].subscribe_as("x".repeat(5_000)).await;
    assert!(matches!(large, Err(CallError::Codec(CodecError::TooLarge { .. }))));

    let missing = nodes[1]
        .1
        .child_ref::<Room>("missing")
        .unwrap()
        .subscribe_as("ada".to_owned())
        .await;
    assert!(matches!(missing, Err(CallError::Refused(CallRefusal::Timeout(_)))));
}

#[test]
fn a_unit_test_plays_the_subscribers() {
    let mut room = TestChild::<Room>::start("r", None);
    let ada = room.subscribe_as("ada".to_owned());
    let bob = room.subscribe_as("bob".to_owned());
    room.hand_over().unwrap();
    room.advance(IDLE);
    room.remove_subscriber(bob);

    assert_eq!(room.take_published(), ["+ada", "+bob", "-bob"]);
    assert_eq!(room.take_sent(ada), ["hello ada"]);
    assert_eq!(room.call(Ask::Names), ["ada"]);
}
