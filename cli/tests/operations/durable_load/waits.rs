//! Measures how long callers wait during each fault, with the default flags and with those of the Helm chart. Five nodes
//! run in network namespaces. `WAITS_ONLY` selects the faults whose names contain it.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;

use super::{Ending, Run, new_database};
use crate::support::links::Links;
use crate::support::namespaces::{Namespaces, Way};
use crate::support::processes::Cluster;
use crate::support::{has_time_limits, until, when};

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const ALL: Range<usize> = 0..5;
const LAST: Range<usize> = 4..5;
const TALLIES: usize = 40;
const CALL_EVERY: Duration = Duration::from_millis(40);
const CHART: [&str; 3] = ["--data-dir={dir}/{name}", "--partition=majority:3", "--set=migration=cold:handover"];

/// A fault's name, the nodes through which callers ask meanwhile, and the fault.
type Row = (&'static str, Range<usize>, fn(&mut Cluster<Namespaces>));

const FAULTS: &[Row] = &[
    ("none", ALL, |_| sleep(5)),
    ("kill", 0..4, |it| it.restart(LAST, Signal::KILL, 15)),
    ("kill, back at once", 0..4, |it| it.restart(LAST, Signal::KILL, 0)),
    ("crash loop", 0..4, |it| {
        for _ in 0..6 {
            it.restart(LAST, Signal::KILL, 1);
            sleep(5);
        }
    }),
    ("stall, 4 s", 0..4, |it| it.stall(4)),
    ("stall, 20 s", 0..4, |it| it.stall(20)),
    ("split 3/2, 20 s", ALL, |it| {
        it.cut(|network| network.cut_by(Way::Dropped, &NAMES[..3], &NAMES[3..]))
    }),
    ("one-way, 20 s", ALL, |it| it.cut(|network| network.cut_by(Way::Deaf, &NAMES[..3], &NAMES[3..]))),
    ("all links cut, 2 s", ALL, |it| it.site.isolate(&NAMES, Duration::from_secs(2))),
    ("all links cut, 20 s", ALL, |it| it.site.isolate(&NAMES, Duration::from_secs(20))),
    ("database silent for one node", ALL, |it| it.cut(|network| network.cut_server(Way::Dropped, "n5"))),
    ("rolling restart", ALL, |it| {
        for at in ALL {
            it.restart(at..at + 1, Signal::TERM, 0);
            it.await_probe("/v1/ready");
        }
    }),
    ("kill all, restart", ALL, |it| it.restart(ALL, Signal::KILL, 0)),
    ("stop all, restart", ALL, |it| it.restart(ALL, Signal::TERM, 0)),
];

fn sleep(seconds: u64) {
    thread::sleep(Duration::from_secs(seconds));
}

impl Cluster<Namespaces> {
    fn restart(&mut self, nodes: Range<usize>, signal: Signal, after: u64) {
        for at in nodes.clone() {
            self.signal(at, signal);
        }

        for (_, log) in nodes.clone().map(|at| self.reap(at)) {
            let is_alarming = |line: &&String| {
                ["panicked", "run twice", "lost their states"]
                    .iter()
                    .any(|it| line.contains(it))
            };
            assert_eq!(log.iter().find(is_alarming), None);
        }

        sleep(after);
        for at in nodes {
            self.start(at, &[]);
        }
    }

    fn stall(&self, seconds: u64) {
        self.nodes[LAST.start].signal(Signal::STOP);
        sleep(seconds);
        self.nodes[LAST.start].signal(Signal::CONT);
    }

    fn cut(&self, cut: fn(&Namespaces)) {
        cut(&self.site);
        sleep(20);
        self.await_probe("/v1/ready/durable");
        self.site.heal();
    }

    fn await_probe(&self, path: &str) {
        for node in &self.nodes {
            until(path, || Some(node.get(path)).filter(|answer| answer.0 != 200).map_or(Ok(()), Err));
        }
    }

    /// Waits until all shards run, some on each node, and have stopped moving.
    fn settle(&self) {
        let get = |path: &str| self.nodes[0].get(&format!("/v1/hubs/demo/{path}")).1;
        until("the shards rest", || {
            self.await_probe("/v1/ready");
            let counts = get("counts");
            let registry = get("registry").to_string();
            sleep(3);

            let is_spread = counts["shards"]["running"] == 256 && NAMES.iter().all(|name| registry.contains(name));
            let is_failing = get("steering").to_string().contains("store-failing");
            let later = get("registry").to_string();
            when(is_spread && !is_failing && registry == later, counts)
        });
    }

    /// The longest wait in seconds, during the fault and the recovery from it. Calls begin at a fixed rate.
    fn longest_wait(&mut self, run: &Run, random: &mut ChaCha8Rng, (_, through, fault): &Row) -> f64 {
        *run.admins.write().unwrap() = self.admins()[through.clone()].to_vec();
        run.is_over.store(false, Ordering::Relaxed);

        let began = i64::try_from(run.began.elapsed().as_micros()).unwrap();
        thread::scope(|scope| {
            let _ending = Ending(run);
            scope.spawn(move || {
                while !run.is_over.load(Ordering::Relaxed) {
                    let key = random.random::<u64>();
                    let tally = random.random_range(0..TALLIES);
                    let add = random.random_range(-500_000..1_000_000).max(0);
                    scope.spawn(move || {
                        run.operate(&mut ChaCha8Rng::seed_from_u64(key), 0, &key.to_string(), tally, add)
                    });
                    thread::sleep(CALL_EVERY);
                }
            });

            sleep(1);
            fault(self);
            self.settle();
        });

        let histories = run.histories.lock().unwrap();
        let calls = histories.iter().flatten().filter(|call| call.call_time >= began);
        calls.map(|call| call.return_time - call.call_time).max().unwrap() as f64 / 1e6
    }
}

fn measure(flags: &str, faults: &[&Row]) -> Option<Vec<f64>> {
    let url = new_database(&format!("waits_{flags}"))?;
    let network = Namespaces::or_skipped(&NAMES)?;
    let server = url.rsplit(['@', '/']).nth(1).unwrap();
    let store = url.replace(server, &network.expose(server.to_owned())) + "?sslmode=disable";
    let mut args = vec!["--store", &store, "--leave-delay=0"];
    args.extend(CHART.into_iter().filter(|_| flags == "chart"));

    network.callers().within(|| {
        let run = Run::new(TALLIES, Duration::from_secs(15));
        let random = &mut ChaCha8Rng::seed_from_u64(1);
        let mut cluster = Cluster::new(network, &NAMES, &args);
        cluster.start_all(&[]);
        cluster.settle();

        let waits = faults.iter().map(|row| {
            let wait = cluster.longest_wait(&run, random, row);
            println!("{flags}, {}: {wait:.2} s", row.0);
            wait
        });
        let waits = waits.collect();

        run.check(random);
        println!("{flags}: {} calls and queries are linearizable", run.work().0);
        Some(waits)
    })
}

#[test]
#[ignore = "long"]
fn a_quorum_hardly_delays_durable_calls() {
    let only = std::env::var("WAITS_ONLY").unwrap_or_default();
    let faults: Vec<_> = FAULTS.iter().filter(|(name, ..)| name.contains(&only)).collect();
    let (Some(chart), Some(default)) = (measure("chart", &faults), measure("default", &faults)) else { return };
    let mut too_long = Vec::<&str>::new();
    for (((name, ..), default), chart) in faults.into_iter().zip(default).zip(chart) {
        println!("| {name} | {default:.1} | {chart:.1} |");
        too_long
            .extend((chart > default + 1.0 || name.contains("database") && chart.max(default) >= 5.0).then_some(name));
    }
    assert!(too_long.is_empty() || !has_time_limits(), "{too_long:?}");
}
