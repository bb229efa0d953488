//! The log lines, metrics and symptoms of the durable layer.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.
//! Each `Manual` comment goes into a row of `docs/reference/metrics.md`: see `cli/tests/guide/reference.rs`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::__private::layer::{Layer, Meter, Symptom, Vitals};
use process_hub_typed::core::Time;
use process_hub_typed::{HubId, Runtime, Trouble};

use crate::error::{DurableError, ErrorKind};
use crate::handle::MessageBacklog;
use crate::locks::lock;
use crate::machine::{Address, Gauges, Mishap, Note, Retried};
use crate::record::Schedule;
use crate::store::{StoreError, Written};
use crate::tasks::Payload;
use crate::wire::{Refusal, Why};

/// How long a failed request to the store is reported: longer than the pause and the timeout of its repeat.
const STORE_LASTS: Duration = Duration::from_secs(20);
/// How long the trouble of one record is reported. The alert rules look back as far.
const RECORD_LASTS: Duration = Duration::from_secs(2 * 60);
/// A loss does not repeat itself, so its report must last until an operator looks.
const ERASED_LASTS: Duration = Duration::from_secs(3_600);
/// Repeated work is reported from this attempt on, until a margin after its next attempt is due.
const REPEATEDLY: u32 = 3;
const MARGIN: Duration = Duration::from_secs(60);
const LONGEST_ACTIVITY_PAUSE: Duration = Duration::from_secs(5 * 60);
/// A child looks for an undeclared activity at least every ten minutes.
const UNDECLARED_LASTS: Duration = Duration::from_secs(11 * 60);
/// A call that is dropped after this long counts as failed.
const GIVEN_UP: Duration = Duration::from_secs(1);

pub(crate) struct Reporter {
    hub: HubId,
    names: Arc<[&'static str]>,
    /// The metrics of each kind.
    meters: Vec<Meters>,
    /// The calls of each kind from this node.
    calls: Vec<Arc<Meter>>,
    vitals: Arc<Vitals>,
    troubles: Mutex<[Trouble; Problem::OtherRelease as usize + 1]>,
    /// One for each variant of [`Mishap`].
    mishaps: Mutex<[Trouble; 8]>,
    erased: Mutex<Trouble>,
}

/// The kinds of problem. The log lines of each are rate-limited separately.
#[derive(Clone, Copy)]
enum Problem {
    Read,
    Write,
    Record,
    Alarm,
    Send,
    Parked,
    Dropped,
    Report,
    NearlyFull,
    RolledBack,
    InboxRetry,
    Inbox,
    Erasure,
    /// Stays last, because its number gives the count.
    OtherRelease,
}

#[derive(Clone, Copy)]
enum Count {
    Wakes,
    Conflicts,
    ErasedValues,
    AlarmFailures,
    WriteFailures,
    DeliveryFailures,
    Rejected,
    Dropped,
    ReusedKeys,
    NearlyFull,
    AskFailures,
    ResultFailures,
}

impl Reporter {
    pub(crate) fn new(layer: &Layer, names: Arc<[&'static str]>) -> Self {
        let meters = names.iter().map(|kind| Meters::new(layer, kind)).collect();
        let vitals = layer.vitals().clone();
        let calls = names.iter().map(|kind| vitals.new_meter(kind)).collect();
        Self {
            hub: layer.hub().id().clone(),
            names,
            meters,
            calls,
            vitals,
            troubles: Mutex::default(),
            mishaps: Mutex::default(),
            erased: Mutex::default(),
        }
    }

    /// How often the problem has happened since its last log line; `None` if it is too early for another line.
    fn times(&self, problem: Problem, now: Time) -> Option<u64> {
        lock(&self.troubles)[problem as usize].happened(now)
    }

    pub(crate) fn inbox_failed(&self, now: Time) -> Option<u64> {
        self.times(Problem::InboxRetry, now)
    }

    pub(crate) fn inbox_parked(&self, now: Time) -> Option<u64> {
        self.times(Problem::Inbox, now)
    }

    pub(crate) fn note(&self, now: Time, address: &Address, note: &Note) {
        let hub = &self.hub;
        let kind = self.names[address.kind];
        let id = address.id.as_str();
        let meters = &self.meters[address.kind];
        let report = |check, lasts, problem: &str, remedy| {
            self.vitals
                .report(now, lasts, Symptom::new(check, kind, &format!("{kind} `{id}` {problem}"), remedy));
        };
        match note {
            Note::Woke => meters.count(Count::Wakes),
            Note::Conflict => meters.count(Count::Conflicts),
            Note::AlarmFailed(name, error) => {
                meters.count(Count::AlarmFailures);
                if let Some(times) = self.times(Problem::Alarm, now) {
                    crate::log::warn!(%hub, kind, id, alarm = name.as_str(), error, times, "an alarm has failed, and will fire again");
                }
            }
            Note::Retries(_, _, ..REPEATEDLY, _) => {}
            Note::Retries(work, name, attempts, error) => {
                let pause = Duration::from_millis(Schedule::back_off_ms(attempts - 1));
                let (check, work, pause) = match work {
                    // Finding `alarms_failing`, `results_failing` (warning): from the third failure of one such
                    //   handler, until a minute after its next attempt is due
                    Retried::Alarm => ("alarms_failing", "its alarm", pause),
                    Retried::Result => ("results_failing", "the result of", pause),
                    // Finding `activities_failing` (warning): for six minutes after an activity's third or later
                    //   attempt failed
                    Retried::Activity => ("activities_failing", "its activity", LONGEST_ACTIVITY_PAUSE),
                };

                let remedy = "mend the cause; `process-hub durable show KIND ID` shows whether it is still retried";
                report(
                    check,
                    pause + MARGIN,
                    &format!("has failed {attempts} times on {work} `{name}`: {error}"),
                    remedy,
                );
            }
            Note::Unreadable(Refusal { why, text: error }) => {
                if let Some(remedy) = unreadable_remedy(*why) {
                    // Finding `record_unreadable` (error): for two minutes after a child could not be loaded
                    report("record_unreadable", RECORD_LASTS, &format!("cannot be loaded: {error}"), remedy);
                }

                if let Some(times) = self.times(Problem::Record, now) {
                    crate::log::error!(%hub, kind, id, error, times, "a durable child cannot be loaded");
                }
            }
            Note::NearlyFull(problem) => {
                meters.count(Count::NearlyFull);
                let (part, remedy) = problem.split_once(": ").unwrap_or((problem, "keep less in it"));
                // Finding `record_nearly_full` (warning): for two minutes after a write of a record that is over half
                //   full, or of a child with over 500,000 [queued items](limits.md#queues)
                report("record_nearly_full", RECORD_LASTS, &format!("is more than half full: {part}"), remedy);

                if let Some(times) = self.times(Problem::NearlyFull, now) {
                    crate::log::warn!(%hub, kind, id, problem, times, "the record of a durable child is more than half full");
                }
            }
            Note::KeyReused => meters.count(Count::ReusedKeys),
            Note::Undelivered(to, error) => {
                meters.count(Count::DeliveryFailures);
                if let Some(times) = self.times(Problem::Send, now) {
                    let to_kind = to.kind.as_str();
                    let to_id = to.id.as_str();
                    crate::log::warn!(%hub, kind, id, to_kind, to_id, error, times, "a message has not taken effect, and will be sent again");
                }
            }
            Note::Parked(to, error) => {
                meters.count(Count::DeliveryFailures);
                if let Some(times) = self.times(Problem::Parked, now) {
                    let to_kind = to.kind.as_str();
                    let to_id = to.id.as_str();
                    crate::log::error!(%hub, kind, id, to_kind, to_id, error, times, "a message is parked: see `process-hub durable messages`");
                }
            }
            Note::Rejected => meters.count(Count::Rejected),
            Note::Dropped(cause) => {
                meters.count(Count::Dropped);
                let remedy =
                    "retry or drop the parked messages, and mark a method whose `Err` is routine with `final_err`";
                // Finding `messages_dropped` (warning): for two minutes after a
                //   [rejected message](../durable/messages.md#rejections) could not be parked
                report("messages_dropped", RECORD_LASTS, &format!("has dropped a message, because {cause}"), remedy);

                if let Some(times) = self.times(Problem::Dropped, now) {
                    crate::log::error!(%hub, kind, id, cause, times, "a rejected message is dropped");
                }
            }
            Note::Request(name, mishap, error) => {
                let (count, text) = match mishap {
                    Mishap::AttemptFailed => (None, "an attempt of an activity has failed"),
                    Mishap::AskFailed => (Some(Count::AskFailures), "an ask has ended without a reply"),
                    Mishap::HandlerFailed => {
                        (Some(Count::ResultFailures), "a result's handler has failed, and will run again")
                    }
                    Mishap::Undeclared => {
                        (Some(Count::ResultFailures), "an activity waits for a release that declares it")
                    }
                    Mishap::Abandoned => (None, "a child is deleted with a pending activity"),
                    Mishap::ResultDropped => (None, "the result of an attempt is not handled"),
                    Mishap::CutShort => (None, "an attempt is interrupted: raise the node's leave timeout"),
                    Mishap::RunnerLost => (None, "the node of an attempt counts as dead, so the activity runs again"),
                };

                if let Some(count) = count {
                    meters.count(count);
                }

                if *mishap == Mishap::Undeclared {
                    let problem = format!("waits for the activity `{name}`, which this release lacks");
                    // Finding `activity_undeclared` (warning): for eleven minutes after a child waited for an activity
                    //   that this release lacks
                    report("activity_undeclared", UNDECLARED_LASTS, &problem, "declare it in `results` again");
                }

                if let Some(times) = lock(&self.mishaps)[*mishap as usize].happened(now) {
                    crate::log::warn!(%hub, kind, id, request = name.as_str(), error, times, "{text}");
                }
            }
            Note::RolledBack(cause) => {
                if let Some(times) = self.times(Problem::RolledBack, now) {
                    crate::log::warn!(%hub, kind, id, cause, times, "a turn without a caller was rolled back, and is not repeated");
                }
            }
            Note::ReportFailed(error) => {
                if let Some(times) = self.times(Problem::Report, now) {
                    crate::log::warn!(%hub, kind, id, error, times, "a child has failed to handle its parked message");
                }
            }
        }
    }

    fn store_failed(&self, now: Time, work: &str, error: &StoreError) {
        // Finding `store_failing` (error): for 20 s after a failed write, load or scan, even of one child
        let mut symptom = error.symptom("store_failing");
        symptom.message = format!("{work} have failed in the last {STORE_LASTS:?}: {}", symptom.message);
        self.vitals.report(now, STORE_LASTS, symptom);
    }

    /// Reports the result of a load, a read of rows, or a scan for alarms.
    pub(crate) fn read(&self, now: Time, error: Option<&StoreError>) {
        let Some(error) = error else { return };
        self.store_failed(now, "reads", error);
        if let Some(times) = self.times(Problem::Read, now) {
            crate::log::warn!(hub = %self.hub, error = error.to_string(), times, "a read from the store has failed");
        }
    }

    pub(crate) fn wrote(&self, began: Time, now: Time, addresses: &[Address], results: &[Written]) {
        for (address, result) in addresses.iter().zip(results) {
            self.meters[address.kind].wrote(now.since(began));
            if let Written::Unknown(error) = result {
                self.meters[address.kind].count(Count::WriteFailures);
                self.store_failed(now, "writes", error);
                if let Some(times) = self.times(Problem::Write, now) {
                    crate::log::warn!(hub = %self.hub, error = error.to_string(), times, "a write to the store has failed");
                }
            }
        }
    }

    pub(crate) fn gauges(&self, kind: usize, gauges: Gauges, wall_ms: u64, is_store_up: bool) {
        let MessageBacklog { oldest_unsent, parked, oldest_parked } = MessageBacklog::new(gauges.backlog, wall_ms);
        let [overdue, oldest_unsent, oldest_parked] =
            [gauges.overdue, oldest_unsent, oldest_parked].map(|span| span.as_secs_f64());
        let awake = gauges.awake as f64;
        let bytes = gauges.bytes as f64;
        let is_store_up = u8::from(is_store_up).into();
        self.meters[kind].gauges([awake, bytes, overdue, oldest_unsent, parked as f64, oldest_parked, is_store_up]);
    }
}

/// The remedy for a child that cannot be loaded. `None` if the record is not the cause, as during an import.
fn unreadable_remedy(why: Why) -> Option<&'static str> {
    match why {
        Why::Store => None,
        Why::Newer => Some("upgrade or stop the node, and keep the child: a later release has written it"),
        _ => Some("run a release that reads it; restore or delete the child only if its record is damaged"),
    }
}

/// The part of a decoder's error that names a method or a field. The rest may quote a user's data.
fn misfit_cause(error: &str) -> &str {
    let unquoted = error.split('"').next().unwrap_or_default();
    let start = ["unknown variant `", "unknown field `", "missing field `", "its sender requires "]
        .into_iter()
        .find_map(|it| unquoted.find(it));
    start
        .and_then(|start| unquoted[start..].split(',').next())
        .unwrap_or("a value has another type")
}

impl Reporter {
    /// Logs that this node and a child's node have different types for a payload, and returns the caller's error.
    pub(crate) fn other_release(&self, now: Time, address: &Address, payload: Payload, problem: &str) -> DurableError {
        if let Some(times) = self.times(Problem::OtherRelease, now) {
            let hub = &self.hub;
            let kind = self.names[address.kind];
            let id = address.id.as_str();
            let cause = misfit_cause(problem);
            crate::log::warn!(%hub, kind, id, ?payload, cause, times, "a call has failed, since the child's node probably runs another release");
        }

        let text = format!("{problem}; the child's node probably runs another release: try again after the rollout");
        DurableError::new(ErrorKind::Newer, text)
    }

    /// Reports a turn that drops a stored field or variant, which an operator has retired.
    pub(crate) fn erased(&self, now: Time, address: &Address, part: &str) {
        let Self { hub, names, meters, vitals, erased, .. } = self;
        let kind = names[address.kind];
        let id = address.id.as_str();
        let problem = format!("{kind} `{id}` has lost {part}, which a label retires");
        let remedy =
            "list the name in the kind's `RETIRED_FIELDS`, or run a release that knows it; then remove the label";
        meters[address.kind].count(Count::ErasedValues);

        // Finding `values_erased` (warning): for an hour after a turn dropped a stored field or variant that
        //   [a label retires](../durable/recipe-state.md#remove-a-field)
        vitals.report(now, ERASED_LASTS, Symptom::new("values_erased", kind, &problem, remedy));
        if let Some(times) = lock(erased).happened(now) {
            crate::log::warn!(%hub, kind, id, part, times, remedy, "a turn erases a value that this release does not know");
        }
    }

    /// Reports a turn that was refused, because it would erase a stored field or variant.
    pub(crate) fn erasure_refused(&self, now: Time, address: &Address, refusal: &str) {
        let hub = &self.hub;
        let kind = self.names[address.kind];
        let id = address.id.as_str();
        let (problem, remedy) = refusal.split_once(": ").unwrap_or((refusal, ""));

        // Finding `fields_unknown` (error): for two minutes after a turn was refused, because it would erase a stored field
        //   or variant that [its release does not know](../durable/recipe-state.md)
        let symptom =
            Symptom::new("fields_unknown", kind, &format!("{kind} `{id}` is refused, since {problem}"), remedy);
        self.vitals.report(now, RECORD_LASTS, symptom);
        if let Some(times) = self.times(Problem::Erasure, now) {
            crate::log::error!(%hub, kind, id, problem, remedy, times, "a durable child refuses its turns");
        }
    }

    pub(crate) fn meter<'a>(&'a self, layer: &'a Layer, address: &'a Address) -> Metered<'a> {
        Metered { reporter: self, layer, address, began: self.metered_now(layer, address.kind) }
    }

    /// The time, if the admin API has turned the meters on.
    pub(crate) fn metered_now(&self, layer: &Layer, kind: usize) -> Option<Time> {
        self.calls[kind].is_on().then(|| layer.now())
    }
}

/// Counts a call or query as its caller sees it, with all its attempts.
pub(crate) struct Metered<'a> {
    reporter: &'a Reporter,
    layer: &'a Layer,
    address: &'a Address,
    /// `None` if the meter is off, or the call is counted.
    began: Option<Time>,
}

impl Drop for Metered<'_> {
    fn drop(&mut self) {
        if self.began.is_some_and(|began| self.layer.now().since(began) >= GIVEN_UP) {
            let error = DurableError::new(ErrorKind::Timeout, "its caller has stopped waiting");
            self.end(Some(&error.about(self.reporter.names[self.address.kind], self.address.id.as_str())));
        }
    }
}

impl Metered<'_> {
    pub(crate) fn end(&mut self, error: Option<&DurableError>) {
        let (address, Some(began)) = (self.address, self.began.take()) else { return };
        let now = self.layer.now();
        let Reporter { calls, vitals, names, .. } = self.reporter;
        // These are the caller's mistakes.
        let error =
            error.filter(|it| !matches!(it.kind(), ErrorKind::Invalid | ErrorKind::KeyReused | ErrorKind::NotFound));
        calls[address.kind].count(began, now, &address.id, error.map(|error| error as _));

        if let Some(text) = error.filter(|error| error.kind() == ErrorKind::Full).map(ToString::to_string) {
            let remedy = "make room in its record: until then it refuses calls";
            // Finding `record_full` (error): for two minutes after a child with a full record refused a call
            vitals.report(now, RECORD_LASTS, Symptom::new("record_full", names[address.kind], &text, remedy));
        }
    }
}

#[cfg(feature = "metrics")]
use process_hub_typed::metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

#[cfg(feature = "metrics")]
struct Meters {
    /// One counter for each variant of [`Count`], in the same order.
    counters: [Counter; 12],
    write_time: Histogram,
    /// In the order of [`Reporter::gauges`].
    gauges: [Gauge; 7],
}

#[cfg(feature = "metrics")]
impl Meters {
    fn new(layer: &Layer, kind: &str) -> Self {
        let labels = layer.metric_labels(&[("kind", kind)]);
        Self {
            counters: [
                // Manual: Loads from the store
                counter!("process_hub_durable_wakes_total", labels.iter()),
                // Manual: Two nodes wrote one child; expected in partitions
                counter!("process_hub_durable_conflicts_total", labels.iter()),
                // Manual: Turns that dropped a stored field or variant that their release does not know
                counter!("process_hub_durable_erased_values_total", labels.iter()),
                // Manual: Failed handlers of alarms
                counter!("process_hub_durable_alarm_failures_total", labels.iter()),
                // Manual: Failed writes
                counter!("process_hub_durable_write_failures_total", labels.iter()),
                // Manual: Failed deliveries of messages
                counter!("process_hub_durable_delivery_failures_total", labels.iter()),
                // Manual: Turns that have [rejected](../durable/messages.md#rejections) a message from a child or the
                //   inbox
                counter!("process_hub_durable_rejected_messages_total", labels.iter()),
                // Manual: Rejected messages that could not be parked
                counter!("process_hub_durable_dropped_messages_total", labels.iter()),
                // Manual: Calls that failed, because their key was used for another message
                counter!("process_hub_durable_reused_keys_total", labels.iter()),
                // Manual: Writes of records that are more than half full
                counter!("process_hub_durable_nearly_full_writes_total", labels.iter()),
                // Manual: Asks without a reply, by the asker's kind
                counter!("process_hub_durable_ask_failures_total", labels.iter()),
                // Manual: Failed handlers of results, and undeclared activities
                counter!("process_hub_durable_result_failures_total", labels.iter()),
            ],
            // Manual: Writes to the store
            write_time: histogram!("process_hub_durable_write_duration_seconds", labels.iter()),
            gauges: [
                // Manual: Children in memory
                gauge!("process_hub_durable_awake", labels.iter()),
                // Manual: Size of the children in memory
                gauge!("process_hub_durable_awake_bytes", labels.iter()),
                // Manual: Delay of the oldest overdue alarm
                gauge!("process_hub_durable_overdue_seconds", labels.iter()),
                // Manual: Age of the oldest message whose delivery has failed
                gauge!("process_hub_durable_oldest_unsent_seconds", labels.iter()),
                // Manual: Parked messages; after a restart they count again within an hour
                gauge!("process_hub_durable_parked_messages", labels.iter()),
                // Manual: Age of the oldest parked message
                gauge!("process_hub_durable_oldest_parked_seconds", labels.iter()),
                // Manual: 1 while the store works
                gauge!("process_hub_durable_store_up", labels.iter()),
            ],
        }
    }

    fn count(&self, count: Count) {
        self.counters[count as usize].increment(1);
    }

    fn wrote(&self, took: Duration) {
        self.write_time.record(took);
    }

    fn gauges(&self, values: [f64; 7]) {
        for (gauge, value) in self.gauges.iter().zip(values) {
            gauge.set(value);
        }
    }
}

#[cfg(not(feature = "metrics"))]
struct Meters;

#[cfg(not(feature = "metrics"))]
impl Meters {
    fn new(_: &Layer, _: &str) -> Self {
        Self
    }

    fn count(&self, _: Count) {}

    fn wrote(&self, _: Duration) {}

    fn gauges(&self, _: [f64; 7]) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_remedy_offers_to_delete_the_record_of_a_later_release() {
        let offers = |why| unreadable_remedy(why).map(|remedy| remedy.contains("delete"));
        assert_eq!([Why::Newer, Why::Unreadable, Why::Store].map(offers), [Some(false), Some(true), None]);
    }

    #[test]
    fn the_cause_of_a_misfit_has_names_and_no_values() {
        for (error, cause) in [
            ("not such a value: unknown variant `renew`, expected `lend` or `return`", "unknown variant `renew`"),
            ("not such a value: missing field `due`", "missing field `due`"),
            ("not such a value: invalid type: integer `4711`, expected a string", "a value has another type"),
            (
                "not such a value: invalid type: string \"missing field `ann`\", expected u8",
                "a value has another type",
            ),
        ] {
            assert_eq!(misfit_cause(error), cause);
        }
    }
}
