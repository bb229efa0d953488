//! Tests the default secrets: only the user who has started a node can join it or use its admin API.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use process_hub_codec::__private::user_secrets::VARIABLE;
use process_hub_core::config::HubConfig;
use serde_json::json;
use tempfile::TempDir;

use crate::support::cluster::start_counters;
use crate::support::http::{bearer, raw, refused};
use crate::support::process::{Node, PROGRAM, assert_prints, client, run};
use crate::support::{WAIT_TIMEOUT, until, when};

/// A user id that no account has.
const UNUSED_ID: u32 = 61_873;

/// A user with an empty home directory. Only root can switch users; otherwise just the home differs.
struct User {
    dir: TempDir,
    id: Option<u32>,
    program: PathBuf,
}

impl User {
    fn new() -> Self {
        // `TMPDIR` and the build directory may be closed to other users.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let mut user = Self { dir, id: None, program: PROGRAM.into() };
        chmod(user.dir.path(), 0o755);
        fs::create_dir(user.home()).unwrap();

        if rustix::process::geteuid().is_root() && chown(user.home(), Some(UNUSED_ID), None).is_ok() {
            user.id = Some(UNUSED_ID);
            user.program = user.dir.path().join("process-hub");
            // A file that this process has open for writing could leak into another test's child, and then not run.
            assert!(Command::new("cp").arg(PROGRAM).arg(&user.program).status().unwrap().success());
            chmod(&user.program, 0o755);
        }
        user
    }

    fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home().join(".process-hub").join(name)
    }

    fn secret(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap().trim().to_owned()
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env_remove(VARIABLE).env("HOME", self.home()).current_dir(&self.dir);
        if let Some(id) = self.id {
            command.uid(id).gid(id);
        }
        command
    }

    fn start(&self, name: &str, args: &[&str]) -> Node {
        Node::start_by(self.command(), name, args)
    }

    /// Runs a command against `node`, and returns its exit status and all that it has printed.
    fn ask(&self, node: &Node, args: &[&str]) -> (i32, String) {
        let output = self.command().args(args).args(["--admin", &node.admin]).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn await_rejection(node: &Node) {
    until(&format!("{} is rejected", node.name), || {
        let (_, answer) = raw("GET", &format!("{}/v1/ready", node.admin), &[], None);
        when(answer["error"]["code"] == "rejected", answer)
    });
}

fn status_with(node: &Node, secret: &str) -> u16 {
    raw(
        "GET",
        &format!("{}/v1/members", node.admin),
        &[("authorization", &format!("Bearer {secret}"))],
        None,
    )
    .0
}

#[test]
fn the_tests_keep_their_secrets_out_of_the_home_directory() {
    assert!(std::env::var_os(VARIABLE).is_some(), "start the tests with cargo, or set {VARIABLE}");
}

#[test]
fn another_user_can_neither_join_nor_use_the_admin_api() {
    let node = Node::start("n1", &[]);
    node.ready();
    start_counters(&node, "c", 1);

    let other = User::new();
    await_rejection(&other.start("default", &["--join", &node.listen]));

    for args in [&["members"][..], &["get", "c0"], &["stop", "c0", "--hub", "demo"], &["page"], &["events"]] {
        let (status, printed) = other.ask(&node, args);
        assert!(status == 1 && printed.contains("--token-file"), "{args:?}: {printed}");
    }
    assert_eq!(status_with(&node, &other.secret("token")), 401);
    for path in ["/v1/hubs/demo/children/c0", "/metrics"] {
        refused(&raw("GET", &format!("{}{path}", node.admin), &[], None), 401, "unauthorized");
    }

    assert_eq!(other.ask(&node, &["ready"]), (0, "ready\n".to_owned()), "probes stay open");
    assert_eq!(node.get("/v1/members").1.as_array().unwrap().len(), 1);
    assert_prints(&node, &["call", "c0", r#"{"add":1}"#, "--hub", "demo"], r#"{"value":1}"#);
}

#[test]
fn a_new_users_nodes_and_commands_need_no_flag() {
    let user = User::new();
    let [n1, n2] = thread::scope(|scope| {
        let user = &user;
        let starts = ["n1", "n2"].map(|name| scope.spawn(move || user.start(name, &[])));
        starts.map(|start| start.join().unwrap())
    });

    let n3 = user.start("n3", &["--join", &n1.listen, "--join", &n2.listen]);
    until("all three meet", || {
        let (status, printed) = user.ask(&n3, &["members"]);
        when(status == 0 && printed.contains("n1") && printed.contains("n2"), printed)
    });

    let cookie = user.secret("cookie");
    let token = user.secret("token");
    assert_eq!((status_with(&n1, &token), status_with(&n2, &token), status_with(&n1, &cookie)), (200, 200, 401));
    for line in [n1.log(), n2.log(), n3.log()].concat() {
        assert!(!line.contains(&cookie) && !line.contains(&token), "{line}");
    }
}

#[test]
fn a_lone_node_starts_without_a_usable_home() {
    let user = User::new();
    let starts_alone = |mut command: Command, home: &Path| {
        command.env("HOME", home);
        let node = Node::start_by(command, "n1", &["--set", "first_start=true"]);
        node.ready();
        node.logs(&["WARN", "no other process can join", VARIABLE]);
        node.logs(&["WARN", "answers only probes", VARIABLE]);
        refused(&raw("GET", &format!("{}/v1/members", node.admin), &[], None), 401, "unauthorized");
    };

    starts_alone(user.command(), &user.dir.path().join("missing"));

    // Root can write to any directory.
    if user.id.is_some() || !rustix::process::geteuid().is_root() {
        chmod(&user.home(), 0o500);
        starts_alone(user.command(), &user.home());
    }
}

#[test]
fn secrets_that_others_could_read_admit_no_one() {
    let user = User::new();
    let n1 = user.start("n1", &[]);
    for name in ["cookie", "token"] {
        chmod(&user.file(name), 0o644);
    }

    let n2 = user.start("n2", &["--join", &n1.listen]);
    n2.logs(&["WARN", "cookie is open to other users: delete it"]);
    await_rejection(&n2);
    assert_eq!(status_with(&n2, &user.secret("token")), 401);

    let (status, printed) = user.ask(&n1, &["members"]);
    assert!(status == 1 && printed.contains("token is open to other users: delete it"), "{printed}");
}

/// The header with which `node` proves that it has its user's token.
fn proof_of(node: &Node) -> String {
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let answer = agent.get(format!("{}/v1/health", node.admin)).call().unwrap();
    answer.headers()["process-hub-proof"].to_str().unwrap().to_owned()
}

/// Refuses each request at `addr` with this proof. Returns its address, and each request's `authorization`.
fn impostor(addr: &str, proof: String) -> (String, Receiver<Option<String>>) {
    let listener = TcpListener::bind(addr).unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let (sender, shown) = mpsc::channel();
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let secret = head.iter().find_map(|line| line.strip_prefix("authorization: Bearer "));
            if sender.send(secret.map(str::to_owned)).is_err() {
                return;
            }

            let body = json!({"error": {"code": "unauthorized", "message": "show a token", "hint": ""}}).to_string();
            let head = format!("connection: close\r\nprocess-hub-proof: {proof}\r\ncontent-length: {}", body.len());
            let _ = write!(stream, "HTTP/1.1 401 Unauthorized\r\n{head}\r\n\r\n{body}");
        }
    });

    (addr, shown)
}

#[test]
fn a_listener_that_relays_a_proof_gets_no_secret() {
    let node = Node::start("n1", &[]);
    let (addr, shown) = impostor("127.0.0.1:0", proof_of(&node));

    assert_eq!(run(&["members", "--admin", &addr]).status.code(), Some(1));
    assert_eq!(Vec::from_iter(shown.try_iter()), [None]);
}

#[test]
fn a_listener_at_a_stopped_nodes_address_gets_nothing_of_use() {
    let node = Node::start("n1", &[]);
    let proof = proof_of(&node);
    let addr = node.admin.replace("http://", "");
    node.kill();

    let (_, shown) = impostor(&addr, proof);
    assert_eq!(run(&["members", "--admin", &addr]).status.code(), Some(1));
    let secret = shown.try_iter().flatten().next().unwrap();
    assert!(!bearer().contains(&secret));

    // One more request ends the impostor.
    drop(shown);
    run(&["members", "--admin", &addr]);
    let node = Node::start("n1", &["--admin", &addr]);
    assert_eq!(status_with(&node, &secret), 401);
}

#[test]
fn the_link_to_the_page_opens_one_run_of_one_node() {
    let n1 = Node::start("n1", &[]);
    let n2 = Node::start("n2", &[]);
    let by_name = n1.admin.replace("127.0.0.1", "localhost");
    let printed = String::from_utf8(run(&["page", "--admin", &by_name]).stdout).unwrap();
    let (page, pass) = printed.trim().split_once("#pass=").unwrap();

    assert_eq!(page, format!("{}/v1/page/", n1.admin));
    assert!(!bearer().contains(pass));
    assert_eq!((status_with(&n1, pass), status_with(&n2, pass)), (200, 401));

    let n1 = n1.restart(&[]);
    assert_eq!(status_with(&n1, pass), 401);
}

#[test]
fn the_link_to_the_page_holds_no_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "0123456789abcdef0123456789abcdef").unwrap();
    let file = file.path().to_str().unwrap();

    let node = Node::start("n1", &["--admin-token-file", file]);
    assert_eq!(client(&node, &["page", "--token-file", file]), (0, format!("{}/v1/page/\n", node.admin)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_not_ready_before_its_first_hub() {
    let node = process_hub_tcp::Node::builder("n1").start().await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    process_hub_admin::Admin::new(node.clone()).serve(listener).unwrap();

    let get = |path: &str| raw("GET", &format!("{url}{path}"), &[], None);
    refused(&get("/v1/ready"), 503, "no_hub");
    refused(&get("/v1/ready/durable"), 503, "no_hub");
    refused(&get("/v1/members"), 401, "unauthorized");
    assert_eq!(get("/v1/health").0, 200);

    node.hub(HubConfig::new("h".parse().unwrap())).start().await.unwrap();
    let timeout = WAIT_TIMEOUT.as_millis().to_string();
    assert!(
        run(&["ready", "--wait", "--timeout", &timeout, "--admin", &url])
            .status
            .success()
    );
}
