//! Tests `process-hub run` on three nodes in separate network namespaces. The node that runs the program is killed,
//! stalled or cut off, `PROGRAM_ROUNDS` times, or the program breaks there.

use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use crate::support::links::Links;
use crate::support::namespaces::{Namespaces, Way};
use crate::support::process::Node;
use crate::support::script::Script;
use crate::support::{has_time_limits, until, when};

const NAMES: [&str; 3] = ["h1", "h2", "h3"];
/// The longest time that another node may need to take the program over. docs/children/programs.md promises 9 s from the old
/// node's last lease. A node that can send but not receive is still granted leases until its links close, which adds
/// 1.5 s.
const TAKEOVER: Duration = Duration::from_secs(11);
const CUTS: [Way; 5] = [Way::Dropped, Way::Pulled, Way::Reset, Way::Muted, Way::Deaf];

/// A script that is as hard to stop as possible: all its processes ignore SIGTERM, and one leaves the session with
/// `setsid`. Each process logs its fencing token ten times a second.
const WORKER: &str = r#"trap '' TERM
beat='while :; do echo "$PROCESS_HUB_TOKEN" >>"$LOG"; sleep 0.1; done'
(sh -c "$beat" & wait) &
(setsid sh -c "$beat" &)
eval "$beat""#;

/// Returns the fencing token of each run of the script, in log order. A later run has a greater token, so tokens out of
/// order mean that a replaced run was still writing, which fails the test.
fn runs(script: &Script) -> Vec<String> {
    let mut tokens = script.log();
    tokens.dedup();
    assert!(tokens.is_sorted(), "two ran at once: {tokens:#?}");
    tokens
}

/// Waits until all nodes count towards the quorum and the program runs on the node to which it is assigned. Returns
/// that node's index and the run's fencing token.
fn settled(nodes: &[Node], script: &Script) -> (usize, String) {
    until("the cluster settles", || {
        for node in nodes {
            let hubs = node.get("/v1/hubs").1;
            when(hubs[0]["quorum"]["margin"] == 1 && hubs[0]["locked"] != true, hubs)?;
        }

        let places: Vec<_> = nodes
            .iter()
            .map(|node| node.get("/v1/hubs/demo/children/worker/explain").1)
            .collect();
        let first = &places[0];
        let agree = places
            .iter()
            .all(|place| place["copies"] == first["copies"] && place["obstacles"][0].is_null());
        let owner = NAMES.iter().position(|name| first["owners"][0] == *name).filter(|_| agree);
        let is_alive = |token: &String| script.processes().iter().any(|it| it.token == *token && !it.is_keeper);
        owner.zip(runs(script).pop().filter(is_alive)).ok_or_else(|| first.clone())
    })
}

#[test]
fn program_never_runs_twice() {
    let rounds = std::env::var("PROGRAM_ROUNDS").map_or(3, |rounds| rounds.parse().unwrap());
    let Some(mut network) = Namespaces::or_skipped(&NAMES) else { return };
    let script = Script::new(WORKER);
    let args = ["worker", "--nodes", "3", "--env", &script.variable, "--", &script.path];
    network.callers().within(|| {
        let mut nodes: Vec<_> = (0..NAMES.len()).map(|at| network.start_with(at, &args, Node::run)).collect();
        for round in 0..rounds {
            let (at, old) = settled(&nodes, &script);
            let others: Vec<_> = NAMES.into_iter().filter(|name| *name != NAMES[at]).collect();
            let began = Instant::now();
            let way = CUTS[round / 3 % CUTS.len()];
            let fault = [Some(Signal::KILL), Some(Signal::STOP), None][round % 3];
            match fault {
                Some(signal) => nodes[at].signal(signal),
                None => network.cut_by(way, &NAMES[at..=at], &others),
            }

            let mut gone = None;
            let took = until("another node takes over", || {
                let is_replaced = script.log().last() != Some(&old);
                let now = began.elapsed();
                let left: Vec<_> = script.processes().into_iter().filter(|process| process.token == old).collect();
                assert!(!is_replaced || left.is_empty(), "round {round} left {left:?}");
                gone = gone.or(left.is_empty().then_some(now));
                when(is_replaced, now)
            });

            let name = fault.map_or_else(|| format!("{way:?}"), |signal| format!("signal {}", signal.as_raw()));
            println!(
                "round {round}, {name}: the program was gone after {:.2?}, and back after {took:.2?}",
                gone.unwrap()
            );
            assert!(!has_time_limits() || took <= TAKEOVER, "round {round}, {name}: {took:?}");

            match fault {
                Some(Signal::KILL) => nodes[at] = network.start_with(at, &args, Node::run),
                Some(_) => nodes[at].signal(Signal::CONT),
                None => network.heal(),
            }
        }
        settled(&nodes, &script);
    });

    script.await_gone();
    println!("{} runs wrote {} lines", runs(&script).len(), script.log().len());
}

/// A script that fails on a host for which a marker file exists.
const FRAGILE: &str = r#"[ -e "$0.broken" ] && { echo 'no database' >&2; exit 3; }
while :; do echo "$PROCESS_HUB_TOKEN" >>"$LOG"; sleep 0.1; done"#;

#[test]
fn broken_program_runs_elsewhere_and_stays() {
    let Some(mut network) = Namespaces::or_skipped(&NAMES) else { return };
    let script = Script::new(FRAGILE);
    // Each host has the script under a path of its own.
    let paths = NAMES.map(|name| format!("{}.{name}", script.path));
    let install = |at: usize| std::os::unix::fs::symlink(&script.path, &paths[at]).unwrap();
    let remove = |at: usize| std::fs::remove_file(&paths[at]).unwrap();
    (0..NAMES.len()).for_each(install);

    network.callers().within(|| {
        let mut start = |at: usize| {
            network.start_with(at, &["worker", "--nodes", "3", "--env", &script.variable, "--", &paths[at]], Node::run)
        };
        let mut nodes: Vec<_> = (0..NAMES.len()).map(&mut start).collect();
        let await_next = |old: &String| until("the program runs again", || when(script.log().last() != Some(old), ()));
        let stays = |nodes: &[Node], token: &String| {
            settled(nodes, &script);
            script.await_lines(script.log().len() + 50);
            assert_eq!(settled(nodes, &script).1, *token, "the program was restarted");
        };

        // The owner returns without the file.
        let (first, old) = settled(&nodes, &script);
        nodes[first].signal(Signal::KILL);
        await_next(&old);
        let token = runs(&script).pop().unwrap();
        remove(first);
        nodes[first] = start(first);
        stays(&nodes, &token);
        install(first);

        // The program breaks on its host, which then restarts.
        for cause in ["status 127", "no database"] {
            let (at, old) = settled(&nodes, &script);
            match cause {
                "status 127" => remove(at),
                _ => std::fs::write(format!("{}.broken", paths[at]), "").unwrap(),
            }

            let began = Instant::now();
            for process in script.processes().iter().filter(|process| !process.is_keeper) {
                // The script's `sleep` may have ended meanwhile.
                let _ = kill_process(process.pid, Signal::KILL);
            }
            await_next(&old);

            let took = began.elapsed();
            println!("after `{cause}` on {}, the program ran elsewhere in {took:.2?}", NAMES[at]);
            assert!(!has_time_limits() || took <= Duration::from_secs(30), "{cause}: {took:?}");
            let (next, token) = settled(&nodes, &script);
            assert_ne!(next, at);

            for node in &nodes {
                let why = node.get("/v1/hubs/demo/children/worker/explain").1;
                let avoided = why["avoided"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .find(|it| it["node"] == NAMES[at])
                    .unwrap();
                assert!(avoided["reason"].as_str().unwrap().contains(cause), "{why}");
            }

            nodes[at].signal(Signal::KILL);
            nodes[at] = start(at);
            stays(&nodes, &token);
        }
    });
    script.await_gone();
}
