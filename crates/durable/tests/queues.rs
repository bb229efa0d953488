//! Long queues of messages, alarms and asks, on a real node.

pub(crate) mod large;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use process_hub_durable::prelude::*;
use process_hub_durable::{RecordInfo, Results, StateStore};
use process_hub_typed::{ChildError, ChildId, Hub, NodeHandle};
use serde::{Deserialize, Serialize};
use tempfile::tempdir;

use crate::backup::Rowless;
use crate::support::{file, node, shop, until};

/// Counts its follow-ups, replies and alarms.
#[derive(Default, Serialize, Deserialize)]
struct Worker(u64);

#[derive(Clone, Serialize, Deserialize)]
enum Task {
    Count,
    /// Sends the child itself a follow-up of 10 KB.
    Job,
    FollowUp(String),
    /// Panics until the resource is set, and then counts.
    Stick,
    Hang,
    /// Sends a task to this child, once for each number.
    Send(String, Range<u64>, Box<Task>),
    Ask(String, Range<u64>, Box<Task>),
    /// Sends a task to the child of each number, whose id begins with this text.
    FanOut(String, Range<u64>, Box<Task>),
    /// Sets the alarm of each number for this many seconds, or cancels it.
    Alarms(Range<u64>, Option<u64>),
}

impl Durable for Worker {
    const KIND: &'static str = "worker";
    const MESSAGE_ATTEMPTS: Option<u32> = None;
    const ASK_TIMEOUT: Duration = Duration::from_secs(86_400);
    type Message = Task;
    type Query = ();
    type Reply = u64;

    fn results(on: &mut Results<Self>) {
        on.ask::<Self>(|_, _| Task::Count);
    }

    async fn handle(&mut self, task: Task, ctx: &mut Turn<Self>) -> u64 {
        match task {
            Task::Count | Task::FollowUp(_) => self.0 += 1,
            Task::Job => ctx.send::<Self>(ctx.id().clone(), Task::FollowUp("x".repeat(10_000))).unwrap(),
            Task::Stick => {
                assert!(ctx.resource::<Arc<AtomicBool>>().unwrap().load(Ordering::Relaxed), "on purpose");
                self.0 += 1;
            }
            Task::Hang => std::future::pending().await,
            Task::Send(to, numbers, task) => {
                for _ in numbers {
                    ctx.send::<Self>(&to, (*task).clone()).unwrap();
                }
            }
            Task::Ask(to, numbers, task) => {
                for _ in numbers {
                    ctx.ask::<Self>(&to, (*task).clone()).unwrap();
                }
            }
            Task::FanOut(start, numbers, task) => {
                for number in numbers {
                    ctx.send::<Self>(format!("{start}{number}"), (*task).clone()).unwrap();
                }
            }
            Task::Alarms(numbers, seconds) => {
                for number in numbers {
                    match seconds {
                        Some(seconds) => ctx.set_alarm(format!("alarm-{number}"), Duration::from_secs(seconds)),
                        None => ctx.cancel_alarm(format!("alarm-{number}")),
                    }
                }
            }
        }

        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    async fn alarm(&mut self, _: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        self.0 += 1;
        Ok(())
    }
}

fn worker(hub: &Hub, id: &str) -> DurableRef<Worker> {
    hub.durable_ref(id).unwrap().with_timeout(Duration::from_secs(600))
}

/// A hub whose child `w` has long queues.
struct Works {
    node: NodeHandle,
    hub: Hub,
    is_mended: Arc<AtomicBool>,
}

impl Works {
    async fn open(store: impl StateStore) -> Self {
        let node = node("n1", None).await;
        let is_mended = Arc::new(AtomicBool::new(false));
        let hub = shop(&node, store)
            .resource(is_mended.clone())
            .durable::<Worker>()
            .start()
            .await
            .unwrap();

        hub.ready().await.unwrap();
        Self { node, hub, is_mended }
    }

    async fn call(&self, task: Task) {
        worker(&self.hub, "w").call(task).await.unwrap();
    }

    async fn info(&self, id: &str) -> RecordInfo {
        self.hub.durables().info("worker", id).await.unwrap().unwrap()
    }

    async fn fill(&self) {
        self.call(Task::Alarms(0..1_200, Some(86_400))).await;
        self.call(Task::Ask("stuck".into(), 0..10, Task::Stick.into())).await;
        self.call(Task::Send("stuck".into(), 0..300, Task::Stick.into())).await;
    }

    async fn backup(&self) -> Vec<(ChildId, Bytes)> {
        let snapshot = self.hub.durables().archive().unwrap().snapshot().await.unwrap().unwrap();
        let mut page = snapshot.export("worker", None).await.unwrap();
        while let Some(next) = page.next.take() {
            let more = snapshot.export("worker", Some(&next)).await.unwrap();
            page.records.extend(more.records);
            page.next = more.next;
        }

        page.records
    }

    async fn restore(store: impl StateStore, records: &[(ChildId, Bytes)]) -> Self {
        let works = Self::open(store).await;
        works.hub.durables().import("worker", records, false).await.unwrap();
        works
    }

    /// Checks that the child has these asks and messages besides its alarms, and that they all take effect.
    async fn assert_whole(&self, asks: u64, messages: usize) {
        let info = self.info("w").await;
        let alarms = info.alarms.len() as u64 + info.unlisted_alarms;
        assert_eq!((alarms, info.pending.len() as u64, info.unsent), (1_200, asks, messages));
        assert_eq!(self.hub.durables().messages("worker", "w", None).await.unwrap().len(), messages);

        self.is_mended.store(true, Ordering::Relaxed);
        self.call(Task::Alarms(3..1_200, None)).await;
        self.call(Task::Alarms(0..3, Some(0))).await;

        let count = async |id: &str| worker(&self.hub, id).query(()).await.unwrap();
        until("all is done", async || (count("w").await, count("stuck").await) == (asks + 3, messages as u64)).await;
        until("nothing is left", async || {
            let info = self.info("w").await;
            (info.alarms.len(), info.pending.len(), info.unsent) == (0, 0, 0)
        })
        .await;
    }
}

#[tokio::test]
async fn jobs_that_send_more_than_a_record_holds_are_all_done() {
    let dir = tempdir().unwrap();
    let works = Works::open(file(&dir)).await;
    works.call(Task::Send("w".into(), 0..500, Task::Job.into())).await;
    until("all follow-ups are handled", async || worker(&works.hub, "w").query(()).await == Ok(500)).await;
}

#[tokio::test]
async fn an_operator_reaches_spilled_queues_and_a_backup_takes_them_to_any_store() {
    let dirs = [(); 3].map(|()| tempdir().unwrap());
    let works = Works::open(file(&dirs[0])).await;
    works.fill().await;

    let durables = works.hub.durables();
    let info = works.info("w").await;
    assert!(info.bytes < 2_000 && info.unlisted_alarms == 200, "{} bytes", info.bytes);
    assert_eq!(durables.drop_message("worker", "w", 300).await, Ok(true));
    assert_eq!(durables.drop_request("worker", "w", &info.pending[9].id).await, Ok(true));

    let records = works.backup().await;
    let with_rows = Works::restore(file(&dirs[1]), &records).await;
    let rowless = Works::restore(Rowless(file(&dirs[2])), &records).await;
    futures_util::future::join_all([&works, &with_rows, &rowless].map(|works| works.assert_whole(9, 309))).await;
}

#[tokio::test]
async fn the_queues_in_a_stored_head_and_its_backup_spill_whole() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let old = Works::open(Rowless(file(&dirs[0]))).await;
    old.fill().await;
    assert!(old.info("w").await.bytes > 80_000, "without rows, the queues stay in the head");
    let archive = old.hub.durables().archive().unwrap();
    let records = archive.export("worker", None).await.unwrap().records;
    old.node.shutdown().await;

    let opened = Works::open(file(&dirs[0])).await;
    let restored = Works::restore(file(&dirs[1]), &records).await;
    for works in [&opened, &restored] {
        works.call(Task::Alarms(0..1, Some(86_400))).await;
        assert!(works.info("w").await.bytes < 2_000);
    }
    futures_util::future::join_all([&opened, &restored].map(|works| works.assert_whole(10, 310))).await;

    // These stored requests lack all optional fields.
    let record = Bytes::from_static(include_bytes!("data/record-3-pending.bin"));
    opened
        .hub
        .durables()
        .import("worker", &[("old".parse().unwrap(), record)], false)
        .await
        .unwrap();
    let info = opened.info("old").await;
    assert_eq!((info.alarms.len(), info.pending.len(), info.unsent), (1, 8, 1));
}
