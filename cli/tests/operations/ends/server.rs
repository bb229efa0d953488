//! A user's HTTP server under `run`, with a grace. The server is this test program, started again for one test that
//! calls [`run_if_asked`] first. Its subscriber has the defaults, and so panics when the log cannot be written.

use std::error::Error;
use std::io::Write;
use std::process::Command;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use process_hub_admin::Admin;
use process_hub_tcp::Node;
use process_hub_tcp::kinds::{Counter, CounterMessage};
use process_hub_typed::{Child, ChildError, Context, Hub, HubConfig, NodeHandle};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::support::{WAIT_TIMEOUT, service};

/// Never finishes a message, so its node's leave lasts until the deadline.
struct Sleeper;

impl Child for Sleeper {
    const KIND: &'static str = "sleeper";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {
        tracing::info!("a sleeper sleeps");
        std::future::pending().await
    }
}

/// A command that takes the flags of `process-hub node`, and `--http`. Call it on the test's thread.
pub(super) fn command() -> Command {
    service::command(1)
}

/// If this process was started by [`command`], runs the server and then exits as `main` would.
pub(super) fn run_if_asked() {
    let Ok(flags) = std::env::var("SERVICE") else { return };
    let log = tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr);
    log.log_internal_errors(false).init();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let result = runtime.block_on(run(&Vec::from_iter(flags.split(' '))));
    drop(runtime);
    std::process::exit(i32::from(result.is_err()));
}

async fn run(flags: &[&str]) -> Result<(), Box<dyn Error>> {
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
    let builder = Node::builder(value("--name").unwrap())
        .listen(value("--listen").unwrap())
        .join(value("--join"))
        .service_grace(WAIT_TIMEOUT)
        .leave_timeout(3 * WAIT_TIMEOUT);

    let http = value("--http").unwrap_or("127.0.0.1:0");
    builder
        .run(async |node| serve(node, value("--admin").unwrap(), http).await)
        .await
}

async fn serve(node: NodeHandle, admin: &str, http: &str) -> Result<(), Box<dyn Error>> {
    let hub = node.hub(HubConfig::new("demo".parse()?));
    let hub = hub.child::<Counter>().child::<Sleeper>().start().await?;

    let clients = TcpListener::bind(http).await?;
    let operators = TcpListener::bind(admin).await?;
    let admin = operators.local_addr()?;
    Admin::new(node.clone()).serve(operators)?;
    // `eprintln!` would panic on a full disk.
    let _ = writeln!(std::io::stderr(), "the node runs listen={} admin=http://{admin}", node.listens_at());

    let (order, mut orders) = mpsc::unbounded_channel();
    let routes = Router::new()
        .route("/add/{id}", post(add))
        .route("/sleep", post(sleep))
        .route("/block", post(async || drop(tokio::task::spawn_blocking(|| std::thread::sleep(3 * WAIT_TIMEOUT)))))
        .route("/log", post(async || tracing::info!("a line of the user's own")))
        .route("/end/{how}", post(async move |Path(how): Path<String>| order.send(how).unwrap()));
    let server = axum::serve(clients, routes.with_state(hub)).with_graceful_shutdown(node.stop_signal());

    tokio::select! {
        served = server => Ok(served?),
        Some(how) = orders.recv() => {
            assert_eq!(how, "error", "the service panics");
            Err("the service fails".into())
        }
    }
}

/// Takes a while, so that a stop always meets open requests.
async fn add(State(hub): State<Hub>, Path(id): Path<String>) -> String {
    tokio::time::sleep(Duration::from_millis(50)).await;
    let counter = hub.child_ref::<Counter>(id).unwrap().with_timeout(WAIT_TIMEOUT);
    counter.call(CounterMessage::Add(1)).await.unwrap().value.to_string()
}

/// Puts one sleeper of this node to sleep.
async fn sleep(State(hub): State<Hub>) {
    for number in 0.. {
        let sleeper = hub.get_or_start::<Sleeper>(format!("s{number}"), ()).await.unwrap();
        let local = hub.children().local().lookups();
        if local.contains_key(sleeper.id()) {
            return sleeper.cast(()).await.unwrap();
        }
    }
}
