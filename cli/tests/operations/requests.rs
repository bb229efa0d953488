//! Tests call and stop requests that are affected by a broken link, a stalled node or a leaving node.

use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::{
    CHILDREN, LONG_SUSPICION, TIMEOUT_MS, add, agreed, call, cluster, cluster_with, meet, start_counters, with_state,
};
use crate::support::http::{Answer, ask};
use crate::support::network::Network;
use crate::support::process::Node;
use crate::support::{until, when};

/// Flags that keep anti-entropy from rescuing a stuck call before it times out.
const RARE_SYNC: [&str; 2] = ["--sync", "pubsub:sync_interval=10m"];

/// Starts counters, and returns those that run on `host`.
fn counters_on(nodes: &[&Node], host: &str) -> Vec<String> {
    start_counters(nodes[0], "c", 16);
    let there: Vec<String> = agreed(nodes, 16)
        .into_iter()
        .filter(|(_, (at, _))| at == host)
        .map(|(id, _)| id)
        .collect();
    assert!(!there.is_empty());

    there
}

/// Adds 1 to each counter through `node`, all at once, and runs `meanwhile` when the calls are under way.
fn add_to_all(node: &Node, ids: &[String], meanwhile: impl FnOnce()) -> Vec<Answer> {
    let urls = ids
        .iter()
        .map(|id| format!("{}{CHILDREN}/{id}/call?timeout_ms={TIMEOUT_MS}", node.admin));
    let callers: Vec<_> = urls
        .map(|url| thread::spawn(move || ask("POST", &url, &json!({"add": 1}))))
        .collect();

    thread::sleep(Duration::from_millis(200));
    meanwhile();
    callers.into_iter().map(|caller| caller.join().unwrap()).collect()
}

#[test]
fn calls_outlast_a_broken_link() {
    let network = Network::default();
    let mut join = Vec::new();
    let [n1, n2] = ["n1", "n2"].map(|name| {
        let door = network.bind_proxy(name).unwrap();
        let join_first = join.iter().flat_map(|addr: &String| ["--join", addr]);
        let args = ["--advertise", &door.addr]
            .into_iter()
            .chain(LONG_SUSPICION)
            .chain(RARE_SYNC)
            .chain(join_first);
        let node = Node::start(name, &args.collect::<Vec<_>>());

        join.push(door.addr.clone());
        network.open(door, &node.listen);
        node
    });
    meet(&[&n1, &n2]);
    let ids = counters_on(&[&n1, &n2], "n2");
    let counts = |answers: Vec<Answer>, count: i64| {
        assert!(answers.iter().all(|answer| *answer == (200, json!({"value": count}))), "{answers:?}");
    };

    // The calls are sent while there is no link.
    network.cut(&["n1"], &["n2"]);
    counts(add_to_all(&n1, &ids, || network.heal()), 1);

    // This time the calls reach the socket of n2, which runs the counters, and the link breaks before n2 can reply.
    n2.signal(Signal::STOP);
    let break_link = || {
        network.cut(&["n1"], &["n2"]);
        network.heal();
        n2.signal(Signal::CONT);
    };
    counts(add_to_all(&n1, &ids, break_link), 2);
}

#[test]
fn calls_through_a_node_that_has_stalled_do_not_time_out() {
    let [n1, n2] = cluster_with(["n1", "n2"], &RARE_SYNC);
    let ids = counters_on(&[&n1, &n2], "n2");
    n1.signal(Signal::STOP);
    until("n2 gives n1 up", || when(with_state(&n2, "down") == ["n1"], ()));

    for (id, (status, body)) in ids.iter().zip(add_to_all(&n1, &ids, || n1.signal(Signal::CONT))) {
        // Also accept `gone`: a call fails at once with that error if n1, after its stall, has in turn declared n2
        // down.
        assert!(status == 200 || body["error"]["code"] == "gone", "{status} {body}");
        assert!((i64::from(status == 200)..=1).contains(&add(&n2, id, 0)));
    }
}

#[test]
fn a_call_at_the_end_of_a_leave_is_sent_elsewhere() {
    let [n1, n2] = cluster(["n1", "n2"]);
    let url = format!("{}{CHILDREN}/{}/call", n1.admin, counters_on(&[&n1, &n2], "n2")[0]);
    let call_until_it_ends = |url: String| {
        let answers = std::iter::repeat_with(|| ask("POST", &url, &json!({"get": null})));
        answers
            .take_while(|(status, _)| *status != 0)
            .filter(|(status, _)| *status == 404)
            .collect::<Vec<_>>()
    };

    let callers = [(); 4]
        .map(|()| url.clone())
        .map(|url| thread::spawn(move || call_until_it_ends(url)));
    n1.signal(Signal::TERM);
    assert!(n1.ended().0.success());
    assert_eq!(callers.map(|caller| caller.join().unwrap()).concat(), []);
}

#[test]
fn a_stop_reports_a_lost_member_that_had_no_copy() {
    let [n1, n2] = cluster(["n1", "n2"]);
    let ids = counters_on(&[&n1, &n2], "n1");
    n2.signal(Signal::STOP);
    let (status, result) = n1.delete(&format!("{CHILDREN}/{}?timeout_ms={TIMEOUT_MS}", ids[0]), &json!(null));
    let error = &result["errors"][0];
    assert_eq!((status, &error["node"], &error["reason"]), (200, &json!("n2"), &json!("node_down")), "{result}");
}

#[test]
fn a_failed_call_reports_whether_it_may_have_been_handled() {
    let [n1, n2] = cluster_with(["n1", "n2"], &LONG_SUSPICION);
    let id = counters_on(&[&n1, &n2], "n2").remove(0);
    let verdict = |(status, body): Answer| (status, body["error"]["may_have_been_handled"].as_bool());
    assert_eq!(verdict(call(&n1, "missing", &json!({"add": 1}))), (404, Some(false)));
    assert_eq!(verdict(call(&n1, &id, &json!("nonsense"))), (400, Some(false)));
    assert_eq!(verdict(n1.get(&format!("{CHILDREN}/missing"))), (404, None));

    n2.signal(Signal::STOP);
    assert_eq!(
        verdict(n1.post(&format!("{CHILDREN}/{id}/call?timeout_ms=100"), &json!({"add": 1}))),
        (504, Some(true))
    );
}
