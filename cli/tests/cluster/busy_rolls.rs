//! Rolls a user's program whose children work long, and send to each other from their handlers.
//!
//! The program is this test binary, started again to run one test, which calls [`run_if_asked`] first.

use std::time::Duration;

use process_hub_admin::Admin;
use process_hub_tcp::leave_on_signal;
use process_hub_typed::prelude::*;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::cluster::{CHILDREN, agreed, call};
use crate::support::process::{Node, client};
use crate::support::{WAIT_TIMEOUT, service, until, when};

const WORKERS: usize = 9;
/// Each worker has a clerk of its own, which runs wherever the ring puts it.
const ALL_CHILDREN: usize = 2 * WORKERS;
const SHORT_JOBS: u64 = 10;

/// A worker reports each job to its clerk by a call, and the clerk sends a receipt by a cast.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Colleague {
    jobs: u64,
    reports: u64,
    receipts: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    /// Queues one job of this many seconds, and the short jobs behind it.
    Shift(u64),
    Job(u64),
    Report,
    Receipt,
    Count,
}

impl Child for Colleague {
    const KIND: &'static str = "colleague";
    type Args = ();
    type Message = Message;
    type Reply = Self;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self::default())
    }

    async fn handle(&mut self, message: Message, ctx: &mut Context<Self>) -> Self {
        let number = ctx.id().as_str()[1..].to_owned();
        let worker = colleague(ctx.hub(), &format!("w{number}"));
        let clerk = colleague(ctx.hub(), &format!("c{number}"));

        match message {
            Message::Shift(seconds) => {
                worker.cast(Message::Job(seconds)).await.unwrap();
                for _ in 0..SHORT_JOBS {
                    worker.cast(Message::Job(0)).await.unwrap();
                }
            }
            Message::Job(seconds) => {
                tracing::info!(id = %ctx.id(), seconds, "a job begins");
                ctx.sleep(Duration::from_secs(seconds)).await;
                clerk.call(Message::Report).await.unwrap();
                self.jobs += 1;
            }
            Message::Report => {
                worker.cast(Message::Receipt).await.unwrap();
                self.reports += 1;
            }
            Message::Receipt => self.receipts += 1,
            Message::Count => {}
        }

        self.clone()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(self).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|state| *self = state)
    }
}

fn colleague(hub: &Hub, id: &str) -> ChildRef<Colleague> {
    hub.child_ref(id).unwrap().with_timeout(WAIT_TIMEOUT)
}

/// If this process was started as a node, runs the node and then exits.
fn run_if_asked() {
    let Ok(flags) = std::env::var("SERVICE") else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let has_left_whole = runtime.block_on(run(&flags.split(' ').collect::<Vec<_>>()));
    std::process::exit(i32::from(!has_left_whole));
}

async fn run(flags: &[&str]) -> bool {
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
    let node = process_hub_tcp::Node::builder(value("--name").unwrap()).listen(value("--listen").unwrap());
    let node = node.join(value("--join")).start().await.unwrap();
    let timeout = Duration::from_secs(value("--leave-timeout").unwrap().parse().unwrap());
    let leave = leave_on_signal(&node).timeout(timeout);

    let migration = value("--migration").unwrap().parse().unwrap();
    let hub = node.hub(HubConfig { migration, ..HubConfig::new("demo".parse().unwrap()) });
    hub.child::<Colleague>().start().await.unwrap();

    let listener = TcpListener::bind(value("--admin").unwrap()).await.unwrap();
    let admin = listener.local_addr().unwrap();
    let _server = Admin::new(node.clone()).serve(listener).unwrap();
    eprintln!("the node runs listen={} admin=http://{admin}", node.listens_at());

    leave.await.is_ok()
}

/// Three nodes with the workers and their clerks.
fn start_cluster(flags: &[&str]) -> Vec<Node> {
    let mut nodes = vec![Node::start_by(service::command(1), "n1", flags)];
    for name in ["n2", "n3"] {
        nodes.push(Node::start_by(service::command(1), name, &[flags, &["--join", &nodes[0].listen]].concat()));
    }
    await_ready(&nodes);

    let ids = (0..WORKERS).flat_map(|number| [format!("w{number}"), format!("c{number}")]);
    let children: Vec<Value> = ids.map(|id| json!({"id": id, "kind": "colleague"})).collect();
    let (status, result) = nodes[0].post(CHILDREN, &json!({ "children": children }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    nodes
}

fn await_ready(nodes: &[Node]) {
    for node in nodes {
        until("the node is ready", || when(node.get("/v1/ready").0 == 200, &node.name));
    }
}

/// Gives each worker a shift. Returns the number of workers on the first node, once they have begun their long jobs.
fn begin_shifts(nodes: &[Node], seconds: u64) -> usize {
    let places = agreed(&nodes.iter().collect::<Vec<_>>(), ALL_CHILDREN);
    let local = places
        .iter()
        .filter(|(id, (at, _))| id.starts_with('w') && *at == nodes[0].name)
        .count();
    let is_long_job = |line: &&String| line.contains("a job begins") && line.ends_with(&format!("seconds={seconds}"));
    let long_jobs = || nodes[0].log().iter().filter(is_long_job).count();

    let before = long_jobs();
    for number in 0..WORKERS {
        let (status, answer) = call(&nodes[1], &format!("w{number}"), &json!({ "shift": seconds }));
        assert_eq!(status, 200, "{answer}");
    }

    until("the long jobs have begun", || when(long_jobs() >= before + local, long_jobs()));
    local
}

/// Waits until each worker and clerk has counted exactly this many jobs.
fn await_jobs(node: &Node, jobs: u64) {
    for number in 0..WORKERS {
        until("all jobs are done", || {
            let [worker, clerk] = ["w", "c"].map(|role| call(node, &format!("{role}{number}"), &json!("count")).1);
            let counts = [&worker["jobs"], &worker["receipts"], &clerk["reports"]].map(Value::as_u64);
            when(counts == [Some(jobs); 3], (number, counts))
        });
    }
}

#[test]
#[ignore = "long"]
fn two_rolls_lose_no_work_of_busy_children() {
    run_if_asked();
    let flags = ["--migration", "cold:handover"];
    let mut nodes = start_cluster(&flags);

    for step in 1..=6 {
        begin_shifts(&nodes, 12);
        let leaver = nodes.remove(0);
        let seed = nodes[0].listen.clone();
        let join = ["--join", &seed];
        nodes.push(leaver.restart_by(service::command(1), &[&flags[..], &join].concat()));

        await_ready(&nodes);
        await_jobs(&nodes[0], step * (1 + SHORT_JOBS));
    }

    for node in &nodes {
        assert!(!client(node, &["doctor"]).1.contains("has left with a loss"));
    }
}

#[test]
#[ignore = "long"]
fn a_short_timeout_gives_the_exact_loss() {
    run_if_asked();
    let mut nodes = start_cluster(&["--migration", "hot:handover", "--leave-timeout", "10"]);

    let workers = begin_shifts(&nodes, 600) as u64;
    assert!(workers > 0);
    let leaver = nodes.remove(0);
    leaver.signal(Signal::TERM);

    let (status, log) = leaver.ended();
    let casts = workers * SHORT_JOBS;
    let loss =
        format!("left with a loss: children={workers} states={workers} casts={casts} callbacks={workers} tasks=0");
    assert_eq!(status.code(), Some(1), "{log:#?}");
    assert!(log.iter().any(|line| line.contains("ERROR") && line.contains(&loss)), "{loss}: {log:#?}");

    until("doctor reports the loss", || {
        let (_, report) = client(&nodes[0], &["doctor"]);
        when(report.contains(&format!("n1 has {loss}")), report)
    });
}
