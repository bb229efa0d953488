//! The checks on the program `bank`: its messages, rows and stored events agree with its sums.

use std::io::{BufRead, BufReader};
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::{NAMES, Run, TALLIES, TALLY};
use crate::support::{until, when};

impl Run {
    /// Follows the events of `t0` through any node, resuming after the last one whenever its stream ends. Each event
    /// must come once and in order, without a gap. `seen` is the last event's value.
    pub(super) fn follow(&self, seen: &AtomicI64, is_over: impl Fn() -> bool) {
        let agent =
            ureq::Agent::config_builder().timeout_global(Some(Duration::from_secs(5))).proxy(None).build().new_agent();
        let (mut last, mut count) = ("0".to_owned(), 0);
        for node in (0..NAMES.len()).cycle().take_while(|_| !is_over()) {
            thread::sleep(Duration::from_millis(20));
            let url = format!("{}{TALLY}/t0/events", self.admins.read().unwrap()[node]);
            let Ok(response) = agent.get(url).header("last-event-id", &last).call() else { continue };
            let mut lines = BufReader::new(response.into_body().into_reader()).lines().map_while(Result::ok);
            while let Some(data) = lines.find_map(|line| Some(line.strip_prefix("data: ")?.to_owned())) {
                // Only the empty line shows that the event has arrived whole.
                let (Some(id), Some(_)) = (lines.next(), lines.next()) else { break };
                let update: Value = serde_json::from_str(&data).unwrap();
                // A subscription that begins before the child's first event cannot rule out a gap.
                if count == 0 && update["gap"] == true {
                    continue;
                }
                (last, count) = (id.strip_prefix("id: ").unwrap().to_owned(), count + 1);
                assert_eq!(update["number"], count, "{update}");
                let value = update["event"]["value"].as_i64().unwrap();
                assert!(seen.swap(value, Ordering::Relaxed) < value, "{update}");
            }
        }
        println!("the subscriber has {count} events");
    }

    /// Each child's log adds up to its value, and so do the credits that it has sent.
    pub(super) fn audit(&self, random: &mut ChaCha8Rng, seen: &AtomicI64) {
        let mut ask = |tally: usize, question: Value| self.ask(random, &format!("t{tally}/query"), "audit", &question);
        for tally in 0..TALLIES {
            let value = ask(tally, json!({"get": null}));
            assert_eq!(ask(tally, json!({"added": null})), value, "the log of t{tally}");
            until(&format!("the credits of t{tally} add up to {value}"), || {
                let credits: i64 = (0..3).map(|to| ask(to, json!({"credits": format!("t{tally}")}))).sum();
                when(credits == value, credits)
            });
        }
        let value = ask(0, json!({"get": null}));
        until("the subscriber has the last event", || when(seen.load(Ordering::Relaxed) == value, ()));
    }
}
