//! One node of the auction house. With a lot's name in `SELL`, the node also sells that lot to two agents.

use std::time::Duration;

use auction::{Agent, AgentCalls, BoxError, Lot};
use process_hub::tcp::Node;
use process_hub::{Hub, NodeHandle};

/// The lot's first deadline. The agents bid for longer, so their late bids extend the deadline.
const LOT_SPAN: Duration = Duration::from_secs(20);
const BIDDING_SPAN: Duration = Duration::from_secs(30);
/// An agent's pause between two rounds of bids.
const PAUSE: Duration = Duration::from_millis(300);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .init();

    let args: Vec<String> = std::env::args().collect();
    let [_, name, listen, join @ ..] = &args[..] else {
        return Err("usage: [SELL=LOT] auction NAME OWN_ADDRESS PEER_ADDRESS...".into());
    };

    // At SIGTERM or ctrl-c, the lots and agents move to the other nodes.
    Node::builder(name).listen(listen).join(join).run(serve).await
}

async fn serve(node: NodeHandle) -> Result<(), BoxError> {
    let hub = auction::open(&node).await?;

    if let Ok(lot) = std::env::var("SELL") {
        tokio::spawn(async move {
            if let Err(error) = sell(hub, lot).await {
                eprintln!("the sale has failed: {error}");
            }
        });
    }

    std::future::pending().await
}

/// Lets the agents bid for half a minute, and prints what each has seen.
async fn sell(hub: Hub, lot: String) -> Result<(), BoxError> {
    hub.ready().await?;
    let on_sale = hub.get_or_start::<Lot>(&lot, LOT_SPAN).await?;
    let sold = hub.watch(on_sale.id()).await?;

    let hire = |name| hub.get_or_start::<Agent>(format!("{lot}-{name}"), (lot.clone(), PAUSE));
    let agents = [hire("a").await?, hire("b").await?];
    tokio::time::sleep(BIDDING_SPAN).await;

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
