//! The history of a run, which all its nodes write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use madsim::time::Instant;
use process_hub::Pid;
use process_hub::core::id::Member;

use crate::busy_checks::{History, Node, Note, Span, Time, What};

/// Bounds the work of a run, however the children multiply their messages.
const MAX_REQUESTS: usize = 500;

pub(super) struct Record {
    origin: Instant,
    tables: Mutex<Tables>,
}

#[derive(Default)]
pub(super) struct Tables {
    pub(super) history: History,
    /// Until this is set, and once it is cleared, callbacks do nothing.
    pub(super) is_busy: bool,
    pub(super) pids: BTreeMap<(usize, Pid), usize>,
    /// The children that are to refuse their next snapshot or state.
    pub(super) refusing: BTreeSet<usize>,
    /// The nodes that a child may drain.
    pub(super) may_drain: BTreeSet<usize>,
    /// The names of the nodes that the outage strikes. A running node keeps the lot that it had at its start.
    pub(super) struck: BTreeSet<String>,
    /// Whether those nodes cannot read the children's arguments.
    pub(super) strikes_arguments: bool,
    pub(super) failures: u32,
    pub(super) timers: u64,
    members: Vec<Member>,
}

impl Default for Record {
    fn default() -> Self {
        Self { origin: Instant::now(), tables: Mutex::default() }
    }
}

impl Record {
    pub(super) fn now(&self) -> Time {
        self.origin.elapsed()
    }

    pub(super) fn since_now(&self) -> Span {
        Span::since(self.now())
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.lock().is_busy
    }

    pub(super) fn may_send(&self) -> bool {
        self.lock().history.requests.len() < MAX_REQUESTS
    }

    /// Adds a row to a table, and returns its position.
    pub(super) fn add<T>(&self, table: fn(&mut History) -> &mut Vec<T>, row: T) -> usize {
        let mut tables = self.lock();
        let table = table(&mut tables.history);
        table.push(row);
        table.len() - 1
    }

    pub(super) fn note(&self, instance: usize, what: What) -> usize {
        self.add(|it| &mut it.notes, Note { at: self.now(), instance, what })
    }

    pub(super) fn node(&self, member: &Member) -> usize {
        let mut tables = self.lock();
        tables.members.iter().position(|it| it == member).unwrap_or_else(|| {
            tables.members.push(member.clone());

            let name = member.node.to_string();
            let is_struck = tables.struck.contains(&name);
            let rejects_arguments = is_struck && tables.strikes_arguments;
            tables
                .history
                .nodes
                .push(Node { name, is_struck, rejects_arguments, ..Node::default() });
            tables.members.len() - 1
        })
    }

    /// Calls `end` when the returned value is dropped, also if its future is killed.
    pub(super) fn on_drop(self: &Arc<Self>, end: impl FnOnce(&mut History, Time) + Send + Sync + 'static) -> OnDrop {
        OnDrop(self.clone(), Some(Box::new(end)))
    }
}

type Ending = Box<dyn FnOnce(&mut History, Time) + Send + Sync>;

pub(super) struct OnDrop(Arc<Record>, Option<Ending>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        if let Some(end) = self.1.take() {
            end(&mut self.0.lock().history, self.0.now());
        }
    }
}

/// All rows of a history, in the order in which they began.
pub(super) fn story(history: &History) -> String {
    fn rows<T: std::fmt::Debug>(table: &[T], at: impl Fn(&T) -> Time) -> Vec<(Time, String)> {
        table
            .iter()
            .enumerate()
            .map(|(number, row)| (at(row), format!("{number} {row:.3?}")))
            .collect()
    }

    let mut lines = [
        rows(&history.nodes, |it| it.leave.as_ref().map_or(history.rested_at, |leave| leave.span.from)),
        rows(history.outage.as_slice(), |it| it.span.from),
        rows(&history.instances, |it| it.lifetime.from),
        rows(&history.callbacks, |it| it.span.from),
        rows(&history.requests, |it| it.span.from),
        rows(&history.tasks, |it| it.span.from),
        rows(&history.notes, |it| it.at),
    ]
    .concat();
    for (name, spans) in [("act", &history.acts), ("delay", &history.delays), ("partition", &history.partitions)] {
        lines.extend(spans.iter().map(|span| (span.from, format!("{name} {span}"))));
    }

    lines.sort_by_key(|(at, _)| *at);
    Vec::from_iter(lines.iter().map(|(at, text)| format!("{at:.3?} {text}"))).join("\n")
}
