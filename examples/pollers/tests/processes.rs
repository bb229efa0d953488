//! Three processes on loopback: through moves, aborted moves and a roll, no reading is lost and no connection is refused.

#![cfg(unix)]
#![allow(clippy::disallowed_types, reason = "real processes run on the real clock")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use pollers::feed::Connection;
use pollers::site::Site;
use process_hub::prelude::*;
use rustix::process::{Pid, Signal, kill_process};

const DEVICES: usize = 12;
/// Long enough for a starved machine.
const TIMEOUT: Duration = Duration::from_secs(90);

struct Process {
    child: std::process::Child,
    lines: mpsc::Receiver<String>,
}

impl Process {
    fn start(number: usize, site: &str, addresses: &[String]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pollers"));
        command
            .args([&format!("n{number}"), site, &addresses[number]])
            .args(addresses)
            .env("NO_COLOR", "1");

        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        let (sender, lines) = mpsc::channel();
        for_each_line(child.stdout.take().unwrap(), move |line| _ = sender.send(line));
        for_each_line(child.stderr.take().unwrap(), |line| eprintln!("{line}"));
        Self { child, lines }
    }

    fn wait_until_ready(&self) {
        assert_eq!(self.lines.recv_timeout(TIMEOUT).unwrap(), "ready");
    }

    /// Checks that the poller has missed no reading. Returns its count and its node.
    fn ask(&mut self, command: &str) -> (u64, String) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{command}").unwrap();
        let line = self.lines.recv_timeout(TIMEOUT).unwrap();
        match line.split(' ').collect::<Vec<_>>()[..] {
            [count, "of", last, _, _, node] if count == last => (count.parse().unwrap(), node.to_owned()),
            _ => panic!("{command}: {line}"),
        }
    }

    fn terminate(&mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        until("the node has left", || self.child.try_wait().unwrap().is_some());
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn for_each_line(output: impl Read + Send + 'static, take: impl FnMut(String) + Send + 'static) {
    std::thread::spawn(|| BufReader::new(output).lines().map_while(Result::ok).for_each(take));
}

fn until(condition: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT, "waited in vain until {condition}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// A faulty release of the poller. Each move to its node is aborted after the snapshot.
#[derive(Default)]
struct Faulty;

#[process_hub::child(kind = "poller")]
impl Faulty {
    #[allow(deprecated, reason = "this release never serves, and so has no state to hand over")]
    fn accept_handover(&mut self, _: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        ctx.resource::<Arc<AtomicUsize>>()?.fetch_add(1, Ordering::Relaxed);
        Err(ChildError::new("this release cannot read the state"))
    }
}

/// Runs the faulty release as `n0` until it has refused `aborts` states.
#[tokio::main]
async fn deploy_faulty_release(addresses: &[String], aborts: usize) {
    let node = Node::builder("n0").listen(&addresses[0]).join(addresses).start().await.unwrap();
    let mut config = HubConfig::new("pollers".parse().unwrap());
    let refused = Arc::<AtomicUsize>::default();

    config.set("partition", "majority:3").unwrap();
    config.set("migration", "hot:handover").unwrap();
    node.hub(config)
        .resource(refused.clone())
        .child::<Faulty>()
        .start()
        .await
        .unwrap();

    until("enough moves are aborted", || refused.load(Ordering::Relaxed) >= aborts);
    node.try_leave(TIMEOUT).await.unwrap();
}

/// Checks that each poller still reads, and has counted all that its device has forgotten.
fn check(site: &Site, node: &mut Process) {
    let before = site.stats().acknowledged;
    for device in (0..DEVICES).map(|number| format!("dev{number}")) {
        until("the device is read", || site.stats().acknowledged.get(&device) > before.get(&device));
        assert!(site.stats().acknowledged[&device] <= node.ask(&device).0);
    }
    assert_eq!(site.stats().refused, 0);
}

fn run(moves: usize, aborts: usize, restarts: usize) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let site = Site::with_period(Duration::from_millis(5));
    let at = listener.local_addr().unwrap().to_string();
    runtime.spawn(site.clone().serve(listener));
    let addresses = [(); 3]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|it| it.local_addr().unwrap().to_string());
    let mut nodes = [0, 1, 2].map(|number| Process::start(number, &at, &addresses));
    nodes.iter().for_each(Process::wait_until_ready);
    until("the watchdog reports", || site.stats().report.1 > 0);
    check(&site, &mut nodes[0]);

    for device in (0..moves).map(|number| format!("dev{}", number % (DEVICES / 2))) {
        let from: usize = nodes[0].ask(&device).1[1..].parse().unwrap();
        let connections = site.stats().connections;
        nodes[0].ask(&format!("{device} n{}", (from + 1) % 3));
        until("the successor connects", || site.stats().connections > connections);
    }
    check(&site, &mut nodes[0]);

    for number in 0..restarts {
        nodes[number].terminate();
        if number == 0 {
            deploy_faulty_release(&addresses, aborts);
            check(&site, &mut nodes[1]);
        }

        nodes[number] = Process::start(number, &at, &addresses);
        nodes[number].wait_until_ready();
        check(&site, &mut nodes[number]);
    }
    let reported = site.stats().report.1;
    until("the watchdog reports again", || site.stats().report.1 > reported);
    check(&site, &mut nodes[0]);
    println!("{:?}", site.stats());
}

#[test]
fn no_reading_is_lost_in_a_few_moves_and_a_restart() {
    run(6, 1, 1);
}

#[test]
#[ignore = "long"]
fn no_reading_is_lost_in_a_hundred_moves_aborted_moves_and_a_roll() {
    run(100, 10, 3);
}

#[tokio::test]
async fn the_site_refuses_a_second_connection() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let site = Site::default();
    let at = listener.local_addr()?;
    let mut open = Vec::new();
    tokio::spawn(site.clone().serve(listener));

    for answer in ["1 1", "busy"] {
        let mut connection = Connection::to(at.to_string()).await?;
        connection.send("read dev0").await?;
        assert_eq!(connection.receive().await?, answer);
        open.push(connection);
    }
    assert_eq!(site.stats().refused, 1);

    Ok(())
}
