//! The gateway and its client: in a user's program, and in `process-hub node`.

mod access;
mod browsers;
mod limits;
mod program;
mod proxies;
mod retries;
mod types;

use std::time::Duration;

use process_hub_admin::gateway::{Exposed, Gateway, Grant, Tokens, Verb};
use process_hub_client::{Client, Error};
use process_hub_durable::Index;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_tcp::Node;
use process_hub_typed::{Hub, HubConfig, NodeHandle, Publisher};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[derive(Default, Serialize, Deserialize)]
struct Order(i64);

#[derive(Serialize, Deserialize)]
struct Add(i64);
/// Only the shop itself may send this.
#[derive(Serialize, Deserialize)]
struct Charged;
#[derive(Serialize, Deserialize)]
struct Total;

process_hub_durable::messages! {
    enum Step, Question -> Answer for Order {
        calls { add(Add) -> i64; charged(Charged) -> (); }
        queries { total(Total) -> i64; }
    }
}

impl Order {
    async fn add(&mut self, Add(amount): Add, ctx: &mut Turn<Self>) -> i64 {
        assert!(amount > 0, "an internal detail");
        self.0 += amount;
        ctx.publish(&Totals::from([(amount, self.0)])).unwrap();
        self.0
    }

    async fn charged(&mut self, _: Charged, _: &mut Turn<Self>) {
        self.0 = 0;
    }

    fn total(&self, _: Total) -> i64 {
        self.0
    }
}

/// The amount and the new total. JSON needs the type to write such keys.
type Totals = std::collections::BTreeMap<i64, i64>;

impl Publisher for Order {
    type Event = Totals;
}

impl Durable for Order {
    const KIND: &'static str = "order";
    const INDEX_VERSION: u32 = 1;
    const KEEP_EVENTS: Duration = Duration::from_secs(3_600);
    type Message = Step;
    type Query = Question;
    type Reply = Answer;

    async fn handle(&mut self, step: Step, ctx: &mut Turn<Self>) -> Answer {
        step.dispatch(self, ctx).await
    }

    fn query(&self, question: Question) -> Answer {
        question.dispatch(self)
    }

    fn index(&self, index: &mut Index) {
        index.integer("total", self.0);
        index.integer("margin", 1);
    }
}

/// A hub with orders, and tokens for the customers `ann` and `bob`.
struct Shop {
    hub: Hub,
    tokens: Tokens,
    _kept: (NodeHandle, TempDir),
}

fn token(name: &str) -> String {
    format!("{name:_<32}")
}

fn customer(name: &str) -> Grant {
    Grant::new(name).allow("order", &format!("{name}:"), Verb::ALL)
}

impl Shop {
    async fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let tokens = Tokens::default();
        let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
        let mut config = HubConfig::new("shop".parse().unwrap());
        config.first_start = true;

        let hub = node
            .hub(config)
            .state_store(Sqlite::open(dir.path().join("store.db")))
            .durable::<Order>();
        tokens
            .replace(["ann", "bob"].map(|name| (token(name), customer(name))))
            .unwrap();
        Self { hub: hub.start().await.unwrap(), tokens, _kept: (node, dir) }
    }

    fn gateway(&self) -> Gateway {
        let orders = Exposed::<Order>::new()
            .ask::<Add>("add")
            .read::<Total>("total")
            .search(["total"])
            .events();
        Gateway::new(self.hub.clone()).expose(orders).tokens(self.tokens.clone())
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

async fn serve(gateway: Gateway) -> String {
    let (listener, url) = listen().await;
    gateway.serve(listener).unwrap();
    url
}

fn client(url: &str, name: &str) -> Client {
    Client::new([url], token(name)).unwrap()
}

#[track_caller]
fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    let code = result.unwrap_err().code().to_owned();
    assert!(
        include_str!("../../../../docs/reference/errors.md").contains(&format!("`{code}`")),
        "the manual lacks {code}"
    );
    code
}

/// Sends `line` with the token of `name`, unless that is empty, and then `rest`: headers, an empty line and a body.
/// Returns the head of the answer, and the open connection.
async fn send(url: &str, line: &str, name: &str, rest: &str) -> (String, TcpStream) {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    let token = if name.is_empty() {
        String::new()
    } else {
        format!("authorization: Bearer {}\n", token(name))
    };
    let request = format!("{line} HTTP/1.1\nhost: shop\n{token}{rest}").replace('\n', "\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }

    (head.split_off("HTTP/1.1 ".len()), stream)
}

async fn status(url: &str, line: &str, name: &str) -> u16 {
    send(url, line, name, "\n").await.0[..3].parse().unwrap()
}

/// The rest of the answer, on a connection that the gateway closes.
async fn body(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}
