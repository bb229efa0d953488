//! Code whose results do not follow from the seed fails the run: children, and custom strategies.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use process_hub::core::strategy::{Candidate, Distribute};
use process_hub::prelude::*;
use process_hub::{Distribution, NodeId};
use process_hub_testkit::turmoil::{Cluster, Failure, Promise, Simulation};

/// Replies with a map, whose one random value comes from a hasher if the message is true.
struct Coin;

impl Child for Coin {
    const KIND: &'static str = "coin";
    type Args = ();
    type Message = bool;
    type Reply = HashMap<String, u8>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, tosses: bool, _: &mut Context<Self>) -> Self::Reply {
        let side = u8::from(tosses && RandomState::new().hash_one(0).is_multiple_of(2));
        [("a", 0), ("b", 0), ("side", side)]
            .map(|(name, value)| (name.to_owned(), value))
            .into()
    }
}

fn coins() -> Simulation {
    Simulation::of(|hub| hub.child::<Coin>()).seeds(0..1)
}

async fn toss(cluster: Arc<Cluster>, tosses: bool) {
    cluster
        .hub(0)
        .start_child(ChildSpec::of::<Coin>("c", ()).unwrap())
        .await
        .unwrap()
        .unwrap();

    for _ in 0..64 {
        cluster.hub(0).child_ref::<Coin>("c").unwrap().call(tosses).await.unwrap();
    }
}

#[test]
fn replies_that_differ_between_two_runs_are_shown() {
    let failure = coins().nodes(1).try_run(|cluster| toss(cluster, true)).unwrap_err();
    println!("{failure}");
    assert_eq!(failure.promise, Promise::Deterministic);

    for side in [0, 1] {
        assert!(
            failure
                .message
                .contains(&format!("c on n1 replies {{ a: 0, b: 0, side: {side} }}")),
            "{failure}"
        );
    }
}

#[test]
fn the_order_of_a_map_in_a_reply_is_no_difference() {
    coins().nodes(1).run(|cluster| toss(cluster, false));
}

/// Picks the member at the index that a function returns.
struct Picks(Box<dyn Fn() -> usize + Send + Sync>);

impl Distribute for Picks {
    fn name(&self) -> &str {
        "picks"
    }

    fn owners(&self, _: &ChildSpec, members: &[Candidate], _: usize) -> Vec<NodeId> {
        vec![members[self.0() % members.len()].node.clone()]
    }
}

fn picks(index: impl Fn() -> usize + Send + Sync + 'static) -> Distribution {
    Distribution::Custom(Arc::new(Picks(Box::new(index))))
}

fn failure_with(settings: fn(&mut HubConfig)) -> Box<Failure> {
    let scenario = |cluster: Arc<Cluster>| async move {
        toss(cluster.clone(), false).await;
        // Only the deciding node asks for the owners, until another node explains the child.
        for index in 0..cluster.size() {
            cluster.hub(index).operator().explain(&"c".parse().unwrap()).await.unwrap();
        }
    };

    let failure = coins().hub(settings).try_run(scenario).unwrap_err();
    println!("{failure}");
    assert_eq!(failure.promise, Promise::PureStrategies);

    failure
}

#[test]
fn a_pure_strategy_passes() {
    coins()
        .hub(|config| config.distribution = picks(|| 1))
        .run(|cluster| toss(cluster, false));
}

#[test]
fn a_strategy_that_panics_is_named() {
    let failure = failure_with(|config| config.distribution = picks(|| panic!("no idea")));
    assert!(
        failure
            .message
            .starts_with(r#"`owners` of the strategy "picks" v1 for c panics on n"#)
    );
    assert!(failure.message.ends_with(r#""no idea""#) && failure.place.unwrap().contains("impure.rs"));
}

#[test]
fn a_strategy_that_differs_by_call_or_by_node_is_named() {
    thread_local!(static NODES: AtomicUsize = const { AtomicUsize::new(0) });
    let by_call: fn(&mut HubConfig) = |config| {
        let calls = AtomicUsize::new(0);
        config.distribution = picks(move || calls.fetch_add(1, Ordering::Relaxed));
    };
    let by_node: fn(&mut HubConfig) = |config| {
        let index = NODES.with(|nodes| nodes.fetch_add(1, Ordering::Relaxed));
        config.distribution = picks(move || index);
    };
    for settings in [by_call, by_node] {
        assert!(
            failure_with(settings)
                .message
                .starts_with(r#"`owners` of the strategy "picks" v1 for c is impure"#)
        );
    }
}
