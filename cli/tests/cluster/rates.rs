//! Activities that call an HTTP server: their rate over several processes, and an operator's view and commands.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::extract::{Path, State};
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::routing::post;
use process_hub_admin::Admin;
use process_hub_durable::__private::simulation::without_audit;
use process_hub_durable::prelude::*;
use process_hub_durable::store::{Memory, Sqlite};
use process_hub_durable::{Activity, ActivityError, Attempt, Rate, Results, StateStore};
use process_hub_typed::{Hub, HubConfig, NodeHandle};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use ureq::Agent;

use crate::support::cluster::{TIMEOUT_MS, meet};
use crate::support::process::{Node, run};
use crate::support::{WAIT_TIMEOUT, has_time_limits, until, when};

/// A request to the server at this URL.
#[derive(Serialize, Deserialize)]
struct Post(String);

impl Activity for Post {
    const NAME: &'static str = "post";
    const BACKOFF: Duration = Duration::from_millis(1);
    const ATTEMPTS: u32 = 2;
    const RATE: Option<Rate> = Some(Rate::per_second(50));
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        let url = format!("{}/{}", self.0, attempt.key());
        let send = move || {
            let agent: Agent = Agent::config_builder().http_status_as_error(false).proxy(None).build().into();
            agent
                .post(&url)
                .send_empty()
                .map(|answer| answer.headers().get(RETRY_AFTER).cloned())
        };

        let Some(seconds) = tokio::task::spawn_blocking(send).await?? else { return Ok(()) };
        let seconds: u64 = seconds.to_str()?.parse()?;
        Err(ActivityError::unavailable("too many requests").retry_after(Duration::from_secs(seconds)))
    }
}

/// Posts to one URL again and again.
#[derive(Default, Serialize, Deserialize)]
struct Sender {}

impl Durable for Sender {
    const KIND: &'static str = "sender";
    type Message = String;
    type Query = ();
    type Reply = ();

    fn results(on: &mut Results<Self>) {
        on.activity::<Post>(|post, _| post.0);
    }

    async fn handle(&mut self, url: String, ctx: &mut Turn<Self>) {
        ctx.run(Post(url)).unwrap();
    }

    fn query(&self, (): ()) {}
}

/// The arrival and the key of each request.
type Requests = Arc<Mutex<Vec<(Instant, String)>>>;

/// Defers the first request under one key in eight by two seconds.
async fn receive(State(requests): State<Requests>, Path(key): Path<String>) -> (StatusCode, HeaderMap) {
    let mut requests = requests.lock().unwrap();
    let is_deferred = key.ends_with(['0', '1']) && requests.iter().all(|(_, earlier)| *earlier != key);
    requests.push((Instant::now(), key));

    match is_deferred {
        true => (StatusCode::TOO_MANY_REQUESTS, HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static("2"))])),
        false => (StatusCode::OK, HeaderMap::new()),
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// A node, its hub, and the URL of its admin API.
async fn start(name: &str, join: Option<&str>, store: impl StateStore) -> (NodeHandle, Hub, String) {
    let node = process_hub_tcp::Node::builder(name)
        .listen("127.0.0.1:0")
        .join(join)
        .start()
        .await
        .unwrap();
    let mut config = HubConfig::new("demo".parse().unwrap());
    config.first_start = join.is_none();

    let hub = without_audit(node.hub(config).state_store(store).durable::<Sender>())
        .start()
        .await
        .unwrap();
    let (listener, admin) = listen().await;
    Admin::new(node.clone()).serve(listener).unwrap();
    (node, hub, admin)
}

/// Runs a node with these flags of `process-hub node` until SIGTERM.
async fn serve(flags: &[&str]) {
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let store = Sqlite::open(value("--store").unwrap());
    let (node, _hub, admin) = start(value("--name").unwrap(), value("--join"), store).await;
    eprintln!("the node runs listen={} admin={admin}", node.listens_at());
    terminate.recv().await;
    node.leave(WAIT_TIMEOUT).await.unwrap();
}

/// Starts this test program again, as a node.
fn spawn(name: &str, flags: &[&str]) -> Node {
    let test = "rates::three_processes_hold_a_rate_while_one_is_replaced_and_obey_retry_after";
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("RATED_NODE=\"$*\" exec \"$0\" --exact {test} --ignored --nocapture")]);
    shell.arg(std::env::current_exe().unwrap());
    Node::start_by(shell, name, flags)
}

/// A starved machine makes fewer attempts, and in bunches. So the lower bound and the short span need `TIME_LIMITS=1`.
#[test]
#[ignore = "long"]
fn three_processes_hold_a_rate_while_one_is_replaced_and_obey_retry_after() {
    let runtime = Runtime::new().unwrap();
    if let Ok(flags) = std::env::var("RATED_NODE") {
        runtime.block_on(serve(&Vec::from_iter(flags.split(' '))));
        std::process::exit(0);
    }
    let requests = Requests::default();
    let (listener, url) = runtime.block_on(listen());
    let server = axum::Router::new().route("/{key}", post(receive)).with_state(requests.clone());
    runtime.spawn(async move { axum::serve(listener, server).await.unwrap() });
    let count = || requests.lock().unwrap().len();
    let await_requests = |more: usize| {
        let wanted = count() + more;
        until("the server gets further requests", || when(count() >= wanted, count()));
    };

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("store.db").display().to_string();
    let n1 = spawn("n1", &["--store", &file]);
    let joining = ["--store", &file, "--join", &n1.listen];
    let n2 = spawn("n2", &joining);
    let n3 = spawn("n3", &joining);
    meet(&[&n1, &n2, &n3]);
    for number in 0..150 {
        let path = format!("/v1/hubs/demo/durable/sender/s{number}/call?timeout_ms={TIMEOUT_MS}");
        assert_eq!(n1.post(&path, &json!(url)), (200, json!(null)));
    }
    let first = count();
    await_requests(400);
    n3.signal(Signal::TERM);
    let (status, log) = n3.ended();
    assert!(status.success(), "{log:#?}");
    let n4 = spawn("n4", &joining);
    meet(&[&n1, &n2, &n4]);
    await_requests(600);

    let requests = requests.lock().unwrap().split_off(first);
    let seconds = if has_time_limits() { 5 } else { 10 };
    let times = Vec::from_iter(requests.iter().map(|(at, _)| *at));
    let span = Duration::from_secs(seconds);
    let starts = times
        .iter()
        .enumerate()
        .filter(|(_, from)| times.last().is_some_and(|last| **from + span <= *last));
    let counts = Vec::from_iter(starts.map(|(index, from)| times.partition_point(|at| *at < *from + span) - index));
    let [fewest, most] = [counts.iter().min(), counts.iter().max()].map(|count| *count.unwrap() as u64);
    eprintln!("any {seconds} s have {fewest} to {most} attempts, at a limit of {}", 50 * seconds);
    assert!(
        most <= 60 * seconds && (fewest >= 40 * seconds || !has_time_limits()),
        "{fewest} to {most} in {span:?}"
    );

    let mut firsts = BTreeMap::new();
    let retries = requests.iter().filter_map(|(at, key)| Some(*at - firsts.insert(key, *at)?));
    let pauses = Vec::from_iter(retries);
    // The nodes count whole milliseconds.
    assert!(pauses.len() > 20 && pauses.iter().all(|pause| pause.as_millis() >= 1_999), "{pauses:?}");
}

/// The output of a command, with single spaces.
fn output(admin: &str, command: &str) -> String {
    let output = run(&Vec::from_iter(format!("{command} --admin {admin}").split(' ')));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_changes_the_limits() {
    let (_node, hub, admin) = start("n1", None, Memory::default()).await;
    // The first call waits for the mark of the protocol.
    hub.durable_ref::<Sender>("s")
        .unwrap()
        .with_timeout(WAIT_TIMEOUT)
        .query(())
        .await
        .unwrap();

    for (flags, expected) in [
        ("", "post 50/s - program on"),
        (" post --rate 90/m --concurrency 5", "post 90/m 5 operator on"),
        (" post --pause", "post 90/m 5 operator paused"),
        (" post --reset", "post 50/s - program paused"),
        (" post --resume --rate 7/h", "post 7/h - operator on"),
        (" post --rate 0/s", "cannot be zero"),
        (" post --rate 1.5/s", "is not a rate"),
        (" mail --pause", "has no activity `mail`"),
        (" mail", "has no activity `mail`"),
    ] {
        let text = output(&admin, &format!("durable limit{flags}"));
        assert!(text.contains(expected), "{flags}: {text}");
    }
}

/// No activity gets a third attempt, so only the share of failures shows the trouble.
#[tokio::test(flavor = "multi_thread")]
async fn top_and_doctor_show_the_failing_attempts_of_another_node() {
    let store = Memory::default();
    let (n1, hub, _) = start("n1", None, store.clone()).await;
    hub.durable_ref::<Sender>("s")
        .unwrap()
        .with_timeout(WAIT_TIMEOUT)
        .call("no address".into())
        .await
        .unwrap();

    hub.durables()
        .change_limits("post", |limits| limits.rate = Some(Rate::per_second(5)))
        .await
        .unwrap();

    // This node has no store, so it runs none of the work.
    let n2 = process_hub_tcp::Node::builder("n2")
        .listen("127.0.0.1:0")
        .join([n1.listens_at().as_str()]);
    let n2 = n2.start().await.unwrap();
    let (listener, admin) = listen().await;
    let _hub = n2.hub(HubConfig::new("demo".parse().unwrap())).start().await.unwrap();
    Admin::new(n2.clone()).serve(listener).unwrap();

    let shows = |command: &str, parts: &[&str]| {
        until(&format!("{command} shows {parts:?}"), || {
            let text = output(&admin, command);
            when(parts.iter().all(|part| text.contains(part)), text)
        })
    };

    shows(
        "top",
        &["sender attempts:post ", "sender turns ", "a recent failure in the attempts:post of sender: "],
    );

    let findings = shows("doctor", &["warning attempts_failing (hub demo; n1)", "recent attempts of post"]);
    assert!(!findings.contains("activities_failing"), "{findings}");

    hub.durables()
        .change_limits("post", |limits| limits.is_paused = true)
        .await
        .unwrap();
    shows("top sender", &[", paused", "failed attempts:post/s"]);
    shows("doctor", &["warning activity_paused"]);
}
