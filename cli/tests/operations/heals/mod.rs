//! After a stall or a cut, the right copy survives. All nodes have the default times.

mod service;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Instant;

use rusqlite::Connection;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::cluster::{Places, agreed, meet, sees};
use crate::support::network::Network;
use crate::support::process::{Node, client};
use crate::support::{self, http, ports, until, when};

const NAMES: [&str; 3] = ["alpha", "bravo", "cedar"];
const CHILDREN: usize = 30;

/// Three processes of [`service`], each behind a proxy that can cut its links.
struct Site {
    nodes: Vec<Node>,
    http: [SocketAddr; 3],
    /// The addresses of the proxies.
    addresses: Vec<String>,
    network: Network,
    directory: TempDir,
}

impl Site {
    fn new() -> Self {
        service::run_if_asked();
        let http = NAMES.map(|_| ports::closed());
        let mut site = Self {
            nodes: Vec::new(),
            addresses: Vec::new(),
            http,
            network: Network::default(),
            directory: TempDir::new().unwrap(),
        };
        let table = "CREATE TABLE meters (id TEXT PRIMARY KEY, total INTEGER NOT NULL); PRAGMA journal_mode = WAL";
        site.database().execute_batch(table).unwrap();

        let doors = NAMES.map(|name| site.network.bind_proxy(name).unwrap());
        let addresses = doors.each_ref().map(|door| door.addr.clone());
        site.addresses = addresses.to_vec();
        for (at, door) in doors.into_iter().enumerate() {
            let node = site.start(at, &ports::closed().to_string(), at);
            site.network.open(door, &node.listen);
            site.nodes.push(node);
        }

        meet(&site.all());
        site
    }

    /// Starts a node that joins the first `seeds` nodes.
    fn start(&self, at: usize, listen: &str, seeds: usize) -> Node {
        let [database, data] =
            ["meters.db", NAMES[at]].map(|name| self.directory.path().join(name).display().to_string());
        let http = self.http[at].to_string();
        let mut flags = vec!["--listen", listen, "--advertise", &self.addresses[at], "--http", &http];
        flags.extend(["--database", &database, "--data-dir", &data]);
        flags.extend(self.addresses[..seeds].iter().flat_map(|address| ["--join", address]));
        Node::start_by(support::service::command(1), NAMES[at], &flags)
    }

    fn database(&self) -> Connection {
        Connection::open(self.directory.path().join("meters.db")).unwrap()
    }

    fn all(&self) -> Vec<&Node> {
        self.nodes.iter().collect()
    }

    fn add(&self, through: usize, kind: &str, number: usize, amount: i64) -> Result<i64, String> {
        let url = format!("http://{}/{kind}/c{number}/{amount}", self.http[through]);
        let (_, answer) = http::ask("POST", &url, &Value::Null);
        serde_json::from_value(answer.clone()).unwrap_or_else(|_| Err(answer.to_string()))
    }

    /// Adds to all children, and returns their totals. Adding 0 to a tally only reads it.
    fn add_to_all(&self, through: usize, kind: &str, amount: i64) -> Vec<i64> {
        let add = |number| self.add(through, kind, number, amount).unwrap();
        (0..CHILDREN).map(add).collect()
    }

    fn start_all(&self, kind: &str, amount: i64) -> Places {
        self.add_to_all(0, kind, amount);
        agreed(&self.all(), CHILDREN)
    }

    /// Returns once the others have taken the node's children over.
    fn stall(&self, at: usize, children: usize) {
        self.nodes[at].signal(Signal::STOP);
        self.await_takeovers(at, children);
    }

    /// Returns once each side runs all children.
    fn cut_off(&self, at: usize, children: usize) {
        let mut others = NAMES.to_vec();
        others.remove(at);
        self.network.cut(&[NAMES[at]], &others);

        self.await_takeovers(at, children);
        sees(&self.nodes[at], &[NAMES[at]]);
        agreed(&[&self.nodes[at]], children);
    }

    fn await_takeovers(&self, lost: usize, children: usize) {
        let mut others = self.all();
        others.remove(lost);
        meet(&others);
        agreed(&others, children);
    }

    fn heal(&self, children: usize) {
        self.network.heal();
        for node in &self.nodes {
            node.signal(Signal::CONT);
        }

        meet(&self.all());
        agreed(&self.all(), children);
    }
}

#[test]
fn changes_during_a_stall_survive_and_reads_cost_no_state() {
    let site = Site::new();
    let places = site.start_all("tally", 7);
    let stalled = Vec::from_iter((0..CHILDREN).filter(|number| places[&format!("c{number}")].0 == "cedar"));
    let (changed, read) = stalled.split_at(stalled.len() / 2);
    assert!(!changed.is_empty());

    // These calls open the direct routes.
    site.add_to_all(2, "tally", 0);
    site.stall(2, CHILDREN);
    for (numbers, amount) in [(changed, 100), (read, 0)] {
        for number in numbers {
            assert_eq!(site.add(0, "tally", *number, amount), Ok(amount));
        }
    }

    site.nodes[2].signal(Signal::CONT);
    for number in changed {
        assert_eq!(until("the child answers", || site.add(2, "tally", *number, 0)), 100, "a stale reply");
    }

    site.heal(CHILDREN);
    let expected = Vec::from_iter((0..CHILDREN).map(|number| if changed.contains(&number) { 100 } else { 7 }));
    assert_eq!(site.add_to_all(0, "tally", 0), expected);
    site.nodes[2].logs(&["children have lost their states", "has no `merge`"]);
}

#[test]
fn a_leave_during_a_cut_costs_no_state() {
    let mut site = Site::new();
    site.start_all("tally", 7);
    site.cut_off(2, CHILDREN);

    let leaver = site.nodes.remove(1);
    leaver.signal(Signal::TERM);
    let (status, log) = leaver.ended();
    assert!(status.success(), "{log:#?}");

    site.heal(CHILDREN);
    assert_eq!(site.add_to_all(0, "tally", 0), [7; CHILDREN]);
}

#[test]
fn a_cut_off_node_ends_no_busy_session() {
    let site = Site::new();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // A session that has ended would start again from 0.
        let keep_busy = |number| {
            let mut total = 0;
            while !is_over.load(Ordering::Relaxed) {
                total = until("the session answers", || site.add(0, "session", number, 1));
                std::thread::park_timeout(service::IDLE_TIME / 10);
            }
            total
        };
        let callers = Vec::from_iter((0..CHILDREN).map(|number| scope.spawn(move || keep_busy(number))));
        let _ends_callers = SetOnDrop(&is_over);

        agreed(&site.all(), CHILDREN);
        site.cut_off(2, CHILDREN);
        let cut_at = Instant::now();
        until("the idle time has passed twice", || when(cut_at.elapsed() > 2 * service::IDLE_TIME, ()));
        let before = site.add_to_all(0, "session", 1_000_000);
        site.heal(CHILDREN);

        let after = site.add_to_all(0, "session", 1);
        assert!(before.iter().zip(&after).all(|(before, after)| before < after), "{before:?} {after:?}");
        drop(callers);
    });

    // Without callers, the sessions end.
    agreed(&site.all(), 0);
}

/// Ends the callers of a test, also of one that fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn the_meter_of_the_manual_loses_no_addition_in_twenty_stalls_and_cuts() {
    const METERS: usize = 6;

    let site = Site::new();
    assert!(include_str!("../../../../docs/children/database.md").contains(service::ADD));

    let is_over = AtomicBool::new(false);
    let acknowledged = NAMES.map(|_| [(); METERS].map(|()| AtomicI64::new(0)));
    let unanswered = AtomicI64::new(0);
    let count = |through: usize| acknowledged[through].iter().map(|it| it.load(Ordering::Relaxed)).sum::<i64>();
    let call = |through: usize| {
        for number in (0..METERS).cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let counter = site
                .add(through, "meter", number, 1)
                .map_or(&unanswered, |_| &acknowledged[through][number]);
            counter.fetch_add(1, Ordering::Relaxed);
            std::thread::park_timeout(std::time::Duration::from_millis(20));
        }
    };
    let await_calls = |through: usize| {
        let goal = count(through) + i64::try_from(METERS).unwrap();
        until("the node's callers get answers", || when(count(through) >= goal, through));
    };

    std::thread::scope(|scope| {
        let _ends_callers = SetOnDrop(&is_over);
        for through in 0..NAMES.len() {
            scope.spawn(move || call(through));
        }
        agreed(&site.all(), METERS);

        for round in 0..20 {
            let victim = round % NAMES.len();
            if round % 2 == 0 {
                site.cut_off(victim, METERS);
                await_calls(victim);
            } else {
                // A process that stalls within a write would lock the file for all.
                let database = site.database();
                database.execute_batch("BEGIN IMMEDIATE").unwrap();
                site.nodes[victim].signal(Signal::STOP);
                drop(database);
                site.stall(victim, METERS);
            }

            await_calls((victim + 1) % NAMES.len());
            site.heal(METERS);
        }
    });

    let mut surplus = 0;
    for number in 0..METERS {
        let sql = "SELECT total FROM meters WHERE id = ?";
        let stored: i64 = site
            .database()
            .query_row(sql, [format!("c{number}")], |row| row.get(0))
            .unwrap();
        let acknowledged: i64 = acknowledged.iter().map(|counts| counts[number].load(Ordering::Relaxed)).sum();
        assert!(stored >= acknowledged, "c{number} has stored {stored} of {acknowledged} additions");
        surplus += stored - acknowledged;
    }

    let unanswered = unanswered.into_inner();
    println!(
        "{} acknowledged, {unanswered} unanswered, {surplus} of those stored",
        (0..3).map(count).sum::<i64>()
    );
    assert!(surplus <= unanswered);
}

#[test]
fn a_child_that_overflows_its_stack_is_named_and_the_others_serve() {
    let mut site = Site::new();
    site.start_all("tally", 7);

    // The request may end with its node.
    let mut request = std::net::TcpStream::connect(site.http[0]).unwrap();
    std::io::Write::write_all(&mut request, b"POST /folder/deep/0 HTTP/1.1\r\nhost: test\r\n\r\n").unwrap();

    let mut crashes = 0;
    let mut restart_crashed = |site: &mut Site| {
        for at in 0..NAMES.len() {
            if !site.nodes[at].runs() {
                crashes += 1;
                site.nodes[at] = site.start(at, &site.nodes[at].listen, NAMES.len());
            }
        }
    };

    // After four losses the next try is at least 43 s away.
    until("doctor names the child", || {
        restart_crashed(&mut site);
        let (_, report) = client(&site.nodes[0], &["doctor"]);
        when(report.contains("4 nodes were lost while they started deep"), report)
    });
    until("all nodes are back", || {
        restart_crashed(&mut site);
        when(site.http.iter().all(|address| std::net::TcpStream::connect(address).is_ok()), ())
    });

    for number in 0..CHILDREN {
        until("the other children serve", || site.add(number % NAMES.len(), "tally", number, 1));
    }
    println!("{crashes} crashes");
    assert!(site.nodes.iter_mut().all(Node::runs));
}
