//! The warnings about a node's surroundings.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::prelude::*;
use process_hub_tcp::Node;
use tokio::runtime::Builder;
use tracing::subscriber::DefaultGuard;

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Captures the lines of this thread.
    fn capture() -> (Self, DefaultGuard) {
        // With a single subscriber, `tracing` would disable a call site that another test's thread reaches first.
        let _ = tracing::subscriber::set_global_default(tracing_subscriber::fmt().with_writer(io::sink).finish());

        let log = Self::default();
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
        (log, tracing::subscriber::set_default(subscriber.finish()))
    }

    fn lines_with(&self, words: &str) -> Vec<String> {
        let text = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
        text.lines().filter(|line| line.contains(words)).map(str::to_owned).collect()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_node_warns_of_a_single_worker() {
    for (workers, warnings) in [(1, 1), (2, 0)] {
        let (log, _capturing) = Log::capture();
        let runtime = Builder::new_multi_thread()
            .worker_threads(workers)
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(Node::builder("n1").start()).unwrap();
        assert_eq!(log.lines_with("tokio has one worker").len(), warnings);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_warns_once_of_a_hub_that_no_other_node_runs() {
    let (log, _capturing) = Log::capture();
    let network = crate::broken::network("none");
    let mut join = Vec::new();
    for (name, hubs) in [("n1", ["chat", "games"]), ("n2", ["chat", "gmaes"])] {
        let (transport, addr) = network(name);
        let mut options = process_hub_typed::NodeOptions::new(name.parse().unwrap(), addr);
        options.cookies.push(process_hub_typed::Cookie::new([7; 32]).unwrap());
        options.join = join.clone();

        let node = process_hub_typed::start(options, process_hub_tcp::Tokio::current(), transport)
            .await
            .unwrap();
        join.push(node.advertises().clone());
        for hub in hubs {
            node.hub(HubConfig::new(hub.parse().unwrap())).start().await.unwrap();
        }
    }

    tokio::time::sleep(Duration::from_secs(60)).await;
    let lines = log.lines_with("no other node runs this hub");
    let count = |hub: &str| lines.iter().filter(|line| line.contains(hub)).count();
    assert_eq!(["hub=chat", "hub=games", "hub=gmaes"].map(count), [0, 1, 1], "{lines:#?}");
}
