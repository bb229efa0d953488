//! Tests changing settings node by node: no child is lost, and nodes report incompatible settings.

use std::sync::Arc;

use process_hub_typed::core::strategy::{Candidate, Distribute};
use process_hub_typed::{ChildSpec, Distributor, HubConfig, NodeHandle, NodeId};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::{add, agreed, cluster, meet, settled, start_counters};
use crate::support::process::{Node, client, eventually_prints};
use crate::support::{until, when};

/// Stops `node` gracefully, then restarts it at the same address with `args`, joining `others`.
fn restart(node: Node, others: &[&Node], args: &[&str]) -> Node {
    let name = node.name.clone();
    let listen = node.listen.clone();
    node.signal(Signal::TERM);
    let (status, log) = node.ended();
    assert!(status.success(), "{log:#?}");

    let joins = others.iter().flat_map(|other| ["--join", other.listen.as_str()]);
    let own: Vec<&str> = ["--listen", &listen].into_iter().chain(joins).collect();
    Node::start(&name, &[&own, args].concat())
}

fn children(node: &Node) -> Value {
    node.get("/v1/hubs").1[0]["children"].clone()
}

/// Waits for an error in a node's log with all of these words.
fn logs_error(node: &Node, words: &[&str]) {
    node.logs(&[&["ERROR"], words].concat());
}

#[test]
fn restart_limit_rollout_keeps_all_children() {
    let [mut n1, mut n2, mut n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 50);
    agreed(&[&n1, &n2, &n3], 50);

    let changed = ["--set", "max_restarts=50"];
    n1 = restart(n1, &[&n2, &n3], &changed);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 50);
    n2 = restart(n2, &[&n1, &n3], &changed);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 50);
    n3 = restart(n3, &[&n1, &n2], &changed);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 50);

    for node in [&n1, &n2, &n3] {
        let errors: Vec<_> = node.log().into_iter().filter(|line| line.contains("ERROR")).collect();
        assert_eq!(errors, Vec::<String>::new(), "{}", node.name);
    }
}

#[test]
fn settings_show_pending_and_apply_everywhere() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 20);
    let n1 = restart(n1, &[&n2, &n3], &["--migration", "hot"]);
    n1.ready();
    let before = settled(&[&n1, &n2, &n3], 20);
    until("n2 knows the wish", || {
        let (_, settings) = n2.get("/v1/hubs/demo/settings");
        when(settings["waiting"] == json!({"n1": {"migration": "hot:handover"}}), settings)
    });
    eventually_prints(&n1, &["settings"], "hot:handover by n1");
    eventually_prints(&n1, &["settings"], "this node's wish waits, because other settings are wished by n2, n3");

    for (change, status, words) in [
        ("partition", 2, "write it as migration=hot"),
        ("max_restarts=5", 1, "restart the nodes with it"),
        ("partition=majority", 2, "add the number of nodes"),
        ("partition=majority:7", 1, "start more nodes first"),
        ("partition=majority:3", 0, "changed on all nodes"),
    ] {
        let printed = client(&n2, &["settings", "--set", change]);
        assert!(printed.0 == status && printed.1.contains(words), "{printed:?}");
    }
    for node in [&n1, &n2, &n3] {
        let (_, settings) = node.get("/v1/hubs/demo/settings");
        assert_eq!(settings["effective"]["partition"], "majority:initial_cluster_size=3");
    }
    assert_eq!(agreed(&[&n1, &n2, &n3], 20), before);

    let order = |value| n2.post("/v1/hubs/demo/settings", &json!({"name": "partition", "value": value}));
    let (status, refusal) = order("majority");
    assert!(status == 400 && refusal.to_string().contains("add the number of nodes"), "{status} {refusal}");
    until("the static quorum is in effect", || {
        let (_, settings) = order("static:2");
        when(settings["effective"]["partition"] == "static:2:startup-confirm", settings)
    });
}

/// A custom distribution, which the program therefore cannot adopt.
struct First;

impl Distribute for First {
    fn name(&self) -> &str {
        "first"
    }

    fn owners(&self, _: &ChildSpec, members: &[Candidate], _: usize) -> Vec<NodeId> {
        members.iter().take(1).map(|member| member.node.clone()).collect()
    }
}

impl Distributor for First {}

/// Starts a node of a user's program, whose hub has the distribution [`First`].
async fn custom_node(name: &str, join: Option<&str>) -> NodeHandle {
    let node = process_hub_tcp::Node::builder(name).listen("127.0.0.1:0").join(join);
    let node = node.start().await.unwrap();
    let hub = node.hub(HubConfig::new("demo".parse().unwrap())).distribution(Arc::new(First));
    hub.start().await.unwrap().ready().await.unwrap();
    node
}

/// Such a node is never ready. That halts a roll that would otherwise lose all children.
#[test]
fn a_node_that_cannot_adopt_the_settings_reports_them() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let n1 = runtime.block_on(custom_node("n1", None));
    let join = n1.listens_at().to_string();
    let _n2 = runtime.block_on(custom_node("n2", Some(&join)));

    let n3 = Node::start("n3", &["--join", &join]);
    logs_error(&n3, &["distribution is", "first", "n1"]);
    until("n3 says why it is not ready", || {
        let answer = n3.get("/v1/ready");
        when(answer.1["error"]["code"] == "config_mismatch", answer)
    });
    assert_eq!(client(&n3, &["ready"]).0, 1);
    eventually_prints(&n3, &["members"], "n1 does not share hub demo with this node: distribution is");
    eventually_prints(&n3, &["hubs"], "n1 has other settings and does not share it: distribution is");

    let differences = n3.get("/v1/hubs").1[0]["other_settings"]["n1"].clone();
    assert_eq!(differences[0]["setting"], "distribution");
    assert_eq!(n3.get("/v1/members").1[0]["other_settings"], json!({ "demo": differences }));
}

#[test]
fn the_last_host_leaves_once_another_node_can_take_its_children() {
    let mut n1 = Node::start("n1", &["--leave-timeout", "600"]);
    start_counters(&n1, "c", 50);
    let n2 = Node::start("n2", &["--join", &n1.listen, "--weight", "0"]);
    meet(&[&n1, &n2]);

    n1.signal(Signal::TERM);
    n1.logs(&["WARN", "not leaving yet", "n2 has weight 0", "a second signal", "children=50"]);
    assert!(n1.runs());
    assert_eq!((children(&n1), add(&n1, "c7", 2)), (json!(50), 2));
    let (status, printed) = client(&n1, &["leave-hub", "n1"]);
    assert!(status == 1 && printed.contains("50 children") && printed.contains("--force"), "{printed}");

    let n3 = Node::start("n3", &["--join", &n1.listen]);
    let (status, log) = n1.ended();
    assert!(status.success(), "{log:#?}");
    agreed(&[&n2, &n3], 50);
}

/// With handover, any node that stays would keep the states of children that it does not take.
const WITHOUT_STATES: &str = "cold:handover=false";

#[test]
fn forced_leave_reports_lost_children() {
    let n1 = Node::start("n1", &["--migration", WITHOUT_STATES]);
    start_counters(&n1, "c", 20);

    let n2 = Node::start("n2", &["--join", &n1.listen, "--weight", "0", "--migration", WITHOUT_STATES]);
    meet(&[&n1, &n2]);
    n1.signal(Signal::TERM);
    logs_error(&n1, &["not leaving", "20 children", "n2 has weight 0"]);
    n1.signal_again();

    let (status, log) = n1.ended();
    assert_eq!(status.code(), Some(1), "{log:#?}");
    assert!(
        log.iter()
            .any(|line| line.contains("children have ended with this node for good")),
        "{log:#?}"
    );

    // n2 is now the last node of the cluster, and the last node never refuses to leave.
    n2.signal(Signal::TERM);
    assert!(n2.ended().0.success());
}

#[test]
fn saved_children_return_with_their_node() {
    let dir = tempfile::tempdir().unwrap();
    let disk = ["--data-dir", dir.path().to_str().unwrap(), "--migration", WITHOUT_STATES];
    let n1 = Node::start("n1", &disk);
    start_counters(&n1, "c", 20);

    let n2 = Node::start("n2", &["--join", &n1.listen, "--weight", "0", "--migration", WITHOUT_STATES]);
    meet(&[&n1, &n2]);
    n1.signal(Signal::TERM);
    logs_error(&n1, &["not leaving", "20 children", "n2 has weight 0"]);
    n1.signal_again();

    let (status, log) = n1.ended();
    assert!(status.success(), "{log:#?}");
    assert!(
        log.iter()
            .any(|line| line.contains("WARN") && line.contains("they come back with it")),
        "{log:#?}"
    );

    drop(n2);
    let n1 = Node::start("n1", &disk);
    until("they are back", || when(children(&n1) == 20, children(&n1)));
}

/// When a service manager stops all nodes, they must all exit, even a node that at first refused to leave.
#[test]
fn a_node_that_refuses_to_leave_goes_last() {
    let n1 = Node::start("n1", &[]);
    start_counters(&n1, "c", 5);

    let n2 = Node::start("n2", &["--join", &n1.listen, "--weight", "0"]);
    meet(&[&n1, &n2]);
    n1.signal(Signal::TERM);
    n1.logs(&["not leaving"]);
    n2.signal(Signal::TERM);
    assert!(n2.ended().0.success());

    let (status, log) = n1.ended();
    assert!(status.success(), "{log:#?}");
}
