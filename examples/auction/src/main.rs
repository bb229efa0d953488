//! One node of the auction house. With a lot's name in `SELL`, the node also sells that lot to two agents.

use std::time::Duration;

use auction::{Agent, AgentCalls, BoxError, Lot};
use process_hub::Hub;
use process_hub::tcp::{Node, Signals};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let args: Vec<String> = std::env::args().collect();
    let [_, name, listen, join @ ..] = &args[..] else {
        return Err("usage: [SELL=LOT] auction NAME OWN_ADDRESS PEER_ADDRESS...".into());
    };

    let signals = Signals::new();
    let node = Node::builder(name).listen(listen).join(join).start().await?;
    let hub = auction::open(&node).await?;
    if let Ok(lot) = std::env::var("SELL") {
        tokio::spawn(async {
            sell(hub, lot)
                .await
                .inspect_err(|error| eprintln!("the sale has failed: {error}"))
        });
    }

    Ok(signals.leave(&node).await?)
}

/// Lets the agents bid for half a minute, and prints what each has seen.
async fn sell(hub: Hub, lot: String) -> Result<(), BoxError> {
    hub.ready().await?;
    let sold = hub
        .watch(hub.get_or_start::<Lot>(&lot, Duration::from_secs(20)).await?.id())
        .await?;
    let hire = |name| hub.get_or_start::<Agent>(format!("{lot}-{name}"), (lot.clone(), Duration::from_millis(300)));
    let agents = [hire("a").await?, hire("b").await?];
    tokio::time::sleep(Duration::from_secs(30)).await;

    for agent in &agents {
        agent.withdraw().await?;
    }
    println!("{lot}: {:?}", sold.await);

    for agent in &agents {
        let diary = agent.diary().await?;
        let seen = diary
            .news
            .iter()
            .filter(|news| matches!(news, Some(auction::News::Bid(_))))
            .count();
        println!("{} has made {} bids, and has seen {seen}", agent.id(), diary.offered);
    }

    Ok(())
}
