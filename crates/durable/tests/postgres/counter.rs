//! A kind whose state stays small, and callers that keep it busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::store::Postgres;
use process_hub_typed::{Hub, NodeHandle};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::support::{node, shop, until};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Counter(u64);

impl Durable for Counter {
    const KIND: &'static str = "counter";
    type Message = u64;
    type Query = ();
    type Reply = u64;

    async fn handle(&mut self, add: u64, _: &mut Turn<Self>) -> u64 {
        self.0 += add;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

pub(super) async fn start(store: &Postgres) -> (NodeHandle, Hub) {
    let node = node("n1", None).await;
    let hub = shop(&node, store.clone()).durable::<Counter>().start().await.unwrap();
    hub.ready().await.unwrap();
    (node, hub)
}

/// One caller for each of several counters. A caller panics if its counter loses or repeats an acknowledged call.
pub(super) struct Load {
    answers: Vec<Arc<AtomicU64>>,
    has_ended: Arc<AtomicBool>,
    callers: JoinSet<()>,
}

impl Load {
    /// The counters are named `0`, `1` and so on.
    pub(super) fn start(hub: &Hub, len: usize, pause: Duration) -> Self {
        let mut load = Self { answers: Vec::new(), has_ended: Arc::default(), callers: JoinSet::new() };
        for id in 0..len {
            let counter = hub.durable_ref::<Counter>(id.to_string().as_str()).unwrap();
            let counter = counter.with_timeout(Duration::from_secs(60));
            let answers = Arc::<AtomicU64>::default();
            let has_ended = load.has_ended.clone();
            load.answers.push(answers.clone());

            load.callers.spawn(async move {
                let mut last = counter.call(1).await.unwrap();
                while !has_ended.load(Ordering::Relaxed) {
                    last += 1;
                    assert_eq!(counter.call(1).await, Ok(last), "counter {id}");
                    answers.fetch_add(1, Ordering::Relaxed);
                    if !pause.is_zero() {
                        tokio::time::sleep(pause).await;
                    }
                }
                assert_eq!(counter.query(()).await, Ok(last), "counter {id}");
            });
        }

        load
    }

    pub(super) fn answers(&self) -> Vec<u64> {
        self.answers.iter().map(|answers| answers.load(Ordering::Relaxed)).collect()
    }

    /// Waits until all callers but the first `skipped` have had `more` answers.
    pub(super) async fn advance(&mut self, skipped: usize, more: u64) {
        let before = self.answers();
        until("the callers get answers", async || {
            assert!(self.callers.try_join_next().is_none(), "a caller has failed");
            self.answers()
                .iter()
                .zip(&before)
                .skip(skipped)
                .all(|(now, before)| *now >= before + more)
        })
        .await;
    }

    /// Returns the number of answers.
    pub(super) async fn end(self) -> u64 {
        let answers = self.answers().iter().sum();
        self.has_ended.store(true, Ordering::Relaxed);
        self.callers.join_all().await;
        answers
    }
}
