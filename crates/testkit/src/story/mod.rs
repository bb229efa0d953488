//! The story of a failed run: its events as sentences. `process_hub_history::__private::story` chooses those that the report prints.
//!
//! | file | job |
//! |---|---|
//! | `narrator` | writes the lines about children, while the run is repeated |
//! | `states` | compares a child's state before and after a handover |
//! | `page` | writes the HTML page |

mod narrator;
mod page;
mod states;

use std::collections::BTreeSet;
use std::path::Path;

use process_hub_history::__private::story::{Line, choose};
pub(crate) use process_hub_history::__private::story::{LineKind, printable};

pub(crate) use self::narrator::Narrator;
use crate::failure::{Failure, Promise};
use crate::log::{Event, Log};
use crate::run::Runner;
use crate::seeds::Case;

const NEEDED: &str = "  <== the failure needs this fault";
/// With more faults left, shrinking has probably ended early.
const MAX_NEEDED_FAULTS: usize = 4;

/// Fills in the story of a failure, and writes the run's HTML page into `dir` if one is given.
pub(crate) fn add_to(failure: &mut Failure, log: &Log, case: &Case, runner: &Runner, dir: Option<&Path>) {
    let mut lines = lines(log);
    if failure.promise == Promise::NoPanic {
        // The run notices a panic a little later, and the lines since then are only its consequences.
        let panic = failure
            .place
            .as_ref()
            .map_or_else(|| " panics".to_owned(), |place| format!(" panics at {place}"));
        let first_panic = lines
            .iter()
            .position(|line| line.kind == LineKind::Failure && line.text.contains(&panic));
        lines.truncate(first_panic.map_or(lines.len(), |at| at + 1));
    }

    let children: BTreeSet<&str> = log.children.iter().map(|id| id.as_str()).collect();
    let needed = needed_faults(&lines, log, case);
    let excerpt = choose(&lines, &failure.message, &children, &needed);

    let marked = |line: &Line| {
        let mark = if needed.contains(&line.event) { NEEDED } else { "" };
        format!("{line}{mark}")
    };
    failure.story = lines.iter().map(Line::to_string).collect();
    failure.excerpt = excerpt.lines.iter().map(marked).collect();
    failure.excerpt.extend(excerpt.remark.clone());
    if !case.is_recorded() {
        let remark = "(This run uses the direct paths, so the story lacks some messages between children.)";
        failure.excerpt.push(remark.to_owned());
    }

    failure.page = dir.map(|dir| page::write_page(failure, log, &excerpt, runner, dir));
}

/// The events that begin the faults which shrinking could not remove.
fn needed_faults(lines: &[Line], log: &Log, case: &Case) -> BTreeSet<usize> {
    if case.kept_events.is_none() || log.first_lines.len() > MAX_NEEDED_FAULTS {
        return BTreeSet::new();
    }

    let first_line = |from: &usize| lines.iter().find(|line| line.event >= *from && line.kind == LineKind::Fault);
    log.first_lines.values().filter_map(first_line).map(|line| line.event).collect()
}

fn lines(log: &Log) -> Vec<Line> {
    let lines = log.events.iter().enumerate().filter_map(|(number, (at, _, event))| {
        let (kind, text) = match event {
            Event::Fault(text) => (LineKind::Fault, text),
            Event::Note(text) => (LineKind::Step, text),
            Event::Custom(kind, text) => (*kind, text),
            _ => return None,
        };
        Some(Line { event: number, at: *at, kind, text: printable(text) })
    });

    lines.collect()
}
