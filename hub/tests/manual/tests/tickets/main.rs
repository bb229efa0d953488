use std::error::Error;
use std::sync::Arc;

use process_hub::durable::store::Sqlite;
use process_hub::prelude::*;
use tickets::mail::{Console, Mailer};
use tickets::{Show, ShowCalls};

async fn open(node: &process_hub::NodeHandle, store: Sqlite) -> Result<Hub, Box<dyn Error>> {
    let hub = node.hub(HubConfig::new("tickets".parse()?)).state_store(store);
    let hub = hub.durable::<Show>().resource::<Mailer>(Arc::new(Console)).start().await?;
    hub.ready().await?;
    Ok(hub)
}

async fn buy(hub: &Hub, line: &str) -> Result<String, Box<dyn Error>> {
    let (show, buyer) = line.split_once(' ').ok_or("type a show and a name, such as `hamlet ann`")?;
    let reply = hub.durable_ref::<Show>(show)?.buy_once(buyer, buyer.into()).await?;
    match reply {
        Ok(seat) => Ok(format!("{buyer} has seat {seat}")),
        Err(refusal) => Ok(refusal.to_string()),
    }
}

/// Answers the lines of the input, until it ends (ctrl-d).
async fn serve(node: process_hub::NodeHandle) -> Result<(), Box<dyn Error>> {
    let hub = open(&node, Sqlite::open("tickets.db")).await?;
    println!("{} is ready", node.member().node);

    // Reading standard input blocks, so it gets a thread.
    let (send, mut lines) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if send.blocking_send(line).is_err() {
                break;
            }
        }
    });

    while let Some(line) = lines.recv().await {
        match buy(&hub, &line).await {
            Ok(answer) => println!("{answer}"),
            Err(error) => println!("error: {error}"),
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let usage = "usage: tickets NAME ADDRESS [OTHER_ADDRESS...]";
    let name = args.next().ok_or(usage)?;
    let address = args.next().ok_or(usage)?;

    Node::builder(name).listen(address).join(args).run(serve).await
}
