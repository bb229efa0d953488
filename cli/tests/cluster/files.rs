//! Tests input files as editors save them: byte order marks, CRLF and other encodings. Also tests the flags in
//! a configuration file.

use std::path::Path;

use serde_json::json;

use crate::support::certificates::Certificates;
use crate::support::cluster::{agreed, cluster_with};
use crate::support::process::{Node, run};
use crate::support::{until, when};

const MARK: &str = "\u{feff}";
const MANIFEST: &str = "[[child]]\r\nid = \"a\"\r\nkind = \"counter\"\r\n";

fn fails(args: &[&str], words: &[&str]) {
    let output = run(args);
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{args:?} said {printed}");
    for word in words {
        assert!(printed.contains(word), "{args:?} said {printed:?}, which lacks {word:?}");
    }
}

fn write(dir: &Path, name: &str, bytes: impl AsRef<[u8]>) -> String {
    let path = dir.join(name);
    std::fs::write(&path, bytes).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn bom_and_crlf_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let manifest = write(dir.path(), "children.toml", format!("{MARK}{MANIFEST}"));
    let config = write(dir.path(), "config.toml", format!("{MARK}[hubs.orders]\r\nmax_restarts = 7\r\n"));
    let token = write(dir.path(), "token", format!("{MARK}0123456789abcdef0123456789abcdef\r\n"));
    let cookies = [MARK, ""].map(|mark| format!("{mark}fedcba9876543210fedcba9876543210\r\n"));
    let [marked, plain] = ["marked", "plain"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    for (path, cookie) in [&marked, &plain].into_iter().zip(cookies) {
        std::fs::write(path, cookie).unwrap();
    }

    let node = |name, cookie, join: &[&str]| {
        let args =
            ["--config", &config, "--children", &manifest, "--cookie-file", cookie, "--admin-token-file", &token];
        Node::start(name, &[&args, join].concat())
    };
    let n1 = node("n1", &marked, &[]);
    let n2 = node("n2", &plain, &["--join", &n1.listen]);
    let output = || run(&["get", "a", "--hub", "orders", "--token-file", &token, "--admin", &n2.admin]);
    until("the child runs", || when(output().status.success(), output()));
}

#[test]
fn certificates_may_start_with_a_bom() {
    let certificates = Certificates::new();
    let dir = certificates.make("n1");
    for file in ["node.pem", "node.key", "authority.pem"] {
        let path = Path::new(&dir).join(file);
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("{MARK}{}", text.replace('\n', "\r\n"))).unwrap();
    }

    let [n1] = cluster_with(["n1"], &["--tls", &dir]);
    agreed(&[&n1], 0);
    let wide: Vec<u8> = "-----BEGIN".encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(Path::new(&dir).join("node.pem"), wide).unwrap();

    let args = ["node", "--name", "n1", "--admin", "off", "--listen", "127.0.0.1:0", "--tls", &dir];
    fails(&args, &["node.pem", "BEGIN CERTIFICATE", "UTF-8"]);
}

#[test]
fn certificates_may_have_the_names_of_cert_manager() {
    let certificates = Certificates::new();
    let dir = certificates.make("n1");
    let rename = |from: &str, to: &str| std::fs::rename(Path::new(&dir).join(from), Path::new(&dir).join(to)).unwrap();
    rename("node.pem", "tls.crt");
    rename("node.key", "tls.key");
    fails(&["node", "--name", "n1", "--admin", "off", "--listen", "127.0.0.1:0", "--tls", &dir], &["ca.crt"]);
    rename("authority.pem", "ca.crt");
    let n1 = Node::start("n1", &["--tls", &dir]);

    // When both are in one directory, the files from `process-hub certificate` have priority over cert-manager's (such
    // as `tls.crt`).
    let both = certificates.make("n2");
    std::fs::write(Path::new(&both).join("tls.crt"), "of another service").unwrap();
    let n2 = Node::start("n2", &["--tls", &both, "--join", &n1.listen]);
    crate::support::cluster::meet(&[&n1, &n2]);
}

#[test]
fn encoding_errors_name_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let wide: Vec<u8> = MANIFEST.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let wide = write(dir.path(), "wide", wide);
    let latin = write(dir.path(), "latin", b"[[child]]\nid = \"caf\xe9\"\n");
    let space = write(dir.path(), "space", "[[child]]\nid =\u{a0}\"a\"\nkind = \"echo\"\n");
    for flag in ["--children", "--config", "--cookie-file"] {
        let node = ["node", "--name", "n1", "--admin", "off", "--listen", "127.0.0.1:0", flag];
        fails(&[&node[..], &[&wide]].concat(), &[&wide, "line 1", "save it as UTF-8"]);
        fails(&[&node[..], &[&latin]].concat(), &[&latin, "line 2", "save it as UTF-8"]);
        if flag != "--cookie-file" {
            fails(&[&node[..], &[&space]].concat(), &["line 2, column 5"]);
        }
    }
    fails(&["start", "--file", &space], &["line 2, column 5"]);
}

#[test]
fn empty_configuration_logs_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let empty = write(dir.path(), "config.toml", "# ${HUB_OPTIONS}\n");
    let node = Node::start("n1", &["--config", &empty]);
    let warned = || {
        node.log()
            .iter()
            .any(|line| line.contains("WARN") && line.contains("sets no option"))
    };
    until("the node warns", || when(warned(), node.log()));
}

#[test]
fn flags_come_from_the_file_and_the_command_line_overrides_them() {
    let dir = tempfile::tempdir().unwrap();
    let text = "name = 'other'\nhub = ['orders']\nweight = 3\nlabel = ['ssd', 7]\nleave-delay = 0\n\
                accept_plaintext = false\njoin_timeout = '1s'\nsync = 'gossip'\nset = ['first_start=true', 'migration=cold']\n";
    let config = write(dir.path(), "config.toml", format!("{MARK}{}", text.replace('\n', "\r\n")));
    let node = Node::start("n1", &["--config", &config, "--weight", "2", "--migration", "hot"]);
    node.ready();

    let own = &node.get("/v1/hubs/orders/steering").1["nodes"]["n1"];
    assert_eq!((&own["weight"], &own["labels"]), (&json!(2), &json!(["7", "ssd"])));
    let settings = &node.get("/v1/hubs/orders/settings").1["effective"];
    assert_eq!((&settings["migration"], &settings["synchronization"]), (&json!("hot:handover"), &json!("gossip")));
}

#[test]
fn a_file_of_the_previous_release_opens_with_the_safe_meaning() {
    let dir = tempfile::tempdir().unwrap();
    let config = write(dir.path(), "config.toml", "handover = false\nmigration = 'hot'\npartition = 'static:1'\n");
    let node = Node::start("n1", &["--config", &config, "--set", "first_start=true"]);
    node.ready();

    let settings = &node.get("/v1/hubs/demo/settings").1["effective"];
    assert_eq!(settings["migration"], "hot:handover");
    assert_eq!(settings["partition"], "static:1:startup-confirm");
    node.logs(&["WARN", "sets `handover`, which has no effect", "cold:handover=false"]);
}

#[test]
fn a_file_can_replace_all_flags() {
    let dir = tempfile::tempdir().unwrap();
    let text = "name = 'filed'\nlisten = '127.0.0.1:0'\nadmin = 'off'\nuntil_stdin_closes = true\nlog_format = 'json'";
    let output = run(&["node", "--config", &write(dir.path(), "config.toml", text)]);
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stderr).contains(r#""node":"filed""#),
        "{output:?}"
    );
}

#[test]
fn mistakes_in_the_flags_of_a_file_name_their_key() {
    let dir = tempfile::tempdir().unwrap();
    for (text, words) in [
        ("lissen = 1", "unknown field `lissen`"),
        ("weight = 'heavy'", "weight: invalid value 'heavy'"),
        ("weight = [1, 2]", "weight: this array is not allowed"),
        ("accept_plaintext = 'yes'", "accept_plaintext: give true or false"),
        ("partition = 'majority'", "add the number of nodes, as in majority:3"),
        ("log = 'warning'", "log: invalid value 'warning' for '--log <FILTER>': there is no such level"),
        ("record = false", "record: it is not a switch"),
        ("leave_delay = 1\nleave-delay = 2", "set twice"),
        ("migration = 'hot'\n[hub]\nmigration = 'cold'", "set twice"),
        ("tls = 'a'\naccept_plaintext = true", "cannot be used with"),
        ("config = 'b'", "cannot name another"),
        ("[hub]\nweight = 2", "flags first"),
        ("store = postgres://me:hidden@localhost/db", "line 1"),
    ] {
        let path = write(dir.path(), "config.toml", text);
        let output = run(&["node", "--name", "n1", "--admin", "off", "--listen", "127.0.0.1:0", "--config", &path]);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && printed.contains(&path) && printed.contains(words),
            "{text}: {printed}"
        );
        assert!(!printed.contains("hidden"), "{printed}");
    }
}
