//! The log of a run, from which a failure is explained.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use process_hub_history::checks::Check;
use process_hub_history::viewer::What;
use process_hub_typed::ChildSpec;
use process_hub_typed::core::driver::CallKey;
use process_hub_typed::core::id::{ChildId, HubId};
use process_hub_typed::record::Piece;
use serde_json::Value;

use crate::coverage::Coverage;
use crate::failure::Violation;
use crate::faults::{DrawnEvent, Fault};
use crate::paths::PathCoverage;
use crate::platform::WALL_CLOCK_START;
use crate::story::LineKind;
use crate::transcript::Transcript;

#[derive(Debug)]
pub(crate) enum Event {
    /// A piece of the node's flight record (the log of its inputs, from which its run can be replayed).
    FlightRecord(Piece),
    /// The process booted, ended, was paused or was resumed.
    Process(What, &'static str),
    /// The link to another machine was cut or healed.
    Cut(usize, bool),
    /// A sentence about a fault.
    Fault(String),
    /// A sentence about a caller or the database.
    Note(String),
    /// Any other line of the story.
    Custom(LineKind, String),
    /// A sentence that appears only in the HTML page's full list of steps.
    Detail(String),
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    /// Whether events are kept. Only the run that explains a failure needs them.
    pub(crate) keeps_events: bool,
    /// Whether the events include the nodes' flight records, for a page.
    pub(crate) keeps_records: bool,
    /// Each event with its time and machine, up to the first violation.
    pub(crate) events: Vec<(Duration, usize, Event)>,
    pub(crate) end: Duration,
    /// Only a run that is compared with another keeps a transcript.
    pub(crate) transcript: Option<Transcript>,
    pub(crate) violation: Option<Violation>,
    /// How many operations all calls of `Cluster::workload` have generated so far. This is also the next operation's
    /// number.
    pub(crate) operation_count: u64,
    /// How many idempotency keys have been generated for calls to durable children.
    pub(crate) idempotency_key_count: u64,
    /// Whether the hub has durable children. Faults of the store happen only then.
    pub(crate) uses_store: bool,
    /// Whether a `Fault::Deadline` has found a deadline to outlast.
    pub(crate) had_outage: bool,
    pub(crate) path_coverage: PathCoverage,
    pub(crate) coverage: Coverage,
    /// Whether a drawn fault has begun while a child existed.
    pub(crate) has_tested_children: bool,
    /// The marks that the run has reached.
    pub(crate) reached_marks: BTreeSet<&'static str>,
    /// The checks from outside that have judged a case, once the run has ended.
    pub(crate) exercised_checks: BTreeSet<Check>,
    /// Whether the scenario is polling, with queries that the story leaves out.
    pub(crate) is_polling: bool,
    /// The calls that an instance has answered.
    pub(crate) answered_calls: BTreeSet<(HubId, CallKey)>,
    /// The children that the story's lines are about.
    pub(crate) children: BTreeSet<ChildId>,
    /// The scenario's latest message, until `Cluster::ask` takes it.
    pub(crate) last_sent: Option<Bytes>,
    /// The planned faults that have found something to strike.
    pub(crate) struck_faults: BTreeMap<DrawnEvent, Fault>,
    /// The position in `events` from which each such fault's lines stand.
    pub(crate) first_lines: BTreeMap<DrawnEvent, usize>,
}

impl Log {
    pub(crate) fn push(&mut self, now: Duration, machine: usize, event: Event) {
        if self.keeps_events && self.violation.is_none() {
            // Keep the logged times from going backwards. Machines take turns within a tick of the simulator, so their
            // clocks can be one tick apart.
            self.end = self.end.max(now);
            self.events.push((self.end, machine, event));
        }
    }

    /// Notes that the next line about a fault is this fault's first.
    pub(crate) fn note_first_line(&mut self, fault: DrawnEvent) {
        self.first_lines.entry(fault).or_insert(self.events.len());
    }

    pub(crate) fn record_violation(&mut self, violation: Violation) {
        self.violation.get_or_insert(violation);
    }

    /// Whether a child is one of those that host durable children.
    #[cfg_attr(not(feature = "durable"), expect(unused_variables))]
    pub(crate) fn is_shard(&self, spec: &ChildSpec) -> bool {
        cfg_select! {
            feature = "durable" => self.uses_store && process_hub_durable::is_shard(spec),
            _ => false,
        }
    }
}

/// Formats an event, or a value of a durable child.
pub(crate) fn format_encoded(value: &[u8]) -> String {
    match process_hub_typed::__private::layer::decode::<Value>(value) {
        _ if value.is_empty() => "a deletion".to_owned(),
        Ok(value) => format_value(&value),
        Err(_) => format!("a value of {} bytes", value.len()),
    }
}

/// Formats a span in whole milliseconds, unless it is shorter than one.
pub(crate) fn format_span(span: Duration) -> String {
    match span.subsec_millis() {
        0 if span.is_zero() => "0s".to_owned(),
        0 if span.as_secs() == 0 => format!("{span:?}"),
        millis => format!("{:?}", Duration::new(span.as_secs(), millis * 1_000_000)),
    }
}

/// Formats serde's form of a `Duration` or a `SystemTime`. A time counts from the run's start, as the story's lines do.
fn format_time(value: &Value) -> Option<String> {
    let fields = value.as_object().filter(|fields| fields.len() == 2)?;
    let span = |secs: &str, nanos: &str| {
        Duration::from_secs(fields.get(secs)?.as_u64()?).checked_add(Duration::from_nanos(fields.get(nanos)?.as_u64()?))
    };

    if let Some(time) = span("secs_since_epoch", "nanos_since_epoch") {
        return Some(format!("wall clock {:.3} s", time.as_secs_f64() - WALL_CLOCK_START.as_secs_f64()));
    }
    span("secs", "nanos").map(format_span)
}

/// Formats a value roughly like Rust code, such as `Pay { id: 3 }`. Long lists are truncated.
///
/// An encoded `()` equals an encoded `None`. A variant often holds either, so it shows a word that fits both.
pub(crate) fn format_value(value: &Value) -> String {
    const MAX_ITEMS: usize = 8;

    if let Some(time) = format_time(value) {
        return time;
    }

    let part = |value: &Value| if value.is_null() { "None".to_owned() } else { format_value(value) };
    let list = |items: &mut dyn ExactSizeIterator<Item = String>| {
        let more = (items.len() > MAX_ITEMS).then(|| format!("and {} more", items.len() - MAX_ITEMS));
        items.take(MAX_ITEMS).chain(more).collect::<Vec<_>>().join(", ")
    };
    match value {
        Value::Null => "()".to_owned(),
        Value::Array(items) => format!("[{}]", list(&mut items.iter().map(part))),
        Value::Object(fields) => match fields.iter().next() {
            Some((variant, inner)) if fields.len() == 1 && variant.starts_with(char::is_uppercase) => match inner {
                Value::Null => format!("{variant}(nothing)"),
                Value::Object(_) if format_time(inner).is_none() => format!("{variant} {}", format_value(inner)),
                _ => format!("{variant}({})", format_value(inner)),
            },
            // The macro's variants are in lower case.
            Some((name, Value::Null)) if fields.len() == 1 => format!("{{ {name}: nothing }}"),
            _ => format!("{{ {} }}", list(&mut fields.iter().map(|(name, value)| format!("{name}: {}", part(value))))),
        },
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use serde_json::json;

    use super::*;

    #[test]
    fn times_and_absent_values_are_readable() {
        let due = UNIX_EPOCH + WALL_CLOCK_START + Duration::from_millis(12_345);
        assert_eq!(format_value(&json!({ "Wake": due })), "Wake(wall clock 12.345 s)");
        assert_eq!(format_value(&json!([Duration::from_micros(1_500_007), null])), "[1.5s, None]");
        assert_eq!(format_value(&json!(Ok::<Option<u8>, ()>(None))), "Ok(nothing)");
    }
}
