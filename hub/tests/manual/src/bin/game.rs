//! The program of the README: a game that keeps its score while its node leaves.

use process_hub::{NodeHandle, prelude::*};
use std::{error::Error, time::Duration};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Game {
    score: u32,
}

#[process_hub::child(kind = "game", handover)] // the score moves with the game
impl Game {
    #[call]
    fn add(&mut self, points: u32, ctx: &mut Context<Self>) -> String {
        self.score += points;
        format!("score {} on {}", self.score, ctx.pid().node)
    }
}

async fn play(node: NodeHandle) -> Result<(), Box<dyn Error + Send + Sync>> {
    let config = HubConfig::new("games".parse()?);
    let hub = node.hub(config).child::<Game>().start().await?;
    let game = hub.get_or_start::<Game>("chess", ()).await?; // on whichever node it runs
    loop {
        match game.add(1).await {
            Ok(score) => println!("{score}"),
            Err(error) => println!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    // The node logs its warnings through `tracing`. By default, this subscriber panics once its terminal has closed.
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.log_internal_errors(false).init();

    let args: Vec<String> = std::env::args().collect();
    let [_, name, listen, join] = &args[..] else {
        return Err("give a name, an address to listen at, and an address to join".into());
    };

    // On SIGTERM or ctrl-c, `run` hands this node's children to the other nodes.
    Node::builder(name).listen(listen).join([join]).run(play).await
}
