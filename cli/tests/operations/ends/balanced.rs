//! Servers of `run` behind HAProxy, which polls their readiness. `.ci/run balancers` runs this test.

use std::fs;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use serde_json::Value;

use super::server;
use crate::support::cluster::{add, meet, start_counters};
use crate::support::process::Node;
use crate::support::{http, ports, until, when};

const NODES: usize = 3;
const CLIENTS: usize = 16;
const ROLLS: usize = 2;

/// Without retries, a refused connection reaches the client.
const CONFIG: &str = "
global
    nbthread 1
    maxconn 200
defaults
    mode http
    retries 0
    timeout connect 2m
    timeout client 2m
    timeout server 2m
listen web
    balance roundrobin
    option httpchk
    http-check send meth GET uri /v1/ready ver HTTP/1.1 hdr host localhost
";

struct Balancer(Child);

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Ends the clients, also when the roll panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The only writer of its counter, so each answer must be one above the last. Returns the last answer.
fn write(front: SocketAddr, counter: usize, requests: &AtomicU64, is_over: &AtomicBool) -> i64 {
    let mut count = 0;
    while !is_over.load(Ordering::Relaxed) {
        count += 1;
        let answer = http::ask("POST", &format!("http://{front}/add/c{counter}"), &Value::Null);
        assert_eq!(answer, (200, count.into()));
        requests.fetch_add(1, Ordering::Relaxed);
    }
    count
}

#[test]
#[ignore = "long"]
fn no_request_fails_in_two_rolls_behind_a_balancer() {
    server::run_if_asked();
    let front = ports::closed();
    let [listens, admins, webs] = [(); 3].map(|()| [(); NODES].map(|()| ports::closed()));
    let join = listens.map(|listen| listen.to_string()).join(",");
    let start = |at: usize| {
        let flags = format!("--listen {} --admin {} --http {} --join {join}", listens[at], admins[at], webs[at]);
        let mut command = server::command();
        command.env("PROCESS_HUB_LEAVE_DELAY", "3s");
        Node::start_by(command, &format!("n{at}"), &Vec::from_iter(flags.split(' ')))
    };
    let await_ready = |node: &Node| until("the node is ready", || when(node.get("/v1/ready").0 == 200, ()));

    let mut nodes = Vec::from_iter((0..NODES).map(start));
    meet(&Vec::from_iter(&nodes));
    nodes.iter().for_each(await_ready);
    start_counters(&nodes[0], "c", CLIENTS);

    let mut config = format!("{CONFIG}    bind {front}\n");
    for at in 0..NODES {
        config += &format!("    server n{at} {} check port {} inter 1s rise 1 fall 1\n", webs[at], admins[at].port());
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, config).unwrap();
    let haproxy = Command::new("haproxy")
        .args(["-db", "-q", "-f"])
        .arg(file.path())
        .stdin(Stdio::null())
        .spawn();
    let _balancer = Balancer(haproxy.unwrap_or_else(|error| panic!("haproxy does not start: {error}")));
    until("HAProxy listens", || std::net::TcpStream::connect(front));

    let requests = &AtomicU64::new(0);
    let is_over = &AtomicBool::new(false);
    let counts = thread::scope(|scope| {
        let stop = StopOnDrop(is_over);
        let clients = Vec::from_iter((0..CLIENTS).map(|at| scope.spawn(move || write(front, at, requests, is_over))));

        for at in (0..NODES).cycle().take(ROLLS * NODES) {
            let old = nodes.remove(0);
            old.signal(rustix::process::Signal::TERM);
            let (status, log) = old.ended();
            assert!(status.success() && !log.iter().any(|line| line.contains("the service is dropped")), "{log:#?}");

            nodes.push(start(at));
            nodes.iter().for_each(await_ready);
        }

        drop(stop);
        Vec::from_iter(clients.into_iter().map(|client| client.join().unwrap()))
    });

    for (at, count) in counts.into_iter().enumerate() {
        assert!(count > 0 && add(&nodes[0], &format!("c{at}"), 0) == count, "c{at}");
    }
    println!("{} requests, and none has failed", requests.load(Ordering::Relaxed));
}
