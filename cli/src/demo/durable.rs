//! Demo scenario: durable children keep their sums while all nodes are killed in the middle of calls.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::WAIT_LIMIT;
use super::crew::{Node, NodeProcesses};
use super::stage::{all_nodes_leave, start_cluster};
use super::story::{Story, format_duration, until};
use crate::failure::{Failure, Outcome};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const TALLIES: usize = 20;
const CALLS: usize = 900;
const CALLERS: usize = 6;

pub(super) fn run(crew: &mut NodeProcesses) -> Outcome {
    let mut story = Story::begin("ProcessHub: all nodes are killed, and every sum is right");
    story.step("Three nodes start, with one SQLite file as their store");
    let dir = tempfile::tempdir().map_err(Failure::failed)?;
    crew.set_node_flags(&["--store", &format!("sqlite:{}", dir.path().join("demo.db").display())]);
    let nodes = Mutex::new(start_cluster(&mut story, crew, &NAMES, None)?);
    let current = || nodes.lock().unwrap_or_else(PoisonError::into_inner).clone();
    ask(&current()[0], "reminder/call", None, &json!({"later": {"add": 1, "after_ms": 3_000}}))?;
    story.print("the tally `reminder` sets an alarm that adds 1 in three seconds");

    story.step(&format!("{CALLERS} callers send {CALLS} calls to {TALLIES} tallies; each call has a key, and is repeated until it is answered"));
    let answered = AtomicUsize::new(0);
    let repeats = AtomicUsize::new(0);
    let send = |number: usize| {
        until("a call is answered", 2 * WAIT_LIMIT, || {
            let node = &current()[number % NAMES.len()];
            let path = format!("t{}/call", number % TALLIES);
            let reply = ask(node, &path, Some(&format!("call-{number}")), &json!({ "add": number }));
            reply.map_err(|failure| (repeats.fetch_add(1, Ordering::Relaxed), failure.to_string()).1)
        })?;
        answered.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    thread::scope(|scope| {
        let callers: Vec<_> = (0..CALLERS)
            .map(|first| scope.spawn(move || (first..CALLS).step_by(CALLERS).try_for_each(send)))
            .collect();
        for share in [CALLS / 4, CALLS / 2] {
            let count = || answered.load(Ordering::Relaxed);
            until("calls are answered", WAIT_LIMIT, || {
                if count() >= share { Ok(()) } else { Err(format!("{} are", count())) }
            })?;
            NAMES.iter().try_for_each(|name| crew.kill(name))?;
            story.step(&format!("All three nodes are killed after {} answers, and start again", count()));

            let restarted = start_cluster(&mut story, crew, &NAMES, None)?;
            *nodes.lock().unwrap_or_else(PoisonError::into_inner) = restarted;
        }

        callers
            .into_iter()
            .try_for_each(|caller| caller.join().unwrap_or_else(|_| Err(Failure::failed("a caller has panicked"))))
    })?;

    story.step("The sums are read");
    let nodes = current();
    story.print(&format!("{} attempts had failed, and were repeated", repeats.into_inner()));
    let sums = (0..TALLIES)
        .map(|tally| value(&nodes[tally % NAMES.len()], &format!("t{tally}")))
        .collect::<Outcome<Vec<_>>>()?;
    let expected = (0..TALLIES).map(|tally| json!((tally..CALLS).step_by(TALLIES).sum::<usize>()));
    story.check(
        sums.into_iter().eq(expected),
        &format!("all {TALLIES} sums are right: each of the {CALLS} calls took effect once"),
    )?;
    // Read the child's stored record instead of querying the child: a query would wake it, and the alarm must do that
    // by itself.
    let (_, took) = until("the alarm fires", 2 * WAIT_LIMIT, || {
        let stored = nodes[1]
            .client
            .get::<Value>("/v1/hubs/demo/durable/tally/reminder")
            .map_err(|failure| failure.to_string())?;
        if stored["state"]["value"] == 1 {
            Ok(())
        } else {
            Err(stored.to_string())
        }
    })?;
    story.check(
        true,
        &format!(
            "the alarm has fired (after a wait of {}), although the node that set it is gone",
            format_duration(took)
        ),
    )?;
    story.step("All nodes leave");
    all_nodes_leave(&mut story, crew, &nodes)?;
    story.end();
    Ok(())
}

fn ask(node: &Node, path: &str, key: Option<&str>, message: &Value) -> Outcome<Value> {
    node.client.with_idempotency_key(key).post(
        &format!("/v1/hubs/demo/durable/tally/{path}"),
        message,
        Duration::from_secs(15),
    )
}

fn value(node: &Node, id: &str) -> Outcome<Value> {
    Ok(ask(node, &format!("{id}/query"), None, &json!({"get": null}))?["value"].take())
}
