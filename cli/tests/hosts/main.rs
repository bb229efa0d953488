//! Tests network outages on five nodes, each in a network namespace, with `majority:5`, hot handover and TLS.
//! `.ci/run hosts` runs them one at a time. With `OUTAGES=all` they cut the network more often and for longer.

#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a missing value fails the test")]

#[path = "../cluster/support/mod.rs"]
#[expect(dead_code, reason = "only the cluster tests use all of it")]
mod support;

mod programs;

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;

use support::cluster::{add, agreed, call, meet, start_counters};
use support::namespaces::Namespaces;
use support::process::Node;
use support::processes::Cluster;
use support::{has_time_limits, until, when};

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const FLAGS: [&str; 4] = ["--partition", "majority:5", "--migration", "hot"];
const COUNT: usize = 30;

fn in_full() -> bool {
    std::env::var("OUTAGES").is_ok_and(|outages| outages == "all")
}

type Hosts = Cluster<Namespaces>;

impl Hosts {
    /// Runs `test` on a new cluster whose counter `cN` holds N + 1. Its nodes get `flags` in addition to [`FLAGS`].
    fn run(flags: &[&str], test: impl FnOnce(Hosts) + Send) {
        let Some(network) = Namespaces::or_skipped(&NAMES) else { return };
        network.callers().within(|| {
            let mut hosts = Hosts::new(network, &NAMES, &[&FLAGS[..], flags, &["--data-dir={dir}/{name}"]].concat());
            hosts.start_all(&["--set", "first_start=true"]);
            hosts.await_ready();
            start_counters(&hosts.nodes[0], "c", COUNT);
            agreed(&hosts.all(), COUNT);

            for at in 0..COUNT {
                add(&hosts.nodes[0], &format!("c{at}"), at as i64 + 1);
            }
            test(hosts);
        });
    }

    fn await_ready(&self) {
        self.nodes.iter().for_each(await_ready);
        meet(&self.all());
    }

    fn assert_states(&self, after: &str) {
        let value = |at: usize| {
            let answer = until(&format!("c{at} answers after {after}"), || {
                let answer = call(&self.nodes[at % NAMES.len()], &format!("c{at}"), &json!({"get": null}));
                when(answer.0 == 200, answer)
            });
            answer.1["value"].as_u64().unwrap() as usize
        };
        assert_eq!((0..COUNT).map(value).collect::<Vec<_>>(), (1..=COUNT).collect::<Vec<_>>(), "after {after}");
    }
}

fn await_ready(node: &Node) {
    until(&format!("{} is ready", node.name), || {
        let answer = node.get("/v1/ready");
        when(answer.0 == 200, answer)
    });
}

#[test]
fn short_cuts_end_no_child() {
    let spans: &[u64] = if in_full() {
        &[600, 1_000, 1_400, 1_700, 2_000, 2_000, 2_000, 2_000, 2_000, 2_000]
    } else {
        &[1_000, 1_500]
    };

    // With the default timeouts, the nodes have about a second to reconnect, which takes an idle machine.
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, "hub.lease = '12s'\nmembership.suspicion = '12s'").unwrap();

    let relaxed = ["--config", config.path().to_str().unwrap()];
    let (flags, lease_ms) = if has_time_limits() {
        (&[][..], 3_000)
    } else {
        (&relaxed[..], 12_000)
    };

    Hosts::run(flags, |hosts| {
        let instances = agreed(&hosts.all(), COUNT);
        for (turn, span) in spans.iter().enumerate() {
            for names in [&NAMES[turn % 5..][..1], &NAMES] {
                hosts.site.isolate(names, Duration::from_millis(*span));
                // Wait until any lease from before the cut would have expired, so that a failure to renew it shows in
                // the checks below.
                sleep(Duration::from_millis(lease_ms + 200 - span));
                hosts.await_ready();

                let after = format!("a cut of {names:?} for {span} ms");
                hosts.assert_states(&after);
                assert_eq!(agreed(&hosts.all(), COUNT), instances, "after {after}");
            }
        }
    });
}

#[test]
fn outages_lose_no_state() {
    let spans: &[u64] = if in_full() { &[15, 22, 31, 44, 60] } else { &[15] };
    Hosts::run(&[], |hosts| {
        for span in spans {
            hosts.site.isolate(&NAMES, Duration::from_secs(*span));
            hosts.nodes[0].logs(&["the hub has lost a node"]);
            hosts.await_ready();
            hosts.assert_states(&format!("an outage of {span} s"));
        }
    });
}

/// A restarted node reads its earlier leases (time-limited permissions to serve) from disk. So it need not wait
/// for unknown leases to expire, which would take over ten minutes here.
#[test]
fn roll_with_disks_waits_for_no_lease() {
    Hosts::run(&["--set", "pause_bound=10m"], |mut hosts| {
        let began = Instant::now();
        for at in 0..NAMES.len() {
            hosts.stop(at);
            hosts.start(at, &[]);
            await_ready(&hosts.nodes[at]);
        }

        let took = began.elapsed();
        println!("the roll took {took:?}");
        assert!(!has_time_limits() || took < Duration::from_secs(if in_full() { 15 } else { 40 }), "{took:?}");

        hosts.await_ready();
        hosts.assert_states("a roll");
    });
}
