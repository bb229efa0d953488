//! Kinds whose placement heeds health.

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::NodeHandle;
use process_hub_typed::core::steering::Rule;
use process_hub_typed::prelude::*;

use crate::support::{Ask, Counter, Network, Slow, TestRuntime, config, id, options, until};

/// A node that moves a counter after two failures. With `is_picky`, it cannot run counters that start above zero.
async fn member(network: &Network, name: &str, is_picky: bool) -> (NodeHandle, Hub) {
    let node = process_hub_typed::start(options(name, &["n1"]), TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let check = move |start: i64| {
        if is_picky && start > 0 {
            Err(ChildError::new("too high"))
        } else {
            Ok(())
        }
    };

    let builder = node.hub(config()).child::<Counter>().child::<Slow>();
    let hub = builder
        .move_after_failures::<Counter>(2)
        .precondition::<Counter>(check)
        .start()
        .await
        .unwrap();

    until("the node is ready", || hub.readiness().is_ok()).await;
    (node, hub)
}

#[tokio::test(start_paused = true)]
async fn child_that_keeps_failing_moves() {
    let network = Network::default();
    let (_n1, hub) = member(&network, "n1", false).await;
    let _n2 = member(&network, "n2", false).await;
    hub.start_children([ChildSpec::of::<Counter>("c", 0).unwrap()]).await.unwrap();

    let pid = || hub.child(&id("c")).pid();
    let first = pid().unwrap().node;
    for stays in [true, false] {
        let before = pid();
        hub.child(&id("c")).typed::<Counter>().call(Ask::Panic).await.unwrap_err();
        until("it runs again", || pid().is_some() && pid() != before).await;
        assert_eq!(pid().unwrap().node == first, stays);
    }

    let Rule::Avoiding { avoided, .. } = hub.operator().explain(&id("c")).await.unwrap().rule else { panic!() };
    assert!(avoided[0].0 == first && avoided[0].1.contains("asked to"), "{avoided:?}");
}

#[tokio::test(start_paused = true)]
async fn joining_node_gets_only_children_whose_precondition_it_meets() {
    let network = Network::default();
    let (_n1, hub) = member(&network, "n1", false).await;
    hub.start_children((0..40).map(|n| ChildSpec::of::<Counter>(format!("c{n}"), n % 2).unwrap()))
        .await
        .unwrap();

    let pids = |rest| {
        (0..40)
            .filter(|n| n % 2 == rest)
            .map(|n| hub.child(&id(&format!("c{n}"))).pid())
            .collect::<Vec<_>>()
    };

    let high = pids(1);
    let _n2 = member(&network, "n2", true).await;
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    assert_eq!(pids(1), high);
    assert!(pids(0).iter().flatten().any(|pid| pid.node.as_str() == "n2"));
}

#[tokio::test(start_paused = true)]
async fn start_that_waits_moves_when_its_node_gives_up() {
    let network = Network::default();
    let nodes = [member(&network, "n1", false).await, member(&network, "n2", false).await];
    let hub = &nodes[0].1;
    let slow = id("slow");
    let started = hub.start_children([ChildSpec::of::<Slow>("slow", Some(2_000)).unwrap()]);
    let give_up = async {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let owner = hub.operator().explain(&slow).await.unwrap().owners.remove(0);
        let (_, its) = nodes.iter().find(|(_, hub)| hub.member().node == owner).unwrap();
        Layer::of(its).cannot_run(&slow, "no file").await;
        owner
    };

    let (started, first) = tokio::join!(started.into_future(), give_up);
    assert_eq!(started.unwrap().errors, []);
    assert_ne!(hub.child(&slow).pid().unwrap().node, first);
}

#[tokio::test(start_paused = true)]
async fn new_children_find_the_only_node_that_meets_their_precondition() {
    let network = Network::default();
    let nodes =
        [member(&network, "n1", true).await, member(&network, "n2", true).await, member(&network, "n3", false).await];
    let hub = &nodes[2].1;
    for n in 0..30 {
        let name = format!("c{n}");
        assert_eq!(
            hub.start_children([ChildSpec::of::<Counter>(&name, 1).unwrap()])
                .await
                .unwrap()
                .errors,
            []
        );
        assert_eq!(hub.child(&id(&name)).pid().unwrap().node.as_str(), "n3", "{name}");
    }
}
