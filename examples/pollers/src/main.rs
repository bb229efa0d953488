//! One node of the service.

mod console;

use process_hub::NodeHandle;
use process_hub::tcp::Node;

const DEVICES: usize = 12;

#[tokio::main]
async fn main() -> Result<(), pollers::BoxError> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .init();

    let args: Vec<String> = std::env::args().collect();
    let [_, name, site, listen, join @ ..] = &args[..] else {
        return Err("usage: pollers NAME SITE_ADDRESS OWN_ADDRESS PEER_ADDRESS...".into());
    };

    // At SIGTERM or ctrl-c, the pollers move to the other nodes.
    let builder = Node::builder(name).listen(listen).join(join);
    builder.run(async |node| serve(node, site).await).await
}

async fn serve(node: NodeHandle, site: &str) -> Result<(), pollers::BoxError> {
    let service = pollers::open(&node, site, DEVICES).await?;
    console::spawn(node, service.pollers);
    std::future::pending().await
}
