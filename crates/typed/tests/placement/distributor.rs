//! A custom distribution that sets itself up with its hub, keeps state and refuses starts.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use process_hub_typed::core::hook::{HookEvent, HookKind};
use process_hub_typed::core::strategy::{Candidate, Distribute};
use process_hub_typed::prelude::*;
use process_hub_typed::{Distributor, GetOrStartError, HookHandler, NodeHandle, NodeId, OpenHubError, StartError};
use tokio::time::{Instant, sleep};

use crate::support::{Counter, Network, config, id, node, until};

/// The strategy of the original's guide: the first or the last node by name owns everything, and `init` registers a
/// handler for joining nodes. A child's name chooses the outcome of `children_init`.
#[derive(Default)]
struct ByName {
    /// Set by `init`, from the hub's name.
    descending: OnceLock<bool>,
    joined: Arc<Mutex<Vec<String>>>,
    checked: AtomicUsize,
}

impl Distribute for ByName {
    fn name(&self) -> &str {
        "by-name"
    }

    fn owners(&self, _: &ChildSpec, members: &[Candidate], _: usize) -> Vec<NodeId> {
        let chosen = if *self.descending.get().unwrap() {
            members.last()
        } else {
            members.first()
        };
        chosen.into_iter().map(|member| member.node.clone()).collect()
    }
}

impl Distributor for ByName {
    async fn init(&self, hub: &Hub) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.descending
            .set(hub.id().as_str() == "demo")
            .map_err(|_| "it serves another hub")?;

        let joined = self.joined.clone();
        let note = HookHandler::new("joins", move |_, event| {
            if let HookEvent::PreNodeJoin { node } = event {
                joined.lock().unwrap().push(node.node.to_string());
            }
            async {}
        });

        Ok(hub.hooks().register(HookKind::PreNodeJoin, [note]).await?)
    }

    async fn children_init(&self, _: &Hub, children: &[ChildSpec]) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.checked.fetch_add(children.len(), Ordering::Relaxed);
        for child in children {
            match child.id.as_str() {
                "refused" => return Err("not this one".into()),
                "panics" => panic!("no idea"),
                "hangs" => std::future::pending().await,
                "slow" => sleep(Duration::from_secs(3)).await,
                _ => {}
            }
        }

        Ok(())
    }
}

fn counter(name: &str) -> ChildSpec {
    ChildSpec::of::<Counter>(name, 0).unwrap()
}

async fn member(network: &Network, name: &str) -> (NodeHandle, Hub, Arc<ByName>) {
    let node = node(network, name, &["n1"]).await;
    let strategy = Arc::new(ByName::default());
    let hub = node
        .hub(config())
        .child::<Counter>()
        .distribution(strategy.clone())
        .start()
        .await
        .unwrap();

    hub.ready().await.unwrap();
    (node, hub, strategy)
}

#[tokio::test(start_paused = true)]
async fn init_sets_a_distribution_up_before_the_first_event() {
    let network = Network::default();
    let (_n1, hub, strategy) = member(&network, "n1").await;
    assert_eq!(hub.start_child(counter("c")).await.unwrap().unwrap().node.as_str(), "n1");

    let _n2 = member(&network, "n2").await;
    until("the last node has it", || hub.child(&id("c")).pid().is_some_and(|pid| pid.node.as_str() == "n2")).await;
    assert_eq!(*strategy.joined.lock().unwrap(), ["n1", "n2"]);
    assert_eq!(strategy.checked.load(Ordering::Relaxed), 1, "a move is not a start");
}

#[tokio::test(start_paused = true)]
async fn a_failing_init_keeps_the_hub_closed() {
    let (node, _hub, used) = member(&Network::default(), "n1").await;
    let failed = node
        .hub(HubConfig::new(HubId::new("other").unwrap()))
        .distribution(used)
        .start()
        .await;
    assert_eq!(failed.unwrap_err(), OpenHubError::Distribution("it serves another hub".into()));
    assert_eq!(node.hubs().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn children_init_refuses_every_kind_of_start() {
    let (_node, hub, strategy) = member(&Network::default(), "n1").await;
    for (name, why) in
        [("refused", "not this one"), ("panics", "panicked: no idea"), ("hangs", "it took longer than 10s")]
    {
        let start = hub.start_children(["good", name].map(counter));
        let refusal = StartError::Distribution(why.into());
        assert_eq!(start.clone().await.unwrap_err(), refusal);
        assert_eq!(start.clone().initiate().await.unwrap_err(), refusal);
        assert_eq!(start.submit().await.unwrap().await.unwrap_err(), refusal);
        let failed = GetOrStartError::Failed { id: id(name), reason: refusal.to_string() };
        assert_eq!(hub.get_or_start::<Counter>(name, 0).await.unwrap_err(), failed);
    }
    assert!(hub.children().lookups().is_empty());

    let before = strategy.checked.load(Ordering::Relaxed);
    for _ in 0..2 {
        hub.get_or_start_spec::<Counter>(counter("good"), Duration::from_secs(1))
            .await
            .unwrap();
    }
    assert_eq!(strategy.checked.load(Ordering::Relaxed), before + 1, "a running child is not checked again");
}

#[tokio::test(start_paused = true)]
async fn children_init_checks_static_children() {
    let node = node(&Network::default(), "n1", &[]).await;
    let strategy = Arc::new(ByName::default());
    let builder = node.hub(config()).child::<Counter>().distribution(strategy.clone());
    let hub = builder.static_children(["good", "refused"].map(counter)).start().await.unwrap();

    until("both are checked", || strategy.checked.load(Ordering::Relaxed) == 2).await;
    hub.start_child(counter("later")).await.unwrap().unwrap();
    assert_eq!(hub.children().lookups().into_keys().collect::<Vec<_>>(), [id("later")]);
}

#[tokio::test(start_paused = true)]
async fn children_init_counts_towards_the_deadline() {
    let (_node, hub, _) = member(&Network::default(), "n1").await;
    let hangs = HookHandler::new("hangs", |_, _| std::future::pending()).before_action();
    hub.hooks().register(HookKind::PreChildrenStart, [hangs]).await.unwrap();

    let began = Instant::now();
    let result = hub
        .start_children([counter("slow")])
        .timeout(Duration::from_secs(4))
        .await
        .unwrap();
    assert_eq!((result.errors.len(), began.elapsed().as_secs()), (1, 4));
}
