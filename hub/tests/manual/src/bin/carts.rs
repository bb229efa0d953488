//! The service of `docs/durable/durable.md`: shopping carts in SQLite, behind the gateway.

use process_hub::durable::store::Sqlite;
use process_hub::gateway::{Exposed, Grant, Tokens, Verb};
use process_hub::prelude::*;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart {
    items: Vec<String>,
}

#[process_hub::durable(kind = "cart")]
impl Cart {
    #[call(public)]
    fn add(&mut self, item: String, ctx: &mut Turn<Self>) -> usize {
        self.items.push(item);
        ctx.set_alarm("abandoned", std::time::Duration::from_hours(24));
        self.items.len()
    }

    #[query(public)]
    fn items(&self) -> Vec<String> {
        self.items.clone()
    }

    #[alarm]
    fn abandoned(&mut self, ctx: &mut Turn<Self>) {
        ctx.delete();
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("name an address, such as 127.0.0.1:8080")?;
    let token = std::env::var("TOKEN").map_err(|_| "set TOKEN to a secret")?;
    let tokens = Tokens::default();
    tokens.insert(token, Grant::new("web").allow("cart", "", Verb::ALL))?;

    let serve = async |node: process_hub::NodeHandle| {
        let hub = node.hub(HubConfig::new("shop".parse()?)).durable::<Cart>();
        let hub = hub.state_store(Sqlite::open("carts.db")).start().await?;
        let gateway = Gateway::new(hub).expose(Exposed::<Cart>::public());

        let listener = tokio::net::TcpListener::bind(address).await?;
        println!("http://{}", listener.local_addr()?);
        let server = gateway.tokens(tokens).serve(listener)?;
        node.stop_signal().await;
        server.stop().await;
        Ok(())
    };
    Node::builder("n1").run(serve).await
}
