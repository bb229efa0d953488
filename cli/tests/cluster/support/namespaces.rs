//! A network of its own for each node, as hosts have: cables that are pulled, packets that are dropped, reset and lost.
//!
//! Each node has a network namespace with two cables, to a switch between the nodes and to one between them and their
//! callers. They speak inside TLS. The switches are in one more namespace, where the callers are, too. None of these networks leads out of there.
//! A namespace has a name only while it is made: so nothing of it is left however the test ends.

use std::fs::File;
use std::io::{Write, stderr};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd};
use std::panic::resume_unwind;
use std::process::{Command, Stdio, id};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::NamedTempFile;

use super::certificates::Certificates;
use super::http::BEARER;
use super::links::{Links, join};
use super::process::Node;

/// A network namespace, which lasts as long as something is in it or holds this.
#[derive(Clone, Debug)]
pub(crate) struct Namespace(Arc<File>);

impl Namespace {
    fn new() -> Result<Namespace, String> {
        static MADE: AtomicUsize = AtomicUsize::new(0);
        let name = format!("process-hub-{}-{}", id(), MADE.fetch_add(1, Ordering::Relaxed));
        run("ip", &["netns", "add", &name], "")?;
        let file = File::open(format!("/run/netns/{name}"));
        run("ip", &["netns", "delete", &name], "")?;
        file.map(|file| Namespace(Arc::new(file))).map_err(|error| format!("/run/netns/{name}: {error}"))
    }

    /// Does something there, on a thread of its own: the threads and processes that come of it stay there.
    pub(crate) fn within<T: Send>(&self, act: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            act()
        };
        thread::scope(|scope| scope.spawn(inside).join().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Where another process finds it.
    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", id(), self.0.as_raw_fd())
    }
}

/// How links can be cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// The cables of those on the left are pulled: nobody reaches them.
    Pulled,
    /// Nothing arrives, and nobody is told.
    Dropped,
    /// Nothing that the left sends arrives at the right.
    Muted,
    /// Nothing that the right sends arrives at the left.
    Deaf,
    /// Whoever sends something is told that there is no such connection.
    Reset,
    /// Of a hundred packets so many are lost.
    Lossy(u8),
}

/// Nodes in namespaces.
pub(crate) struct Namespaces {
    names: Vec<String>,
    pub(crate) hosts: Vec<Namespace>,
    /// Where the switches and the callers are.
    middle: Namespace,
    /// The nodes' addresses.
    addrs: Vec<String>,
    /// The cookie of the cluster, and the token of its callers.
    secret: NamedTempFile,
    certificates: Certificates,
    /// In which links are yet to be cut.
    ways: Vec<Way>,
}

impl Namespaces {
    /// A namespace and two cables for each name; nothing, and a word about it, where that cannot be had.
    pub(crate) fn or_skipped(names: &[&str]) -> Option<Namespaces> {
        let middle = match Namespace::new().and_then(|middle| middle.within(try_out).map(|()| middle)) {
            Ok(middle) => middle,
            Err(lacks) => {
                // Not by a macro: the words of tests that pass are kept back.
                let _ = writeln!(stderr(), "SKIPPED: no network namespaces with cables and filters here: {lacks}");
                return None;
            }
        };
        let mut secret = NamedTempFile::new().unwrap();
        writeln!(secret, "{}", BEARER.strip_prefix("Bearer ").unwrap()).unwrap();
        let hosts = names.iter().map(|_| Namespace::new().unwrap()).collect();
        let addrs = (0..names.len()).map(|at| format!("{}:7401", host(0, at))).collect();
        let names = names.iter().map(ToString::to_string).collect();
        let network =
            Namespaces { names, hosts, middle, addrs, secret, certificates: Certificates::new(), ways: Vec::new() };
        network.connect();
        Some(network)
    }

    fn connect(&self) {
        let mut lines = format!("link set nodes up\nlink set callers up\naddr add {}/24 dev callers\n", host(1, 100));
        for (name, host) in self.names.iter().zip(&self.hosts) {
            for switch in ["nodes", "callers"] {
                let (cable, inside) = (cable(name, switch), host.path());
                lines += &format!("link add name {cable} type veth peer name {switch} netns {inside}\n");
                lines += &format!("link set {cable} master {switch} up\n");
            }
        }
        self.middle.within(|| ip(&lines)).unwrap();
        for (at, inside) in self.hosts.iter().enumerate() {
            let addrs = format!("addr add {}/24 dev nodes\naddr add {}/24 dev callers\n", host(0, at), host(1, at));
            inside.within(|| ip(&(addrs + "link set lo up\nlink set nodes up\nlink set callers up\n"))).unwrap();
        }
    }

    /// Where the callers are.
    pub(crate) fn callers(&self) -> Namespace {
        self.middle.clone()
    }

    /// Cuts links in this way.
    pub(crate) fn cut_by(&self, way: Way, left: &[&str], right: &[&str]) {
        if way == Way::Pulled {
            return self.plug(left, "down");
        }
        let (there, back): (&[&str], &[&str]) = match way {
            Way::Muted => (left, &[]),
            Way::Deaf => (&[], right),
            _ => (left, right),
        };
        for (from, to) in [(there, right), (back, left)] {
            let from: Vec<_> = from.iter().map(|name| (host(0, self.at(name)), way)).collect();
            for name in to {
                self.hosts[self.at(name)].within(|| filter(&from)).unwrap();
            }
        }
    }

    fn plug(&self, names: &[impl AsRef<str>], state: &str) {
        let cables = names.iter().map(|name| cable(name.as_ref(), "nodes"));
        let lines: String = cables.map(|cable| format!("link set {cable} {state}\n")).collect();
        self.middle.within(|| ip(&lines)).unwrap();
    }

    fn at(&self, name: &str) -> usize {
        self.names.iter().position(|known| known == name).unwrap()
    }
}

impl Links for Namespaces {
    fn start(&mut self, at: usize, args: &[&str]) -> Node {
        let (secret, admin) = (self.secret.path().to_str().unwrap(), format!("{}:7501", host(1, at)));
        let certificate = self.certificates.make(&self.names[at]);
        let own = ["--listen", &self.addrs[at], "--tls", &certificate, "--cookie-file", secret];
        let api = ["--admin", &admin, "--admin-token-file", secret];
        let args = [args, &own, &api, &join(&self.addrs, at)].concat();
        self.hosts[at].within(|| Node::start(&self.names[at], &args))
    }

    /// Each way has its turn before one comes again.
    fn cut(&mut self, left: &[&str], right: &[&str], dice: &mut ChaCha8Rng) -> String {
        if self.ways.is_empty() {
            let lossy = Way::Lossy(dice.random_range(5..=20));
            self.ways = vec![Way::Pulled, Way::Dropped, Way::Muted, Way::Deaf, Way::Reset, lossy];
        }
        let way = self.ways.swap_remove(dice.random_range(0..self.ways.len()));
        self.cut_by(way, left, right);
        format!("{way:?}")
    }

    fn heal(&self) {
        for host in &self.hosts {
            host.within(|| filter(&[])).unwrap();
        }
        self.plug(&self.names, "up");
    }
}

/// Whether this machine has what the rest needs: from then on, all of it is expected to work.
fn try_out() -> Result<(), String> {
    ip("link add name nodes type bridge\nlink add name callers type bridge\n")?;
    ip("link add name one type veth peer name other\nlink delete one\n")?;
    filter(&[(host(0, 1), Way::Reset), (host(0, 2), Way::Lossy(1))])?;
    filter(&[])
}

/// What becomes of what arrives in this namespace from these addresses, in place of what was said before.
fn filter(from: &[(Ipv4Addr, Way)]) -> Result<(), String> {
    let rule = |(addr, way): &(Ipv4Addr, Way)| {
        let fate = match way {
            Way::Pulled | Way::Dropped | Way::Muted | Way::Deaf => "drop".to_owned(),
            // But for the same words of the other end.
            Way::Reset => "tcp flags & rst == 0 reject with tcp reset".to_owned(),
            Way::Lossy(percent) => format!("numgen random mod 100 < {percent} drop"),
        };
        format!("ip saddr {addr} {fate}\n")
    };
    let rules: String = from.iter().map(rule).collect();
    let chain = format!("chain arriving {{\ntype filter hook input priority 0\n{rules}}}");
    let table = format!("add table inet cut\ndelete table inet cut\ntable inet cut {{\n{chain}\n}}\n");
    run("nft", &["-f", "-"], &table)
}

fn ip(lines: &str) -> Result<(), String> {
    run("ip", &["-batch", "-"], lines)
}

/// The address of a node: among the nodes (0), or among the callers (1).
pub(crate) fn host(network: u8, at: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 74, network, u8::try_from(at + 1).unwrap())
}

fn cable(name: &str, switch: &str) -> String {
    format!("{name}-{switch}")
}

/// Runs a tool that reads `input`.
///
/// # Errors
/// What it says if it fails.
fn run(tool: &str, args: &[&str], input: &str) -> Result<(), String> {
    let mut command = Command::new(tool);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("{tool}: {error}"))?;
    // One that has ended says why.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(|error| format!("{tool}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{tool} {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}
