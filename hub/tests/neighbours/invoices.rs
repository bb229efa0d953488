//! An application on axum and sqlx, which shares its database with a hub. `.ci/neighbours` builds and calls it.
//! The argument is the database's URL.

use axum::extract::{Path, State};
use axum::routing::{get, post};
use process_hub::durable::Outgoing;
use process_hub::durable::store::AnyStore;
use process_hub::prelude::*;
use sqlx::AnyPool;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Account {
    amounts: Vec<i64>,
}

#[process_hub::durable(kind = "account")]
impl Account {
    #[call]
    fn charge(&mut self, amount: i64) {
        self.amounts.push(amount);
    }

    #[query]
    fn amounts(&self) -> Vec<i64> {
        self.amounts.clone()
    }
}

#[derive(Clone)]
struct App {
    hub: process_hub::Hub,
    pool: AnyPool,
    send: &'static str,
}

/// The table refuses a negative amount, which rolls the message back.
async fn invoice(State(app): State<App>, Path(amount): Path<i64>) -> String {
    let message = Outgoing::new::<Account>("shop", "ann", &AccountMessage::Charge(amount)).unwrap();
    let committed = async {
        let mut transaction = app.pool.begin().await?;
        let mut send = sqlx::query(app.send);
        for value in message.parameters() {
            send = send.bind(value.map(str::to_owned));
        }

        send.execute(&mut *transaction).await?;
        sqlx::query("INSERT INTO invoices VALUES ($1)").bind(amount).execute(&mut *transaction).await?;
        transaction.commit().await
    };

    committed.await.map_or_else(|error| error.to_string(), |()| "committed".to_owned())
}

async fn amounts(State(app): State<App>) -> String {
    format!("{:?}", app.hub.durable_ref::<Account>("ann").unwrap().amounts().await)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("name a database")?;
    let node = Node::builder("n1").start().await?;
    let hub = node.hub(HubConfig::new("shop".parse()?)).state_store(AnyStore::from_url(&url)?);
    let hub = hub.durable::<Account>().start().await?;
    hub.ready().await?;

    sqlx::any::install_default_drivers();
    let pool = AnyPool::connect(&url).await?;
    sqlx::query("CREATE TABLE invoices (amount bigint CONSTRAINT positive CHECK (amount > 0))").execute(&pool).await?;
    let send = match url.starts_with("sqlite:") {
        true => "INSERT INTO process_hub_send VALUES ($1, $2, $3, $4, $5)",
        false => "SELECT process_hub_send($1, $2, $3, $4, $5)",
    };
    let routes = axum::Router::new().route("/invoices/{amount}", post(invoice)).route("/amounts", get(amounts));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, routes.with_state(App { hub, pool, send })).await?)
}
