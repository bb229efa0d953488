//! A load generator that increments counters through nodes that report ready at `/v1/ready`, then checks the totals.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::json;
use ureq::Agent;

use super::cluster::{CHILDREN, TIMEOUT_MS, call};
use super::http::raw;
use super::process::Node;
use super::{WAIT_TIMEOUT, until, when};

const CALLERS: usize = 8;
/// How long callers trust a readiness probe. It is well below `--leave-delay`, so a late probe holds calls back instead
/// of sending them to a node that has left.
const PROBE_LIFETIME: Duration = Duration::from_millis(500);

/// A node through which the callers can send their calls.
struct Target {
    admin: String,
    /// The number of readiness changes observed so far: odd while the node is ready, even otherwise.
    readiness_changes: AtomicUsize,
    /// When the last finished probe was sent.
    probed: Mutex<Instant>,
}

impl Target {
    fn is_ready(&self) -> bool {
        self.probed.lock().unwrap().elapsed() < PROBE_LIFETIME && self.readiness_changes.load(SeqCst) % 2 == 1
    }
}

/// The outcomes of the calls.
#[derive(Default)]
struct Book {
    over: AtomicBool,
    /// The number of acknowledged additions per child.
    acknowledged: Vec<AtomicU64>,
    took: Mutex<Vec<Duration>>,
    failed: Mutex<Vec<String>>,
}

/// Polls a node's readiness, as a load balancer does.
fn watch(target: &Target, book: &Book) {
    while !book.over.load(SeqCst) {
        let sent = Instant::now();
        let is_ready = raw("GET", &format!("{}/v1/ready", target.admin), &[], None).0 == 200;
        if is_ready != (target.readiness_changes.load(SeqCst) % 2 == 1) {
            target.readiness_changes.fetch_add(1, SeqCst);
        }
        *target.probed.lock().unwrap() = sent;
        thread::sleep(Duration::from_millis(50));
    }
}

fn agent() -> Agent {
    let config = Agent::config_builder().http_status_as_error(false).proxy(None);
    config.timeout_global(Some(WAIT_TIMEOUT)).build().into()
}

/// Increments the children in turn, one call per `interval`, each through the next ready node.
fn add_on(number: usize, targets: &[Target], book: &Book, interval: Duration) {
    let mut agents: Vec<(usize, Agent)> = targets.iter().map(|_| (0, agent())).collect();
    let mut took = Vec::new();
    let mut due = Instant::now();
    for turn in (number..).step_by(CALLERS) {
        due += interval;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if book.over.load(SeqCst) {
            break;
        }

        let child = turn % book.acknowledged.len();
        let ready = |at: &usize| targets[*at].is_ready();
        let Some(at) = (turn..turn + targets.len()).map(|at| at % targets.len()).find(ready) else {
            thread::sleep(Duration::from_millis(1));
            continue;
        };

        let changes_before = targets[at].readiness_changes.load(SeqCst);
        if agents[at].0 != changes_before {
            // The node may have restarted, so discard the pooled connections.
            agents[at] = (changes_before, agent());
        }

        let began = Instant::now();
        let url = format!("{}{CHILDREN}/c{child}/call?timeout_ms={TIMEOUT_MS}", targets[at].admin);
        let sent = agents[at]
            .1
            .post(&url)
            .header("authorization", super::http::bearer())
            .header("content-type", "application/json")
            .send(r#"{"add":1}"#);
        took.push(began.elapsed());

        let answer = sent.and_then(|mut answer| Ok((answer.status().as_u16(), answer.body_mut().read_to_string()?)));
        match answer {
            Ok((200, _)) => drop(book.acknowledged[child].fetch_add(1, SeqCst)),
            other => book
                .failed
                .lock()
                .unwrap()
                .push(format!("c{child} at node {at}, after {:?}: {other:?}", began.elapsed())),
        }
    }
    book.took.lock().unwrap().append(&mut took);
}

/// A running load generator.
pub(crate) struct Load {
    book: Arc<Book>,
    threads: Vec<JoinHandle<()>>,
    began: Instant,
}

impl Load {
    /// Starts calling the counters `c0`, `c1`, … through `nodes`, at `rate` calls per second or, if `None`,
    /// unthrottled.
    pub(crate) fn begin(nodes: &[&Node], children: usize, rate: Option<u32>) -> Load {
        let target = |node: &&Node| Target {
            admin: node.admin.clone(),
            readiness_changes: AtomicUsize::new(0),
            probed: Mutex::new(Instant::now()),
        };
        let targets: Arc<[Target]> = nodes.iter().map(target).collect();
        let acknowledged = (0..children).map(|_| AtomicU64::new(0)).collect();
        let book = Arc::new(Book { acknowledged, ..Book::default() });
        let interval = rate.map_or(Duration::ZERO, |rate| Duration::from_secs(CALLERS as u64) / rate);
        let watchers = (0..targets.len()).map(|at| {
            let targets = targets.clone();
            let book = book.clone();
            thread::spawn(move || watch(&targets[at], &book))
        });
        let callers = (0..CALLERS).map(|number| {
            let targets = targets.clone();
            let book = book.clone();
            thread::spawn(move || add_on(number, &targets, &book, interval))
        });
        let threads = watchers.chain(callers).collect();
        let load = Load { book, threads, began: Instant::now() };
        until("the load flows", || when(load.acknowledged() > 0, ()));
        load
    }

    fn acknowledged(&self) -> usize {
        self.book.acknowledged.iter().map(|count| count.load(SeqCst) as usize).sum()
    }

    /// Stops the load. Asserts that no call failed and that each counter holds exactly its acknowledged additions.
    /// Returns a latency summary.
    pub(crate) fn check(mut self, nodes: &[&Node], description: &str) -> String {
        until(&format!("{description}: as many calls as counters"), || {
            when(self.acknowledged() >= self.book.acknowledged.len(), self.acknowledged())
        });
        self.book.over.store(true, SeqCst);

        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }

        let lasted = self.began.elapsed();
        let failed = self.book.failed.lock().unwrap();
        for (n, acknowledged) in self.book.acknowledged.iter().enumerate() {
            let node = nodes[n % nodes.len()];
            let id = format!("c{n}");
            let count = acknowledged.load(SeqCst);
            // Subtract the expected count, which also resets the counter for the next load.
            let rest = call(node, &id, &json!({"add": -count.cast_signed()}));
            assert_eq!(
                rest,
                (200, json!({"value": 0})),
                "{description}: {id} after {count} additions; failed: {failed:#?}"
            );
        }
        assert!(failed.is_empty(), "{description}: {failed:#?}");

        let mut took = std::mem::take(&mut *self.book.took.lock().unwrap());
        took.sort();

        let [p50, p99, p999, longest] =
            [500, 990, 999, 1_000].map(|at| took[(took.len() * at / 1_000).min(took.len() - 1)]);
        let calls = took.len();
        format!(
            "{description}: {calls} calls in {lasted:.1?}; p50 {p50:.1?}, p99 {p99:.1?}, p99.9 {p999:.1?}, longest {longest:.1?}"
        )
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.book.over.store(true, SeqCst);
    }
}
