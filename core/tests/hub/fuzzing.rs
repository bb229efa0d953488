//! The aids for fuzz targets: how far their runs get, and how they report and shrink a failure.

use std::process::Command;

use fuzz_bodies::random_input::random_input;
use process_hub_core::config::{HubConfig, Migration};
use process_hub_core::driver::testing::{Cluster, Draw, Host, Newest, Reached, hub, name, shrink};
use process_hub_core::driver::{Input, LinkEvent, Request};
use process_hub_core::id::{Boot, Member};

fn config(partition: &str) -> HubConfig {
    let partition = partition.parse().unwrap();
    let migration = Migration::hot_swap().with_handover();
    HubConfig { partition, migration, ..HubConfig::new(hub()) }
}

#[test]
fn random_runs_under_a_majority_run_children_and_move_states() {
    let play = |number: u64| {
        let bytes = random_input(number);
        let mut draw = Draw::new(&bytes);
        let mut cluster = Cluster::new(config("majority:3"), 3);
        assert_eq!(cluster.reached(), Reached::default(), "only the acts count");

        if number % 2 == 1 {
            cluster = cluster.with_forged_messages();
        }
        while cluster.act(&mut draw) {}
        cluster.finish();
        cluster.reached()
    };

    let runs: Vec<Reached> = (0..crate::size(30, 1_000)).map(play).collect();
    let percent = |count: fn(&Reached) -> usize| 100 * runs.iter().filter(|run| count(run) > 0).count() / runs.len();
    let children = percent(|run| run.instances);
    let states = percent(|run| run.moved_states);
    let calls = percent(|run| run.answered_calls);
    let locks = percent(|run| run.lost_quorums);
    println!("{children} % run a child, {states} % move a state, {calls} % answer a call, {locks} % lose a quorum");
    assert!(children >= 50 && states >= 10 && calls > 0 && locks > 0);
    assert!(percent(|run| run.failed_begins) > 0);
}

#[test]
#[should_panic(expected = "2 nodes form no cluster under static:3")]
fn too_few_nodes_for_the_rule_are_refused() {
    Cluster::new(config("static:3:startup-confirm"), 2);
}

/// A target whose check fails once a state has moved.
fn moves_no_state(bytes: &[u8]) {
    let mut draw = Draw::new(bytes);
    let mut cluster = Cluster::new(config("majority:3"), 3);
    while cluster.act(&mut draw) {
        assert_eq!(cluster.reached().moved_states, 0, "a state has moved");
    }
}

#[test]
fn a_failure_shrinks_to_the_acts_that_cause_it() {
    let failure = (0..30)
        .find_map(|number| shrink(&random_input(number), moves_no_state))
        .unwrap();
    let words = failure.to_string();
    println!("{words}");
    assert!(failure.message().contains("a state has moved") && failure.acts().len() <= 10);

    for part in ["3 nodes form a cluster with", "partition = majority", "is asked to start c", "s pass."] {
        assert!(words.contains(part), "{part}");
    }
}

/// Most edits of this input pass, or fail at the other assertion.
#[test]
fn shrinking_keeps_the_failure_that_it_began_with() {
    let target = |bytes: &[u8]| {
        assert!(bytes.len() >= 3, "short");
        assert!(!bytes.ends_with(&[9]), "nine");
    };
    let failure = shrink(&[1, 2, 3, 4, 5, 9], target).unwrap();
    assert_eq!((failure.bytes(), failure.message()), (&[0, 0, 9][..], "nine"));
}

/// libFuzzer's panic hook ends the process. So this test runs in a process of its own, with such a hook.
#[test]
fn a_panic_prints_its_acts_before_the_fuzzer_ends_the_process() {
    if std::env::var_os("AS_A_FUZZER").is_some() {
        std::panic::set_hook(Box::new(|_| std::process::exit(77)));
        let target = |bytes: &[u8]| {
            let mut draw = Draw::new(bytes);
            let mut host = Host::in_hub(config("divergence"), &mut draw);
            draw.act(&mut host);
            draw.note("The target gives up.");
            panic!("given up");
        };
        assert!(shrink(&[], target).is_some());
        target(&[0; 4]);
    }

    let name = std::thread::current().name().unwrap().to_owned();
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command
        .args([&name, "--exact", "--nocapture"])
        .env("AS_A_FUZZER", "1")
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    let lines: Vec<&str> = printed.trim().lines().map(str::trim).collect();
    assert_eq!(output.status.code(), Some(77), "{printed}");
    assert!(lines[1].starts_with("n1 opens the hub with migration = hot"), "{printed}");
    assert_eq!(lines[2..], ["0.001000s  n1 gets a tick.", "The target gives up."]);
}

/// A node learns that a name is forgotten, and drops the name with its next view, which a timer brings about.
#[test]
fn the_cluster_size_may_fall_under_a_rule_without_leases() {
    let mut draw = Draw::new(include_bytes!("../../../fuzz/seeds/core_sequence/size_falls"));
    draw.config();

    let mut host = Host::in_hub(config("divergence"), &mut draw);
    let mut sizes = Vec::new();
    // The first act's link knows the node's boot. Without an earlier link, the node would suspect that the boot is
    // reused.
    let member = Member { node: name("n4"), boot: Boot(1 << 40) };
    host.step(Input::Link(LinkEvent::Up { member, addr: "n4".into(), dialled: None, known: None }));

    while draw.act(&mut host) {
        sizes.push(host.node.hub(&hub()).unwrap().cluster_size());
    }
    assert_eq!(sizes, [1, 1, 1, 3, 3, 2]);
}

#[test]
#[should_panic(expected = "the cluster size falls from 5 to 3 without a message or an operator")]
fn a_size_that_falls_by_itself_under_leases_is_caught() {
    let mut host = Host::in_hub(config("majority:5"), &mut Draw::new(&[]));
    let mut newest = Newest::default();
    newest.look(&host.node, false);
    host.ask(Request::ResetClusterSize { hub: hub(), size: 3 });
    newest.look(&host.node, false);
}
