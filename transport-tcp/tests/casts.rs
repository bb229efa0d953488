//! A loop feeds a slower child, with default settings. The second node is this test program, started again.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Duration;

use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_tcp::Node;

const TEST: &str = "awaited_casts_to_a_slower_child_are_all_handled_in_order";
const CASTS: u32 = 4_000;
const LONG_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Mill {
    handled: Vec<u32>,
}

#[process_hub::child(kind = "mill", handover = false)]
impl Mill {
    #[call]
    async fn grind(&mut self, number: u32, ctx: &mut Context<Self>) {
        ctx.sleep(Duration::from_millis(1)).await;
        self.handled.push(number);
    }

    #[call]
    fn handled(&self) -> Vec<u32> {
        self.handled.clone()
    }
}

async fn open_hub(node: &NodeHandle) -> Hub {
    node.hub(HubConfig::new("mills".parse().unwrap()))
        .child::<Mill>()
        .start()
        .await
        .unwrap()
}

/// Runs until the first process closes this one's input.
async fn run_second_node(first: String) {
    let node = Node::builder("n2").listen("127.0.0.1:0").join([first]).start().await.unwrap();
    open_hub(&node).await;

    let input = tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new()));
    input.await.unwrap().unwrap();
}

async fn feed(hub: &Hub, node: &str) -> Vec<u32> {
    let mill = hub.get_or_start::<Mill>(format!("on-{node}"), ()).await.unwrap();
    if mill.pid().unwrap().node.as_str() != node {
        hub.operator()
            .migrate(mill.id(), &node.parse().unwrap(), LONG_TIMEOUT)
            .await
            .unwrap();
    }

    for number in 0..CASTS {
        mill.cast(MillMessage::Grind(number)).await.unwrap();
    }
    mill.with_timeout(LONG_TIMEOUT).handled().await.unwrap()
}

#[tokio::test]
async fn awaited_casts_to_a_slower_child_are_all_handled_in_order() {
    if let Ok(first) = std::env::var("FIRST_NODE") {
        return run_second_node(first).await;
    }

    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let hub = open_hub(&node).await;
    let mut second = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", TEST])
        .env("FIRST_NODE", node.listens_at())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();

    let joined = async {
        while hub.members().len() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG_TIMEOUT, joined).await.unwrap();

    let (local, remote) = tokio::join!(feed(&hub, "n1"), feed(&hub, "n2"));
    assert_eq!([local.len(), remote.len()], [CASTS as usize; 2]);
    assert!(local.is_sorted() && remote.is_sorted());

    // Waiting closes the input.
    assert!(second.wait().unwrap().success());
}
