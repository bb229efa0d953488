//! Nodes that run different releases of a user's child share a hub.

use std::time::Duration;

use process_hub::core::config::{HubConfig, Migration};
use process_hub::core::request::Target;
use process_hub::core::spec::ChildSpec;
use process_hub::core::steering::Obstacle;
use process_hub::{Child, ChildError, Context, Hub, NodeHandle, OldArgs, SpecExt, State};
use serde::{Deserialize, Serialize};

use crate::support::{Network, config, id, node, until};

const SOON: Duration = Duration::from_secs(20);
const HOT: Migration = Migration::hot_swap();

/// The first release. Each release is its own arguments, reply and state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct First {
    total: u32,
}

#[derive(Serialize, Deserialize)]
enum FirstMessage {
    Add { amount: u32 },
}

/// A compatible release.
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
    |message| if let SecondMessage::Deposit { amount, .. } = message { amount } else { 0 },
    fn migrate_args(old: OldArgs<'_>) -> Option<Self> {
        old.read().ok().map(|First { total }| Self { region: "migrated".into(), total })
    }
);

async fn open<C: Child>(network: &Network, name: &str, migration: &Migration) -> (NodeHandle, Hub) {
    let node = node(network, name, &["n1"]).await;
    let hub = node
        .hub(HubConfig { migration: migration.clone().with_handover(), ..config() })
        .child::<C>()
        .start()
        .await
        .unwrap();
    hub.joined().await.unwrap();
    (node, hub)
}

async fn add_one(hub: &Hub, child: &str) -> u32 {
    hub.call::<First>(&id(child), FirstMessage::Add { amount: 1 }).await.unwrap().total
}

#[tokio::test(start_paused = true)]
async fn a_child_moves_to_a_new_release_and_back_with_its_state() {
    let (network, migration) = (Network::default(), HOT);
    let (_n1, old) = open::<First>(&network, "n1", &migration).await;
    old.start_child(ChildSpec::of::<First>("old", First { total: 10 }).unwrap()).await.unwrap().unwrap();
    let args = Second { region: "eu".into(), total: 20 };
    old.start_child(ChildSpec::of::<Second>("new", args).unwrap()).await.unwrap().unwrap();
    assert_eq!((add_one(&old, "old").await, add_one(&old, "new").await), (11, 21));

    let (n2, new) = open::<Second>(&network, "n2", &migration).await;
    until("both share the hub", || old.nodes(true).len() == 2).await;
    assert_eq!(old.drain(SOON).await, Ok(0));
    assert_eq!((add_one(&old, "old").await, add_one(&old, "new").await), (12, 22));
    assert_eq!(new.call::<Second>(&id("old"), SecondMessage::Read).await.unwrap().total, 12);

    old.undrain().await.unwrap();
    until("n2 knows that n1 takes children", || new.steering().nodes.values().all(|node| !node.draining)).await;
    assert_eq!(n2.leave(SOON).await, Ok(0));
    let unknown = old.call::<Second>(&id("old"), SecondMessage::Read).await.unwrap_err();
    assert!(unknown.to_string().contains("unknown variant `Read`"), "{unknown}");
    assert_eq!((add_one(&old, "old").await, add_one(&old, "new").await), (13, 23));
}

#[tokio::test(start_paused = true)]
async fn bincode_arguments_are_migrated_and_a_bincode_call_is_answered_in_bincode() {
    let (_node, hub) = open::<Second>(&Network::default(), "n1", &HOT).await;
    hub.start_child(ChildSpec::new(id("c"), "account".parse().unwrap(), [7])).await.unwrap().unwrap();
    let reply = hub.call_raw(Target::Child(id("c")), vec![0].into(), SOON).await.unwrap();
    assert_eq!(&reply[..], b"\x08migrated\x07");
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_cannot_read_the_arguments_says_why_and_a_hot_move_leaves_the_child_running() {
    for migration in [HOT, Migration::cold_swap()] {
        let network = Network::default();
        let (_n1, old) = open::<First>(&network, "n1", &migration).await;
        old.start_child(ChildSpec::of::<First>("c", First { total: 0 }).unwrap()).await.unwrap().unwrap();
        assert_eq!(add_one(&old, "c").await, 1);
        let (n2, new) = open::<Broken>(&network, "n2", &migration).await;
        until("both share the hub", || old.nodes(true).len() == 2).await;

        old.migrate(&id("c"), &n2.member().node, SOON).await.unwrap_err();
        // A cold move has ended the child before its new owner sees the arguments.
        if migration == HOT {
            assert_eq!(add_one(&new, "c").await, 2);
        }
        let obstacles = new.explain(&id("c")).await.unwrap().obstacles;
        let names_field = |obstacle: &_| matches!(obstacle, Obstacle::Failed { reason, .. } if reason.contains("missing field `region`"));
        assert!(obstacles.iter().any(names_field), "{migration:?}: {obstacles:?}");
        n2.shutdown().await;
        until("the child runs on n1", || old.get_pid(&id("c")).is_some()).await;
    }
}
