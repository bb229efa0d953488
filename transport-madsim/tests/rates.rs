//! The rate of an activity over three nodes. All times are simulated, so the counts are exact.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use madsim::time::Instant;
use process_hub_durable::prelude::*;
use process_hub_durable::{Activity, ActivityError, Attempt, Limits, Rate, Results};
use process_hub_madsim::{Cluster, Simulation};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Notes the time and the key of each attempt.
#[derive(Default)]
struct Server {
    attempts: Mutex<Vec<(Instant, String)>>,
    is_closed: AtomicBool,
}

#[derive(Serialize, Deserialize)]
struct Post;

impl Activity for Post {
    const NAME: &'static str = "post";
    const BACKOFF: Duration = Duration::from_millis(1);
    const RATE: Option<Rate> = Some(Rate::per_second(50));
    /// Whether the server takes further posts.
    type Output = bool;

    async fn run(self, attempt: &Attempt) -> Result<bool, ActivityError> {
        let server = attempt.resource::<Arc<Server>>()?;
        server.attempts.lock().unwrap().push((Instant::now(), attempt.key().to_owned()));
        if attempt.number() == 1 && attempt.key().ends_with(['0', '1']) {
            return Err(ActivityError::unavailable(429).retry_after(RETRY_AFTER));
        }
        Ok(!server.is_closed.load(Ordering::Relaxed))
    }
}

/// Posts until the server is closed.
#[derive(Default, Serialize, Deserialize)]
struct Sender {
    posts: u64,
}

impl Durable for Sender {
    const KIND: &'static str = "sender";
    /// Whether to post.
    type Message = bool;
    type Query = ();
    type Reply = ();

    fn results(on: &mut Results<Self>) {
        on.activity::<Post>(|_, result| result.unwrap());
    }

    async fn handle(&mut self, posts: bool, ctx: &mut Turn<Self>) {
        if posts {
            self.posts += 1;
            ctx.run(Post).unwrap();
        }
    }

    fn query(&self, (): ()) {}
}

/// Lets the operator change the limits, and waits until all nodes have read them.
async fn change(cluster: &Cluster, change: impl Fn(&mut Limits)) {
    cluster.hub(0).durables().change_limits("post", change).await.unwrap();
    cluster.sleep(6 * SECOND).await;
}

async fn replace(cluster: &Cluster, index: usize) {
    cluster.node(index).leave(30 * SECOND).await.unwrap();
    cluster.restart(index);
    cluster.complete(3).await;
}

async fn scenario(cluster: Arc<Cluster>) {
    let server = cluster.shared::<Server>();
    let count = |from: Instant, span: Duration| {
        server
            .attempts
            .lock()
            .unwrap()
            .iter()
            .filter(|(at, _)| (from..from + span).contains(at))
            .count()
    };
    for number in 0..150 {
        cluster.call_durable::<Sender>(&format!("s{number}"), true).await.unwrap();
    }
    let began = Instant::now();
    cluster.sleep(10 * SECOND).await;
    let steady = count(began, 10 * SECOND);
    assert!((490..=510).contains(&steady), "{steady} attempts in 10 s");

    replace(&cluster, 2).await;
    cluster.sleep(10 * SECOND).await;
    let starts = (0..)
        .map(|second: u32| began + second * SECOND)
        .take_while(|from| *from + 5 * SECOND <= Instant::now());
    let counts: Vec<_> = starts.map(|from| count(from, 5 * SECOND)).collect();
    assert!(
        counts.iter().all(|count| (200..=300).contains(count)),
        "attempts in 5 s, from each second: {counts:?}"
    );

    change(&cluster, |limits| limits.is_paused = true).await;
    let paused = Instant::now();
    replace(&cluster, 1).await;
    cluster.sleep(5 * SECOND).await;
    assert_eq!(count(paused, 3_600 * SECOND), 0);

    change(&cluster, |limits| {
        limits.rate = Some(Rate::per_second(10));
        limits.is_paused = false;
    })
    .await;
    let slowed = Instant::now();
    cluster.sleep(10 * SECOND).await;
    let slow = count(slowed, 10 * SECOND);
    assert!((94..=106).contains(&slow), "{slow} attempts in 10 s");

    server.is_closed.store(true, Ordering::Relaxed);
    change(&cluster, |limits| limits.rate = None).await;
    cluster.sleep(20 * SECOND).await;
    let mut firsts = BTreeMap::new();
    let mut retries = 0;
    for (at, key) in server.attempts.lock().unwrap().iter() {
        if let Some(first) = firsts.insert(key.clone(), *at) {
            assert!(*at - first >= RETRY_AFTER, "{key} is retried after {:?}", *at - first);
            retries += 1;
        }
    }
    assert!(retries > 50, "{retries} retries");
}

#[test]
fn three_nodes_hold_a_rate_through_a_replacement_and_obey_the_operator() {
    let simulation = Simulation::of(|hub| hub.durable::<Sender>());
    simulation
        .resources(|hub, machine| hub.resource(machine.shared::<Server>()))
        .seeds(1..2)
        .run(scenario);
}
