//! Nodes that run different releases of a user's child share a hub.

use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Migration};
use process_hub_typed::core::id::Pid;
use process_hub_typed::core::request::ChildFailure;
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::{Child, ChildError, Context, Hub, NodeHandle, OldArgs, SpecExt, State};
use serde::{Deserialize, Serialize};

use crate::support::{Network, config, id, node, until};

const SOON: Duration = Duration::from_secs(20);
const HOT: Migration = Migration::hot_swap().without_handover();

/// The first release. In each release, one type serves as the child, its arguments, its reply and its state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct First {
    total: u32,
}

#[derive(Serialize, Deserialize)]
enum FirstMessage {
    Add { amount: u32 },
}

/// A later release that is compatible with `First`: its new field has a default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Second {
    #[serde(default)]
    region: String,
    total: u32,
}

#[derive(Serialize, Deserialize)]
enum SecondMessage {
    Read,
    #[serde(alias = "Add")]
    Deposit {
        note: Option<String>,
        amount: u32,
    },
}

/// A release with a new field that has no default.
#[derive(Clone, Serialize, Deserialize)]
struct Broken {
    region: String,
    total: u32,
}

macro_rules! release {
    ($child:ty, $message:ty, $amount:expr $(, $more:item)?) => {
        impl Child for $child {
            const KIND: &'static str = "account";
            type Args = Self;
            type Message = $message;
            type Reply = Self;
            $($more)?

            async fn start(args: Self, _: &mut Context<Self>) -> Result<Self, ChildError> {
                Ok(args)
            }

            async fn handle(&mut self, message: $message, _: &mut Context<Self>) -> Self {
                self.total += $amount(message);
                self.clone()
            }

            async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
                State::of(self).map(Some)
            }

            async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
                state.read().map(|state| *self = state)
            }
        }
    };
}

release!(First, FirstMessage, |FirstMessage::Add { amount }| amount);
release!(Broken, FirstMessage, |FirstMessage::Add { amount }| amount);
release!(
    Second,
    SecondMessage,
    |message| if let SecondMessage::Deposit { amount, .. } = message {
        amount
    } else {
        0
    },
    fn migrate_args(old: OldArgs<'_>) -> Option<Self> {
        old.read().ok().map(|First { total }| Self { region: "migrated".into(), total })
    }
);

async fn open<C: Child>(network: &Network, name: &str, migration: &Migration) -> (NodeHandle, Hub) {
    let node = node(network, name, &["n1"]).await;
    let hub = node
        .hub(HubConfig { migration: migration.clone(), ..config() })
        .child::<C>()
        .start()
        .await
        .unwrap();

    hub.joined().await.unwrap();
    (node, hub)
}

async fn add_one(hub: &Hub, child: &str) -> u32 {
    hub.child(&id(child))
        .typed::<First>()
        .call(FirstMessage::Add { amount: 1 })
        .await
        .unwrap()
        .total
}

#[tokio::test(start_paused = true)]
async fn state_survives_an_upgrade_and_rollback() {
    let network = Network::default();
    let migration = HOT.with_handover();
    let (_n1, old) = open::<First>(&network, "n1", &migration).await;
    old.start_child(ChildSpec::of::<First>("old", First { total: 10 }).unwrap())
        .await
        .unwrap()
        .unwrap();
    let args = Second { region: "eu".into(), total: 20 };
    old.start_child(ChildSpec::of::<Second>("new", args).unwrap())
        .await
        .unwrap()
        .unwrap();
    assert_eq!((add_one(&old, "old").await, add_one(&old, "new").await), (11, 21));

    let (n2, new) = open::<Second>(&network, "n2", &migration).await;
    until("both share the hub", || old.members().len() == 2).await;
    assert_eq!(old.operator().drain(SOON).await, Ok(0));
    assert_eq!((add_one(&old, "old").await, add_one(&old, "new").await), (12, 22));
    assert_eq!(
        new.child(&id("old"))
            .typed::<Second>()
            .call(SecondMessage::Read)
            .await
            .unwrap()
            .total,
        12
    );

    old.operator().undrain().await.unwrap();
    until("n2 knows that n1 takes children", || {
        new.operator().steering().nodes.values().all(|node| !node.draining)
    })
    .await;
    assert_eq!(n2.leave(SOON).await, Ok(0));
    let unknown = old
        .child(&id("old"))
        .typed::<Second>()
        .call(SecondMessage::Read)
        .await
        .unwrap_err();
    assert!(unknown.to_string().contains("unknown variant `Read`"), "{unknown}");
    assert_eq!((add_one(&old, "old").await, add_one(&old, "new").await), (13, 23));
}

#[tokio::test(start_paused = true)]
async fn bincode_arguments_and_calls_still_work() {
    let (_node, hub) = open::<Second>(&Network::default(), "n1", &HOT).await;
    hub.start_child(ChildSpec::new(id("c"), "account".parse().unwrap(), [7]))
        .await
        .unwrap()
        .unwrap();

    let reply = hub.child(&id("c")).raw().with_timeout(SOON).call(vec![0].into()).await.unwrap();
    assert_eq!(&reply[..], b"\x08migrated\x07");
}

const COUNT: usize = 24;

fn names() -> impl Iterator<Item = String> {
    (0..COUNT).map(|at| format!("c{at}"))
}

fn pids(hub: &Hub) -> Vec<Option<Pid>> {
    names().map(|name| hub.child(&id(&name)).pid()).collect()
}

fn on(hub: &Hub, node: &str) -> usize {
    pids(hub).iter().flatten().filter(|pid| pid.node.as_str() == node).count()
}

async fn start_all(hub: &Hub) {
    let specs = names().map(|name| ChildSpec::of::<First>(name.as_str(), First { total: 0 }).unwrap());
    assert_eq!(hub.start_children(specs).await.unwrap().started.len(), COUNT);
}

async fn all_count_to(hub: &Hub, total: u32) {
    for name in names() {
        assert_eq!(add_one(hub, &name).await, total, "{name}");
    }
}

/// One member (the child's home) decides which node should run the child (its owner). If the child requires labels,
/// these are often different nodes, so an owner that cannot decode the child's arguments must report that to the home.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn children_stay_if_owner_cannot_read_arguments() {
    let cold = Migration::cold_swap().without_handover();
    for migration in [HOT.with_handover(), HOT, cold.clone().with_handover(), cold] {
        let network = Network::default();
        let (_n1, old) = open::<First>(&network, "n1", &migration).await;
        let (_n3, idle) = open::<First>(&network, "n3", &migration).await;
        old.operator().set_labels(["accounts"].into_iter().collect()).await.unwrap();
        let specs = names().map(|name| ChildSpec::of::<First>(name.as_str(), First { total: 0 }).unwrap());
        old.start_children(specs.map(|spec| spec.requires(["accounts"]))).await.unwrap();
        all_count_to(&old, 1).await;
        let before = pids(&old);

        let (n2, new) = open::<Broken>(&network, "n2", &migration).await;
        new.operator().set_labels(["accounts"].into_iter().collect()).await.unwrap();
        tokio::time::sleep(SOON).await;
        assert_eq!(pids(&old), before, "{migration:?}");
        all_count_to(&new, 2).await;
        let names_field = |obstacle: &_| matches!(obstacle, Obstacle::Failed { reason, .. } if reason.contains("missing field `region`"));
        let mut its = 0;
        for name in names() {
            let why = idle.operator().explain(&id(&name)).await.unwrap();
            assert_eq!(why.owners == [n2.member().node.clone()], why.obstacles.iter().any(names_field), "{why:?}");
            its += usize::from(!why.obstacles.is_empty());
        }
        let refused = old
            .operator()
            .migrate(&id("c0"), &n2.member().node, SOON)
            .await
            .unwrap_err()
            .to_string();
        assert!(its > 0 && refused.contains("missing field `region`"), "{its}: {refused}");

        assert_eq!(n2.leave(SOON).await, Ok(0));
        let (_n2, mended) = open::<Second>(&network, "n2", &migration).await;
        mended.operator().set_labels(["accounts"].into_iter().collect()).await.unwrap();
        until("a release that can read them gets its children", || on(&old, "n2") == its).await;
    }
}

#[tokio::test(start_paused = true)]
async fn placement_skips_nodes_that_cannot_read_arguments() {
    let network = Network::default();
    let migration = Migration::cold_swap().with_handover();
    let (_n1, first) = open::<First>(&network, "n1", &migration).await;
    let (_n2, broken) = open::<Broken>(&network, "n2", &migration).await;
    let (n3, _) = open::<First>(&network, "n3", &migration).await;
    let n4 = node(&network, "n4", &["n1"]).await;
    let without_the_kind = n4.hub(HubConfig { migration, ..config() }).start().await.unwrap();
    without_the_kind.joined().await.unwrap();
    until("all share the hub", || first.members().len() == 4).await;

    start_all(&first).await;
    all_count_to(&broken, 1).await;
    assert!(on(&first, "n3") > 0);
    assert_eq!(n3.leave(SOON).await, Ok(0));
    all_count_to(&broken, 2).await;
    assert_eq!(on(&first, "n1"), COUNT);

    let garbage = ChildSpec::new(id("garbage"), "account".parse().unwrap(), []);
    let failed = first.start_child(garbage).await.unwrap().unwrap_err();
    assert!(matches!(failed.reason, ChildFailure::StartFailed(_)), "no node can read it: {failed:?}");
}
