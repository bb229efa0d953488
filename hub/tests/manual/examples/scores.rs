//! The service of the tutorial: a scoreboard on several nodes, which keeps its scores when the nodes restart one at a
//! time.

use process_hub::{NodeHandle, prelude::*};
use std::error::Error;
use std::io::stdin;

/// The score of one game.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Game(u32);

#[process_hub::child(kind = "game", handover)]
impl Game {
    #[call]
    fn add(&mut self, points: u32) -> u32 {
        self.0 += points;
        self.0
    }
}

/// Adds points to a game, and creates the game if it is new.
async fn command(hub: &Hub, line: &str) -> Result<String, Box<dyn Error>> {
    let (name, points) = line.split_once(' ').ok_or("type a name and points, such as `chess 5`")?;
    let points = points.trim().parse()?;

    let game = hub.get_or_start::<Game>(name, ()).await?;
    let score = game.add(points).await?;

    let place = game.pid().map(|pid| format!(" on {}", pid.node)).unwrap_or_default();
    Ok(format!("{name} has {score}{place}"))
}

/// Answers the lines of the input, until it ends (ctrl-d).
async fn serve(node: NodeHandle) -> Result<(), Box<dyn Error>> {
    let config = HubConfig::new(HubId::new("scores")?);
    let hub = node.hub(config).child::<Game>().start().await?;
    hub.ready().await?;
    println!("{} is ready", node.member().node);

    // Reading standard input blocks, so it gets a thread.
    let (send, mut lines) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        for line in stdin().lines().map_while(Result::ok) {
            if send.blocking_send(line).is_err() {
                break;
            }
        }
    });

    while let Some(line) = lines.recv().await {
        let answer = command(&hub, &line).await.unwrap_or_else(|error| format!("error: {error}"));
        println!("{answer}");
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The node logs its warnings through `tracing`.
    tracing_subscriber::fmt()
        .with_env_filter("warn")
        .log_internal_errors(false)
        .init();

    // The arguments are the node's name, its port, and the addresses of other nodes.
    let mut args = std::env::args().skip(1);
    let name = args.next().unwrap_or("n1".to_owned());
    let port = args.next().unwrap_or("0".to_owned());

    let builder = Node::builder(&name).listen(format!("127.0.0.1:{port}")).join(args);
    builder.run(serve).await
}
