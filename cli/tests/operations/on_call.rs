//! Logs, metrics and `process-hub doctor` name the true cause of a fault.

use std::thread::sleep;
use std::time::Duration;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::json;

use crate::doctor::findings;
use crate::support::certificates::Certificates;
use crate::support::cluster::{agreed, cluster_with, meet, sees, start_counters, with_state};
use crate::support::http::text;
use crate::support::links::{Doors, Links};
use crate::support::process::{Node, assert_prints};
use crate::support::{until, when};

/// A loopback address that no other test uses, so that nodes can share a port number and keep it while they are down.
pub(crate) fn own_host(cluster: usize, node: usize) -> String {
    format!("127.{}.{cluster}.{node}", 50 + std::process::id() % 200)
}

fn metric(node: &Node, name: &str) -> f64 {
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

fn duplicates_count_but_moves_do_not(args: &[&str]) {
    let mut doors = Doors::new(&["n1", "n2"]);
    let [n1, n2] = &[0, 1].map(|at| doors.start(at, args));
    let duplicates = || {
        [n1, n2]
            .map(|node| metric(node, "process_hub_duplicates_total"))
            .iter()
            .sum::<f64>()
    };
    meet(&[n1, n2]);
    start_counters(n1, "c", 12);
    let owned = agreed(&[n1, n2], 12).into_values().filter(|(at, _)| at == "n1").count();
    assert_prints(n1, &["drain", "n1"], "");
    assert_prints(n1, &["undrain", "n1"], "");
    until("the children are back", || {
        when(agreed(&[n1, n2], 12).values().filter(|(at, _)| at == "n1").count() == owned, ())
    });
    assert_eq!(duplicates(), 0.0);

    doors.cut(&["n1"], &["n2"], &mut ChaCha8Rng::seed_from_u64(1));
    for node in [n1, n2] {
        sees(node, &[&node.name]);
        agreed(&[node], 12);
    }
    let (status, found) = findings(&["--admin", &n1.admin, &n2.admin]);
    assert!(status == 1 && found.contains_key("split"), "{found:#?}");
    doors.heal();
    meet(&[n1, n2]);
    agreed(&[n1, n2], 12);
    until("each child counts once", || when(duplicates() == 12.0, duplicates()));
    let loser = [n1, n2]
        .into_iter()
        .find(|node| metric(node, "process_hub_duplicates_total") > 0.0)
        .unwrap();
    loser.logs(&["WARN", "children have run twice", "also_on=n"]);
}

#[test]
fn duplicates_count_under_cold_swap() {
    duplicates_count_but_moves_do_not(&["--migration", "cold:handover=false"]);
}

#[test]
fn duplicates_count_under_hot_swap() {
    duplicates_count_but_moves_do_not(&["--migration", "hot:handover=false"]);
}

#[test]
fn duplicates_count_under_handover() {
    duplicates_count_but_moves_do_not(&["--migration", "hot"]);
}

#[test]
fn a_lock_after_a_stall_names_the_stall() {
    let args = ["--partition", "majority:3", "--set", "first_start=true"];
    let [n1, _n2, n3] = &cluster_with(["n1", "n2", "n3"], &args);
    assert_prints(n3, &["ready", "--wait"], "");

    n3.signal(Signal::STOP);
    sleep(Duration::from_secs(4));
    sees(n1, &["n1", "n2"]);
    n3.signal(Signal::CONT);
    n3.logs(&["WARN", "this node has stalled, so others"]);
    n3.logs(&["the hub is locked", "cause=\"stalled\""]);
    assert!(metric(n3, "process_hub_stalls_total") >= 1.0 && metric(n3, "process_hub_stalled_seconds_total") >= 3.0);

    let (_, found) = findings(&["--admin", &n3.admin]);
    assert!(
        ["stalls", "past_locks", "first_start"]
            .iter()
            .all(|check| found.contains_key(*check)),
        "{found:#?}"
    );
}

#[test]
fn doctor_finds_the_other_members_and_their_certificates() {
    let certificates = Certificates::new();
    let address = |node, port| format!("{}:{port}", own_host(100, node));
    let [n1, n2] = &[1, 2].map(|node| {
        let name = format!("n{node}");
        let listen = address(node, 17401);
        let admin = address(node, 17501);
        let join = address(3 - node, 17401);
        // Nodes without a common hub cannot ask each other.
        let flags = ["--listen", &listen, "--admin", &admin, "--join", &join, "--hub", &name];
        Node::start(&name, &[&flags[..], &["--tls", &certificates.make(&name)]].concat())
    });
    until("the nodes meet", || {
        let up = [n1, n2].map(|node| with_state(node, "up"));
        when(up.iter().all(|names| names.len() == 2), up)
    });
    assert!(findings(&["--admin", &n1.admin]).1.contains_key("unchecked"));
    // Each hub has this note, and the map keeps the last.
    let (_, found) = findings(&["--admin", &n1.admin, "--all"]);
    assert!(!found.contains_key("unchecked") && found["no_data_dir"]["nodes"] == json!(["n2"]), "{found:#?}");

    let days = metric(n1, "process_hub_certificate_lifetime_seconds") / 86_400.0;
    let end = metric(n1, "process_hub_certificate_expiry_timestamp_seconds");
    let left = (end - metric(n1, "process_start_time_seconds")) / 86_400.0;
    assert_eq!((days.round(), left.round()), (366.0, 365.0));
}
