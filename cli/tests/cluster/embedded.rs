//! Tests the admin API when it is embedded in a user's program that defines a custom kind of child.

use std::fs;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use process_hub_admin::{Admin, AdminError};
use process_hub_core::config::HubConfig;
use process_hub_core::spec::ChildSpec;
use process_hub_durable::store::Sqlite;
use process_hub_durable::{Activity, ActivityError, Attempt, Durable, DurableBuilder, DurableHub, Results, Turn};
use process_hub_tcp::Node;
use process_hub_typed::{Child, ChildError, Context, NodeHandle, Restart, SpecExt};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::support::http::{bearer, raw, refused, text};
use crate::support::process::run;
use crate::support::{until, when};

#[derive(Serialize, Deserialize)]
struct Cart {
    limit: Option<f64>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Message {
    Put { item: Value },
}

impl Child for Cart {
    const KIND: &'static str = "cart";
    const RESTART: Restart = Restart::Transient;
    type Args = Self;
    type Message = Message;
    type Reply = Value;

    async fn start(args: Self, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(args)
    }

    async fn handle(&mut self, Message::Put { item }: Message, _: &mut Context<Self>) -> Value {
        json!([item, self.limit.map(|limit| limit.to_string())])
    }
}

/// Starts a node with the hub `shop`. Returns the node, a listener for its admin API, and the listener's URL.
async fn shop() -> (NodeHandle, TcpListener, String) {
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let hub = node
        .hub(HubConfig::new("shop".parse().unwrap()))
        .child::<Cart>()
        .start()
        .await
        .unwrap();

    let spec = ChildSpec::of::<Cart>("endless", Cart { limit: Some(f64::INFINITY) }).unwrap();
    hub.start_child(spec).await.unwrap().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (node, listener, url)
}

#[track_caller]
fn assert_prints(command: &str, more: &[&str], words: &str) -> String {
    let output = run(&[&command.split(' ').collect::<Vec<_>>(), more].concat());
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && printed.contains(words), "{command}: {output:?}");
    printed
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_work_against_a_users_listener() {
    let (node, listener, url) = shop().await;
    let server = Admin::new(node.clone())
        .metrics(|| "carts 1\n".to_owned())
        .serve(listener)
        .unwrap();
    let at = ["--admin", &url];
    for (command, words) in [
        ("ready --wait", "ready"),
        ("members", "n1"),
        (r#"start c --kind cart --args {"limit":2.5}"#, "1 started"),
        (r#"call c {"type":"put","item":{"a":[1]}}"#, r#"[{"a":[1]},"2.5"]"#),
        ("get c", r#"{"limit":2.5}"#),
        ("ls", "2 of 2"),
        ("get c", "restart   transient"),
        ("start d --kind cart --args {} --restart permanent", "1 started"),
        ("get d", "restart   permanent"),
        ("stop d", "d stopped"),
        ("explain c", "n1"),
        ("plan join n2", "n2"),
        ("set-labels ssd --node n1", "n1"),
        ("hubs", "shop"),
        ("events --limit 1", "view"),
    ] {
        assert_prints(command, &at, words);
    }
    assert_eq!(text(&format!("{url}/metrics")), "carts 1\n");

    // The arguments of the child `endless` contain infinity, which JSON cannot represent. Check that export and import
    // still preserve them.
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, assert_prints("export", &at, r#""args":{"limit":2.5}"#).replace("endless", "copy")).unwrap();
    assert_prints("import", &[file.path().to_str().unwrap(), "--admin", &url], "1 imported, 1 existed");
    assert_prints(r#"call copy {"type":"put","item":1}"#, &at, r#"[1,"inf"]"#);

    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let mut stream = agent
        .get(format!("{url}/v1/hubs/shop/events"))
        .header("authorization", bearer())
        .call()
        .unwrap();
    server.stop().await;
    assert!(stream.body_mut().read_to_string().unwrap().starts_with("data: "), "the stream ends with the server");
    assert!(node.is_alive());
}

#[tokio::test(flavor = "multi_thread")]
async fn token_guards_only_the_admin_routes() {
    let (node, listener, url) = shop().await;
    let admin = || Admin::new(node.clone());
    assert!(matches!(admin().router::<()>(), Err(AdminError::TokenNeeded)));
    assert!(matches!(admin().token("short").router::<()>(), Err(AdminError::TokenNeeded)));
    assert!(matches!(admin().token("\n").router::<()>(), Err(AdminError::BadToken)));

    let token = bearer().trim_start_matches("Bearer ");
    let guarded = admin().token(token);
    assert!(!format!("{guarded:?}").contains(token));
    let probes = guarded.probes();
    let app = Router::new().route("/metrics", get(async || "1")).fallback(async || "2");
    let app = app
        .merge(guarded.router().unwrap())
        .nest("/open", admin().without_token().router().unwrap());
    tokio::spawn(axum::serve(listener, app).into_future());

    let ask = |path: &str| raw("GET", &format!("{url}{path}"), &[], None);
    assert_eq!((ask("/metrics"), ask("/elsewhere")), ((200, json!(1)), (200, json!(2))));
    refused(&ask("/v1/hubs"), 401, "unauthorized");
    refused(&ask("/v1/hubs/shop/events"), 401, "unauthorized");
    assert_eq!((ask("/"), ask("/v1/page/").0, ask("/open/v1/page").0), ((200, json!(2)), 200, 200));
    assert_eq!(ask("/open/v1/hubs").1[0]["name"], "shop");

    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, token).unwrap();
    let at = ["--admin", &url, "--token-file", file.path().to_str().unwrap()];
    assert_prints("ready --wait", &at, "ready");
    assert_prints("events --limit 1", &at, "view");
    assert!(probes.leave());
    refused(&ask("/v1/ready"), 503, "leaving");
}

/// A durable kind with a large state, and an activity that always fails.
#[derive(Default, Serialize, Deserialize)]
struct Invoice(String);

/// The message whose handler never ends.
const HANG: usize = usize::MAX;

impl Activity for Invoice {
    const NAME: &'static str = "charge";
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        Err(ActivityError::unavailable("the bank is closed"))
    }
}

impl Durable for Invoice {
    const KIND: &'static str = "invoice";
    type Message = usize;
    type Query = ();
    type Reply = ();

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Self, _| 0);
    }

    async fn handle(&mut self, bytes: usize, ctx: &mut Turn<Self>) {
        if bytes == HANG {
            std::future::pending().await
        }
        self.0 = "x".repeat(bytes);
        ctx.run(Self::default()).unwrap();
    }

    fn query(&self, (): ()) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_a_failing_activity_a_nearly_full_child_and_abandoned_calls() {
    let dir = tempfile::tempdir().unwrap();
    let (node, listener, url) = shop().await;
    let hub = node
        .hub(HubConfig::new("bills".parse().unwrap()))
        .state_store(Sqlite::open(dir.path().join("db")));
    let hub = hub.durable::<Invoice>().start().await.unwrap();
    Admin::new(node).serve(listener).unwrap();

    let at = ["--admin", &url, "--hub", "bills"];
    for call in ["large 600000", "small 0"] {
        assert_prints(&format!("durable call invoice {call} --timeout 120000"), &at, "");
    }

    let stuck = hub.durable_ref::<Invoice>("stuck").unwrap();
    let give_up = || tokio::time::timeout(Duration::from_secs(2), async { stuck.call(HANG).await });
    let _ = tokio::join!(give_up(), give_up(), give_up());

    until("doctor names all three", || {
        let printed = String::from_utf8(run(&["doctor", "--admin", &url]).stdout).unwrap();
        let parts = [
            "warning activities_failing",
            "the bank is closed",
            "invoice `large` is more than half full",
            "error calls_failing",
        ];
        when(parts.iter().all(|part| printed.contains(part)), printed)
    });
    assert_prints("durable show invoice small", &at, "activity  charge");
}
