//! Tests that the values in a file mean what their author wrote, and that a wrong file is refused.

use std::fs;
use std::path::Path;
use std::process::Command;

use process_hub_client::Client;
use serde_json::json;

use crate::support::process::{Node, PROGRAM, eventually_prints, run_with};

/// It has characters that would end a TOML string, or be expanded a second time.
const SECRET: &str = r#"0123456789abcdef"\c$HOME${STAGE}0123456789"#;

/// Prepares a command with the working directory `dir`, and the home directory `dir/home`.
fn within(dir: &Path, command: &mut Command) {
    command
        .current_dir(dir)
        .env("HOME", dir.join("home"))
        .env("STAGE", "test")
        .env("SECRET", SECRET);
    command.env_remove("MISSING");
}

fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for inner in &["home", "etc/beside"] {
        fs::create_dir_all(dir.path().join(inner)).unwrap();
    }
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }

    dir
}

/// Runs a node that ends at once, with flags that are separated by spaces. Returns its status and its log.
fn briefly(dir: &Path, flags: &str) -> (i32, String) {
    let line = format!("node --name n1 --listen 127.0.0.1:0 --admin off --until-stdin-closes {flags}");
    let output = run_with(&Vec::from_iter(line.split(' ')), |command| within(dir, command));
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_and_the_home_directory_work_in_every_file() {
    let config = "# ${MISSING}\nname = '${MISSING}'\ndata_dir = '~/data'\nlabel = ['literal:$HOME']\nstore_file = 'url'\n\
                  gateway = 'gateway'\nchildren = 'children'\n[hubs.'${STAGE}']\nfirst_start = true";
    let gateway = "listen = '127.0.0.1:0'\n[[token]]\nsecret = \"${SECRET}\"\nprincipal = 'ann'\n\
                   allow = [{ kind = 'tally', id_prefix = '${STAGE}:', verbs = ['call'] }]";
    let children = "[[child]]\nid = '${STAGE}-1'\nkind = 'echo'\nmetadata = { tag = '${STAGE}' }";
    let url = "sqlite:~/${STAGE}.db\r\n";
    let dir = directory(&[("config", config), ("gateway", gateway), ("children", children), ("url", url)]);
    let mut command = Command::new(PROGRAM);
    within(dir.path(), &mut command);
    let node = Node::start_by(command, "n1", &["--config", "config", "--record=~/record"]);
    node.ready();
    assert!(
        ["data", "test.db", "record"]
            .iter()
            .all(|name| dir.path().join("home").join(name).exists())
    );
    assert_eq!(node.get("/v1/hubs/test/steering").1["nodes"]["n1"]["labels"][0], "$HOME");
    eventually_prints(&node, &["get", "test-1", "--json"], "${STAGE}");
    node.logs(&["WARN", "children: line 2: args or metadata", "not expanded here"]);

    let line = node.logs(&["the gateway listens"]);
    let url = line.split(['=', '"', ' ']).find(|word| word.starts_with("http://")).unwrap();
    let tally = Client::new([url], SECRET).unwrap().child("tally", "test:1");
    assert_eq!(tally.call("add", &3).await, Ok(json!({"value": 3})));
    fs::write(dir.path().join("gateway"), format!("limits.streams = 7\n{gateway}")).unwrap();
    node.logs(&["WARN", "restart the node for the other changes"]);
}

#[test]
fn placeholders_and_files_of_another_type_are_refused() {
    let dir = directory(&[]);
    let gateway = "--store sqlite:db --gateway";
    let token = |allow: &str| {
        format!("listen = '127.0.0.1:0'\n[[token]]\nsecret = 'hidden'\nprincipal = 'a'\nallow = [{allow}]")
    };
    for (flag, text, words) in [
        (
            "--config",
            "store = 'postgres://u:hidden@${HOST:-db}/db'",
            "line 1: store: only `${NAME}` is expanded",
        ),
        ("--config", "label = ['${SYS']", "line 1: label: only `${NAME}`"),
        ("--config", "\nrecord = '${MISSING}/data'", "line 2: record: the variable MISSING is unset"),
        ("--config", "record = \"C:\\temp\"", "put a Windows path in single quotes"),
        ("--config", "[hubs.'${hostname']", "line 1: a key: only `${NAME}`"),
        ("--children", "[[child]]\nid = '${SYS'\nkind = 'echo'", "line 2: id: only `${NAME}`"),
        ("--config", "weight = {{ weight }}", "line 1"),
        ("--config", "[hubs.test]\n[hubs.'${STAGE}']", "the same name as another"),
        ("--config", "\ndata_dir = '${MISSING}/data'", "line 2: data_dir: the variable MISSING is unset"),
        ("--config", "data_dir = 'beside'", "exists only beside this file"),
        ("--config", "store = 'sqlite:beside'", "exists only beside this file"),
        ("--config", "name: n1", "line 1"),
        ("--config", "[[child]]\nid = 'a'", "unknown field `child`"),
        ("--children", "{\"durable_export\":2}", "durable_export"),
        ("--children", "```json\n[]\n```", "line 1"),
        (
            gateway,
            token("{ kind = 'tally', id_prefix = 'a:*', verbs = [] }").as_str(),
            "line 5: id_prefix: a prefix",
        ),
        (gateway, "listen\u{a0}= 'a'", "line 1"),
        (gateway, token("").replace("hidden", "${MISSING}").as_str(), "secret: the variable MISSING is unset"),
        (gateway, "[hub]", "unknown field `hub`"),
        ("--store-file", "DATABASE_URL=postgres://u:hidden@db", "--store-file"),
        ("--store-file", "\"sqlite:db\"", "in quotes"),
        ("--store-file", "sqlite:${TEMP/db", "no other placeholder"),
        ("--store-file", "sqlite:beside", "exists only beside this file"),
        ("--cookie-file", "-----BEGIN PRIVATE KEY-----\nhidden\n-----END PRIVATE KEY-----", "cookie file"),
        ("--data-dir", "", "it is not a directory"),
    ] {
        fs::write(dir.path().join("etc/file"), text).unwrap();
        let (status, log) = briefly(dir.path(), &format!("{flag} etc/file"));
        assert!(status == 2 && log.contains(words) && !log.contains("hidden"), "{text}: {log}");
    }
}

#[test]
fn harmless_mistakes_cause_a_warning() {
    let dir = directory(&[]);
    for (flag, text, words) in [
        ("--config", "record = 'beside'", "exists only beside this file"),
        ("--children", "[[child]]\nid = 'w-{n}'\nkind = 'echo'", "line 2: the id keeps its {n}: add a count"),
    ] {
        fs::write(dir.path().join("etc/file"), text).unwrap();
        let (status, log) = briefly(dir.path(), &format!("{flag} etc/file"));
        assert!(
            status == 0 && log.lines().any(|line| line.contains("WARN") && line.contains(words)),
            "{text}: {log}"
        );
    }
}

#[test]
fn suspect_values_are_kept_with_a_warning() {
    let config = "record_mb = 1\ndata_dir = 'data'\nforget_leavers = true";
    let dir = directory(&[("etc/config", config), ("cookie", SECRET)]);
    let (status, log) = briefly(dir.path(), "--config etc/config --cookie-file cookie");
    for words in [
        "`record-mb`, which has no effect without `record`",
        "sets `forget_leavers`, which has no effect: remove it",
        "data_dir: a relative path starts at the working directory",
    ] {
        assert!(status == 0 && log.contains(words) && !log.contains("0123456789abcdef"), "{log}");
    }

    fs::write(dir.path().join("cookie"), "# the cookie of the cluster\nhidden-0123456789abcdef").unwrap();
    let (status, log) = briefly(dir.path(), "--cookie-file cookie");
    assert!(status == 0 && log.contains("has a comment") && !log.contains("hidden"), "{log}");
}

#[test]
fn the_flag_refuses_an_unknown_level() {
    let (status, log) = briefly(directory(&[]).path(), "--log quiet");
    assert!(status == 2 && log.contains("no such level"), "{log}");
}

#[test]
fn an_unknown_kind_in_a_gateways_file_does_not_stop_a_node() {
    let gateway = "listen = '127.0.0.1:0'\n[[token]]\nsecret = '${SECRET}'\nprincipal = 'a'\n\
                   allow = [{ kind = 'cart', id_prefix = '', verbs = ['call'] }]";
    let dir = directory(&[("gateway", gateway)]);
    let (status, log) = briefly(dir.path(), "--store sqlite:db --gateway gateway");
    assert!(status == 0 && log.contains("the only kind is `tally`"), "{log}");
}

#[test]
fn data_under_an_unexpanded_path_stays_in_use() {
    let dir = directory(&[("config", "data_dir = '~/data'\nstore = 'sqlite:${STAGE}.db'"), ("${STAGE}.db", "")]);
    for inner in &["~/data", "~/record"] {
        fs::create_dir_all(dir.path().join(inner)).unwrap();
    }

    let (status, log) = briefly(dir.path(), "--config config --record=~/record");
    assert!(status == 0 && log.matches("exists exactly as written").count() == 2, "{log}");
    assert!(
        ["home/data", "home/record", "test.db"]
            .iter()
            .all(|name| !dir.path().join(name).exists())
    );
}

#[cfg(target_os = "linux")]
#[test]
fn a_program_gets_its_arguments_as_written() {
    let config = r#"[programs.a]
        command = ["sh", "-c", 'echo "${1}|$2|${LEVEL}" >~/out; exec sleep 600', "sh", "$$", "literal:${STAGE}"]
        directory = "~"
        env = { LEVEL = "${STAGE}" }"#;
    let children = "[[child]]\nid = 'a'\nkind = 'program'\nargs = { program = 'a' }";
    let dir = directory(&[("config", config), ("children", children)]);
    let mut command = Command::new(PROGRAM);
    within(dir.path(), &mut command);

    let flags = ["--config", "config", "--children", "children", "--set", "first_start=true"];
    let node = Node::start_by(command, &format!("written-{}", std::process::id()), &flags);
    crate::support::until("the program has run", || {
        let out = fs::read_to_string(dir.path().join("home/out")).unwrap_or_default();
        crate::support::when(out == "$$|${STAGE}|${STAGE}\n", out)
    });

    let warnings = Vec::from_iter(node.log().into_iter().filter(|line| line.contains("looks like a placeholder")));
    assert!(warnings.len() == 1 && warnings[0].contains("line 4: LEVEL"), "{warnings:?}");
}

#[test]
fn a_key_on_one_line_is_named_and_not_printed() {
    let dir = directory(&[]);
    let made = run_with(&["certificate", "--name", "n1", "--new-authority"], |command| within(dir.path(), command));
    assert!(made.status.success(), "{made:?}");

    let key = dir.path().join("n1/node.key");
    fs::write(&key, fs::read_to_string(&key).unwrap().replace('\n', " ")).unwrap();

    let (status, log) = briefly(dir.path(), "--tls n1");
    assert!(
        status == 2 && log.contains("node.key, which holds no private key in PEM (it is cut off or damaged"),
        "{log}"
    );
}

#[test]
fn a_compressed_backup_or_record_is_refused() {
    let dir = directory(&[]);
    let file = dir.path().join("file");
    let store = format!("sqlite:{}", dir.path().join("db").display());
    fs::write(&file, b"\x1f\x8b\x08\0").unwrap();

    let node = Node::start("n1", &["--store", &store, "--set", "first_start=true"]);
    node.ready();
    let restore = ["durable", "restore", "file", "--admin", node.admin.as_str()];
    for (command, words) in [(&restore[..], "it is compressed"), (&["replay", "file"][..], "flight record")] {
        let output = run_with(command, |command| within(dir.path(), command));
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && error.contains(words), "{error}");
    }
}
