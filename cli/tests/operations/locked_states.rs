//! Tests that children with handover keep their state while their hub is locked for lack of a quorum, unless another
//! node takes them over.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use serde_json::json;

use crate::support::cluster::{add, agreed, call, meet, settled, start_counters};
use crate::support::http::text;
use crate::support::links::{Doors, Links};
use crate::support::process::Node;
use crate::support::{until, when};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const COUNT: usize = 12;

fn is_locked(node: &Node) -> bool {
    node.get("/v1/hubs").1[0]["locked"] == json!(true)
}

fn value(node: &Node, id: &str) -> i64 {
    let answer = until(&format!("{id} answers"), || {
        let answer = call(node, id, &json!({"get": null}));
        when(answer.0 == 200, answer)
    });
    answer.1["value"].as_i64().unwrap()
}

fn metric(node: &Node, name: &str) -> usize {
    let all = text(&format!("{}/metrics", node.admin));
    all.lines()
        .find(|line| line.starts_with(name))
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn states_outlast_an_outage_but_not_a_takeover() {
    let mut doors = Doors::new(&NAMES);
    let args = ["--partition", "majority:3", "--migration", "hot"];
    let args = [&args[..], &["--set", "stop_timeout=2s", "--set", "first_start=true"]].concat();
    let nodes = [0, 1, 2].map(|at| doors.start(at, &args));
    let all = nodes.each_ref();
    let [n1, n2, n3] = nodes.each_ref();
    meet(&all);
    until("all serve", || when(!all.into_iter().any(is_locked), ()));
    start_counters(n1, "c", COUNT);
    let places = agreed(&all, COUNT);
    for id in places.keys() {
        assert_eq!(add(n1, id, 7), 7);
    }

    let random = &mut ChaCha8Rng::seed_from_u64(1);
    doors.cut(&NAMES[..1], &NAMES[1..], random);
    doors.cut(&NAMES[1..2], &NAMES[2..], random);
    until("all are locked", || when(all.into_iter().all(is_locked), ()));
    doors.heal();
    for id in places.keys() {
        assert_eq!(value(n1, id), 7, "{id}");
    }
    for node in all {
        assert!(metric(node, "process_hub_locks_total") > 0 && metric(node, "process_hub_lost_states_total") == 0);
    }

    let places = settled(&all, COUNT);
    let taken: Vec<&String> = places.keys().filter(|id| places[*id].0 == "n3").collect();
    doors.cut(&NAMES[..2], &NAMES[2..], random);
    until("n3 is locked", || when(is_locked(n3), ()));
    for id in &taken {
        assert_eq!((value(n2, id), add(n2, id, 1)), (0, 1));
    }
    doors.heal();
    until("n3 warns of the lost states", || {
        let log = n3.log();
        when(log.iter().any(|line| line.contains("children have lost their states")), log)
    });
    agreed(&all, COUNT);
    for id in places.keys() {
        assert_eq!(value(n3, id), if taken.contains(&id) { 1 } else { 7 }, "{id}");
    }
    assert_eq!(metric(n3, "process_hub_lost_states_total"), taken.len());
}
