//! Tests recovery from disk after the whole cluster stops.

use std::fs;
use std::path::{Path, PathBuf};

use process_hub_typed::saved::{SavedFile, SavedPart};
use rustix::process::Signal;
use serde_json::json;

use crate::support::cluster::{CHILDREN, add, agreed, meet, settled, start_counters};
use crate::support::process::{Node, run};
use crate::support::{until, when};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

/// The saved file of the only hub in `dir`.
fn file(dir: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(dir).ok()?.map(|entry| entry.unwrap().path());
    entries
        .into_iter()
        .find(|path| path.extension().is_some_and(|extension| extension == "phsaved"))
}

/// The number of children saved in `dir`.
fn kept(dir: &Path) -> usize {
    let read = file(dir)
        .and_then(|path| fs::read(path).ok())
        .map(|bytes| SavedFile::read(&bytes).unwrap());
    read.map_or(0, |file| file.parts.iter().map(SavedPart::len).sum())
}

struct Disks(tempfile::TempDir);

impl Disks {
    fn dir(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn start(&self, name: &str, args: &[&str]) -> Node {
        let dir = self.dir(name);
        Node::start(name, &[&["--data-dir", dir.to_str().unwrap()], args].concat())
    }

    /// Starts three nodes. With `listen`, they reuse those addresses and all join each other. Otherwise they join n1.
    fn cluster(&self, listen: Option<[String; 3]>) -> [Node; 3] {
        let nodes = match listen {
            Some([a, b, c]) => {
                let addrs = [&a, &b, &c];
                let node = |at: usize| {
                    let others = addrs.iter().enumerate().filter(|(other, _)| *other != at);
                    let joins = others.flat_map(|(_, addr)| ["--join", addr.as_str()]);
                    let args: Vec<&str> = ["--listen", addrs[at].as_str()].into_iter().chain(joins).collect();
                    self.start(NAMES[at], &args)
                };

                [node(0), node(1), node(2)]
            }
            None => {
                let n1 = self.start("n1", &[]);
                let rest = ["n2", "n3"].map(|name| self.start(name, &["--join", &n1.listen]));
                let [n2, n3] = rest;
                [n1, n2, n3]
            }
        };

        meet(&nodes.each_ref());
        nodes
    }

    fn all_keep(&self, count: usize) {
        let counts = || NAMES.map(|name| kept(&self.dir(name)));
        until("all is kept", || when(counts() == [count; 3], counts()));
    }
}

fn listens(nodes: &[Node; 3]) -> [String; 3] {
    nodes.each_ref().map(|node| node.listen.clone())
}

/// Kills all nodes with SIGKILL, then kills them again before the recovery has settled.
#[test]
#[ignore = "long"]
fn children_recover_after_killing_all_nodes() {
    let disks = Disks(tempfile::tempdir().unwrap());
    let nodes = disks.cluster(None);
    start_counters(&nodes[0], "c", 300);
    agreed(&nodes.each_ref(), 300);
    let (status, _) = nodes[1].delete(CHILDREN, &json!({"ids": ["c7", "c8"]}));
    assert_eq!(status, 200);
    disks.all_keep(298);
    let listen = listens(&nodes);
    nodes.into_iter().for_each(Node::kill);

    let nodes = disks.cluster(Some(listen.clone()));
    nodes.into_iter().for_each(Node::kill);
    let nodes = disks.cluster(Some(listen));
    let places = settled(&nodes.each_ref(), 298);
    assert!(!places.contains_key("c7") && !places.contains_key("c8"), "they were stopped");
    for id in places.keys() {
        assert_eq!(add(&nodes[2], id, 1), 1, "{id} restarts at 0");
    }
    // The restored cluster handles stops and starts as usual.
    let (status, _) = nodes[0].delete(CHILDREN, &json!({"ids": ["c9"]}));
    assert_eq!(status, 200);
    start_counters(&nodes[1], "d", 10);
    let before = agreed(&nodes.each_ref(), 307);
    assert!(!before.contains_key("c9"));
}

/// On SIGTERM, each node saves its latest registry before it exits.
#[test]
fn a_cluster_that_was_switched_off_comes_back() {
    let disks = Disks(tempfile::tempdir().unwrap());
    let nodes = disks.cluster(None);
    start_counters(&nodes[0], "c", 30);
    agreed(&nodes.each_ref(), 30);
    disks.all_keep(30);
    let listen = listens(&nodes);

    // A child started just before the shutdown must be saved too.
    start_counters(&nodes[1], "late", 1);
    agreed(&nodes.each_ref(), 31);
    for node in &nodes {
        node.signal(Signal::TERM);
    }

    for node in nodes {
        let (status, log) = node.ended();
        assert!(status.success(), "{log:#?}");
    }
    assert_eq!(NAMES.map(|name| kept(&disks.dir(name))), [31; 3]);

    let nodes = disks.cluster(Some(listen));
    agreed(&nodes.each_ref(), 31);
}

/// A restarted node must not revive children that were stopped while it was down.
#[test]
fn stale_disk_revives_no_stopped_child() {
    let disks = Disks(tempfile::tempdir().unwrap());
    let [n1, n2, n3] = disks.cluster(None);
    start_counters(&n1, "c", 30);
    agreed(&[&n1, &n2, &n3], 30);
    disks.all_keep(30);

    let listen = n3.listen.clone();
    n3.kill();
    meet(&[&n1, &n2]);

    let (status, _) = n1.delete(CHILDREN, &json!({"ids": ["c1", "c2"]}));
    assert_eq!(status, 200);
    assert_eq!(kept(&disks.dir("n3")), 30);

    let n3 = disks.start("n3", &["--listen", &listen, "--join", &n1.listen]);
    meet(&[&n1, &n2, &n3]);
    n3.logs(&["restored what was saved", "children=30"]);
    agreed(&[&n1, &n2, &n3], 28);
    disks.all_keep(28);
    settled(&[&n1, &n2, &n3], 28);
}

#[test]
fn unusable_data_directory_is_rejected() {
    let disks = Disks(tempfile::tempdir().unwrap());
    let dir = disks.dir("n1");
    let text = dir.to_str().unwrap();
    let fails = |args: &[&str], words: &[&str]| {
        let node = ["node", "--name", "x", "--listen", "127.0.0.1:0", "--admin", "off", "--data-dir", text];
        let output = run(&[&node, args].concat());
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{printed}");

        for word in words {
            assert!(printed.contains(word), "{word:?} is not in {printed}");
        }
    };

    let n1 = disks.start("n1", &[]);
    start_counters(&n1, "c", 3);
    until("it is kept", || when(kept(&dir) == 3, kept(&dir)));
    fails(&[], &["is in use by another process", "a directory of its own"]);
    n1.kill();
    fails(&["--cluster", "other"], &["belongs to cluster `default`, and the node to `other`"]);

    let path = file(&dir).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, &bytes).unwrap();
    fails(&[], &["cannot be restored", "its checksum does not match", "move it away"]);
    assert_eq!(fs::read(&path).unwrap(), bytes, "it is left as it is");

    // Raise the format version, which is the tenth byte. For an unknown version, the error must not suggest moving the
    // file away: doing that on every node would lose the children.
    bytes[9] += 1;
    fs::write(&path, &bytes).unwrap();
    fails(&[], &["cannot be restored", "start the version that wrote it", "docs/operate/upgrading.md"]);
}
