//! Runs the commands of the manual's page "Changing a running cluster" on three nodes with TLS and data directories.

use std::fs;
use std::path::Path;
use std::process::Command;

use process_hub_core::wire::VERSIONS;

use crate::support::cluster::{meet, start_counters};
use crate::support::process::{Node, PROGRAM};
use crate::support::processes::{Cluster, Loopback};

const PAGE: &str = include_str!("../../../docs/operate/upgrading.md");
/// The last node replaces the third.
const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const FLAGS: [&str; 3] = ["--data-dir=data/{name}", "--tls=tls/{name}", "--leave-delay=0"];
const COUNT: usize = 12;

/// The page's shell blocks, as lists of commands. Panics if the page gains or loses a block.
fn blocks() -> [Vec<&'static str>; 6] {
    let blocks = PAGE.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let commands = |block: &'static str| block.lines().map(|line| line.split('#').next().unwrap().trim()).collect();
    blocks.map(commands).collect::<Vec<_>>().try_into().unwrap()
}

impl Cluster {
    /// Runs a command from the manual on behalf of the node `name`. Commands that start or kill a node are carried out
    /// by the test instead of a shell, so that no node outlives the test.
    fn run(&mut self, name: &'static str, command: &str) {
        let number = |name: &str| NAMES.iter().position(|it| *it == name).unwrap();
        match (command, command.strip_prefix("process-hub node --name $NAME $FLAGS")) {
            ("kill $PID", _) => self.stop(number(name)),
            ("kill $OLD_PID", _) => self.stop(number("n3")),
            (_, Some(flags)) => {
                self.start(number(name), &Vec::from_iter(flags.trim_end_matches('&').split_whitespace()))
            }
            _ => {
                let mut shell = Command::new("/bin/sh");
                shell
                    .args(["-c", command])
                    .current_dir(&self.dir)
                    .env("PATH", Path::new(PROGRAM).parent().unwrap());

                let admin = self.named(name).map_or("off", |node| &node.admin);
                let output = shell
                    .envs([("NAME", name), ("OLD_NAME", "n3"), ("PROCESS_HUB_ADMIN", admin)])
                    .output()
                    .unwrap();
                assert!(output.status.success(), "{name}: {command}: {output:?}");
            }
        }
    }

    fn run_all(&mut self, name: &'static str, commands: &[&str]) {
        for command in commands {
            self.run(name, command);
        }
    }

    fn named(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

#[test]
#[ignore = "long"]
fn documented_upgrade_commands_work() {
    let [node_by_node, settings, hold_back, transfer, certificate, rename] = blocks();
    let mut cluster = Cluster::new(Loopback, &NAMES, &FLAGS);
    for (at, name) in NAMES[..3].iter().enumerate() {
        cluster.run(name, "process-hub certificate --new-authority --name $NAME --out tls/$NAME");
        cluster.start(at, &[]);
    }
    meet(&cluster.all());
    start_counters(cluster.named("n1").unwrap(), "c", COUNT);
    cluster.counts(COUNT, 0);

    let file = cluster.dir.path().join("tls/n3/node.pem");
    let before = fs::read(&file).unwrap();
    cluster.run_all("n3", &certificate);
    assert_ne!(fs::read(&file).unwrap(), before);

    for name in &NAMES[..3] {
        for command in &node_by_node {
            cluster.run(name, &command.replace("$FLAGS", "$FLAGS --set max_restarts=10"));
        }
    }
    cluster.counts(COUNT, 1);

    for command in &hold_back {
        cluster.run("n3", &command.replace("$PREVIOUS", &VERSIONS.start().to_string()));
    }
    assert_eq!(cluster.named("n1").unwrap().get("/v1/members").1[2]["protocol"], *VERSIONS.start());
    cluster.run_all("n4", &rename);
    cluster.counts(COUNT, 2);

    cluster.run_all("n2", &settings);
    assert_eq!(
        cluster.named("n4").unwrap().get("/v1/hubs/demo/settings").1["effective"]["migration"],
        "hot:handover"
    );
    cluster.counts(COUNT, 3);

    let [export, import] = transfer[..] else { panic!("{transfer:?}") };
    cluster.run("operator", &export.replace("$OLD_ADMIN", &cluster.named("n1").unwrap().admin));
    cluster.nodes.clear();
    fs::remove_dir_all(cluster.dir.path().join("data")).unwrap();
    cluster.start(0, &[]);
    cluster.named("n1").unwrap().ready();
    cluster.run("operator", &import.replace("$NEW_ADMIN", &cluster.named("n1").unwrap().admin));
    cluster.counts(COUNT, 0);
}
