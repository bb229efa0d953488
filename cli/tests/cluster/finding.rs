//! Nodes that find each other by what they are given to join by.

use std::fs;
use std::io::{Write, stderr};
use std::net::TcpListener;
use std::process::Command;

use tempfile::NamedTempFile;

use crate::support::cluster::{meet, start_counters, with_state};
use crate::support::process::{Node, PROGRAM};
use crate::support::{until, when};

/// A host table of a node's own. In the tables of others the same name has its addresses in another order, as resolvers sort them.
struct Hosts(NamedTempFile);

impl Hosts {
    fn new() -> Hosts {
        let hosts = Hosts(NamedTempFile::new().unwrap());
        hosts.name(&[]);
        hosts
    }

    /// Has `hubs.test` stand for these nodes, in this order.
    fn name(&self, numbers: &[usize]) {
        let lines: String = numbers.iter().map(|number| format!("{} hubs.test\n", address(*number))).collect();
        fs::write(self.0.path(), format!("127.0.0.1 localhost\n{lines}")).unwrap();
    }

    /// Runs what is added to this with that table.
    fn within(&self) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec \"$@\""]);
        command.arg(self.0.path());
        command
    }
}

/// Where a node listens. All of these have as many bits in common with 127.0.0.1, by which resolvers sort them: the order of the table stays.
fn address(number: usize) -> String {
    assert!(number < 8);
    format!("127.0.0.{}", 8 + number)
}

/// Whether nodes can have host tables of their own here; says so if not.
fn have_tables() -> bool {
    let output = Hosts::new().within().arg("true").output();
    let lacks = match output {
        Ok(output) if output.status.success() => return true,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("unshare: {error}"),
    };
    // Not by a macro: the words of tests that pass are kept back.
    let _ = writeln!(stderr(), "SKIPPED: no mounts of a process's own here: {lacks}");
    false
}

/// Nodes 1 to `count` that are all told one name; in the table of each, as `behind` says, it stands for these.
fn cluster(count: usize, behind: impl Fn(usize) -> Vec<usize>) -> Vec<(Hosts, Node)> {
    // Free at one address of this machine, it is free at the others.
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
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

/// As behind a headless service of Kubernetes: everybody's own address comes first.
#[test]
fn nodes_that_are_given_one_name_are_one_cluster() {
    if !have_tables() {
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
    if !have_tables() {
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
    nodes.iter().for_each(|(_, node)| alone(node));
    nodes.iter().for_each(|(hosts, _)| hosts.name(&[1, 2, 3]));
    meet(&nodes.iter().map(|(_, node)| node).collect::<Vec<_>>());
}

/// As it stands in one variable of an environment.
#[test]
fn addresses_separated_by_commas_are_all_tried() {
    let [free, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string());
    let first = Node::start("n1", &[]);
    let second = Node::start("n2", &["--join", &[free.as_str(), &first.listen, &other].join(",")]);
    meet(&[&first, &second]);
}
