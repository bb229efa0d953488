//! An operator's slips with a service of two kinds, and the service's default leave.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use axum::body::Bytes;
use process_hub_admin::Admin;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_durable::{Activity, ActivityError, Attempt, Results};
use process_hub_typed::HubConfig;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::backup::fails;
use crate::support::process::{Node, assert_prints, client, eventually_prints};

#[derive(Serialize, Deserialize)]
struct Charge;

impl Activity for Charge {
    const NAME: &'static str = "charge";
    const TIMEOUT: Duration = Duration::from_secs(3_600);
    const ATTEMPTS: u32 = 1;
    type Output = ();

    /// Outlasts the two thirds of 15 s in which a leave waits for other obstacles.
    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        eprintln!("the charge runs");
        attempt.stopping().await;
        tokio::time::sleep(Duration::from_secs(11)).await;
        Ok(())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Book<const IS_USER: bool> {
    lines: BTreeMap<u64, String>,
    odd: BTreeMap<(u8, bool), (Bytes, u128)>,
    nested: BTreeMap<BTreeMap<[String; 1], ()>, ()>,
}

impl<const IS_USER: bool> Durable for Book<IS_USER> {
    const KIND: &'static str = if IS_USER { "user" } else { "order" };
    type Message = String;
    type Query = ();
    type Reply = Result<(), String>;

    fn results(on: &mut Results<Self>) {
        on.activity::<Charge>(|_, result| format!("{result:?}"));
    }

    fn rolls_back(reply: &Self::Reply) -> bool {
        reply.is_err()
    }

    async fn handle(&mut self, line: String, ctx: &mut Turn<Self>) -> Self::Reply {
        match line.as_str() {
            "charge" => drop(ctx.run(Charge).unwrap()),
            "odd" => self.odd = [((1, true), ("a".into(), 1 << 64))].into(),
            "nested" => self.nested = [([([line], ())].into(), ())].into(),
            _ if self.lines.values().any(|known| *known == line) => return Err("twice".to_owned()),
            _ => drop(self.lines.insert(self.lines.len() as u64, line)),
        }

        Ok(())
    }

    fn query(&self, (): ()) -> Self::Reply {
        Ok(())
    }
}

async fn serve(dir: &Path) {
    let node = process_hub_tcp::Node::builder("n1")
        .listen("127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let mut config = HubConfig::new("demo".parse().unwrap());
    config.first_start = true;

    let hub = node.hub(config).state_store(Sqlite::open(dir.join("store.db")));
    hub.durable::<Book<true>>()
        .durable::<Book<false>>()
        .start()
        .await
        .unwrap()
        .ready()
        .await
        .unwrap();

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let leave = process_hub_admin::leave_on_signal(&node);
    eprintln!("the node runs listen={} admin=http://{}", node.listens_at(), listener.local_addr().unwrap());
    Admin::new(node).serve(listener).unwrap();
    leave.await.unwrap();
}

/// Starts the calling test again in another process, where this function runs the service.
fn start(dir: Option<TempDir>) -> (Node, TempDir) {
    if let Some(dir) = std::env::var_os("BOOKS") {
        tokio::runtime::Runtime::new().unwrap().block_on(serve(dir.as_ref()));
        std::process::exit(0);
    }

    let mut shell = Command::new("sh");
    let dir = dir.unwrap_or_else(|| TempDir::new().unwrap());

    shell
        .args(["-c", "exec \"$0\" --exact \"$TEST\" --nocapture"])
        .arg(std::env::current_exe().unwrap());
    shell
        .env("TEST", std::thread::current().name().unwrap())
        .env("BOOKS", dir.path());
    (Node::start_by(shell, "n1", &[]), dir)
}

fn write(node: &Node, kind: &str, id: &str, line: &str) {
    assert_prints(node, &["durable", "call", kind, id, &format!("{line:?}"), "--timeout", "1m"], "Ok");
}

/// Runs command lines, each with its status and some of its output.
fn expect(node: &Node, commands: &[(&str, i32, &str)]) {
    for (command, status, words) in commands {
        fails(node, &Vec::from_iter(command.split(' ')), *status, words);
    }
}

#[test]
fn a_selector_that_matches_nothing_or_too_much_is_named() {
    let (node, _dir) = start(None);
    for id in ["acme:1", "42", "a*b"] {
        for kind in ["user", "order"] {
            write(&node, kind, id, "tea");
        }
    }

    let commands = [
        ("erase --prefix acme:* --yes", 1, "is no pattern"),
        ("erase --prefix acme:%", 1, "is no pattern"),
        ("erase --id acme:* --yes", 1, "is no pattern"),
        ("erase --prefix 'acme:' --yes", 1, "quotes"),
        ("erase --prefix ${TENANT}: --yes", 1, "variable"),
        ("erase --id 42\u{a0} --yes", 1, "space"),
        ("erase --prefix acne: --yes", 0, "no child with the prefix `acne:`"),
        ("erase --id 42", 2, "several kinds (order, user)"),
        ("erase --id 42 --kind users --yes", 1, "no kind `users`"),
        ("erase --id 42 --kind user --yes", 0, "1 erased"),
        ("erase --id a*b --yes", 0, "2 erased"),
        ("list user --prefix acme:*", 0, "is no pattern"),
        ("list user --prefix acme:* --state", 0, "is no pattern"),
        ("delete user acme:*", 1, "is no pattern"),
        ("delete user acne:1", 0, "has no record"),
        ("drop-message user acne:1 --all", 0, "has no record"),
        ("query user acme:* null", 0, "this is a new child"),
        ("inbox users --all --drop", 0, "has the kind `users`"),
        ("retire users --erase", 0, "has the kind `users`"),
        ("limit charge --concurrency 1 --pause", 0, "no lock"),
        ("call user busy \"charge\"", 0, "Ok"),
        ("delete user busy", 0, "had 1 pending"),
    ];

    expect(&node, &commands);
    let left = ["user", "order"].map(|kind| client(&node, &["durable", "list", kind]).1);
    assert_eq!(left, ["acme:1\n", "42\nacme:1\n"]);
}

#[test]
fn a_repair_shows_any_state_and_counts_the_children_that_it_misses() {
    let (node, dir) = start(None);
    for (id, line) in [("7", "tea"), ("8", "odd"), ("8", "charge"), ("9", "nested")] {
        write(&node, "user", id, line);
    }

    let commands = [
        ("show user 7", 0, r#""lines":{"0":"tea"}"#),
        ("list user --state --limit 2", 0, r#""odd":{"[1,true]":[[97],"18446744073709551616"]}"#),
        ("list user --state", 1, "1 of 3 values cannot be shown"),
        ("show user 9", 1, "no JSON form"),
        ("delete-each user --key k --ids-from -", 0, "has no id"),
    ];

    expect(&node, &commands);
    let list = dir.path().join("ids").display().to_string();
    fs::write(&list, "{\"id\":7}\n{\"id\":8}\n").unwrap();

    for words in ["1 of 2 done, 0 skipped, 1 failed", "7  error: the call was rolled back"] {
        fails(&node, &["call-each", "user", "\"tea\"", "--key", "fix", "--ids-from", &list], 1, words);
    }
    fails(&node, &["delete-each", "user", "--key", "k", "--ids-from", &list], 0, "user 8 had 1 pending");
}

#[test]
fn the_default_leave_gives_an_attempt_its_declared_time() {
    let (node, dir) = start(None);
    write(&node, "order", "1", "charge");
    node.logs(&["the charge runs"]);
    node.signal(Signal::TERM);
    assert!(node.ended().0.success());

    let (node, _dir) = start(Some(dir));
    eventually_prints(&node, &["durable", "show", "order", "1"], r#""0":"Ok(())""#);
}
