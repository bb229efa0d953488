//! Records the history of each order, the waits and the failures, so that one run explains itself.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Default)]
pub(super) struct Journal {
    histories: Mutex<BTreeMap<String, Vec<(SystemTime, String)>>>,
    /// The waits of each sort: their lengths, and when they began.
    waits: Mutex<BTreeMap<&'static str, Vec<(Duration, SystemTime)>>>,
    failures: Mutex<usize>,
}

/// The time of day in UTC, as in the nodes' logs.
fn clock(time: SystemTime) -> String {
    let ms = time.duration_since(UNIX_EPOCH).unwrap().as_millis();
    format!("{:02}:{:02}:{:02}.{:03}", ms / 3_600_000 % 24, ms / 60_000 % 60, ms / 1_000 % 60, ms % 1_000)
}

pub(super) fn log(text: impl Display) {
    println!("{} {text}", clock(SystemTime::now()));
}

impl Journal {
    pub(super) fn note(&self, order: &str, text: impl Into<String>) {
        self.histories
            .lock()
            .unwrap()
            .entry(order.to_owned())
            .or_default()
            .push((SystemTime::now(), text.into()));
    }

    /// When an order has got this note.
    pub(super) fn times(&self, order: &str, text: &str) -> Vec<SystemTime> {
        let histories = self.histories.lock().unwrap();
        histories
            .get(order)
            .into_iter()
            .flatten()
            .filter(|(_, noted)| noted == text)
            .map(|(at, _)| *at)
            .collect()
    }

    pub(super) fn history(&self, order: &str) -> String {
        let histories = self.histories.lock().unwrap();
        let lines = histories
            .get(order)
            .into_iter()
            .flatten()
            .map(|(at, text)| format!("  {} {text}", clock(*at)));
        lines.collect::<Vec<_>>().join("\n")
    }

    pub(super) fn waited(&self, sort: &'static str, began: SystemTime, ended: SystemTime) {
        let wait = ended.duration_since(began).unwrap_or_default();
        self.waits.lock().unwrap().entry(sort).or_default().push((wait, began));
    }

    /// Awaits a request, and records its wait and any failure. Returns whether it has succeeded.
    pub(super) async fn request(&self, sort: &'static str, request: impl Future<Output = Result<(), String>>) -> bool {
        let began = SystemTime::now();
        let result = request.await;
        self.waited(sort, began, SystemTime::now());
        result
            .map_err(|error| self.fail(format_args!("{sort} from {}: {error}", clock(began))))
            .is_ok()
    }

    /// Awaits an operator's act, and logs its beginning and its end.
    pub(super) async fn act(&self, name: &str, act: impl Future<Output = Result<String, String>>) {
        log(format_args!("{name} begins"));
        match act.await {
            Ok(output) => log(format_args!("{name} has ended: {output}")),
            Err(error) => self.fail(format_args!("{name}: {error}")),
        }
    }

    /// The run goes on after a failure, to show the others too.
    pub(super) fn fail(&self, text: impl Display) {
        log(format_args!("FAILED: {text}"));
        *self.failures.lock().unwrap() += 1;
    }

    pub(super) fn failures(&self) -> usize {
        *self.failures.lock().unwrap()
    }

    pub(super) fn print_waits(&self) {
        for (sort, waits) in self.waits.lock().unwrap().iter_mut() {
            waits.sort();
            let [(median, _), (p99, _), (longest, began)] =
                [50, 99, 100].map(|percent| waits[(waits.len() - 1) * percent / 100]);
            let slow = waits.iter().filter(|(wait, _)| *wait > Duration::from_secs(1)).count();
            println!(
                "the longest wait for {sort}: {longest:.2?}, from {}; median {median:.2?}, p99 {p99:.2?}; {slow} of {} over 1 s",
                clock(began),
                waits.len(),
            );
        }
    }
}
