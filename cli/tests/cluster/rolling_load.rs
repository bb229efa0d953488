//! Tests rolling restarts under continuous calls. Callers use only nodes that report ready at `/v1/ready`. No child may
//! be lost, no call may fail, and every addition must count once.
//!
//! `ROLLING_LOAD=full` uses 1,000 children and three rounds of restarts. The test prints call and restart durations.

use std::time::Instant;

use crate::support::cluster::{agreed, cluster_with, start_counters};
use crate::support::load::Load;
use crate::support::{until, when};

const HOT_SWAP: [&str; 2] = ["--migration", "hot"];

#[test]
#[ignore = "long"]
fn rolling_restart_fails_no_calls() {
    let full = std::env::var("ROLLING_LOAD").is_ok_and(|form| form == "full");
    let (children, rounds) = if full { (1_000, 3) } else { (200, 1) };
    let nodes = cluster_with(["n1", "n2", "n3"], &HOT_SWAP);
    let addrs = nodes.each_ref().map(|node| node.listen.clone());
    start_counters(&nodes[0], "c", children);
    let load = Load::begin(&nodes.each_ref(), children, None);
    let mut nodes = nodes.map(Some);

    let mut restarts = Vec::new();
    for _ in 0..rounds {
        for (at, place) in nodes.iter_mut().enumerate() {
            let began = Instant::now();
            let joins = if at == 0 { vec![] } else { vec!["--join", &addrs[0]] };
            let node = place.take().unwrap().restart(&[&HOT_SWAP[..], &joins].concat());
            until("it is ready", || when(node.get("/v1/ready").0 == 200, node.get("/v1/ready")));
            restarts.push(began.elapsed());
            *place = Some(node);
        }
    }

    let nodes = nodes.map(Option::unwrap);
    agreed(&nodes.each_ref(), children);
    eprintln!("{}; restarts {restarts:.1?}", load.check(&nodes.each_ref(), "restarts"));
}
