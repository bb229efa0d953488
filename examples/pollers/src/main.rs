//! One node of the service.

mod console;

use process_hub::tcp::{Node, Signals};

const DEVICES: usize = 12;

#[tokio::main]
async fn main() -> Result<(), pollers::BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();

    let args: Vec<String> = std::env::args().collect();
    let [_, name, site, listen, join @ ..] = &args[..] else {
        return Err("usage: pollers NAME SITE_ADDRESS OWN_ADDRESS PEER_ADDRESS...".into());
    };

    let signals = Signals::new();
    let node = Node::builder(name).listen(listen).join(join).start().await?;
    let service = pollers::open(&node, site, DEVICES).await?;
    console::spawn(node.clone(), service.pollers);

    // At SIGTERM or ctrl-c, the pollers move to the other nodes.
    Ok(signals.leave(&node).await?)
}
