//! Three nodes serve durable children under load, while nodes are killed, stalled and cut off, and the store crashes.
//! Porcupine, a linearizability checker, judges the callers' history. `DURABLE_SEED` draws the faults and the
//! operations, and `DURABLE_FAULTS` is the number of faults.

mod books;
mod upgrading;
#[cfg(target_os = "linux")]
mod waits;

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::network::Network;
use crate::support::process::{Node, PROGRAM};
use crate::support::processes::{Cluster, Site};
use crate::support::{http, new_database, until, when};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const BANK: &str = env!("CARGO_BIN_EXE_bank");
const PLAIN_BANK: &str = env!("CARGO_BIN_EXE_plain_bank");
const CALLERS: u32 = 8;
const TALLIES: usize = 12;
const TALLY: &str = "/v1/hubs/demo/durable/tally";
/// How many operations and alarms the callers complete before each fault, and after the last one.
const WORK: (usize, usize) = (50, 3);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Cut,
    Kill,
    CrashStore,
    KillAll,
    Stall,
}

/// The linearizability checker's model of a tally (a durable counter). It describes how a single copy would behave.
#[derive(Clone)]
struct Tally;

/// One operation and the value that it returned. An `add` of 0 is a query.
#[derive(Clone, Debug)]
struct Step {
    add: i64,
    value: i64,
}

impl Model for Tally {
    type State = i64;
    type Op = Step;
    type Metadata = ();

    fn init() -> i64 {
        0
    }

    fn step(state: &i64, step: &Step) -> (bool, i64) {
        (state + step.add == step.value, step.value)
    }
}

struct Run {
    began: Instant,
    /// How long a node may take for one request.
    timeout: Duration,
    admins: RwLock<Vec<String>>,
    is_over: AtomicBool,
    /// The history of each tally.
    histories: Mutex<Vec<Vec<Operation<Tally>>>>,
    /// The ids of the tallies on which the callers have set an alarm, one alarm per tally.
    alarms: Mutex<Vec<String>>,
}

impl Run {
    fn new(tallies: usize, timeout: Duration) -> Self {
        let admins = RwLock::new(vec![String::new(); 3]);
        let histories = Mutex::new(vec![Vec::new(); tallies]);
        Run {
            began: Instant::now(),
            timeout,
            admins,
            is_over: AtomicBool::new(false),
            histories,
            alarms: Mutex::default(),
        }
    }

    /// Repeats a request through random nodes until it is answered, so that the outcome of every operation is known.
    fn ask(&self, random: &mut ChaCha8Rng, path: &str, key: &str, message: &Value) -> i64 {
        let headers =
            [("content-type", "application/json"), ("idempotency-key", key), ("authorization", http::bearer())];
        let began = Instant::now();
        loop {
            let admin = self.admins.read().unwrap().choose(random).unwrap().clone();
            let url = format!("{admin}{TALLY}/{path}?timeout_ms={}", self.timeout.as_millis());
            match http::send(
                self.timeout + Duration::from_millis(500),
                "POST",
                &url,
                &headers,
                Some(&message.to_string()),
            ) {
                (200, reply) if reply["value"].is_i64() => return reply["value"].as_i64().unwrap(),
                answer @ (0 | 200 | 503 | 504, _) => {
                    assert!(began.elapsed() < Duration::from_secs(90), "{path}: {answer:?}")
                }
                answer => panic!("{path}: {answer:?}"),
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn operate(&self, random: &mut ChaCha8Rng, caller: u32, key: &str, tally: usize, add: i64) {
        let now = || i64::try_from(self.began.elapsed().as_micros()).unwrap();
        let call_time = now();
        let (verb, message) = if add == 0 {
            ("query", json!({"get": null}))
        } else {
            ("call", json!({ "add": add }))
        };
        let op = Step { add, value: self.ask(random, &format!("t{tally}/{verb}"), key, &message) };
        self.histories.lock().unwrap()[tally].push(Operation {
            client_id: Some(caller),
            call_time,
            return_time: now(),
            op,
            metadata: None,
        });
    }

    /// Asserts that the histories are linearizable.
    fn check(&self, random: &mut ChaCha8Rng) {
        let tallies = self.histories.lock().unwrap().len();
        // Query each tally once more. Its final value shows whether every addition took effect exactly once.
        for tally in 0..tallies {
            self.operate(random, CALLERS, "last", tally, 0);
        }

        let mut histories = self.histories.lock().unwrap();
        for (tally, history) in histories.iter().enumerate() {
            assert!(is_linearizable(history), "t{tally}");
            assert_eq!(
                history.iter().map(|operation| operation.op.add).sum::<i64>(),
                history.last().unwrap().op.value,
                "t{tally}"
            );
        }

        histories[0].last_mut().unwrap().op.value += 1;
        assert!(!is_linearizable(&histories[0]), "the checker finds a wrong value");
    }

    /// The numbers of completed operations and of alarms.
    fn work(&self) -> (usize, usize) {
        let operations = self.histories.lock().unwrap().iter().map(Vec::len).sum();
        (operations, self.alarms.lock().unwrap().len())
    }

    /// Waits for [`WORK`]. The deadline applies to each operation, so a slow machine only takes longer.
    fn await_work(&self) {
        let before = self.work();
        let mut done = before;
        while done.0 < before.0 + WORK.0 || done.1 < before.1 + WORK.1 {
            done = until("a caller gets an answer", || when(self.work() != done, self.work()));
        }
    }

    fn call(&self, seed: u64, caller: u32) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(u64::from(caller) + 1);
        for number in (0_u64..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let key = format!("{caller}-{number}");
            let tally = random.random_range(0..TALLIES);
            let add = random.random_range(1..1_000_000);
            match random.random_range(0..10) {
                0 => {
                    let later = json!({"later": {"add": 1, "after_ms": random.random_range(0..4_000)}});
                    self.ask(&mut random, &format!("alarm-{key}/call"), &key, &later);
                    self.alarms.lock().unwrap().push(format!("alarm-{key}"));
                }
                choice => self.operate(&mut random, caller, &key, tally, if choice < 5 { 0 } else { add }),
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A guard that stops the callers when it is dropped, even if the test panics.
struct Ending<'a>(&'a Run);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

/// Each start of a node gets a new address, behind a proxy that can cut the node's links.
struct Proxies<'a> {
    run: &'a Run,
    store: &'a str,
    /// The program of each node, and the one that an upgrade gives it.
    programs: ([&'a str; 3], &'a str),
    /// The `--max-protocol` of the nodes that start with the new program.
    max_protocol: Option<u16>,
    network: Network,
    doors: Vec<String>,
}

impl Site for Proxies<'_> {
    fn launch(cluster: &mut Cluster<Self>, at: usize, args: &[&str]) -> Node {
        let site = &mut cluster.site;
        let door = site.network.bind_proxy(NAMES[at]).unwrap();
        site.doors[at].clone_from(&door.addr);

        let is_new = site.programs.0[at] == site.programs.1;
        let held = site.max_protocol.filter(|_| is_new);
        let held = held.map(|version| format!("--max-protocol={version}"));
        let mut args = [args, &["--advertise", &door.addr]].concat();
        args.extend(held.as_deref());
        args.extend(
            site.doors
                .iter()
                .filter(|other| !other.is_empty())
                .flat_map(|other| ["--join", other]),
        );

        let mut command = Command::new(site.programs.0[at]);
        command.env("PROCESS_HUB_STORE", site.store);

        let node = Node::start_by(command, NAMES[at], &args);
        site.network.open(door, &node.listen);
        site.run.admins.write().unwrap()[at].clone_from(&node.admin);
        node
    }
}

impl Cluster<Proxies<'_>> {
    fn kill(&mut self, at: usize) {
        self.signal(at, Signal::KILL);
        assert!(
            !self
                .reap(at)
                .1
                .iter()
                .any(|line| line.contains("only-for-tests") || line.contains("panicked"))
        );
    }

    fn disturb(&mut self, fault: Fault, at: usize, span: Duration, crash_store: Option<&str>) {
        match fault {
            Fault::Cut => {
                self.site.network.cut(&[NAMES[at]], &[NAMES[(at + 1) % 3], NAMES[(at + 2) % 3]]);
                thread::sleep(span + Duration::from_secs(4));
                self.site.network.heal();
            }
            Fault::Kill => {
                self.kill(at);
                thread::sleep(span / 2);
                self.start(at, &[]);
            }
            Fault::CrashStore => {
                if let Some(command) = crash_store {
                    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success());
                }
            }
            Fault::KillAll => {
                for at in 0..3 {
                    self.kill(at);
                }

                // Old programs start first. Without data directories the new nodes would have forgotten the old ones, and
                // would begin to write records that those refuse.
                for at in (0..3).rev() {
                    self.start(at, &[]);
                }
            }
            Fault::Stall => {
                self.signal(at, Signal::STOP);
                thread::sleep(span + Duration::from_secs(1));
                self.signal(at, Signal::CONT);
            }
        }
    }

    /// The resident memory of the first node, in KiB.
    fn memory(&self) -> u64 {
        let pid = self.nodes[0].os_pid().to_string();
        let output = Command::new("ps").args(["-o", "rss=", "-p", &pid]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
    }
}

/// Whether a history is linearizable. It is checked in pieces that no operation spans, since the checker's memory grows
/// with the square of a piece's length.
fn is_linearizable(history: &[Operation<Tally>]) -> bool {
    let mut sorted = history.to_vec();
    let mut piece = Vec::<Operation<Tally>>::new();
    sorted.sort_by_key(|operation| operation.call_time);

    let mut before = 0;
    let mut sum = 0;
    let mut last_return = 0;
    let holds = |piece: &[_]| check_operations_timeout(piece, Duration::from_secs(120)) == CheckResult::Ok;
    for mut operation in sorted {
        if operation.call_time > last_return && piece.len() > 1_000 {
            if !holds(&std::mem::take(&mut piece)) {
                return false;
            }
            before = sum;
        }

        sum += operation.op.add;
        last_return = last_return.max(operation.return_time);
        operation.op.value -= before;
        piece.push(operation);
    }

    holds(&piece)
}

/// The nodes begin as the program `old`. If `new` is another, they roll out and back, and are then upgraded one by one
/// between the faults. With `DURABLE_MINUTES` the faults go on for that long, and never end the first node, whose memory
/// must stay flat.
fn under_load(store: &str, crash_store: Option<&str>, (old, new): (&str, &str)) {
    let number = |name, usual: u64| std::env::var(name).map_or(usual, |text| text.parse().unwrap());
    let seed = number("DURABLE_SEED", 1);
    let faults = number("DURABLE_FAULTS", 5);
    let lasts = Duration::from_secs(60 * number("DURABLE_MINUTES", 0));
    println!("to repeat these faults: DURABLE_SEED={seed} DURABLE_FAULTS={faults}");

    let run = Run::new(TALLIES, Duration::from_millis(1_500));
    let proxies = Proxies {
        run: &run,
        store,
        programs: ([old; 3], new),
        max_protocol: None,
        network: Network::default(),
        doors: vec![String::new(); 3],
    };

    let mut cluster = Cluster::new(proxies, &NAMES, &["--awake-children", "200"]);
    cluster.start_all(&[]);

    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut round = Vec::new();
    let seen = AtomicI64::new(0);
    let mut memory = Vec::new();
    thread::scope(|scope| {
        let ending = Ending(&run);
        let callers: Vec<_> = (0..CALLERS)
            .map(|caller| scope.spawn(move || ending.0.call(seed, caller)))
            .collect();

        // The subscriber goes on until the audit has ended, or failed.
        let (_auditing, audit) = std::sync::mpsc::channel::<()>();
        if old == BANK {
            let is_over = move || audit.try_recv() == Err(std::sync::mpsc::TryRecvError::Disconnected);
            scope.spawn(|| run.follow(&seen, is_over));
        }

        let live = (old != BANK).then(|| scope.spawn(|| run.follow_live()));
        if old != new {
            cluster.roll_out_and_back();
        }

        for number in (0..).take_while(|number| *number < faults || run.began.elapsed() < lasts) {
            if old != new && (1..=3).contains(&number) {
                run.await_work();
                cluster.upgrade(number as usize - 1);
            }

            // Each kind of fault happens once before any happens again.
            if round.is_empty() {
                round = vec![Fault::Cut, Fault::Kill, Fault::Stall];
                round.extend(lasts.is_zero().then_some(Fault::KillAll));
                round.extend(crash_store.map(|_| Fault::CrashStore));
                round.shuffle(&mut random);
            }

            let fault = round.pop().unwrap();
            let at = random.random_range(0..3);
            let at = if matches!(fault, Fault::Kill) && !lasts.is_zero() {
                at.max(1)
            } else {
                at
            };

            let [pause, span] = [500..2_500, 500..5_000].map(|ms| Duration::from_millis(random.random_range(ms)));
            thread::sleep(pause);
            run.await_work();
            println!("{fault:?}, {}, {span:?}", NAMES[at]);
            cluster.disturb(fault, at, span, crash_store);
            memory.push(cluster.memory());
        }

        run.await_work();
        drop(ending);
        for caller in callers {
            caller.join().unwrap();
        }

        let last = (new != PROGRAM).then(|| run.audit(&mut random));
        match live {
            Some(subscriber) => run.check_events(&subscriber.join().unwrap()),
            None => until("the subscriber has the last event", || when(Some(seen.load(Ordering::Relaxed)) == last, ())),
        }
    });

    if !lasts.is_zero() {
        let thirds: Vec<_> = memory
            .chunks(memory.len().div_ceil(3))
            .map(|third| third.iter().max().unwrap())
            .collect();
        println!("the most memory of the first node in each third of the run, in KiB: {thirds:?}");
        assert!(*thirds[2] < thirds[1] + thirds[1] / 10);
    }

    let rate = run.work().0 as f64 / run.began.elapsed().as_secs_f64();
    run.check(&mut random);

    let node = &cluster.nodes[0];
    let alarms = run.alarms.lock().unwrap();
    for id in alarms.iter() {
        // Poll the child's stored record, which does not wake the child. So the alarm has to fire without help from the
        // test.
        let (_, stored) = until(&format!("{id} fires"), || {
            let stored = node.get(&format!("{TALLY}/{id}"));
            when(stored.1["alarms"] == json!([]), stored)
        });
        assert_eq!(stored["state"], json!({"value": 1}), "{id}");
    }

    let operations = run.histories.lock().unwrap().iter().map(Vec::len).sum::<usize>();
    println!(
        "{} faults, {operations} calls and queries ({rate:.0} a second), {} alarms",
        memory.len(),
        alarms.len()
    );
}

/// The program to upgrade from. `.ci/run upgrades` names the previous release.
fn previous() -> String {
    std::env::var("OLD_PROGRAM").unwrap_or_else(|_| PROGRAM.to_owned())
}

#[test]
fn histories_on_sqlite_are_linearizable() {
    let dir = tempfile::tempdir().unwrap();
    under_load(&format!("sqlite:{}", dir.path().join("store.db").display()), None, (&previous(), PROGRAM));
}

#[test]
fn histories_on_postgres_are_linearizable() {
    let Some(store) = new_database("load") else { return };
    under_load(&store, Some(&std::env::var("TEST_POSTGRES_CRASH").unwrap()), (BANK, BANK));
}

#[test]
#[ignore = "long"]
fn an_upgrade_on_postgres_is_linearizable() {
    let Some(store) = new_database("upgrade") else { return };
    under_load(&store, Some(&std::env::var("TEST_POSTGRES_CRASH").unwrap()), (&previous(), PROGRAM));
}

#[test]
#[ignore = "long"]
fn an_upgrade_on_postgres_loses_no_message() {
    let Some(store) = new_database("transfers") else { return };
    let old = std::env::var("OLD_PROGRAM").map_or(PLAIN_BANK.to_owned(), |program| program + "-bank");
    under_load(&store, Some(&std::env::var("TEST_POSTGRES_CRASH").unwrap()), (&old, PLAIN_BANK));
}
