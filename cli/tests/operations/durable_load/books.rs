//! Checks that the children's messages, rows and events agree with their sums.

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
        let mut last = "0".to_owned();
        let mut count = 0;
        for node in (0..NAMES.len()).cycle().take_while(|_| !is_over()) {
            for (update, id) in self.updates(node, Some(&last)) {
                // A subscription that begins before the child's first event cannot rule out a gap.
                if count == 0 && update["gap"] == true {
                    continue;
                }

                last = id.unwrap();
                count += 1;
                assert_eq!(update["number"], count, "{update}");
                let value = update["event"]["value"].as_i64().unwrap();
                assert!(seen.swap(value, Ordering::Relaxed) < value, "{update}");
            }
        }
        println!("the subscriber has {count} events");
    }

    /// Follows the events of `t0` where they are not stored, and returns their numbers and values. A stream may skip
    /// events only with a gap.
    pub(super) fn follow_live(&self) -> Vec<(u64, i64)> {
        let mut events = Vec::new();
        for node in (0..NAMES.len()).cycle().take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let mut last = None;
            for (update, _) in self.updates(node, None) {
                let number = update["number"].as_u64();
                assert!(last.zip(number).is_none_or(|(last, number)| number == last + 1), "{update} after {last:?}");
                events.extend(number.zip(update["event"]["value"].as_i64()));
                last = number;
            }
        }

        events
    }

    /// Each event has the value that the addition with its number has returned.
    pub(super) fn check_events(&self, events: &[(u64, i64)]) {
        let history = &self.histories.lock().unwrap()[0];
        let mut values: Vec<_> = history.iter().filter(|it| it.op.add > 0).map(|it| it.op.value).collect();
        values.sort_unstable();
        println!("the subscriber has {} of {} events", events.len(), values.len());

        for (number, value) in events.iter() {
            assert_eq!(values[*number as usize - 1], *value, "event {number}");
        }
    }

    /// The updates of `t0` that a node sends within five seconds, with their ids.
    fn updates(&self, node: usize, after: Option<&str>) -> impl Iterator<Item = (Value, Option<String>)> + use<> {
        thread::sleep(Duration::from_millis(20));
        let config = ureq::Agent::config_builder()
            .timeout_global(Some(Duration::from_secs(5)))
            .proxy(None)
            .build();
        let request = config
            .new_agent()
            .get(format!("{}{TALLY}/t0/events", self.admins.read().unwrap()[node]))
            .header("authorization", crate::support::http::bearer());
        let response = after
            .iter()
            .fold(request, |request, id| request.header("last-event-id", *id))
            .call();
        let lines = response
            .into_iter()
            .flat_map(|it| BufReader::new(it.into_body().into_reader()).lines());
        let mut data = None;
        let mut id = None;
        lines.map_while(Result::ok).filter_map(move |line| {
            match line.split_once(": ") {
                Some(("data", text)) => data = Some(text.to_owned()),
                Some(("id", text)) => id = Some(text.to_owned()),
                // Only the empty line shows that the event has arrived whole.
                _ if line.is_empty() => return Some((serde_json::from_str(&data.take()?).unwrap(), id.take())),
                _ => {}
            }

            None
        })
    }

    /// Each child's log adds up to its value, and so do the credits that it has sent. Returns the value of `t0`.
    pub(super) fn audit(&self, random: &mut ChaCha8Rng) -> i64 {
        let mut ask = |tally: usize, question: Value| self.ask(random, &format!("t{tally}/query"), "audit", &question);
        for tally in 0..TALLIES {
            let value = ask(tally, json!({"get": null}));
            assert_eq!(ask(tally, json!({"added": null})), value, "the log of t{tally}");
            until(&format!("the credits of t{tally} add up to {value}"), || {
                let credits: i64 = (0..3).map(|to| ask(to, json!({"credits": format!("t{tally}")}))).sum();
                when(credits == value, credits)
            });
        }

        ask(0, json!({"get": null}))
    }
}
