//! Operators' decisions persist, and edited files either take effect or cause a warning.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, agreed, meet, start_counters};
use crate::support::process::{Node, PROGRAM, assert_prints, client, run, run_with};
use crate::support::processes::{Cluster, Loopback};
use crate::support::{WAIT_TIMEOUT, http, until, when};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const COUNT: usize = 30;

impl Cluster {
    /// Three ready nodes.
    fn with_flags(flags: &str) -> Self {
        let flags: Vec<_> = flags.split_whitespace().chain(["--leave-delay=0"]).collect();
        let mut cluster = Self::new(Loopback, &NAMES, &flags);
        cluster.start_all(&[]);
        cluster.await_ready();
        cluster
    }

    fn await_ready(&self) {
        for node in self.nodes.iter() {
            drop(node.ready());
        }
        meet(&self.all());
    }

    /// Restarts a node at the same addresses.
    fn restart(&mut self, at: usize) {
        let listen = self.nodes[at].listen.clone();
        let admin = self.nodes[at].admin.replace("http://", "");
        self.stop(at);
        self.start(at, &["--listen", &listen, "--admin", &admin]);
        self.await_ready();
    }

    fn kill_and_start_all(&mut self) {
        self.nodes.drain(..).for_each(Node::kill);
        self.start_all(&[]);
        self.await_ready();
    }

    fn has_setting(&self, name: &str, value: &str) {
        for node in &self.nodes {
            until(&format!("{name} is {value} on {}", node.name), || {
                let (_, settings) = node.get("/v1/hubs/demo/settings");
                when(settings["effective"][name] == value && settings["waiting"] == json!({}), settings)
            });
        }
    }
}

#[test]
fn a_set_quorum_survives_a_restart_of_all_nodes() {
    let mut cluster = Cluster::with_flags("--data-dir {name} --set stop_timeout=500ms --set recovery_grace=1s");
    assert_prints(&cluster.nodes[0], &["settings", "--set", "partition=majority:3"], "changed on all nodes");
    cluster.kill_and_start_all();
    cluster.has_setting("partition", "majority:initial_cluster_size=3");
    cluster.nodes[0].logs(&["WARN", "partition is majority:initial_cluster_size=3 instead of divergence"]);
}

#[test]
fn a_set_migration_survives_a_roll_without_disks() {
    let mut cluster = Cluster::with_flags("");
    start_counters(&cluster.nodes[0], "c", COUNT);
    let (status, printed) = client(&cluster.nodes[0], &["settings", "--set", "migration=hot:handover"]);
    assert_eq!(status, 0, "{printed}");
    cluster.counts(COUNT, 0);
    for at in 0..NAMES.len() {
        cluster.restart(at);
    }
    cluster.has_setting("migration", "hot:handover");
    cluster.counts(COUNT, 1);
    assert!(printed.contains("lost when all nodes are down at once"), "{printed}");

    assert_prints(
        &cluster.nodes[2],
        &["settings"],
        "an order overrides the flags for migration (cold:handover on n1, n2, n3)",
    );
    assert_prints(&cluster.nodes[1], &["settings", "--unset", "migration"], "all nodes follow their flags");
    cluster.has_setting("migration", "cold:handover");
}

#[test]
fn a_drain_a_cordon_and_a_pause_survive_restarts() {
    let mut cluster = Cluster::with_flags("--data-dir {name} --set recovery_grace=1s");
    start_counters(&cluster.nodes[0], "c", COUNT);
    assert_prints(&cluster.nodes[2], &["drain"], "");
    cluster.restart(2);
    let steering = |cluster: &Cluster| {
        let (_, it) = cluster.nodes[0].get("/v1/hubs/demo/steering");
        [&it["paused"], &it["nodes"]["n2"]["cordoned"], &it["nodes"]["n3"]["draining"]].map(|flag| *flag == true)
    };
    assert_eq!(steering(&cluster), [false, false, true]);
    assert!(agreed(&cluster.all(), COUNT).values().all(|(node, _)| node != "n3"));
    cluster.nodes[2].logs(&["WARN", "still drained"]);

    for (commands, holds) in [(["pause", "cordon", "cordon"], true), (["resume", "uncordon", "undrain"], false)] {
        for (node, command) in cluster.nodes.iter().zip(commands) {
            assert_prints(node, &[command], "");
        }
        cluster.kill_and_start_all();
        until("the steering is restored", || when(steering(&cluster) == [holds; 3], steering(&cluster)));
    }
}

#[test]
fn changed_flags_replace_a_saved_weight() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().to_str().unwrap();
    let flags = |weight| ["--data-dir", data, "--set", "recovery_grace=0s", "--leave-delay", "0", "--weight", weight];
    let mut node = Node::start("n1", &flags("1"));
    assert_prints(&node, &["set-weight", "5"], "");

    for (flag, weight) in [("1", 5), ("2", 2), ("1", 1)] {
        node = node.restart(&flags(flag));
        node.ready();
        assert_eq!(node.get("/v1/hubs/demo/steering").1["nodes"]["n1"]["weight"], weight, "--weight {flag}");
    }
}

#[test]
fn a_replaced_token_file_takes_effect() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    let [old, new] = ["a", "b"].map(|letter| letter.repeat(32));
    fs::write(&path, &old).unwrap();
    let node = Node::start("n1", &["--admin-token-file", path.to_str().unwrap()]);
    let status = |token: &str| {
        http::raw("GET", &format!("{}/v1/members", node.admin), &[("authorization", &format!("Bearer {token}"))], None)
            .0
    };
    assert_eq!([status(&old), status(&new)], [200, 401]);
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(WAIT_TIMEOUT))
        .proxy(None)
        .build()
        .new_agent();
    let events = agent
        .get(format!("{}/v1/hubs/demo/events", node.admin))
        .header("authorization", format!("Bearer {old}"));
    node.ready();
    let mut stream = events.call().unwrap();
    fs::write(&path, &new).unwrap();
    until("the new token is accepted", || when(status(&new) == 200, ()));
    assert_eq!(status(&old), 401);
    assert!(
        stream
            .body_mut()
            .read_to_string()
            .expect("the old token's stream ends")
            .contains("view")
    );

    fs::write(&path, "").unwrap();
    node.logs(&["ERROR", "keeps its previous token", "one line of visible ASCII"]);
    assert_eq!([status(""), status(&new)], [401, 200]);
}

#[test]
fn a_changed_manifest_is_warned_of() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("children.toml");
    let write = |args: i64| {
        let child = |id: &str, args: i64| format!("[[child]]\nid = \"{id}\"\nkind = \"counter\"\nargs = {args}\n");
        fs::write(&path, child("same", 1) + &child("edited", args)).unwrap();
    };
    write(1);
    let flags = ["--children", path.to_str().unwrap()];
    let n1 = Node::start("n1", &flags);
    agreed(&[&n1], 2);
    write(2);
    let n2 = Node::start("n2", &[&flags[..], &["--join", &n1.listen]].concat());
    for node in [&n2, &n1] {
        node.logs(&["WARN", "differ from the manifest", "children=1", "edited (args)"]);
    }

    // Apply the remedy that the warning suggests: stop the edited child and import the manifest again.
    assert_prints(&n1, &["stop", "edited"], "");
    assert_prints(&n1, &["import", flags[1]], "");
    let (_, child): (_, Value) = n1.get(&format!("{CHILDREN}/edited"));
    assert_eq!(child["spec"]["args"], 2, "{child}");

    fs::write(&path, "[[child]\n").unwrap();
    n1.logs(&["ERROR", "would not start again", "line 1"]);
}

#[test]
fn a_manifest_that_the_hub_would_reject_starts_no_node() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("children.toml");
    let large = format!("metadata = {{ tag = \"{}\" }}", "x".repeat(100_000));
    for (entry, distribution, words) in [
        ("nodes = [\"n1\"]", "consistent-hashing", "is not guided"),
        ("args_hex = \"0g\"", "consistent-hashing", "two hexadecimal digits"),
        ("args_hex = \"00\"\nargs = 1", "consistent-hashing", "give one of them"),
        (&large, "consistent-hashing", "its metadata has"),
        ("", "guided", "name the child's nodes"),
        ("nodes = [\"n1\", \"n1\"]", "guided", "twice"),
        ("nodes = [\"n1\", \"n2\"]", "guided", "one node for each copy"),
    ] {
        fs::write(&path, format!("[[child]]\nid = \"a\"\nkind = \"counter\"\n{entry}\n")).unwrap();
        let node =
            ["node", "--name", "n1", "--listen", "127.0.0.1:0", "--admin", "off", "--distribution", distribution];
        let output = run(&[&node[..], &["--children", path.to_str().unwrap()]].concat());
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && printed.contains("line 2: child `a`") && printed.contains(words),
            "{printed}"
        );
    }
}

/// Runs `certificate` for the node `name` in `dir`, and returns its warnings.
fn certificate(dir: &Path, name: &str, more: &[&str]) -> String {
    let out = format!("tls/{name}");
    let output = run_with(&[&["certificate", "--name", name, "--out", &out], more].concat(), |command| {
        command.current_dir(dir);
    });
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_new_certificate_drops_no_trusted_authority() {
    let dir = tempfile::tempdir().unwrap();
    let read = |path: &str| fs::read_to_string(dir.path().join(path)).unwrap();
    for (authority, warns) in [("old", false), ("new", true), ("new", false), ("old", false)] {
        let printed = certificate(dir.path(), "n1", &["--new-authority", "--authority", authority]);
        assert!(read("tls/n1/authority.pem").starts_with(&read("old/authority.pem")));
        assert_eq!(printed.contains("--trust-only"), warns, "{printed}");
    }
    assert_eq!(read("tls/n1/authority.pem"), read("old/authority.pem") + &read("new/authority.pem"));
}

/// Runs the manual's steps for replacing the certificate authority. Each node restarts right after each step, so that
/// links must open with every mix of old and new files.
#[test]
fn the_documented_change_of_authority_keeps_all_children() {
    let page = include_str!("../../../docs/operate/security.md")
        .split_once("### Replace the authority")
        .unwrap()
        .1;
    let steps: Vec<&str> = page.split("```").nth(1).unwrap().lines().skip(1).collect();
    assert_eq!(steps.len(), 3);

    let dir = tempfile::tempdir().unwrap();
    for name in NAMES {
        drop(certificate(dir.path(), name, &["--new-authority"]));
    }

    let mut cluster = Cluster::new(Loopback, &NAMES, &["--tls=tls/{name}", "--leave-delay=0"]);
    cluster.dir = dir;
    cluster.start_all(&[]);
    cluster.await_ready();
    start_counters(&cluster.nodes[0], "c", COUNT);
    cluster.counts(COUNT, 0);

    let path = format!("{}:/usr/bin:/bin", Path::new(PROGRAM).parent().unwrap().display());
    for (done, step) in (1..).zip(steps) {
        for (at, name) in NAMES.into_iter().enumerate() {
            let mut shell = Command::new("/bin/sh");
            shell
                .args(["-c", step])
                .current_dir(&cluster.dir)
                .envs([("PATH", path.as_str()), ("NAME", name)]);

            let output = shell.output().unwrap();
            assert!(output.status.success() && output.stderr.is_empty(), "{step}: {output:?}");
            cluster.restart(at);
        }
        cluster.counts(COUNT, done);
    }
}

#[test]
fn a_node_listens_at_an_ipv6_address_without_brackets() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        println!("skipped: this machine has no IPv6 loopback");
        return;
    }
    assert!(Node::start("n1", &["--listen", "::1:0"]).listen.starts_with("[::1]:"));
}

#[test]
fn two_clusters_on_one_store_warn_of_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let store = format!("sqlite:{}", dir.path().join("store.db").display());
    let nodes = [(); 2].map(|()| Node::start("n1", &["--store", &store]));
    for node in nodes.iter() {
        _ = node.logs(&["WARN", "a node outside this hub uses its store"]);
    }
}
