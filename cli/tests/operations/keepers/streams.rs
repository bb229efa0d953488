//! The children move while open requests keep the service in its grace.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::bank::run_if_asked;
use super::{Branch, OPENING_BALANCE};
use crate::support::ports;
use crate::support::process::assert_prints;

const ACCOUNTS: usize = 300;
/// How long Docker waits between SIGTERM and SIGKILL.
const DOCKER: Duration = Duration::from_secs(10);
/// So that the process cannot end by itself just before the kill.
const LONG_GRACE: &str = "--long-grace";

fn open_stream(branch: &Branch) -> TcpStream {
    let mut stream = TcpStream::connect(branch.http).unwrap();
    stream.write_all(b"POST /stream HTTP/1.1\r\nhost: bank\r\n\r\n").unwrap();
    branch.node.logs(&["a stream is open"]);
    stream
}

fn stop_as_docker_does(branch: Branch) {
    let _stream = open_stream(&branch);
    branch.terminate();
    thread::sleep(DOCKER);
    branch.node.kill();
}

/// Stops these nodes together, each with an open stream, and with a request that uses the hub during the grace.
fn assert_late_requests_succeed(branches: &[&Branch]) -> Vec<TcpStream> {
    let streams = branches.iter().map(|branch| open_stream(branch)).collect();
    thread::scope(|scope| {
        for branch in branches {
            let url = format!("http://{}/late", branch.http);
            scope.spawn(move || {
                let answer = crate::support::http::ask("POST", &url, &json!(null));
                assert_eq!(answer, (200, json!([OPENING_BALANCE, 1])));
            });
            branch.node.logs(&["a late request is open"]);
        }
        branches.iter().for_each(|branch| branch.terminate());
    });
    streams
}

fn two_nodes() -> [Branch; 2] {
    let first = Branch::start("n1", &[LONG_GRACE]);
    let second = first.join("n2", 2, &[LONG_GRACE]);
    first.open_accounts(ACCOUNTS, 0);
    [first, second]
}

#[test]
fn a_kill_after_ten_seconds_costs_no_state() {
    run_if_asked();
    let [leaver, survivor] = two_nodes();
    stop_as_docker_does(leaver);
    survivor.assert_states_kept(ACCOUNTS);
}

#[test]
fn a_kill_after_ten_seconds_costs_no_state_although_the_other_node_has_no_database() {
    run_if_asked();
    let leaver = Branch::start("n1", &[LONG_GRACE]);
    leaver.open_accounts(ACCOUNTS, 0);
    let keeper = leaver.join("n2", 2, &["--database", &ports::closed().to_string()]);
    stop_as_docker_does(leaver);

    let healthy = keeper.join("n3", 2, &[]);
    healthy.assert_states_kept(ACCOUNTS);
}

#[test]
fn two_nodes_that_are_killed_together_after_ten_seconds_lose_no_state() {
    run_if_asked();
    let leavers = two_nodes();
    let survivor = leavers[0].join("n3", 3, &[]);
    thread::scope(|scope| {
        for leaver in leavers {
            scope.spawn(|| stop_as_docker_does(leaver));
        }
    });
    survivor.assert_states_kept(ACCOUNTS);
}

#[test]
fn a_request_uses_the_hub_after_the_children_have_moved() {
    run_if_asked();
    let [leaver, survivor] = two_nodes();
    let streams = assert_late_requests_succeed(&[&leaver]);

    drop(streams);
    leaver.ends_well();
    survivor.assert_states_kept(ACCOUNTS);
}

#[test]
fn children_without_a_taker_serve_until_the_grace_ends() {
    run_if_asked();
    let [leaver, other] = two_nodes();
    assert_prints(&other.node, &["drain"], "");
    let streams = assert_late_requests_succeed(&[&leaver]);

    assert_prints(&other.node, &["undrain"], "");
    drop(streams);
    leaver.ends_well();
    other.assert_states_kept(ACCOUNTS);
}

#[test]
fn nodes_that_stop_together_finish_their_requests() {
    run_if_asked();
    let [first, second] = two_nodes();
    drop(assert_late_requests_succeed(&[&first, &second]));
}
