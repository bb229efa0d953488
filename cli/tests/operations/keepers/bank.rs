//! A user's service under `run`, whose accounts claim a row in PostgreSQL before they serve. The service is this test
//! program, started again for one test that calls [`run_if_asked`] first.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State as Shared};
use axum::routing::post;
use axum::{Json, Router};
use process_hub_admin::Admin;
use process_hub_tcp::Node;
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, ServeCause};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::OPENING_BALANCE;
use super::pool::Pool;
use crate::support::WAIT_TIMEOUT;

/// How many requests a route makes at once.
const BATCH: usize = 1_000;

#[derive(Serialize, Deserialize)]
struct Account {
    balance: u64,
    ballast: String,
}

impl Child for Account {
    const KIND: &'static str = "account";
    type Args = ();
    type Message = Message;
    type Reply = u64;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self { balance: 0, ballast: String::new() })
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        let pool = Option::clone(&*ctx.resource::<Option<Arc<Pool>>>().unwrap());
        let Some(pool) = pool else { return };

        let claim = format!("INSERT INTO claims VALUES ('{}', '{}')", ctx.id(), ctx.hub().member().node);
        if let Err(error) = pool.execute(&claim).await {
            ctx.fail(ChildError::new(error));
        }
    }

    async fn handle(&mut self, message: Message, _: &mut Context<Self>) -> u64 {
        self.balance += message.amount;
        self.ballast.push_str(&" ".repeat(message.ballast));
        self.balance
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(self).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|state| *self = state)
    }
}

/// Adds to the balance, and to the size of the state.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Message {
    amount: u64,
    ballast: usize,
}

/// If this process was started as a node, runs the service and then exits as `main` would.
pub(super) fn run_if_asked() {
    let Ok(flags) = std::env::var("SERVICE") else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let result = runtime.block_on(run(&Vec::from_iter(flags.split(' '))));
    eprintln!("the service ends: {result:?}, {}", peak_memory(std::process::id()));
    std::process::exit(i32::from(result.is_err()));
}

pub(super) fn peak_memory(process: u32) -> String {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    format!("peak memory {}", peak.trim())
}

async fn run(flags: &[&str]) -> Result<(), Box<dyn Error>> {
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
    let mut builder = Node::builder(value("--name").unwrap())
        .listen(value("--listen").unwrap())
        .join(value("--join"));
    if flags.contains(&"--long-grace") {
        builder = builder.service_grace(WAIT_TIMEOUT);
    }

    let serve = async |node: NodeHandle| {
        let mut config = HubConfig::new("demo".parse()?);
        config.set("migration", value("--migration").unwrap_or("cold:handover"))?;
        let pool = value("--database").map(|address| Arc::new(Pool::new(address, value("--password").unwrap_or(""))));
        let hub = node.hub(config).resource(pool).child::<Account>().start().await?;

        let clients = TcpListener::bind(value("--http").unwrap()).await?;
        let operators = TcpListener::bind(value("--admin").unwrap()).await?;
        let admin = operators.local_addr()?;
        Admin::new(node.clone()).serve(operators)?;
        eprintln!("the node runs listen={} admin=http://{admin}", node.listens_at());

        let server = axum::serve(clients, routes(node.clone()).with_state(hub));
        Ok(server.with_graceful_shutdown(node.stop_signal()).await?)
    };
    builder.run(serve).await
}

fn routes(node: NodeHandle) -> Router<Hub> {
    Router::new()
        .route("/members", post(async |Shared(hub): Shared<Hub>| Json(hub.members().len())))
        .route("/open/{count}/{bytes}", post(open))
        .route("/pay/{count}", post(pay))
        .route("/balances/{count}", post(balances))
        .route("/stream", post(stream))
        .route("/late", post(async move |Shared(hub): Shared<Hub>| late(node, hub).await))
}

fn account(hub: &Hub, number: usize) -> ChildRef<Account> {
    hub.child_ref(format!("a{number}")).unwrap()
}

/// Makes one request for each of these accounts.
async fn for_each<F>(numbers: impl Iterator<Item = usize>, request: impl Fn(usize) -> F) -> Vec<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    for number in numbers {
        let request = request(number);
        tasks.spawn(async move { (number, request.await) });
    }

    let mut answers = tasks.join_all().await;
    answers.sort_by_key(|(number, _)| *number);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

async fn open(Shared(hub): Shared<Hub>, Path((count, ballast)): Path<(usize, usize)>) {
    for first in (0..count).step_by(BATCH) {
        let numbers = first..count.min(first + BATCH);
        let spec = |number| ChildSpec::of::<Account>(format!("a{number}").as_str(), ()).unwrap();
        hub.start_children(numbers.clone().map(spec)).await.unwrap();

        let deposit = |number| {
            let account = account(&hub, number).with_timeout(WAIT_TIMEOUT);
            async move { account.call(Message { amount: OPENING_BALANCE, ballast }).await.unwrap() }
        };
        for_each(numbers, deposit).await;
    }
}

/// Casts 1 to each of the first accounts. Answers which of those casts were confirmed.
async fn pay(Shared(hub): Shared<Hub>, Path(count): Path<usize>) -> Json<Vec<bool>> {
    let pay = |number| {
        let account = account(&hub, number);
        async move { account.cast(Message { amount: 1, ballast: 0 }).await.is_ok() }
    };
    Json(for_each(0..count, pay).await)
}

/// Answers with all balances, or with the first error.
async fn balances(Shared(hub): Shared<Hub>, Path(count): Path<usize>) -> Json<Value> {
    let ask = |number| {
        let account = account(&hub, number);
        async move { account.call(Message::default()).await.map_err(|error| error.to_string()) }
    };

    let mut balances = Vec::new();
    for first in (0..count).step_by(BATCH) {
        for balance in for_each(first..count.min(first + BATCH), ask).await {
            match balance {
                Ok(balance) => balances.push(balance),
                Err(error) => return Json(json!(error)),
            }
        }
    }
    Json(json!(balances))
}

/// A response that ignores the stop.
async fn stream() {
    tracing::info!("a stream is open");
    std::future::pending().await
}

/// A request that uses the hub long after the signal. Answers with the balances of an old account and of a new one.
async fn late(node: NodeHandle, hub: Hub) -> Json<[u64; 2]> {
    tracing::info!("a late request is open");
    node.stop_signal().await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    let old = account(&hub, 0).call(Message::default()).await.unwrap();
    let name = format!("late-{}", node.member().node);
    let new = hub.get_or_start::<Account>(name.as_str(), ()).await.unwrap();
    let balance = new.call(Message { amount: 1, ballast: 0 }).await.unwrap();

    hub.stop_child(new.id().clone()).await.unwrap().unwrap();
    let spec = ChildSpec::of::<Account>(name.as_str(), ()).unwrap();
    hub.start_child(spec).await.unwrap().unwrap();
    Json([old, balance])
}
