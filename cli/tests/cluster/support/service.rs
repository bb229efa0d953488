//! A user's program that defines a custom `counter` kind. It has two releases: the second adds a field to the counter's
//! arguments.
//!
//! The user's program is this test binary, started again to run a single test that calls [`run_if_asked`] first.

use std::marker::PhantomData;
use std::process::Command;
use std::time::Duration;

use process_hub_admin::Admin;
use process_hub_core::config::{HubConfig, Migration};
use process_hub_tcp::Node;
use process_hub_tcp::kinds::{Count, CounterMessage};
use process_hub_typed::{Child, ChildError, Context, OldArgs, State};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Default, Serialize, Deserialize)]
struct First {
    from: i64,
}

#[derive(Default, Serialize, Deserialize)]
struct Second {
    #[serde(default)]
    bonus: i64,
    from: i64,
}

trait Args: Default + Serialize + DeserializeOwned + Send + 'static {
    fn start(self) -> i64;
}

impl Args for First {
    fn start(self) -> i64 {
        self.from
    }
}

impl Args for Second {
    fn start(self) -> i64 {
        self.from + self.bonus
    }
}

struct Counter<A>(i64, PhantomData<fn() -> A>);

impl<A: Args> Child for Counter<A> {
    const KIND: &'static str = "counter";
    type Args = A;
    type Message = CounterMessage;
    type Reply = Count;

    /// Converts the arguments of a counter that was started by the `process-hub` program. A counter started without
    /// arguments gets this kind's default arguments. Any other counter is rejected.
    fn migrate_args(old: OldArgs<'_>) -> Option<A> {
        old.read::<Option<i64>>().ok()?.is_none().then(A::default)
    }

    async fn start(args: A, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(args.start(), PhantomData))
    }

    async fn handle(&mut self, message: CounterMessage, _: &mut Context<Self>) -> Count {
        if let CounterMessage::Add(n) = message {
            self.0 += n;
        }
        Count { value: self.0 }
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|count| self.0 = count)
    }
}

/// A command that runs `release` (1 or 2) of the user's program and takes the flags of `process-hub node`. Call it on
/// the test's thread, whose name identifies the test.
pub(crate) fn command(release: u8) -> Command {
    let mut shell = Command::new("sh");
    let script =
        format!("SERVICE=\"--release {release} $*\" exec \"$0\" --exact \"$TEST\" --include-ignored --nocapture");
    shell
        .args(["-c", &script])
        .arg(std::env::current_exe().unwrap())
        .env("TEST", std::thread::current().name().unwrap());
    shell
}

/// If this process was started by [`command`], runs the node and then exits. Otherwise does nothing.
pub(crate) fn run_if_asked() {
    let Ok(flags) = std::env::var("SERVICE") else { return };
    let left_behind = tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(run(&flags.split(' ').collect::<Vec<_>>()));
    std::process::exit(i32::from(left_behind > 0));
}

async fn run(flags: &[&str]) -> u64 {
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).unwrap()[1];
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let node = Node::builder(value("--name")).listen(value("--listen")).join([value("--join")]);
    let node = node.data_dir(value("--data-dir")).start().await.unwrap();
    let migration = Migration::cold_swap().with_handover();
    let hub = node.hub(HubConfig { migration, ..HubConfig::new("demo".parse().unwrap()) });
    let hub = if value("--release") == "1" {
        hub.child::<Counter<First>>()
    } else {
        hub.child::<Counter<Second>>()
    };
    hub.start().await.unwrap();
    let admin = Admin::new(node.clone());
    let probes = admin.probes();
    let server = admin.serve(TcpListener::bind(value("--admin")).await.unwrap()).unwrap();
    eprintln!("the node runs listen={} admin=http://{}", node.listens_at(), value("--admin"));

    terminate.recv().await;
    probes.leave();
    tokio::time::sleep(Duration::from_secs(value("--leave-delay").parse().unwrap())).await;
    let left_behind = node.leave(super::WAIT_TIMEOUT).await.unwrap();
    server.stop().await;
    left_behind
}
