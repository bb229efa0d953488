//! Black-box test: pauses, kills and partitions five node processes under load, then checks the callers' history.
//!
//! `BLACKBOX_SECONDS` sets the duration; by default the test ends after four faults. Either way it goes on until the
//! callers have seen enough answers. `BLACKBOX_SEED` determines the faults, but their effects depend on the machine's
//! timing. On failure the test saves the history and the nodes' logs. To provoke a failure, set
//! `BLACKBOX_PARTITION=divergence`, which lets both sides of a partition serve.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_core::id::{ChildId, NodeId};
use process_hub_history::checks::{Check, Checker, Event, Outcome, Part};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::{CHILDREN, call, meet, same_places, start_counters};
use crate::support::history::{Addition, Chain, chains, one_at_a_time};
use crate::support::links::{Doors, Links};
#[cfg(target_os = "linux")]
use crate::support::namespaces::Namespaces;
use crate::support::processes::{Cluster, keep};
use crate::support::{WAIT_TIMEOUT, http, until, when};

const NAMES: [&str; 5] = ["alpha", "bravo", "cedar", "delta", "eagle"];
/// The number of counters that callers keep adding to.
const COUNTERS: u64 = 12;
const CALLERS: u64 = 4;
/// The client-side timeout of a request.
const CALL: Duration = Duration::from_secs(2);
/// Short quorum timeouts, so that failover happens while a fault lasts.
const TIMES: [&str; 6] = ["--set", "lease=1s", "--set", "stop_timeout=500ms", "--set", "pause_bound=500ms"];

impl<L: Links> Cluster<L> {
    /// Returns the method with which the links were cut.
    fn cut(&mut self, left: &[&str], right: &[&str], dice: &mut ChaCha8Rng) -> String {
        let way = self.site.cut(left, right, dice);
        self.note(&format!("{way} between {left:?} and {right:?}"));
        way
    }

    fn heal(&mut self) {
        self.site.heal();
        self.note("healed");
    }
}

/// The state shared by the caller threads, including the history of their requests.
struct Callers {
    seed: u64,
    began: Instant,
    kept: PathBuf,
    over: AtomicBool,
    admins: Mutex<Vec<String>>,
    additions: Mutex<BTreeMap<u64, Vec<Addition>>>,
    /// The starts and stops. Each child has one start, with the number 0.
    history: Mutex<Checker>,
    /// The number of children whose start, and stop if any, has succeeded.
    known: AtomicUsize,
}

impl Callers {
    fn new(seed: u64, cluster: &Cluster<impl Links>) -> Callers {
        Callers {
            seed,
            began: cluster.began,
            kept: cluster.kept.clone(),
            over: AtomicBool::new(false),
            admins: Mutex::new(cluster.admins()),
            additions: Mutex::default(),
            history: Mutex::new(Checker::new([Check::Survives])),
            known: AtomicUsize::new(0),
        }
    }

    fn is_running(&self) -> bool {
        !self.over.load(Ordering::Relaxed)
    }

    fn known(&self) -> usize {
        self.known.load(Ordering::Relaxed)
    }

    /// Waits until every counter has answered a new call, and more starts have succeeded.
    fn await_progress(&self) {
        let now = self.began.elapsed();
        let known = self.known();
        let is_new = |addition: &Addition| addition.asked >= now && addition.value.is_some();
        until("every counter answers", || {
            let count = self
                .additions
                .lock()
                .unwrap()
                .values()
                .filter(|all| all.iter().any(is_new))
                .count();

            when(count == COUNTERS as usize, count)
        });
        until("starts succeed", || when(self.known() > known + 2, ()));
    }

    /// The numbers of answered additions, of known children, and of instances that answered their first addition.
    fn seen(&self) -> [usize; 3] {
        let additions = self.additions.lock().unwrap();
        let answered = || additions.values().flatten().filter(|addition| addition.value.is_some());
        let first = answered().filter(|addition| addition.value == Some(addition.amount));
        [answered().count(), self.known(), first.count()]
    }

    fn some_admin(&self, dice: &mut ChaCha8Rng) -> String {
        let admins = self.admins.lock().unwrap();
        admins[dice.random_range(0..admins.len())].clone()
    }

    /// Adds random amounts to random counters through random nodes until the run ends.
    fn add(&self, caller: u64, pause: Duration) {
        let mut dice = ChaCha8Rng::seed_from_u64(self.seed ^ (caller + 1) << 32);
        while self.is_running() {
            let counter = dice.random_range(0..COUNTERS);
            let amount = dice.random_range(1..1_i64 << 44);
            let url = format!("{}{CHILDREN}/c{counter}/call?timeout_ms=1500", self.some_admin(&mut dice));
            let asked = self.began.elapsed();
            let (status, answer) = http::ask_within(CALL, "POST", &url, &json!({ "add": amount }));
            let value = if status == 200 { answer["value"].as_i64() } else { None };
            let addition = Addition { amount, asked, done: self.began.elapsed(), value };
            self.additions.lock().unwrap().entry(counter).or_default().push(addition);

            // A dead node refuses connections immediately, so back off after a failure.
            thread::sleep(if status == 200 { pause } else { Duration::from_millis(20) });
        }
    }

    /// Starts children with fresh ids until the run ends, and stops every second child.
    fn start_and_stop(&self) {
        let mut dice = ChaCha8Rng::seed_from_u64(self.seed ^ 0xdead);
        // A request goes to a random node, so the history names none of the real ones.
        let node = &NodeId::new("any").unwrap();
        for number in 0.. {
            if !self.is_running() {
                return;
            }

            let id = ChildId::new(format!("s{number}")).unwrap();
            let record = |event| self.history.lock().unwrap().record(&id, event).unwrap();
            let mut ask = |method, body| {
                let url = format!("{}{CHILDREN}", self.some_admin(&mut dice));
                let (status, answer) = http::ask_within(CALL, method, &url, &body);
                if status == 200 && answer["status"] == "ok" {
                    Outcome::Succeeded
                } else {
                    Outcome::Unknown
                }
            };

            record(Event::Start { start: 0 });
            let mut outcome = ask("POST", json!({"children": [{"id": id, "kind": "echo"}], "timeout_ms": 1500}));
            record(Event::Started { node, start: 0, outcome });

            if outcome == Outcome::Succeeded && number % 2 == 0 {
                record(Event::Stop { node, request: number });
                outcome = ask("DELETE", json!({"ids": [id], "timeout_ms": 1500}));
                record(Event::Stopped { node, request: number, outcome });
            }

            self.known
                .fetch_add(usize::from(outcome == Outcome::Succeeded), Ordering::Relaxed);
            thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Callers {
    fn drop(&mut self) {
        if thread::panicking() {
            let additions = self.additions.get_mut().unwrap_or_else(PoisonError::into_inner);
            for (counter, additions) in additions {
                let lines: Vec<String> = additions.iter().map(|addition| format!("{addition:?}")).collect();
                keep(&self.kept, &format!("c{counter}"), &lines);
            }
        }
    }
}

/// Sets the callers' stop flag on drop, so that they also stop if the test panics.
struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The number of injected faults of each kind.
#[derive(Debug, Default)]
struct Faults {
    paused: usize,
    killed: usize,
    cut_off: usize,
    links_cut: usize,
    /// How many times links were cut, by method.
    ways: BTreeMap<String, usize>,
}

/// Injects each of the four basic faults once, then random faults until `end` has passed and the callers have seen
/// enough. A fault affects at most two of the five nodes, so the unaffected nodes form a majority.
fn break_things(cluster: &mut Cluster<impl Links>, callers: &Callers, dice: &mut ChaCha8Rng, end: Instant) -> Faults {
    let mut faults = Faults::default();
    let wait =
        |dice: &mut ChaCha8Rng, millis: Range<u64>| thread::sleep(Duration::from_millis(dice.random_range(millis)));

    // The callers must know the first instances to notice their successors.
    callers.await_progress();

    let [answered_before, known_before, _] = callers.seen();
    for round in 0.. {
        if round >= 4 && Instant::now() > end {
            // A slow cluster may not recover between two faults unless it is given the time.
            callers.await_progress();
            let seen @ [answered, known, instances] = callers.seen();
            if answered > answered_before + 100 && known > known_before + 10 && instances > COUNTERS as usize {
                break;
            }
            assert!(end.elapsed() < 3 * WAIT_TIMEOUT, "the callers have seen too little: {seen:?}");
        }

        let one = dice.random_range(0..NAMES.len());
        let other = (one + dice.random_range(1..NAMES.len())) % NAMES.len();

        // The first four rounds inject one basic fault each, so a short run covers them all.
        match if round < 4 { round } else { dice.random_range(0..6) } {
            0 => {
                faults.killed += 1;
                cluster.signal(one, Signal::KILL);
                wait(dice, 0..4_000);
                cluster.reap(one);
                cluster.start(one, &[]);
                *callers.admins.lock().unwrap() = cluster.admins();
            }
            1 => {
                faults.cut_off += 1;
                let away = [NAMES[one], NAMES[other]];
                let there: Vec<&str> = NAMES.into_iter().filter(|name| !away.contains(name)).collect();
                *faults.ways.entry(cluster.cut(&away, &there, dice)).or_default() += 1;
                wait(dice, 500..6_000);
                cluster.heal();
            }
            2 => {
                faults.paused += 1;
                cluster.signal(one, Signal::STOP);
                wait(dice, 200..6_000);
                cluster.signal(one, Signal::CONT);
            }
            3 => {
                faults.links_cut += 1;
                *faults
                    .ways
                    .entry(cluster.cut(&[NAMES[one]], &[NAMES[other]], dice))
                    .or_default() += 1;
                wait(dice, 500..3_000);
                cluster.heal();
            }
            4 => {
                faults.paused += 1;
                faults.cut_off += 1;

                let there: Vec<&str> = NAMES.into_iter().filter(|name| *name != NAMES[other]).collect();
                *faults.ways.entry(cluster.cut(&[NAMES[other]], &there, dice)).or_default() += 1;
                cluster.signal(one, Signal::STOP);
                wait(dice, 500..4_000);
                cluster.signal(one, Signal::CONT);
                wait(dice, 0..2_000);
                cluster.heal();
            }
            _ => {
                faults.paused += 2;
                for at in [one, other] {
                    cluster.signal(at, Signal::STOP);
                }

                wait(dice, 100..3_000);
                for at in [one, other] {
                    cluster.signal(at, Signal::CONT);
                }
            }
        }
        wait(dice, 0..2_500);
    }

    faults
}

/// Checks a counter's history, and returns the additions that each of its instances answered. The final value `now`
/// must be zero or a value that a call returned, plus some of the additions that got no answer.
fn judge(counter: u64, additions: &[Addition], now: i64) -> Vec<Chain> {
    let found = chains(additions).unwrap_or_else(|problem| panic!("c{counter}: {problem}"));
    one_at_a_time(&found).unwrap_or_else(|problem| panic!("c{counter}: {problem}"));

    let last = Addition { amount: 0, asked: Duration::MAX, done: Duration::MAX, value: Some(now) };
    if now != 0 && additions.iter().all(|addition| addition.value != Some(now)) {
        let all = [additions, &[last]].concat();
        chains(&all).unwrap_or_else(|problem| panic!("c{counter} has {now} now: {problem}"));
    }

    found
}

#[test]
fn callers_see_single_instances_on_five_processes() {
    run("doors", Doors::new(&NAMES));
}

/// Runs the black-box test with a separate network namespace for each node.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "long"]
fn callers_see_single_instances_on_five_hosts() {
    if let Some(network) = Namespaces::or_skipped(&NAMES) {
        network.callers().within(|| run("namespaces", network));
    }
}

fn run(between: &str, links: impl Links) {
    let number = |name: &str, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = number("BLACKBOX_SEED", 1);
    let seconds = number("BLACKBOX_SECONDS", 0);
    eprintln!("BLACKBOX_SEED={seed} BLACKBOX_SECONDS={seconds}, {between}");
    let partition = std::env::var("BLACKBOX_PARTITION").unwrap_or_else(|_| "majority:5".to_owned());
    let mut cluster = Cluster::new(links, &NAMES, &[&TIMES[..], &["--partition", &partition]].concat());
    cluster.kept.set_file_name(format!("blackbox-{between}-{}", std::process::id()));
    cluster.start_all(&[]);
    meet(&cluster.all());
    start_counters(&cluster.nodes[0], "c", COUNTERS as usize);

    let callers = Callers::new(seed, &cluster);
    // The shortest run is part of `cargo test-all`, where it must not keep the processors busy.
    let pause = Duration::from_millis(if seconds == 0 { 50 } else { 2 });
    let faults = thread::scope(|scope| {
        for caller in 0..CALLERS {
            let callers = &callers;
            scope.spawn(move || callers.add(caller, pause));
        }
        scope.spawn(|| callers.start_and_stop());

        let _ends = Ends(&callers.over);
        let end = Instant::now() + Duration::from_secs(seconds);
        break_things(&mut cluster, &callers, &mut ChaCha8Rng::seed_from_u64(seed), end)
    });

    let nodes = cluster.all();
    meet(&nodes);
    let first = NodeId::new(NAMES[0]).unwrap();
    let mut part = Part::new([first.clone()]).knows_all(true);
    for id in until("all hold the same children", || same_places(&nodes)).into_keys() {
        assert!(id.starts_with(['c', 's']), "{id} was never started");
        part.lists(&first, &ChildId::new(id).unwrap(), Some(0), &[]);
    }
    callers.history.lock().unwrap().judge(&part).unwrap();

    let additions = callers.additions.lock().unwrap();
    let mut answered = 0;
    let mut asked = 0;
    let mut instances = 0;
    for counter in 0..COUNTERS {
        let id = format!("c{counter}");
        let values: BTreeSet<i64> = nodes
            .iter()
            .map(|node| {
                let look = || {
                    let (status, answer) = call(node, &id, &json!({"get": null}));
                    when(status == 200, answer)
                };
                until(&format!("{id} answers {}", node.name), look)["value"].as_i64().unwrap()
            })
            .collect();
        assert_eq!(values.len(), 1, "{id} answers differently from different nodes: {values:?}");

        let additions = additions.get(&counter).map_or(&[][..], Vec::as_slice);
        asked += additions.len();
        answered += additions.iter().filter(|addition| addition.value.is_some()).count();
        instances += judge(counter, additions, *values.first().unwrap()).len();
    }
    println!(
        "{seconds} s, {between}: {faults:?}; {answered} of {asked} additions answered, by {instances} instances \
         of {COUNTERS} counters; the starts and stops of {} children answered",
        callers.known()
    );
    assert!(faults.killed > 0 && faults.paused > 0 && faults.cut_off > 0 && faults.links_cut > 0, "{faults:?}");
}

/// Tests that the link faults really cut links.
#[cfg(target_os = "linux")]
mod cuts {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use crate::support::links::Links;
    use crate::support::namespaces::{Namespaces, Way, host};
    use crate::support::{until, when};

    #[test]
    fn every_link_fault_lasts_until_healed() {
        let Some(network) = Namespaces::or_skipped(&["left", "right"]) else { return };
        let listener = network.hosts[1].within(|| TcpListener::bind((host(0, 1), 0)).unwrap());
        let addr = listener.local_addr().unwrap();
        let dial = || network.hosts[0].within(|| TcpStream::connect_timeout(&addr, Duration::from_millis(100)));

        for way in [Way::Pulled, Way::Dropped, Way::Muted, Way::Deaf, Way::Reset] {
            until("a link", dial);
            network.cut_by(way, &["left"], &["right"]);

            // On a busy machine, a dial may time out before it reads the reset.
            until(&format!("a dial fails as {way:?} should"), || {
                let kind = dial().unwrap_err().kind();
                when((kind == ErrorKind::ConnectionRefused) == (way == Way::Reset), kind)
            });
            network.heal();
        }

        until("a link", dial);
        network.cut_by(Way::Lossy(20), &["left"], &["right"]);
        let came = (0..50).filter(|_| dial().is_ok()).count();
        assert!((1..50).contains(&came), "{came} of 50");
    }
}

/// Tests the history checker.
mod judge {
    use crate::support::history::{Addition, chains, one_at_a_time};
    use std::time::Duration;

    fn of(rows: &[(i64, u64, u64, Option<i64>)]) -> Vec<Addition> {
        let addition = |&(amount, asked, done, value)| {
            let [asked, done] = [asked, done].map(Duration::from_millis);
            Addition { amount, asked, done, value }
        };
        rows.iter().map(addition).collect()
    }

    #[test]
    fn counts_distinguish_the_instances() {
        let found = chains(&of(&[(3, 0, 1, Some(3)), (10, 2, 3, Some(13)), (100, 4, 5, Some(100))])).unwrap();
        assert_eq!(found.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1]);
        one_at_a_time(&found).unwrap();
    }

    #[test]
    fn unanswered_additions_may_count() {
        let additions = of(&[(3, 0, 1, Some(3)), (10, 2, 9, None), (50, 2, 9, None), (100, 4, 5, Some(163))]);
        assert_eq!(chains(&additions).unwrap().len(), 1);
    }

    #[test]
    fn a_backlog_of_timed_out_additions_may_count_once() {
        let backlog = [1, 10, 100, 1_000, 10_000].map(|amount| (amount, 0, 1_500, None));
        let ending_at = |value| chains(&of(&[&backlog[..], &[(100_000, 1_600, 1_700, Some(value))]].concat()));
        assert_eq!(ending_at(111_111).unwrap().len(), 1);
        assert!(ending_at(111_121).is_err());
    }

    #[test]
    fn double_counting_is_detected() {
        assert!(chains(&of(&[(3, 0, 1, Some(3)), (10, 2, 3, Some(23))])).is_err());
        assert!(chains(&of(&[(3, 0, 1, Some(3)), (7, 0, 9, None), (10, 2, 3, Some(27))])).is_err());
    }

    #[test]
    fn forked_counts_are_detected() {
        assert!(chains(&of(&[(3, 0, 1, Some(3)), (10, 2, 3, Some(13)), (20, 4, 5, Some(23))])).is_err());
    }

    #[test]
    fn real_time_order_violations_are_detected() {
        assert!(chains(&of(&[(3, 5, 6, Some(3)), (10, 2, 3, Some(13))])).is_err());
    }

    #[test]
    fn instances_that_take_turns_are_found() {
        let found = chains(&of(&[(3, 0, 1, Some(3)), (50, 2, 3, Some(50)), (10, 4, 5, Some(13))])).unwrap();
        assert!(one_at_a_time(&found).is_err());
        // The addition of 10 overlaps the second instance's first call, so the first instance may have answered it.
        let found = chains(&of(&[(3, 0, 1, Some(3)), (50, 2, 6, Some(50)), (10, 4, 5, Some(13))])).unwrap();
        one_at_a_time(&found).unwrap();
    }
}
