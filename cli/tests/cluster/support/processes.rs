//! A cluster of node processes that a test starts, stops and restarts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Instant, SystemTime};

use rustix::process::Signal;
use tempfile::TempDir;

use super::cluster::{add, agreed, meet};
use super::links::Links;
use super::process::{Node, PROGRAM};

/// Decides where the nodes of a cluster listen, and how they find each other.
pub(crate) trait Site: Sized {
    fn launch(cluster: &mut Cluster<Self>, at: usize, args: &[&str]) -> Node;
}

impl<L: Links> Site for L {
    fn launch(cluster: &mut Cluster<Self>, at: usize, args: &[&str]) -> Node {
        cluster.site.start(at, args)
    }
}

/// Each node runs in the cluster's directory, takes free ports, and joins the running nodes.
pub(crate) struct Loopback;

impl Site for Loopback {
    fn launch(cluster: &mut Cluster<Self>, at: usize, args: &[&str]) -> Node {
        let joins: Vec<_> = cluster.nodes.iter().flat_map(|node| ["--join", node.listen.as_str()]).collect();
        let mut command = Command::new(PROGRAM);
        command.current_dir(&cluster.dir);
        Node::start_by(command, cluster.names[at], &[args, &joins].concat())
    }
}

/// A node's number `at` is its place among the names.
pub(crate) struct Cluster<S = Loopback> {
    /// The running nodes, in the order of the names.
    pub(crate) nodes: Vec<Node>,
    pub(crate) site: S,
    pub(crate) dir: TempDir,
    pub(crate) began: Instant,
    /// The directory in which the notes and all logs are saved if the test fails.
    pub(crate) kept: PathBuf,
    names: &'static [&'static str],
    flags: Vec<String>,
    notes: Vec<String>,
    /// The logs of the nodes that have ended.
    logs: Vec<(&'static str, Vec<String>)>,
}

impl<S: Site> Cluster<S> {
    /// A cluster in which no node runs yet. In `flags`, `{name}` is a node's name, and `{dir}` the cluster's directory.
    pub(crate) fn new(site: S, names: &'static [&'static str], flags: &[&str]) -> Self {
        let dir = TempDir::with_prefix("cluster-").unwrap();
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(dir.path().file_name().unwrap());
        let flags = flags
            .iter()
            .map(|flag| flag.replace("{dir}", dir.path().to_str().unwrap()))
            .collect();
        Self {
            nodes: Vec::new(),
            site,
            dir,
            began: Instant::now(),
            kept,
            names,
            flags,
            notes: Vec::new(),
            logs: Vec::new(),
        }
    }

    /// Starts a node with `more` after the cluster's flags, and waits until the node listens.
    pub(crate) fn start(&mut self, at: usize, more: &[&str]) {
        let flags: Vec<_> = self.flags.iter().map(|flag| flag.replace("{name}", self.names[at])).collect();
        let args: Vec<_> = flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        let node = S::launch(self, at, &args);
        self.nodes.insert(self.place(at), node);
        self.note(&format!("{} runs", self.names[at]));
    }

    pub(crate) fn start_all(&mut self, more: &[&str]) {
        for at in 0..self.names.len() {
            self.start(at, more);
        }
    }

    /// A node's index in `nodes`.
    fn place(&self, at: usize) -> usize {
        self.nodes
            .iter()
            .filter(|node| self.names[..at].iter().any(|name| *name == node.name))
            .count()
    }

    pub(crate) fn signal(&mut self, at: usize, signal: Signal) {
        self.note(&format!("{signal:?} {}", self.names[at]));
        self.nodes
            .iter()
            .find(|node| node.name == self.names[at])
            .unwrap()
            .signal(signal);
    }

    /// Waits for a node to exit, which frees its addresses. Returns whether the node has succeeded, and its log.
    pub(crate) fn reap(&mut self, at: usize) -> (bool, Vec<String>) {
        let (status, log) = self.nodes.remove(self.place(at)).ended();
        self.logs.push((self.names[at], log.clone()));
        (status.success(), log)
    }

    /// Lets a node leave, and asserts that the node exits without an error.
    pub(crate) fn stop(&mut self, at: usize) {
        self.signal(at, Signal::TERM);
        let (has_succeeded, log) = self.reap(at);
        assert!(has_succeeded, "{log:#?}");
    }

    pub(crate) fn note(&mut self, text: &str) {
        self.notes.push(format!("{:?}: {text}", self.began.elapsed()));
    }

    pub(crate) fn all(&self) -> Vec<&Node> {
        self.nodes.iter().collect()
    }

    pub(crate) fn admins(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.admin.clone()).collect()
    }

    /// Asserts that each of `count` counters runs once and holds `value`, then increments each.
    pub(crate) fn counts(&self, count: usize, value: i64) {
        meet(&self.all());
        for id in agreed(&self.all(), count).keys() {
            assert_eq!(add(&self.nodes[0], id, 1), value + 1, "{id}");
        }
    }
}

impl<S> Drop for Cluster<S> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.notes
                .push(format!("all this began {:?} before {:?}", self.began.elapsed(), SystemTime::now()));
            eprintln!("the faults and the nodes' logs are kept in {}", self.kept.display());
            keep(&self.kept, "faults", &self.notes);

            let last = self.nodes.iter().map(|node| (node.name.as_str(), node.log()));
            for (number, (name, log)) in self.logs.drain(..).chain(last).enumerate() {
                keep(&self.kept, &format!("{number:03}-{name}.log"), &log);
            }
        }
    }
}

/// Saves `lines` to `dir/name`, to help debug a failure.
pub(crate) fn keep(dir: &Path, name: &str, lines: &[String]) {
    if let Err(error) = fs::create_dir_all(dir).and_then(|()| fs::write(dir.join(name), lines.join("\n"))) {
        eprintln!("{name} is not kept in {}: {error}", dir.display());
    }
}
