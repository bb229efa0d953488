//! Children that stop themselves while callers are still sending to them.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Restart, StopCause};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::{Network, cluster_of, config, id, log};

/// Counts its messages. Its argument is how many milliseconds its `stop` takes.
struct Room {
    count: u32,
    stop_takes: u64,
}

#[derive(Serialize, Deserialize)]
enum Order {
    Post,
    /// Waits this many milliseconds without handling other messages, and then ends the instance.
    Close(u64),
}

impl Child for Room {
    const KIND: &'static str = "room";
    type Args = u64;
    type Message = Order;
    type Reply = u32;

    async fn start(stop_takes: u64, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Room { count: 0, stop_takes })
    }

    async fn handle(&mut self, message: Order, ctx: &mut Context<Self>) -> u32 {
        self.count += 1;
        if let Order::Close(after) = message {
            ctx.sleep(Duration::from_millis(after)).await;
            ctx.stop();
        }
        self.count
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        if self.stop_takes > 0 {
            ctx.sleep(Duration::from_millis(self.stop_takes)).await;
        }
    }
}

async fn three() -> Vec<(NodeHandle, Hub)> {
    cluster_of::<Room>(&Network::slow(Duration::from_millis(2)), 3, config()).await
}

async fn room(hub: &Hub, name: &str, restart: Restart, stop_takes: u64) -> ChildRef<Room> {
    let spec = ChildSpec::of::<Room>(name, stop_takes).unwrap().restart(restart);
    hub.get_or_start_spec(spec, Duration::from_secs(10)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn get_or_start_after_the_last_reply_starts_the_child_again() {
    let nodes = three().await;
    for stop_takes in [0, 200] {
        for (_, hub) in &nodes {
            let name = format!("r{stop_takes}");
            for _ in 0..3 {
                let child = room(hub, &name, Restart::Transient, stop_takes).await;
                assert_eq!(child.call(Order::Post).await, Ok(1));
                assert_eq!(child.call(Order::Close(0)).await, Ok(2));
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_node_gets_an_instance_in_its_stop_callback() {
    let nodes = three().await;
    for (_, other) in &nodes {
        room(&nodes[0].1, "r", Restart::Transient, 500)
            .await
            .cast(Order::Close(0))
            .await
            .unwrap();

        sleep(Duration::from_millis(50)).await;
        assert_eq!(room(other, "r", Restart::Transient, 500).await.call(Order::Post).await, Ok(1));
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_behind_the_end_fail_as_not_handled() {
    for (_, hub) in &three().await {
        let child = room(hub, "r", Restart::Transient, 0).await;
        let (last, first, second) =
            tokio::join!(child.call(Order::Close(100)), child.call(Order::Post), child.call(Order::Post));
        assert_eq!(last, Ok(1));

        for behind in [first, second] {
            assert_eq!(behind, Err(CallRefusal::NotFound(id("r")).into()));
            assert!(!behind.unwrap_err().may_have_been_handled());
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn messages_behind_the_end_go_to_the_next_instance() {
    for (number, (_, hub)) in three().await.iter().enumerate() {
        for name in (0..4).map(|count| format!("r{number}-{count}")) {
            let child = room(hub, &name, Restart::Permanent, 0).await;
            child.cast(Order::Close(100)).await.unwrap();
            child.cast(Order::Post).await.unwrap();
            assert_eq!(child.call(Order::Post).await, Ok(2));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restarts_after_a_stop_are_logged_once() {
    log::listen();
    let nodes = three().await;
    for (name, restart, expected) in [("job", Restart::Transient, 0), ("lot", Restart::Permanent, 1)] {
        for _ in 0..2 {
            room(&nodes[0].1, name, restart, 0).await.call(Order::Close(0)).await.unwrap();
            sleep(Duration::from_millis(200)).await;
        }
        let lines = log::about("has stopped itself");
        assert_eq!(lines.len(), expected, "{lines:#?}");
    }
}
