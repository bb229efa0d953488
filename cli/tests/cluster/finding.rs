//! Tests how nodes discover each other through `--join` names and address lists.

use std::fs;
use std::io::{Write, stderr};
use std::process::Command;

use tempfile::NamedTempFile;

use crate::support::cluster::{meet, start_counters, with_state};
use crate::support::process::{Node, PROGRAM};
use crate::support::{ports, until, when};

/// A private `/etc/hosts` for one node, so that each node can resolve a name to addresses in a different order.
struct Hosts(NamedTempFile);

impl Hosts {
    fn new() -> Hosts {
        let hosts = Hosts(NamedTempFile::new().unwrap());
        hosts.name(&[]);
        hosts
    }

    /// Makes `hubs.test` resolve to these nodes, in this order.
    fn name(&self, numbers: &[usize]) {
        let lines: String = numbers
            .iter()
            .map(|number| format!("{} hubs.test\n", address(*number)))
            .collect();
        fs::write(self.0.path(), format!("127.0.0.1 localhost\n{lines}")).unwrap();
    }

    /// A command that runs its appended arguments with this file mounted as `/etc/hosts`.
    fn within(&self) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""]);
        command.arg(self.0.path());
        command
    }
}

/// The IP address of node `number`. Resolvers sort addresses by the length of their common prefix with 127.0.0.1. That
/// length is the same for every address returned here, so the order in the hosts file is preserved.
fn address(number: usize) -> String {
    assert!(number < 8);
    format!("127.0.0.{}", 8 + number)
}

/// Whether this machine supports a private `/etc/hosts` per process. Prints a skip notice if not.
fn supports_private_hosts() -> bool {
    let output = Hosts::new().within().arg("true").output();
    let lacks = match output {
        Ok(output) if output.status.success() => return true,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("unshare: {error}"),
    };

    // Avoid `eprintln!`: the test harness hides its output when the test passes.
    let _ = writeln!(stderr(), "SKIPPED: no mounts of a process's own here: {lacks}");
    false
}

/// Starts nodes 1 to `count`, which all join `hubs.test`. On node `n`, that name resolves to the nodes `behind(n)`.
fn cluster(count: usize, behind: impl Fn(usize) -> Vec<usize>) -> Vec<(Hosts, Node)> {
    // Assume that a port that is free on 127.0.0.1 is also free on the other loopback addresses.
    let port = ports::closed().port();
    let join = format!("hubs.test:{port}");
    let start = |number| {
        let hosts = Hosts::new();
        hosts.name(&behind(number));
        let mut command = hosts.within();
        command.arg(PROGRAM);

        let listen = format!("{}:{port}", address(number));
        let node = Node::start_by(command, &format!("n{number}"), &["--listen", &listen, "--join", &join]);
        (hosts, node)
    };

    (1..=count).map(start).collect()
}

/// Each node resolves the name to its own address first, as with a Kubernetes headless service.
#[test]
#[ignore = "long"]
fn shared_dns_name_forms_one_cluster() {
    if !supports_private_hosts() {
        return;
    }

    for count in [3, 5] {
        let nodes = cluster(count, |own| [own].into_iter().chain((1..=count).filter(|other| *other != own)).collect());
        let nodes: Vec<&Node> = nodes.iter().map(|(_, node)| node).collect();
        meet(&nodes);
        start_counters(nodes[0], "c", 10);
    }
}

/// A name server may learn of nodes long after they have started, and of some before others.
#[test]
fn records_that_come_late_are_found() {
    if !supports_private_hosts() {
        return;
    }

    let nodes = cluster(3, |own| if own == 1 { Vec::new() } else { vec![own] });
    let alone = |node: &Node| {
        until(&format!("{} has looked in vain", node.name), || {
            let log = node.log();
            let looked = log
                .iter()
                .any(|line| line.contains("no connection can be opened") || line.contains("only to this node"));
            when(looked, log)
        });
        assert_eq!(with_state(node, "up"), [node.name.as_str()]);
    };

    for (_, node) in &nodes {
        alone(node);
    }
    for (hosts, _) in &nodes {
        hosts.name(&[1, 2, 3]);
    }
    meet(&nodes.iter().map(|(_, node)| node).collect::<Vec<_>>());
}

/// A comma-separated list lets one environment variable hold several addresses.
#[test]
fn addresses_separated_by_commas_are_all_tried() {
    let [free, other] = [(); 2].map(|()| ports::closed().to_string());
    let first = Node::start("n1", &[]);
    let second = Node::start("n2", &["--join", &[free.as_str(), &first.listen, &other].join(",")]);
    meet(&[&first, &second]);
}
