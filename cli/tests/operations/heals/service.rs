//! A user's service whose kinds have no `merge`. The service is this test program, started again for one test that calls
//! [`run_if_asked`] first.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State as Shared};
use axum::routing::post;
use axum::{Json, Router};
use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_admin::Admin;
use rusqlite::{Connection, OptionalExtension};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

pub(super) const IDLE_TIME: Duration = Duration::from_secs(2);

/// The statement of the manual's recipe.
pub(super) const ADD: &str = "INSERT INTO meters VALUES (?, ?)
                   ON CONFLICT (id) DO UPDATE SET total = meters.total + excluded.total RETURNING total";

#[derive(Default, Serialize, Deserialize)]
struct Tally(i64);

#[process_hub::child(kind = "tally", handover)]
impl Tally {
    #[call]
    fn add(&mut self, amount: i64) -> i64 {
        self.0 += amount;
        self.0
    }

    #[call]
    fn total(&self) -> i64 {
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Session(i64);

#[process_hub::child(kind = "session", handover, idle = IDLE_TIME)]
impl Session {
    #[call]
    fn add(&mut self, amount: i64) -> i64 {
        self.0 += amount;
        self.0
    }
}

#[derive(Clone)]
struct Database(Arc<Mutex<Connection>>);

impl Database {
    async fn run<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, ChildError> {
        let connection = self.0.clone().lock_owned().await;
        Ok(tokio::task::spawn_blocking(move || query(&connection)).await??)
    }
}

/// The child of `docs/children/database.md`.
#[derive(Serialize, Deserialize)]
struct Meter {
    total: i64,
}

#[process_hub::child(kind = "meter", handover)]
impl Meter {
    async fn start(ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let id = ctx.id().to_string();
        let sql = "SELECT total FROM meters WHERE id = ?";
        let database = ctx.resource::<Database>()?;
        let total = database
            .run(move |db| db.query_row(sql, [id], |row| row.get(0)).optional())
            .await?;
        Ok(Self { total: total.unwrap_or(0) })
    }

    #[call]
    async fn add(&mut self, amount: i64, ctx: &mut Context<Self>) -> Result<i64, ChildError> {
        let id = ctx.id().to_string();
        let database = ctx.resource::<Database>()?;
        self.total = database
            .run(move |db| db.query_row(ADD, (id, amount), |row| row.get(0)))
            .await?;
        Ok(self.total)
    }
}

/// A child whose `start` overflows the stack.
struct Folder;

fn descend(depth: u64) -> u64 {
    let frame = std::hint::black_box([depth; 64]);
    if depth == u64::MAX { 0 } else { descend(depth + 1) + frame[1] }
}

#[process_hub::child(kind = "folder")]
impl Folder {
    fn start() -> Self {
        std::hint::black_box(descend(0));
        Self
    }

    #[call]
    fn size(&self) -> i64 {
        0
    }
}

/// If this process was started as a node, runs the service and then exits as `main` would.
pub(super) fn run_if_asked() {
    let Ok(flags) = std::env::var("SERVICE") else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let result = runtime.block_on(run(&Vec::from_iter(flags.split(' '))));
    eprintln!("the service ends: {result:?}");
    std::process::exit(i32::from(result.is_err()));
}

async fn run(flags: &[&str]) -> Result<(), Box<dyn Error>> {
    let values = |flag: &'static str| flags.windows(2).filter(move |pair| pair[0] == flag).map(|pair| pair[1]);
    let value = |flag| values(flag).next().unwrap();
    let builder = Node::builder(value("--name"))
        .listen(value("--listen"))
        .advertise(value("--advertise"))
        .data_dir(value("--data-dir"))
        .join(values("--join"));

    let serve = async |node: NodeHandle| {
        let database = Database(Arc::new(Mutex::new(Connection::open(value("--database"))?)));
        let hub = node.hub(HubConfig::new("demo".parse()?)).resource(database);
        let hub = hub.child::<Tally>().child::<Session>().child::<Meter>().child::<Folder>();

        let clients = TcpListener::bind(value("--http")).await?;
        let operators = TcpListener::bind(value("--admin")).await?;
        let admin = operators.local_addr()?;
        Admin::new(node.clone()).serve(operators)?;
        // The node can join only once its proxy knows this address.
        eprintln!("the node runs listen={} admin=http://{admin}", node.listens_at());

        let routes = Router::new().route("/{kind}/{id}/{amount}", post(call));
        let server = axum::serve(clients, routes.with_state(hub.start().await?));
        Ok(server.with_graceful_shutdown(node.stop_signal()).await?)
    };
    builder.run(serve).await
}

/// Starts a child if need be, and adds to it. Answers with the total, or with an error's text.
async fn call(
    Shared(hub): Shared<Hub>,
    Path((kind, id, amount)): Path<(String, String, i64)>,
) -> Json<Result<i64, String>> {
    let id = id.as_str();
    let total = async || -> Result<i64, Box<dyn Error + Send + Sync>> {
        Ok(match kind.as_str() {
            "tally" if amount == 0 => hub.get_or_start::<Tally>(id, ()).await?.total().await?,
            "tally" => hub.get_or_start::<Tally>(id, ()).await?.add(amount).await?,
            "session" => hub.get_or_start::<Session>(id, ()).await?.add(amount).await?,
            "folder" => hub.get_or_start::<Folder>(id, ()).await?.size().await?,
            _ => {
                let meter = hub.get_or_start::<Meter>(id, ()).await?;
                meter.add(amount).await??
            }
        })
    };
    Json(total().await.map_err(|error| error.to_string()))
}
