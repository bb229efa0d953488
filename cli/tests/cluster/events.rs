//! Tests the admin API's event stream, and the commands `events` and `watch`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::support::cluster::{CHILDREN, agreed, cluster_with};
use crate::support::http::refused;
use crate::support::process::{Node, PROGRAM, assert_prints, client, keep};
use crate::support::{until, when};

/// A running `events` or `watch` command and its output lines. Killed on drop.
pub(crate) struct Follower(Child, Arc<Mutex<Vec<String>>>);

impl Follower {
    pub(crate) fn start(node: &Node, args: &[&str]) -> Self {
        let mut command = Command::new(PROGRAM);
        command
            .args(args)
            .args(["--admin", &node.admin])
            .stdout(Stdio::piped())
            .stderr(Stdio::null());

        let mut this = Self(command.spawn().unwrap(), Arc::default());
        keep(this.0.stdout.take().unwrap(), this.1.clone());
        this
    }

    /// Waits for a line that begins with `start`. Returns all lines so far.
    pub(crate) fn prints(&self, start: &str) -> Vec<String> {
        until(start, || {
            let lines = self.1.lock().unwrap().clone();
            when(lines.iter().any(|line| line.starts_with(start)), lines)
        })
    }

    /// Waits until the command has printed at least `count` lines.
    pub(crate) fn prints_lines(&self, count: usize) {
        until("more lines", || {
            let lines = self.1.lock().unwrap().clone();
            when(lines.len() >= count, lines)
        });
    }

    pub(crate) fn status(&mut self) -> Option<i32> {
        until("the command ends", || self.0.try_wait().unwrap().ok_or("it runs")).code()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn event_commands_stream_until_node_exits() {
    let [n1, n2] = cluster_with(["n1", "n2"], &["--distribution", "guided"]);
    assert_prints(&n1, &["start", "c", "--kind", "counter", "--on", "n1", "--metadata", "tag=blue"], "1 started");
    assert_prints(&n1, &["start", "untagged", "--kind", "counter", "--on", "n2"], "1 started");
    agreed(&[&n1, &n2], 2);
    let mut watch = Follower::start(&n1, &["watch", "--tag", "blue"]);
    let mut all = Follower::start(&n1, &["events", "--json"]);
    let mut some = Follower::start(&n2, &["events", "--only", "view,child_registered"]);
    watch.prints("c running n1/");
    all.prints(r#"{"event":"view","nodes":["n1","n2"]}"#);
    some.prints("view");

    assert_prints(&n1, &["migrate", "c", "n2"], "n2");
    watch.prints("c running n2/");
    all.prints(r#"{"event":"child_unregistered","id":"c","node":"n1""#);
    let lines = some.prints("child_registered id=c node=n2");
    assert!(
        lines
            .iter()
            .all(|line| line.starts_with("view") || line.starts_with("child_registered")),
        "{lines:?}"
    );
    assert_prints(&n1, &["stop", "c"], "stopped");
    assert!(watch.prints("c stopped").iter().all(|line| line.starts_with("c ")));

    n1.signal(Signal::TERM);
    all.prints(r#"{"event":"coordinator_shutdown""#);
    assert_eq!((all.status(), watch.status()), (Some(0), Some(0)));
    n2.kill();
    assert_eq!(some.status(), Some(3));
}

#[test]
fn watch_distinguishes_a_lost_tag_from_a_stop() {
    let node = Node::start("n1", &[]);
    assert_prints(&node, &["start", "c", "--kind", "counter", "--metadata", "tag=blue"], "1 started");

    let watch = Follower::start(&node, &["watch", "--tag", "blue"]);
    watch.prints("c running n1/");
    assert_prints(&node, &["set-metadata", "c", "room=1"], "room=1");

    watch.prints("c metadata room=1 tag=blue");
    assert_prints(&node, &["set-metadata", "c", "tag=green"], "tag=green");
    assert_prints(&node, &["start", "d", "--kind", "counter", "--metadata", "tag=blue"], "1 started");

    watch.prints("c untagged n1/");
    assert!(watch.prints("d running").iter().all(|line| !line.contains("stopped")));

    assert_prints(&node, &["stop", "d"], "d stopped");
    watch.prints("d stopped");
}

#[test]
fn watch_finds_a_lost_tag_among_many_stops() {
    let node = Node::start("n1", &[]);
    let tagged = |id: String| json!({"id": id, "kind": "counter", "metadata": {"tag": "blue"}});
    let children = Vec::from_iter((0..150).map(|n| tagged(format!("c{n}"))));
    assert_eq!(node.post(CHILDREN, &json!({"children": children})).1["status"], "ok");

    let watch = Follower::start(&node, &["watch", "--tag", "blue"]);
    watch.prints_lines(150);

    // The paused command finds all changes in one read.
    let pid = Pid::from_child(&watch.0);
    kill_process(pid, Signal::STOP).unwrap();
    assert_prints(&node, &["set-metadata", "c7", "tag=green"], "tag=green");
    assert_prints(&node, &["stop", "--tag", "blue"], "c0 stopped");
    kill_process(pid, Signal::CONT).unwrap();

    watch.prints_lines(300);
    let lines = watch.prints("c7 untagged n1/");
    assert_eq!(lines.iter().filter(|line| line.ends_with(" stopped")).count(), 149);
}

#[test]
fn streams_leave_room_for_other_requests() {
    let node = Node::start("n1", &[]);
    assert_eq!(client(&node, &["events", "--only", "lunch"]).0, 2);
    let (status, printed) = client(&node, &["events", "--hub", "other"]);
    assert!(status == 1 && printed.contains("hub `other`"), "{printed}");

    let open = |_| {
        let mut stream = TcpStream::connect(node.admin.trim_start_matches("http://")).unwrap();
        let head = format!("host: localhost\r\nauthorization: {}", crate::support::http::bearer());
        write!(stream, "GET /v1/hubs/demo/events HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
        assert_eq!(BufReader::new(&stream).lines().next().unwrap().unwrap(), "HTTP/1.1 200 OK");
        stream
    };

    let streams: Vec<_> = (0..64).map(open).collect();
    refused(&node.get("/v1/hubs/demo/events"), 503, "overloaded");
    drop(streams);
    assert_prints(&node, &["start", "c", "--kind", "counter"], "1 started");

    until("closed streams make room", || {
        let printed = client(&node, &["events", "--limit", "1"]);
        when(printed == (0, "view nodes=[\"n1\"]\n".to_owned()), printed)
    });
}
