//! Static children start once in a new cluster, and their failed first starts are repeated.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use process_hub_typed::{Child, ChildError, ChildSpec, Context, Hub, HubConfig, Restart, SpecExt, StartCause};
use tokio::time::sleep;

use crate::reporting::symptoms::checks;
use crate::support::{Network, config, id, node, until};

#[derive(Default)]
struct Database {
    is_down: AtomicBool,
    first_starts: AtomicUsize,
}

struct Poller;

impl Child for Poller {
    const KIND: &'static str = "poller";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let database = ctx.resource::<Arc<Database>>()?;
        if database.is_down.load(Relaxed) {
            return Err(ChildError::new("the database is down"));
        }

        database
            .first_starts
            .fetch_add(usize::from(ctx.start_cause() == StartCause::New), Relaxed);
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

/// Three nodes that list the same 24 children.
async fn cluster(database: &Arc<Database>, restart: Restart, latency_ms: u64) -> Vec<Hub> {
    let network = Network::slow(Duration::from_millis(latency_ms));
    let mut hubs = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let config = HubConfig { partition: "majority:3".parse().unwrap(), ..config() };
        let specs = (0..24).map(|n| ChildSpec { restart, ..ChildSpec::of::<Poller>(format!("p{n}"), ()).unwrap() });
        let hub = node(&network, name, &["n1"])
            .await
            .hub(config)
            .child::<Poller>()
            .resource(database.clone());
        hubs.push(hub.static_children(specs).start().await.unwrap());
    }

    hubs
}

#[tokio::test(start_paused = true)]
async fn static_children_start_once_in_a_new_cluster() {
    for latency_ms in [1, 5, 20, 50] {
        let database = Arc::default();
        let hubs = cluster(&database, Restart::Permanent, latency_ms).await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!((hubs[0].children().running().len(), database.first_starts.load(Relaxed)), (24, 24), "{latency_ms}");
        assert!(hubs.iter().all(|hub| checks(hub).is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_first_start_is_repeated_and_a_later_stop_stays() {
    for restart in [Restart::Permanent, Restart::Transient] {
        let database = Arc::new(Database { is_down: true.into(), ..Database::default() });
        let hubs = cluster(&database, restart, 1).await;
        sleep(Duration::from_secs(45)).await;
        assert!(hubs.iter().any(|hub| checks(hub) == ["static_child_failing"]), "{restart:?}");

        database.is_down.store(false, Relaxed);
        until("all children run", || hubs.iter().all(|hub| hub.children().running().len() == 24)).await;
        hubs[0].stop_children([id("p0")]).await.unwrap();
        sleep(Duration::from_secs(45)).await;
        assert_eq!(hubs[0].children().running().len(), 23, "{restart:?}");
        assert!(hubs.iter().all(|hub| checks(hub).is_empty()), "{restart:?}");
    }
}
