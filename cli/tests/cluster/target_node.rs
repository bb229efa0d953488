//! Tests how client commands choose the node to contact, and that they send the admin token only to that node.

use std::process::Output;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::cluster::{CHILDREN, agreed, call, cluster, start_counters};
use crate::support::process::{Node, assert_prints, run, run_with};
use crate::support::{until, when};

fn status_and_stderr(output: &Output) -> (i32, String) {
    (output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn admin_address_accepts_several_forms() {
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("token");
    std::fs::write(&token, "0123456789abcdef0123456789abcdef\n").unwrap();

    let token = token.to_str().unwrap();
    let node = Node::start("n1", &["--admin-token-file", token]);
    let addr = node.admin.strip_prefix("http://").unwrap();
    let port = addr.rsplit_once(':').unwrap().1;
    for admin in [port, &format!(":{port}"), addr, &node.admin, &format!("{}/", node.admin)] {
        let (status, printed) = status_and_stderr(&run(&["members", "--admin", admin, "--token-file", token]));
        assert_eq!(status, 0, "{admin}: {printed}");
    }

    let from_environment = |args: &[&str], admin: &str| {
        run_with(args, |command| {
            command.env("PROCESS_HUB_ADMIN", admin).env("PROCESS_HUB_TOKEN_FILE", token);
        })
    };
    assert!(from_environment(&["members"], port).status.success());
    assert!(
        from_environment(&["members", "--admin", addr], "127.0.0.1:1").status.success(),
        "the flag takes priority"
    );

    let again = Node::start("n2", &["--admin", "http://127.0.0.1:0"]);
    assert!(run(&["members", "--admin", &again.admin]).status.success(), "a node takes the same forms");
}

/// A resolver would read `7501` as the address 0.0.29.77. The client must reject such addresses before it connects.
#[test]
fn ambiguous_admin_addresses_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("token");
    std::fs::write(&token, "0123456789abcdef0123456789abcdef\n").unwrap();

    for admin in ["http://7501", "0.0.29.77", "127.1", "localhost"] {
        let (status, printed) =
            status_and_stderr(&run(&["members", "--token-file", token.to_str().unwrap(), "--admin", admin]));
        assert!(status == 2 && printed.contains(admin), "{admin}: {printed}");
    }
}

#[test]
fn a_node_is_steered_by_its_name() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", 10);

    let before = agreed(&[&n1, &n2], 10);
    for (args, words) in [
        (&["drain", "n2"][..], "ask n2 itself"),
        (&["drain", "n9"], "the nodes are n1, n2"),
        (&["cordon", "n2"], "ask n2 itself"),
        (&["uncordon", "n2"], "ask n2 itself"),
        (&["undrain", "n2"], "ask n2 itself"),
        (&["leave-hub", "n2"], "ask n2 itself"),
        (&["set-weight", "n2", "0"], "ask n2 itself"),
        (&["set-labels", "ssd", "--node", "n2"], "ask n2 itself"),
    ] {
        let (status, printed) = status_and_stderr(&run(&[args, &["--admin", &n1.admin]].concat()));
        assert!(status == 2 && printed.contains(words), "{args:?}: {printed}");
    }

    assert_eq!(agreed(&[&n1, &n2], 10), before);
    assert_prints(&n2, &["drain", "n2"], "none runs there any more");
    assert_prints(&n2, &["undrain", "n2"], "n2 gets children again");
    assert_prints(&n2, &["set-weight", "n2", "3"], "n2 has weight 3");
    assert_prints(&n2, &["set-labels", "ssd", "--node", "n2"], "n2 has ssd");

    // A script that names no node acts on the one that answers.
    assert_prints(&n2, &["cordon"], "n2 gets no new children");
    assert_prints(&n2, &["uncordon"], "names no node, so it acts on n2");
}

/// Runs a command at a terminal, where the operator answers with `typed`.
#[cfg(target_os = "linux")]
pub(crate) fn at_a_terminal(node: &Node, line: &str, typed: &str) -> (i32, String) {
    use std::io::Write;

    use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};

    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
    let terminal = openpt(flags).unwrap();
    grantpt(&terminal).and_then(|()| unlockpt(&terminal)).unwrap();
    let stdin = ioctl_tiocgptpeer(&terminal, flags).unwrap();
    let mut terminal = std::fs::File::from(terminal);
    writeln!(terminal, "{typed}").unwrap();
    status_and_stderr(&run_with(&Vec::from_iter(line.split(' ').chain(["--admin", node.admin.as_str()])), |command| {
        command.stdin(stdin);
    }))
}

/// On a terminal, a command without a node name asks for one. Otherwise, typing `process-hub drain` just to see its
/// usage would drain a node.
#[test]
#[cfg(target_os = "linux")]
fn terminal_prompts_for_the_node_name() {
    let node = Node::start("n1", &[]);
    let cordon = |typed| at_a_terminal(&node, "cordon", typed);
    let is_cordoned = || node.get("/v1/hubs/demo/steering").1["nodes"]["n1"]["cordoned"].clone();

    let (status, printed) = cordon("");
    assert!(status == 2 && printed.contains("cordon which node? n1 answers at"), "{printed}");
    assert!(printed.contains("nothing was done") && printed.contains("the nodes are n1"), "{printed}");
    assert_eq!(is_cordoned(), json!(false));
    assert_eq!(cordon("n1").0, 0);
    assert_eq!(is_cordoned(), json!(true));
}

/// A client behind a load balancer may start a child through one node and immediately call it through another.
#[test]
#[ignore = "long"]
fn started_child_is_immediately_callable_anywhere() {
    let [n1, n2, n3] = cluster(["n1", "n2", "n3"]);
    for n in 0..100 {
        let id = format!("c{n}");
        start_counters(&n1, &id, 1);

        let other = if n % 2 == 0 { &n2 } else { &n3 };
        // A node waits 250 ms for an unknown child. Replication may take longer on a busy machine.
        let answer = until("the start arrives", || {
            let began = Instant::now();
            let answer = call(other, &format!("{id}0"), &json!({"add": 1}));
            when(answer.0 != 404 || began.elapsed() < Duration::from_millis(250), answer)
        });
        assert_eq!(answer, (200, json!({"value": 1})), "{id}");
        assert_eq!(other.delete(&format!("{CHILDREN}/{id}0"), &serde_json::Value::Null).0, 200);
    }
}
