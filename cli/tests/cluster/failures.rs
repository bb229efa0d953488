//! Tests clusters whose nodes crash, restart or leave.

use std::process::Command;

use rustix::process::Signal;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::support::cluster::{
    CHILDREN, LONG_SUSPICION, add, agreed, boot_of, call, cluster, cluster_with, meet, sees, settled, start_counters,
    with_state,
};
use crate::support::http::refused;
use crate::support::process::Node;
use crate::support::{until, when};

#[test]
fn killed_nodes_children_restart_elsewhere() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 90);

    let before = agreed(&[&n1, &n2, &n3], 90);
    for id in before.keys() {
        add(&n1, id, 10);
    }
    n2.kill();
    meet(&[&n1, &n3]);

    let after = agreed(&[&n1, &n3], 90);
    for (id, place) in &before {
        if place.0 == "n2" {
            assert_eq!(add(&n3, id, 1), 1, "{id} restarts at 0");
        } else {
            assert_eq!(after[id], *place, "{id} had no reason to move");
            assert_eq!(add(&n3, id, 1), 11, "{id} keeps its count");
        }
    }
    assert_eq!(with_state(&n1, "down"), ["n2"]);
}

#[test]
fn call_to_paused_node_times_out() {
    let [n1, n2] = cluster_with(["n1", "n2"], &LONG_SUSPICION);
    start_counters(&n1, "c", 10);
    let places = agreed(&[&n1, &n2], 10);
    let (id, _) = places.iter().find(|(_, (node, _))| node == "n2").unwrap();
    n2.signal(Signal::STOP);

    let answer = n1.post(&format!("{CHILDREN}/{id}/call?timeout_ms=300"), &json!({"add": 1}));
    n2.signal(Signal::CONT);
    refused(&answer, 504, "timeout");

    // The message was already sent when the call timed out, so the child still handles it, once.
    until("it counts", || {
        let (status, answer) = call(&n1, id, &json!({"get": null}));
        when(status == 200 && answer["value"] == 1, (status, answer))
    });
}

#[test]
fn restarted_node_gets_a_new_incarnation() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 60);
    agreed(&[&n1, &n2, &n3], 60);

    let addr = n3.listen.clone();
    let old = boot_of(&n1, "n3");
    n3.kill();

    // Restart immediately, possibly before the other nodes detect the crash.
    let n3 = Node::start("n3", &["--listen", &addr, "--join", &n1.listen]);
    until("the new life is known", || when(boot_of(&n1, "n3") > old, boot_of(&n1, "n3")));

    let after = settled(&[&n1, &n2, &n3], 60);
    assert!(boot_of(&n1, "n3") > old && boot_of(&n2, "n3") > old);
    let own = after.values().filter(|(node, _)| node == "n3").count();
    assert!(own >= 5, "n3 has {own} of 60 again");

    let incarnation = format!("n3/{}/", boot_of(&n1, "n3"));
    for (id, (node, pid)) in &after {
        assert!(node != "n3" || pid.starts_with(&incarnation), "{id} runs as {pid}");
        add(&n2, id, 1);
    }
}

#[test]
fn first_node_rejoins_through_another() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n2, "c", 30);
    n1.kill();
    meet(&[&n2, &n3]);
    agreed(&[&n2, &n3], 30);

    let n1 = Node::start("n1", &["--join", &n3.listen]);
    meet(&[&n1, &n2, &n3]);
    agreed(&[&n1, &n2, &n3], 30);
}

#[test]
fn sigterm_is_a_graceful_leave() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 60);
    let before = agreed(&[&n1, &n2, &n3], 60);
    n3.signal(Signal::TERM);

    let (status, log) = n3.ended();
    assert!(status.success(), "{status}: {log:#?}");
    sees(&n1, &["n1", "n2"]);
    sees(&n2, &["n1", "n2"]);

    let after = agreed(&[&n1, &n2], 60);
    for (id, place) in before.iter().filter(|(_, place)| place.0 != "n3") {
        assert_eq!(after[id], *place, "{id} had no reason to move");
    }
    assert_eq!(with_state(&n1, "left"), ["n3"]);
    assert_eq!(with_state(&n1, "down"), Vec::<String>::new());
}

/// The leave's deadline is longer than a test waits for an exit.
#[test]
fn an_empty_joiner_leaves_at_once() {
    let n1 = Node::start("n1", &[]);
    let n2 = Node::start("n2", &["--join", &n1.listen, "--leave-timeout", "600"]);
    n2.signal(Signal::TERM);
    let (status, log) = n2.ended();
    assert!(status.success(), "{status}: {log:#?}");

    n1.ready();
    sees(&n1, &["n1"]);
}

/// Closing a terminal sends two SIGHUPs, from the shell and the kernel. The second must not abort the leave.
#[test]
fn a_closed_terminal_is_a_graceful_leave() {
    let_nodes_receive_hangups();
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", 30);
    agreed(&[&n1, &n2], 30);
    n2.signal(Signal::HUP);
    until("it leaves", || {
        when(n2.log().iter().any(|line| line.contains("leaving") && line.contains("SIGHUP")), n2.log())
    });
    n2.signal(Signal::HUP);

    let (status, log) = n2.ended();
    assert!(status.success() && !log.iter().any(|line| line.contains("leaving at once")), "{status}: {log:#?}");

    sees(&n1, &["n1"]);
    assert_eq!(with_state(&n1, "left"), ["n2"]);
    agreed(&[&n1], 30);
}

/// If the tests run under `nohup`, replaces the ignored SIGHUP with a handler, which new processes do not inherit.
fn let_nodes_receive_hangups() {
    let is_ignored = Command::new("sh").args(["-c", "kill -s HUP $$"]).status().unwrap().success();
    if is_ignored {
        // Tokio never removes a handler.
        Runtime::new()
            .unwrap()
            .block_on(async { drop(signal(SignalKind::hangup()).unwrap()) });
    }
}

#[test]
fn node_under_nohup_ignores_sighup() {
    // Ignore SIGHUP, as `nohup` does.
    let node = Node::start_after("trap '' HUP", "n1", &[]);
    node.signal(Signal::HUP);
    start_counters(&node, "c", 3);
    node.signal(Signal::TERM);

    let (status, log) = node.ended();
    let leaves: Vec<_> = log
        .iter()
        .filter(|line| line.contains("leaving: ") && line.contains("why="))
        .collect();
    assert!(status.success() && leaves.len() == 1 && leaves[0].contains("SIGTERM"), "{status}: {log:#?}");
}

#[cfg(target_os = "linux")]
#[test]
fn node_raises_its_open_file_limit() {
    let open_files = |node: &Node| {
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.os_pid())).unwrap();
        let line = limits
            .lines()
            .find_map(|line| line.strip_prefix("Max open files"))
            .unwrap()
            .to_owned();
        let mut numbers = line.split_whitespace().map(str::to_owned);
        (numbers.next().unwrap(), numbers.next().unwrap())
    };

    let node = Node::start_after("ulimit -Sn 200", "n1", &[]);
    let (soft, hard) = open_files(&node);
    assert_eq!(soft, hard);
    let node = Node::start_after("ulimit -n 300", "n2", &[]);
    assert_eq!(open_files(&node), ("300".to_owned(), "300".to_owned()));

    until("it says so", || {
        when(node.log().iter().any(|line| line.contains("raise its hard limit")), node.log())
    });
}

#[test]
fn the_last_node_can_leave_too() {
    let n1 = Node::start("n1", &[]);
    start_counters(&n1, "c", 5);
    n1.signal(Signal::INT);
    let (status, log) = n1.ended();
    assert!(status.success(), "{status}: {log:#?}");
}

#[test]
fn children_move_only_to_the_joiner() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    start_counters(&n1, "c", 200);
    let before = agreed(&[&n1, &n2, &n3], 200);
    let n4 = Node::start("n4", &["--join", &n2.listen]);
    meet(&[&n1, &n2, &n3, &n4]);

    let after = until("n4 has its share", || {
        let places = agreed(&[&n1, &n2, &n3, &n4], 200);
        let own = places.values().filter(|(node, _)| node == "n4").count();
        if own >= 25 { Ok(places) } else { Err(own) }
    });
    for (id, place) in &before {
        assert!(after[id] == *place || after[id].0 == "n4", "{id} went from {place:?} to {:?}", after[id]);
    }
}

#[test]
fn a_node_with_another_cookie_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };

    let ours = file("ours", "our cookie, which is long enough for anybody\n");
    let theirs = file("theirs", "their cookie, which is long enough as well\n");
    let both =
        file("both", "the next cookie, which is long enough too\nour cookie, which is long enough for anybody\n");
    let n1 = Node::start("n1", &["--cookie-file", &ours]);
    let stranger = Node::start("stranger", &["--cookie-file", &theirs, "--join", &n1.listen]);

    until("the refusal is logged", || {
        let lines: Vec<String> = n1.log().into_iter().chain(stranger.log()).collect();
        let is_logged = lines.iter().any(|line| line.contains("cookie") && !line.contains("chmod"));
        if is_logged { Ok(()) } else { Err(lines) }
    });

    let n2 = Node::start("n2", &["--cookie-file", &ours, "--join", &n1.listen]);
    meet(&[&n1, &n2]);
    sees(&stranger, &["stranger"]);
    start_counters(&n1, "c", 10);
    agreed(&[&n1, &n2], 10);
    drop(n2);

    // While the cookie (the cluster's shared secret) is being replaced, a node accepts both the new and the old cookie.
    let n3 = Node::start("n3", &["--cookie-file", &both, "--join", &n1.listen]);
    until("the node in between two cookies is let in", || {
        let up = with_state(&n3, "up");
        when(up == ["n1", "n3"], up)
    });
}

#[test]
fn a_node_of_another_cluster_is_refused() {
    let n1 = Node::start("n1", &["--cluster", "blue"]);
    let other = Node::start("n2", &["--cluster", "green", "--join", &n1.listen]);
    until("the refusal is logged", || {
        let lines: Vec<String> = n1.log().into_iter().chain(other.log()).collect();
        if lines.iter().any(|line| line.contains("cluster") && line.contains("green")) {
            Ok(())
        } else {
            Err(lines)
        }
    });

    sees(&n1, &["n1"]);
    sees(&other, &["n2"]);
}

/// A node must neither exit when a log write fails nor block when its log pipe is full.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "long"]
fn node_survives_an_unwritable_log() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    use crate::support::http;
    use crate::support::process::PROGRAM;

    let unread = Stdio::piped();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap().into();
    for log in [unread, full] {
        let args = ["node", "--name", "n1", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--log", "trace"];
        let mut command = Command::new(PROGRAM);
        command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);

        let mut child = command.spawn().unwrap();
        let mut ready = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut ready).unwrap();

        let admin = ready.split("admin=").nth(1).unwrap().split(' ').next().unwrap().to_owned();
        // Each start logs several lines, so the unread pipe fills up.
        for at in 0..500 {
            let children = json!({"children": [{"id": format!("c{at}"), "kind": "counter"}]});
            assert_eq!(http::ask("POST", &format!("{admin}{CHILDREN}"), &children).0, 200);
        }
        rustix::process::kill_process(rustix::process::Pid::from_child(&child), Signal::TERM).unwrap();

        let status = until("it ends", || child.try_wait().unwrap().ok_or("it runs"));
        assert!(status.success(), "{status}");
    }
}

/// A node logs a warning if it cannot resolve a `--join` host.
#[test]
fn unresolvable_join_host_is_logged() {
    let unresolvable = format!("{}.invalid:7401", "x".repeat(70));
    let node = Node::start("n1", &["--join", &unresolvable]);
    until("it says so", || {
        let log = node.log();
        let is_logged = log.iter().any(|line| line.contains("WARN") && line.contains(&unresolvable));
        when(is_logged, log)
    });
}
