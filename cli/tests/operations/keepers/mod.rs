//! No planned stop loses a state: not with an open stream, not in an outage of the database, and not with many or large
//! states. All nodes have the default times.

mod bank;
mod database;
mod large;
mod outages;
mod pool;
mod streams;

use std::net::SocketAddr;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::process::Node;
use crate::support::{http, ports, service, until, when};

/// The balance that only a state has: `start` makes an empty account.
const OPENING_BALANCE: u64 = 1_000;

/// A process of [`bank`].
struct Branch {
    node: Node,
    http: SocketAddr,
}

impl Branch {
    fn start(name: &str, flags: &[&str]) -> Self {
        let http = ports::closed();
        let node = Node::start_by(service::command(1), name, &[flags, &["--http", &http.to_string()]].concat());
        Self { node, http }
    }

    /// Starts a node, and waits until it is one of `members` members. It may stay unready.
    fn join(&self, name: &str, members: usize, flags: &[&str]) -> Self {
        let branch = Self::start(name, &[flags, &["--join", &self.node.listen]].concat());
        for side in [self, &branch] {
            until("the node has joined", || {
                let count = side.post("/members");
                when(count == json!(members), count)
            });
        }
        branch
    }

    fn post(&self, path: &str) -> Value {
        let (status, answer) = http::ask("POST", &format!("http://{}{path}", self.http), &Value::Null);
        assert_eq!(status, 200, "{path}: {answer}");
        answer
    }

    fn open_accounts(&self, count: usize, bytes: usize) {
        self.post(&format!("/open/{count}/{bytes}"));
    }

    /// Waits until the first `count` accounts serve.
    fn balances(&self, count: usize) -> Vec<u64> {
        until("all accounts serve", || {
            let answer = self.post(&format!("/balances/{count}"));
            serde_json::from_value(answer.clone()).map_err(|_| answer)
        })
    }

    fn assert_states_kept(&self, count: usize) {
        let lost = self.balances(count).into_iter().filter(|it| *it != OPENING_BALANCE).count();
        assert_eq!(lost, 0, "of {count} states");
    }

    fn terminate(&self) {
        self.node.signal(Signal::TERM);
    }

    /// Waits for the exit with 0, and returns the log.
    fn ends_well(self) -> Vec<String> {
        let (status, log) = self.node.ended();
        assert!(status.success(), "{status}: {:#?}", &log[log.len().saturating_sub(20)..]);
        log
    }
}
