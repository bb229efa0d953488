//! Runs the commands of the manual's page "Changing a running cluster" on three nodes with TLS and data directories.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use process_hub_core::wire::PROTOCOL;
use rustix::process::Signal;

use crate::support::cluster::{add, agreed, meet, start_counters};
use crate::support::process::{Node, PROGRAM};

const PAGE: &str = include_str!("../../../docs/operate/upgrading.md");
const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const COUNT: usize = 12;

/// The page's shell blocks, as lists of commands. Panics if the page gains or loses a block.
fn blocks() -> [Vec<&'static str>; 6] {
    let blocks = PAGE.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let commands = |block: &'static str| block.lines().map(|line| line.split('#').next().unwrap().trim()).collect();
    blocks.map(commands).collect::<Vec<_>>().try_into().unwrap()
}

struct Cluster {
    nodes: BTreeMap<&'static str, Node>,
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Runs a command from the manual on behalf of the node `name`. Commands that start or kill a node are carried out
    /// by the test instead of a shell, so that no node outlives the test.
    fn run(&mut self, name: &'static str, command: &str) {
        match (command, command.strip_prefix("process-hub node --name $NAME $FLAGS")) {
            ("kill $PID", _) => self.stop(name),
            ("kill $OLD_PID", _) => self.stop("n3"),
            (_, Some(flags)) => self.start(name, flags.trim_end_matches('&')),
            _ => {
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", command]).current_dir(&self.dir).env("PATH", Path::new(PROGRAM).parent().unwrap());
                let admin = self.nodes.get(name).map_or("off", |node| &node.admin);
                let output =
                    shell.envs([("NAME", name), ("OLD_NAME", "n3"), ("PROCESS_HUB_ADMIN", admin)]).output().unwrap();
                assert!(output.status.success(), "{name}: {command}: {output:?}");
            }
        }
    }

    fn run_all(&mut self, name: &'static str, commands: &[&str]) {
        commands.iter().for_each(|command| self.run(name, command));
    }

    fn start(&mut self, name: &'static str, more: &str) {
        let joins: String = self.nodes.values().map(|node| format!(" --join {}", node.listen)).collect();
        let flags = format!("--data-dir data/{name} --tls tls/{name} --handover --leave-delay 0{joins}{more}");
        let mut command = Command::new(PROGRAM);
        command.current_dir(&self.dir);
        self.nodes.insert(name, Node::start_by(command, name, &flags.split_whitespace().collect::<Vec<_>>()));
    }

    fn stop(&mut self, name: &str) {
        let node = self.nodes.remove(name).unwrap();
        node.signal(Signal::TERM);
        let (status, log) = node.ended();
        assert!(status.success(), "{log:#?}");
    }

    /// Asserts that every counter runs once and holds `value`, then increments each.
    fn counts(&self, value: i64) {
        let nodes: Vec<_> = self.nodes.values().collect();
        meet(&nodes);
        for id in agreed(&nodes, COUNT).keys() {
            assert_eq!(add(nodes[0], id, 1), value + 1, "{id}");
        }
    }
}

#[test]
#[ignore = "long"]
fn documented_upgrade_commands_work() {
    let [node_by_node, settings, hold_back, transfer, certificate, rename] = blocks();
    let mut cluster = Cluster { nodes: BTreeMap::new(), dir: tempfile::tempdir().unwrap() };
    for name in NAMES {
        cluster.run(name, "process-hub certificate --new-authority --name $NAME --out tls/$NAME");
        cluster.start(name, "");
    }
    meet(&cluster.nodes.values().collect::<Vec<_>>());
    start_counters(&cluster.nodes["n1"], "c", COUNT);
    cluster.counts(0);

    let file = cluster.dir.path().join("tls/n3/node.pem");
    let before = fs::read(&file).unwrap();
    cluster.run_all("n3", &certificate);
    assert_ne!(fs::read(&file).unwrap(), before);

    for name in NAMES {
        for command in &node_by_node {
            cluster.run(name, &command.replace("$FLAGS", "$FLAGS --set max_restarts=10"));
        }
    }
    cluster.counts(1);

    for command in &hold_back {
        cluster.run("n3", &command.replace("$PREVIOUS", &(PROTOCOL - 1).to_string()));
    }
    assert_eq!(cluster.nodes["n1"].get("/v1/members").1[2]["protocol"], PROTOCOL - 1);
    cluster.run_all("n4", &rename);
    cluster.counts(2);

    cluster.run_all("n2", &settings);
    assert_eq!(cluster.nodes["n4"].get("/v1/hubs/demo/settings").1["effective"]["migration"], "hot:handover");
    cluster.counts(3);

    let [export, import] = transfer[..] else { panic!("{transfer:?}") };
    cluster.run("operator", &export.replace("$OLD_ADMIN", &cluster.nodes["n1"].admin));
    cluster.nodes.clear();
    fs::remove_dir_all(cluster.dir.path().join("data")).unwrap();
    cluster.start("n1", "");
    cluster.nodes["n1"].ready();
    cluster.run("operator", &import.replace("$NEW_ADMIN", &cluster.nodes["n1"].admin));
    cluster.counts(0);
}
