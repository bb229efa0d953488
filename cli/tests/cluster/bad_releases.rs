//! Rolls bad releases of a user's program out, with the readiness probe as the only signal, and takes them back.
//!
//! The program is this test binary, started again to run one test, which calls [`run_if_asked`] first.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use process_hub_admin::Admin;
use process_hub_tcp::leave_on_signal;
use process_hub_typed::ServeCause;
use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::cluster::{CHILDREN, call};
use crate::support::http::refused;
use crate::support::process::{Node, assert_prints, client};
use crate::support::{service, until, when};

const SOUND: u8 = 1;
const OTHER_TYPE: u8 = 2;
const CANNOT_SERVE: u8 = 3;
const LACKS_KIND: u8 = 4;
const CANNOT_START: u8 = 5;
/// No instance can take a state over.
const POISONED: u8 = 6;

struct Release(u8);

#[derive(Serialize, Deserialize)]
struct Tally {
    count: u64,
}

#[derive(Serialize, Deserialize)]
struct OtherTally {
    total: u64,
}

impl Child for Tally {
    const KIND: &'static str = "tally";
    type Args = ();
    type Message = u64;
    type Reply = u64;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        match ctx.resource::<Release>()?.0 {
            CANNOT_START => Err(ChildError::new("wrong password")),
            _ => Ok(Self { count: 0 }),
        }
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        assert_ne!(ctx.resource::<Release>().unwrap().0, CANNOT_SERVE, "no connection");
    }

    async fn handle(&mut self, amount: u64, _: &mut Context<Self>) -> u64 {
        self.count += amount;
        self.count
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        match ctx.resource::<Release>()?.0 {
            OTHER_TYPE => State::of(&OtherTally { total: self.count }).map(Some),
            _ => State::of(self).map(Some),
        }
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        match ctx.resource::<Release>()?.0 {
            OTHER_TYPE => state.read().map(|OtherTally { total }| self.count = total),
            POISONED => Err(ChildError::new("a bad state")),
            _ => state.read().map(|state| *self = state),
        }
    }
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

    let release = value("--release").unwrap().parse().unwrap();
    let migration = value("--migration").unwrap().parse().unwrap();
    let hub = node.hub(HubConfig { migration, ..HubConfig::new("demo".parse().unwrap()) });
    let hub = if release == LACKS_KIND { hub } else { hub.child::<Tally>() };
    hub.resource(Release(release)).start().await.unwrap();

    let listener = TcpListener::bind(value("--admin").unwrap()).await.unwrap();
    let admin = listener.local_addr().unwrap();
    let _server = Admin::new(node.clone()).serve(listener).unwrap();
    eprintln!("the node runs listen={} admin=http://{admin}", node.listens_at());

    leave.await.is_ok()
}

/// Probes a new node until it is ready, or says that it will not be. Returns whether it is ready.
pub(crate) fn passes_probe(node: &Node) -> bool {
    until("the probe has a verdict", || {
        let (status, answer) = node.get("/v1/ready");
        let is_refusal = |code| answer.to_string().contains(code);
        let is_final = status == 200
            || ["undecodable_states", "cannot_start", "cannot_serve"]
                .into_iter()
                .any(is_refusal);
        when(is_final, answer).map(|_| status == 200)
    })
}

/// Asserts that a client command fails, and that its output contains `words`.
fn assert_fails(node: &Node, args: &[&str], words: &str) {
    let (status, printed) = client(node, args);
    assert!(status == 1 && printed.contains(words), "{args:?} ended with {status} and said {printed:?}");
}

/// Starts these tallies, and adds 7 to each.
fn start_tallies(node: &Node, numbers: Range<usize>) {
    let children: Vec<Value> = numbers
        .clone()
        .map(|n| json!({"id": format!("t{n}"), "kind": "tally"}))
        .collect();
    let (status, result) = node.post(CHILDREN, &json!({ "children": children }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    assert_counts(node, numbers, 7);
}

/// Adds `amount` to each of these tallies, which must then have 7.
fn assert_counts(node: &Node, numbers: Range<usize>, amount: u64) {
    for number in numbers {
        assert_eq!(call(node, &format!("t{number}"), &json!(amount)), (200, json!(7)), "t{number}");
    }
}

/// Ends the watch of the first node, also if the test fails.
struct Finished<'a>(&'a AtomicBool);

impl Drop for Finished<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Each restart asserts that the node has left without a loss.
fn roll_out_and_back(migration: &str, bad: u8) {
    let first = Node::start_by(service::command(SOUND), "n1", &["--migration", migration]);
    let flags = ["--migration", migration, "--join", &first.listen];
    let [second, third] = ["n2", "n3"].map(|name| Node::start_by(service::command(SOUND), name, &flags));
    assert!([&first, &second, &third].into_iter().all(passes_probe));
    start_tallies(&first, 0..30);

    let is_finished = AtomicBool::new(false);
    thread::scope(|scope| {
        let _finished = Finished(&is_finished);
        scope.spawn(|| {
            while !is_finished.load(Ordering::Relaxed) {
                let (status, answer) = first.get("/v1/ready");
                assert_eq!(status, 200, "the old node is not ready: {answer}");
                thread::sleep(Duration::from_millis(100));
            }
        });

        // A node without the kind is ready, so the rollout goes on. Otherwise an old node restarts by chance.
        let third = third.restart_by(service::command(bad), &flags);
        let goes_on = passes_probe(&third);
        assert_eq!(goes_on, bad == LACKS_KIND, "release {bad}");
        start_tallies(&first, 30..50);

        let second = second.restart_by(service::command(if goes_on { bad } else { SOUND }), &flags);
        assert!(passes_probe(&second));
        assert_eq!(passes_probe(&third), goes_on);
        assert_counts(&first, 0..50, 0);

        let nodes = [third, second].map(|node| {
            let node = node.restart_by(service::command(SOUND), &flags);
            assert!(passes_probe(&node));
            node
        });
        assert_counts(&nodes[0], 0..50, 0);
    });
}

#[test]
fn a_node_whose_starts_fail_names_the_error_to_operators() {
    run_if_asked();
    let old = Node::start_by(service::command(SOUND), "n1", &["--migration", "cold:handover"]);
    assert!(passes_probe(&old));
    start_tallies(&old, 0..30);

    let flags = ["--migration", "cold:handover", "--join", &old.listen];
    let new = Node::start_by(service::command(CANNOT_START), "n2", &flags);
    assert!(!passes_probe(&new));

    let (status, answer) = new.get("/v1/ready");
    assert!(answer.to_string().contains("wrong password"), "{answer}");
    refused(&(status, answer), 503, "cannot_start");
    assert_fails(&new, &["ready", "--wait", "--timeout", "100ms"], "wrong password");

    let (_, findings) = old.get("/v1/findings");
    assert!(findings.to_string().contains("cannot_start"), "{findings}");
    assert_counts(&old, 0..30, 0);
}

#[test]
fn an_operator_drops_one_waiting_state() {
    run_if_asked();
    let old = Node::start_by(service::command(POISONED), "n1", &["--migration", "cold:handover"]);
    let flags = ["--migration", "cold:handover", "--join", &old.listen];
    let new = Node::start_by(service::command(POISONED), "n2", &flags);
    assert!(passes_probe(&old) && passes_probe(&new));

    assert_prints(&new, &["cordon", "n2"], "");
    start_tallies(&old, 0..2);
    assert_prints(&new, &["uncordon", "n2"], "");
    refused(&old.post(&format!("{CHILDREN}/t0/drop-state"), &json!({})), 409, "no_waiting_state");

    let (status, answer) = old.post(&format!("{CHILDREN}/t0/migrate"), &json!({"to": "n2", "timeout_ms": 1_000}));
    assert_ne!(status, 200, "{answer}");
    until("a finding names the command", || {
        let (_, findings) = new.get("/v1/findings");
        when(findings.to_string().contains("process-hub drop-state t0"), findings)
    });
    until("a call names the cause", || {
        let (status, answer) = new.post(&format!("{CHILDREN}/t0/call?timeout_ms=200"), &json!(0));
        when(status == 503 && answer.to_string().contains("a bad state"), answer)
    });

    assert_fails(&new, &["drop-state", "t0"], "no state of child `t0` waits on this node");
    assert_prints(&new, &["drop-state", "--kind", "tally"], "no state of kind tally waits on n2");
    refused(&old.post("/v1/hubs/demo/drop-states", &json!({"kind": ""})), 400, "bad_kind");
    assert_prints(&old, &["drop-state", "t0"], "n1 has dropped the state of t0");
    assert_eq!(call(&new, "t0", &json!(0)), (200, json!(0)));
    assert_counts(&new, 1..2, 0);
}

#[test]
#[ignore = "long"]
fn bad_releases_lose_no_state_under_hot_swap() {
    run_if_asked();
    for bad in [OTHER_TYPE, CANNOT_SERVE, CANNOT_START, LACKS_KIND] {
        roll_out_and_back("hot:handover", bad);
    }
}

#[test]
#[ignore = "long"]
fn bad_releases_lose_no_state_under_cold_swap() {
    run_if_asked();
    for bad in [OTHER_TYPE, CANNOT_SERVE, CANNOT_START, LACKS_KIND] {
        roll_out_and_back("cold:handover", bad);
    }
}
