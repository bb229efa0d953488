//! Commands on standard input: `dev0` shows a poller, and `dev0 n2` moves the poller to that node.

use std::time::Duration;

use pollers::BoxError;
use pollers::poller::{Poller, PollerCalls, Totals};
use process_hub::{Hub, NodeHandle};

const MOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Reading standard input blocks, so the console gets a thread.
pub fn spawn(node: NodeHandle, hub: Hub) {
    let (sender, mut lines) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                break;
            }
        }
    });

    tokio::spawn(async move {
        if node.ready().await.is_ok() {
            println!("ready");
        }

        while let Some(line) = lines.recv().await {
            match run(&hub, &line).await {
                Ok(answer) => println!("{answer}"),
                Err(error) => println!("error: {error}"),
            }
        }
    });
}

async fn run(hub: &Hub, line: &str) -> Result<String, BoxError> {
    let mut words = line.split_whitespace();
    let device = words.next().ok_or("type `dev0`, or `dev0 n2`")?;
    let poller = hub.child_ref::<Poller>(device)?;

    if let Some(node) = words.next() {
        hub.operator().migrate(poller.id(), &node.parse()?, MOVE_TIMEOUT).await?;
    }

    let Totals { last, count, .. } = poller.totals().await?;
    let node = poller.pid().map_or("?".to_owned(), |pid| pid.node.to_string());
    Ok(format!("{count} of {last} readings, on {node}"))
}
