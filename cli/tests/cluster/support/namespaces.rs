//! Runs each node in a separate network namespace, to simulate unplugged cables, packet loss and connection resets.
//!
//! Each node has two veth pairs ("cables"): one to a bridge between the nodes, which use TLS, and one to a bridge
//! shared with the callers. The bridges and callers are in another namespace. No network has a route to the outside. A
//! namespace's name is deleted right after creation, so nothing is left behind however the test ends.

use std::fs::File;
use std::io::{Write, stderr};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::{AsFd, AsRawFd};
use std::panic::resume_unwind;
use std::process::{Command, Stdio, id};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::NamedTempFile;

use super::certificates::Certificates;
use super::http::bearer;
use super::links::{Links, join};
use super::network::pump;
use super::process::Node;

/// The place of an exposed server on the callers' network.
const SERVER: usize = 101;

/// A network namespace. It exists as long as a process runs in it or this handle is held.
#[derive(Clone, Debug)]
pub(crate) struct Namespace(Arc<File>);

impl Namespace {
    fn new() -> Result<Namespace, String> {
        static MADE: AtomicUsize = AtomicUsize::new(0);

        let name = format!("process-hub-{}-{}", id(), MADE.fetch_add(1, Ordering::Relaxed));
        run("ip", &["netns", "add", &name], "")?;

        let file = File::open(format!("/run/netns/{name}"));
        run("ip", &["netns", "delete", &name], "")?;
        file.map(|file| Namespace(Arc::new(file)))
            .map_err(|error| format!("/run/netns/{name}: {error}"))
    }

    /// Runs `act` on a new thread inside the namespace. Threads and processes that it spawns inherit the namespace.
    pub(crate) fn within<T: Send>(&self, act: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            act()
        };
        thread::scope(|scope| scope.spawn(inside).join().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// A path by which other processes can open the namespace.
    fn path(&self) -> String {
        format!("/proc/{}/fd/{}", id(), self.0.as_raw_fd())
    }
}

/// How links can be cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// The network interfaces of the nodes on the left side of the cut go down, so no other node reaches them.
    Pulled,
    /// Packets are silently dropped in both directions.
    Dropped,
    /// Packets from the left side of the cut to the right side are dropped.
    Muted,
    /// Packets from the right side of the cut to the left side are dropped.
    Deaf,
    /// Packets are answered with a TCP reset.
    Reset,
    /// This percentage of packets is dropped.
    Lossy(u8),
}

/// A test network in which each node runs in a separate network namespace.
pub(crate) struct Namespaces {
    names: Vec<String>,
    pub(crate) hosts: Vec<Namespace>,
    /// The namespace that holds the bridges and the callers.
    middle: Namespace,
    /// The nodes' addresses.
    addrs: Vec<String>,
    /// A file that serves as both the cluster's shared secret (its cookie) and the admin token.
    secret: NamedTempFile,
    certificates: Certificates,
    /// The ways of cutting a link that `cut` has yet to use. It refills the list once all have been used.
    ways: Vec<Way>,
}

impl Namespaces {
    /// Creates a namespace and two veth pairs for each name. Prints a skip notice and returns `None` if the machine
    /// does not support that.
    pub(crate) fn or_skipped(names: &[&str]) -> Option<Namespaces> {
        let middle = match Namespace::new().and_then(|middle| middle.within(try_out).map(|()| middle)) {
            Ok(middle) => middle,
            Err(lacks) => {
                // Avoid `eprintln!`: the test harness hides its output when the test passes.
                let _ = writeln!(stderr(), "SKIPPED: no network namespaces with cables and filters here: {lacks}");
                return None;
            }
        };
        let mut secret = NamedTempFile::new().unwrap();
        writeln!(secret, "{}", bearer().strip_prefix("Bearer ").unwrap()).unwrap();

        let hosts = names.iter().map(|_| Namespace::new().unwrap()).collect();
        let addrs = (0..names.len()).map(|at| format!("{}:7401", host(0, at))).collect();
        let names = names.iter().map(ToString::to_string).collect();
        let network = Namespaces {
            names,
            hosts,
            middle,
            addrs,
            secret,
            certificates: Certificates::new(),
            ways: Vec::new(),
        };

        network.connect();
        Some(network)
    }

    fn connect(&self) {
        let mut lines = format!("link set nodes up\nlink set callers up\naddr add {}/24 dev callers\n", host(1, 100));
        for (name, host) in self.names.iter().zip(&self.hosts) {
            for switch in ["nodes", "callers"] {
                let cable = cable(name, switch);
                let inside = host.path();
                lines += &format!("link add name {cable} type veth peer name {switch} netns {inside}\n");
                lines += &format!("link set {cable} master {switch} up\n");
            }
        }

        self.middle.within(|| ip(&lines)).unwrap();
        for (at, inside) in self.hosts.iter().enumerate() {
            let addrs = format!("addr add {}/24 dev nodes\naddr add {}/24 dev callers\n", host(0, at), host(1, at));
            inside
                .within(|| ip(&(addrs + "link set lo up\nlink set nodes up\nlink set callers up\n")))
                .unwrap();
        }
    }

    /// The namespace in which callers must run.
    pub(crate) fn callers(&self) -> Namespace {
        self.middle.clone()
    }

    /// Starts node number `at` in its namespace by calling `start`. `start` receives the node's name and its arguments:
    /// the flags for its addresses and secrets, followed by `args`.
    pub(crate) fn start_with(&mut self, at: usize, args: &[&str], start: fn(&str, &[&str]) -> Node) -> Node {
        let secret = self.secret.path().to_str().unwrap();
        let admin = format!("{}:7501", host(1, at));
        let certificate = self.certificates.make(&self.names[at]);
        let own = ["--listen", &self.addrs[at], "--tls", &certificate, "--cookie-file", secret];
        let api = ["--admin", &admin, "--admin-token-file", secret];
        let args = [&own[..], &api, &join(&self.addrs, at), args].concat();
        self.hosts[at].within(|| start(&self.names[at], &args))
    }

    /// Cuts the links between `left` and `right` in the given `way`.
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

    /// Drops all packets between `names` and all nodes for `span`, and waits that long. The kernel ends the cut, so a
    /// busy machine cannot prolong it.
    #[allow(dead_code, reason = "only the slower test programs use it")]
    pub(crate) fn isolate(&self, names: &[&str], span: Duration) {
        let element = |name: &&str| format!("{} timeout {}ms,", host(0, self.at(name)), span.as_millis());
        let elements: String = names.iter().map(element).collect();
        let set = format!("set away {{\ntype ipv4_addr\nflags timeout\nelements = {{ {elements} }}\n}}");
        let chain = "chain passing {\ntype filter hook forward priority 0\nip saddr @away drop\nip daddr @away drop\n}";
        let table = format!("add table bridge cut\ndelete table bridge cut\ntable bridge cut {{\n{set}\n{chain}\n}}\n");
        self.middle.within(|| run("nft", &["-f", "-"], &table)).unwrap();
        thread::sleep(span);
    }

    /// Limits the link between two nodes to `rate`, such as `2mbit`, in both directions. The network buffers up to
    /// `buffer`, such as `128k`. Their other links stay fast.
    #[allow(dead_code, reason = "only the slower test programs use it")]
    pub(crate) fn throttle(&self, left: &str, right: &str, rate: &str, buffer: &str) {
        for (from, to) in [(left, right), (right, left)] {
            let cable = cable(to, "nodes");
            let source = host(0, self.at(from));
            let lines = format!(
                "qdisc add dev {cable} root handle 1: htb\n\
                 class add dev {cable} parent 1: classid 1:1 htb rate {rate}\n\
                 qdisc add dev {cable} parent 1:1 bfifo limit {buffer}\n\
                 filter add dev {cable} parent 1: protocol ip u32 match ip src {source}/32 flowid 1:1\n"
            );
            self.middle.within(|| run("tc", &["-batch", "-"], &lines)).unwrap();
        }
    }

    /// Lets the nodes reach a server on the current thread's loopback, and returns its address for them.
    #[allow(dead_code, reason = "only the slower test programs use it")]
    pub(crate) fn expose(&self, server: String) -> String {
        self.middle
            .within(|| ip(&format!("addr add {}/24 dev callers\n", host(1, SERVER))))
            .unwrap();

        let listener = self.middle.within(|| TcpListener::bind((host(1, SERVER), 0))).unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let far = TcpStream::connect(&server).unwrap();
                for (from, to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                    to.set_nodelay(true).unwrap();
                    thread::spawn(move || pump(from, to));
                }
            }
        });

        addr
    }

    /// Cuts a node off from the exposed server, until `heal`.
    #[allow(dead_code, reason = "only the slower test programs use it")]
    pub(crate) fn cut_server(&self, way: Way, name: &str) {
        self.hosts[self.at(name)].within(|| filter(&[(host(1, SERVER), way)])).unwrap();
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
        self.start_with(at, args, Node::start)
    }

    /// Uses every [`Way`] once, in random order, before repeating any.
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

/// Creates the bridges and checks that veth pairs and nftables work. If this check fails, the test is skipped. Any
/// later failure fails the test.
fn try_out() -> Result<(), String> {
    ip("link add name nodes type bridge\nlink add name callers type bridge\n")?;
    ip("link add name one type veth peer name other\nlink delete one\n")?;
    filter(&[(host(0, 1), Way::Reset), (host(0, 2), Way::Lossy(1))])?;
    filter(&[])
}

/// Replaces the current namespace's firewall rules with one rule for each source address in `from`.
fn filter(from: &[(Ipv4Addr, Way)]) -> Result<(), String> {
    let rule = |(addr, way): &(Ipv4Addr, Way)| {
        let fate = match way {
            Way::Pulled | Way::Dropped | Way::Muted | Way::Deaf => "drop".to_owned(),
            // Exempt RST packets, so that the other side's resets still arrive.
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

/// The address of node `at` on the nodes' network (0) or the callers' network (1).
pub(crate) fn host(network: u8, at: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 74, network, u8::try_from(at + 1).unwrap())
}

fn cable(name: &str, switch: &str) -> String {
    format!("{name}-{switch}")
}

/// Runs `tool` with `input` on its standard input.
///
/// # Errors
/// If the tool cannot run or fails. The error includes its standard error.
fn run(tool: &str, args: &[&str], input: &str) -> Result<(), String> {
    let mut command = Command::new(tool);
    command
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let mut child = command.spawn().map_err(|error| format!("{tool}: {error}"))?;
    // Ignore write errors: if the tool exited early, its standard error explains why.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(|error| format!("{tool}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }

    Err(format!("{tool} {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}
