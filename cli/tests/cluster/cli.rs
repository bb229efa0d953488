//! Tests the output and exit status of the client commands.

use serde_json::{Value, json};

use crate::support::cluster::{agreed, cluster, start_counters};
use crate::support::process::{Node, assert_prints, run, run_with};
use crate::support::{until, when};

/// Runs a client command against `node` and returns its exit status and standard output.
fn client(node: &Node, args: &[&str]) -> (i32, String) {
    let output = run(&[args, &["--admin", &node.admin]].concat());
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn json_of(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[test]
fn one_child_from_start_to_stop() {
    let [n1, n2] = cluster(["n1", "n2"]);
    let start =
        ["start", "c 1/x", "--kind", "counter", "--args", "5", "--restart", "transient", "--metadata", "tag=blue"];
    let (status, printed) = client(&n1, &start);
    assert_eq!(status, 0, "{printed}");
    assert!(printed.contains("c 1/x") && printed.contains("1 started"), "{printed}");

    agreed(&[&n1, &n2], 1);
    assert_eq!(client(&n2, &["call", "c 1/x", "{\"add\":3}"]), (0, "{\"value\":8}\n".to_owned()));
    let (status, printed) = client(&n2, &["get", "c 1/x"]);
    assert_eq!(status, 0);

    for word in ["counter", "transient", "tag=blue", "active"] {
        assert!(printed.contains(word), "{printed} lacks {word}");
    }

    let (_, printed) = client(&n2, &["get", "c 1/x", "--json"]);
    assert_eq!(json_of(&printed)["spec"]["args"], json!(5));
    assert_eq!(client(&n1, &start).0, 1, "it exists already");
    let (status, printed) = client(&n2, &["stop", "c 1/x"]);
    assert!(status == 0 && printed.contains("stopped"), "{printed}");

    agreed(&[&n1, &n2], 0);
    assert_eq!(client(&n1, &["stop", "c 1/x"]).0, 1, "it is gone");
    assert_eq!(client(&n1, &["get", "c 1/x"]).0, 1);
}

#[test]
fn listings_print_tables_and_json() {
    let [n1, n2] = cluster(["n1", "n2"]);
    let (status, printed) = client(&n1, &["ls"]);
    assert!(status == 0 && printed.contains("no children in hub demo"), "{printed}");

    start_counters(&n1, "c", 12);
    let places = agreed(&[&n1, &n2], 12);
    let (_, printed) = client(&n2, &["members"]);
    assert!(printed.starts_with("NAME"), "{printed}");
    assert_eq!(printed.lines().filter(|line| line.contains(" up ")).count(), 2, "{printed}");
    assert_eq!(json_of(&client(&n2, &["members", "--json"]).1).as_array().unwrap().len(), 2);

    let (_, printed) = client(&n1, &["ls"]);
    assert!(
        printed.lines().next().unwrap().starts_with("ID") && printed.contains("12 of 12 children"),
        "{printed}"
    );

    let (_, printed) = client(&n1, &["ls", "--json", "--node", "n2"]);
    let on_n2 = places.values().filter(|(node, _)| node == "n2").count();
    assert_eq!(json_of(&printed).as_object().unwrap().len(), on_n2);
    assert_eq!(
        json_of(&client(&n1, &["ls", "--json", "--limit", "5"]).1)
            .as_object()
            .unwrap()
            .len(),
        5
    );
    assert_eq!(json_of(&client(&n1, &["ls", "--json", "--tag", "none"]).1), json!({}));
}

#[test]
fn manifest_start_reports_its_result() {
    let node = Node::start("n1", &[]);
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/children.toml");
    let (status, printed) = client(&node, &["start", "--file", manifest, "--json"]);
    let result = json_of(&printed);
    assert_eq!((status, &result["status"]), (0, &json!("ok")));
    assert_eq!(result["started"].as_array().unwrap().len(), 300);

    let (_, printed) = client(&node, &["ls", "--tag", "mirrors", "--json"]);
    assert_eq!(json_of(&printed).as_object().unwrap().len(), 10);
    assert_eq!(client(&node, &["start", "--file", manifest]).0, 1, "they exist already");
    let (status, printed) = client(&node, &["start", "--file", manifest, "--skip-existing-check", "--json"]);
    assert_eq!((status, json_of(&printed)["errors"].as_array().unwrap().len()), (1, 300));
}

#[test]
fn disable_logging_hides_failed_starts() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 2);

    let again = |id: &str, more: &[&str]| {
        let args = [&["start", id, "--kind", "counter", "--skip-existing-check"], more].concat();
        assert_eq!(client(&node, &args).0, 1, "it exists already");
    };
    again("c0", &["--disable-logging"]);
    again("c1", &[]);

    let logged = || -> Vec<String> { node.log().into_iter().filter(|line| line.contains("was not started")).collect() };
    until("the second one is logged", || when(!logged().is_empty(), ()));
    assert!(matches!(logged().as_slice(), [one] if one.contains("c1")), "{:?}", logged());
}

#[test]
fn a_call_reads_a_large_message_from_standard_input() {
    let [node] = cluster(["n1"]);
    assert_eq!(client(&node, &["start", "e1", "--kind", "echo"]).0, 0);

    let dir = tempfile::tempdir().unwrap();
    let call = |text: &str| {
        let path = dir.path().join("message.json");
        std::fs::write(&path, text).unwrap();
        run_with(&["call", "e1", "-", "--timeout", "60s", "--admin", &node.admin], |command| {
            command.stdin(std::fs::File::open(&path).unwrap());
        })
    };

    let message = json!({"text": "x".repeat(200_000)});
    let echoed = call(&format!("\u{feff}{message}\r\n"));
    assert!(echoed.status.success(), "{}", String::from_utf8_lossy(&echoed.stderr));
    assert!(json_of(&String::from_utf8_lossy(&echoed.stdout)) == message);

    let empty = call("");
    assert_eq!(empty.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&empty.stderr).contains("standard input is not JSON"));
}

#[test]
fn exit_status_identifies_the_failure() {
    let node = Node::start("n1", &["--hub", "one", "--hub", "two"]);
    let ends = |args: &[&str], status: i32, words: &str| {
        let output = run(args);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(status), "{args:?}: {printed}");
        assert!(printed.contains(words), "{args:?} said {printed:?}, which lacks {words:?}");
    };

    let admin = ["--admin", node.admin.as_str()];
    let at = |args: &[&'static str]| [args, &admin].concat();
    ends(&at(&["ls"]), 2, "one, two");
    ends(&at(&["ls", "--hub", "three"]), 1, "its hubs are: one, two");
    ends(&at(&["get", "nobody", "--hub", "one"]), 1, "nobody");
    ends(&at(&["call", "nobody", "{", "--hub", "one"]), 2, "not JSON");
    ends(&at(&["start", "x", "--kind", "zebra", "--hub", "one"]), 1, "this node knows");

    ends(&at(&["start", "x"]), 2, "--kind");
    ends(&at(&["start", "x", "--kind", "echo", "--restart", "never"]), 2, "permanent, transient or temporary");
    ends(&at(&["start", "x", "--kind", "echo", "--metadata", "tag"]), 2, "tag=blue");
    ends(&["members", "--admin", "http://127.0.0.1:1"], 3, "check that the node runs");
    ends(&["members", "--admin", "ftp://127.0.0.1:1"], 2, "`ftp`");
    ends(&["members", "--admin", "http://not a url"], 2, "HOST:PORT");

    let (status, printed) = client(&node, &["members", "--json"]);
    assert_eq!((status, json_of(&printed)[0]["name"].clone()), (0, json!("n1")));
}

#[test]
fn ls_and_stop_filter_children() {
    let node = Node::start("n1", &[]);
    let start = |id: &str, more: &[&str]| {
        let args = [&["start", id, "--no-wait"], more].concat();
        assert_eq!(client(&node, &args).0, 0);
    };
    start("a", &["--kind", "counter", "--metadata", "tag=blue"]);
    start("b", &["--kind", "echo", "--metadata", "tag=blue"]);
    start("c", &["--kind", "echo", "--metadata", "tag=red"]);
    start("waits", &["--kind", "echo", "--requires", "ssd"]);

    let ids = |args: &[&str]| -> Vec<String> {
        let (_, printed) = client(&node, &[&["ls", "--json"], args].concat());
        json_of(&printed).as_object().unwrap().keys().cloned().collect()
    };
    until("three run", || when(ids(&["--node", "n1"]).len() == 3, ids(&[])));
    assert_eq!(ids(&["--kind", "echo"]), ["b", "c", "waits"]);
    assert_eq!(ids(&["--not-running"]), ["waits"]);
    assert_eq!(ids(&["--kind", "echo", "--tag", "blue"]), ["b"]);

    let (status, printed) = client(&node, &["stop", "--tag", "blue"]);
    assert!(status == 0 && printed.contains("a stopped") && printed.contains("b stopped"), "{printed}");
    assert_eq!(ids(&[]), ["c", "waits"]);

    let nothing = json!({"status": "ok", "stopped": [], "errors": []});
    let (status, printed) = client(&node, &["stop", "--tag", "blue", "--json"]);
    assert_eq!((status, json_of(&printed)), (0, nothing));
}

#[test]
fn stdin_manifest_accepts_toml_and_json() {
    let node = Node::start("n1", &[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    for (text, count) in [
        ("[[child]]\nid = \"t{n}\"\ncount = 3\nkind = \"counter\"\n", 3),
        ("{\"id\":\"l1\",\"kind\":\"echo\"}\n{\"id\":\"l2\",\"kind\":\"echo\"}\n", 2),
        ("[{\"id\":\"a1\",\"kind\":\"counter\",\"args\":-7}]", 1),
    ] {
        std::fs::write(file.path(), text).unwrap();
        let args = ["start", "--file", "-", "--json", "--admin", &node.admin];
        let output = run_with(&args, |command| {
            command.stdin(std::fs::File::open(file.path()).unwrap());
        });
        let result = json_of(&String::from_utf8(output.stdout).unwrap());
        assert_eq!((output.status.code(), result["started"].as_array().unwrap().len()), (Some(0), count), "{result}");
    }
    assert_eq!(client(&node, &["call", "a1", "{\"get\":null}"]).1, "{\"value\":-7}\n");
}

/// Error hints must name command-line flags, not the admin API's fields.
#[test]
fn errors_name_flags_and_support_json() {
    let node = Node::start("n1", &[]);
    start_counters(&node, "c", 1);

    let fails = |args: &[&str], status: i32| {
        let output = run(args);
        assert_eq!(output.status.code(), Some(status), "{args:?}");
        assert!(output.stdout.is_empty(), "{args:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    let again = ["start", "c0", "--kind", "counter", "--admin", &node.admin];
    let printed = fails(&again, 1);
    assert!(printed.contains("--skip-existing-check") && !printed.contains("check_existing"), "{printed}");

    let as_json = |args: &[&str], status| json_of(&fails(&[args, &["--json"]].concat(), status))["error"].clone();
    let error = as_json(&again, 1);
    assert_eq!(error["code"], json!("already_started"));
    assert!(error["hint"].as_str().unwrap().contains("--skip-existing-check"), "{error}");

    let error = as_json(&["members", "--admin", "http://127.0.0.1:1"], 3);
    assert!(error["code"] == json!("unreachable") && error["message"].as_str().unwrap().contains("127.0.0.1:1"));
    assert_eq!(as_json(&["call", "c0", "{", "--admin", &node.admin], 2)["code"], json!("usage"));

    let error = as_json(&["ls", "--colour", "red"], 2);
    assert!(
        error["code"] == json!("usage") && error["message"].as_str().unwrap().contains("--colour"),
        "{error}"
    );
}

/// A listing truncated by a full disk must not exit with status 0, or scripts would treat it as complete.
#[test]
#[cfg(target_os = "linux")]
fn output_that_cannot_be_written_is_an_error() {
    use std::process::{Command, Stdio};

    use crate::support::process::PROGRAM;

    let node = Node::start("n1", &[]);
    for format in [&["--json"][..], &[]] {
        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let mut command = Command::new(PROGRAM);
        command
            .args(["members", "--admin", &node.admin])
            .args(format)
            .stdin(Stdio::null())
            .stdout(full);

        let output = command.stderr(Stdio::piped()).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        assert!(printed.contains("the output cannot be written"), "{printed}");
    }
}

#[test]
fn metadata_arguments_that_miss_their_key_get_a_warning() {
    let node = Node::start("n1", &[]);
    assert_prints(&node, &["start", "c", "--kind", "counter", "--metadata", "tag= blue"], "write tag=blue");
    assert_prints(&node, &["set-metadata", "c", "tag = blue"], "write tag=blue");
    assert_prints(&node, &["set-metadata", "c", "--remove", "tag=blue"], "write --remove tag");
}
