//! The checks of a hub's real work on one node: its calls, its store, and the work of durable children.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use process_hub_typed::__private::layer::Symptom;

use super::Level::{Error, Note, Warning};
use super::ScopedFindings;
use crate::shared::api::checkup::Reason;
use crate::shared::api::checkup::{HubCheckupRow, RecentCalls, RecentWork};

/// How late an alarm may be before that is reported. With S3, an alarm whose node has died can be a minute late.
const OVERDUE_MS: u64 = 120_000;
/// How long an activity may wait for its turn before that is reported.
const QUEUED_MS: u64 = 600_000;
/// Fewer failed calls than this are not reported.
const MIN_FAILED_CALLS: u64 = 3;
/// A kind is reported if more than one of this many calls fails.
const MIN_CALLS_PER_FAILURE: u64 = 10;

pub(super) fn check(own: &HubCheckupRow, about: &mut ScopedFindings<'_>) {
    symptoms(own, about);
    calls(own, about);
    for work in &own.work {
        failing_work(own, work, about);
    }

    for work in &own.work {
        waiting_activities(work, about);
    }
    durable_children(own, about);
}

fn symptoms(own: &HubCheckupRow, about: &mut ScopedFindings<'_>) {
    let down = own.symptoms.iter().find(|symptom| symptom.check == "store_down");
    for symptom in &own.symptoms {
        let level = match symptom.check.as_str() {
            "store_failing" if down.is_some_and(|down| down.cause == symptom.cause) => continue,
            "store_down" | "store_failing" | "record_full" | "record_unreadable" | "fields_unknown"
            | "kill_unfinished" => Error,
            "program_ruled_out" | "static_child_failing" => Error,
            "node_lost" | "reindexing" | "standby_asynchronous" | "sigterm_unhandled" => Note,
            _ => Warning,
        };

        // The cause of these symptoms is the name of the node that is gone.
        let gone = matches!(symptom.check.as_str(), "node_lost" | "leave_lost").then_some(&symptom.cause);
        about.concerning(gone).add_symptom(level, symptom.clone());
    }
}

fn is_failing(recent: &RecentCalls) -> bool {
    recent.errors >= MIN_FAILED_CALLS && recent.errors > recent.calls / MIN_CALLS_PER_FAILURE
}

fn calls(own: &HubCheckupRow, about: &mut ScopedFindings<'_>) {
    for (kind, recent) in own.calls.iter().filter(|(_, it)| is_failing(it)) {
        let example = recent.last_error.as_deref().unwrap_or_default();
        let message = format!("over a tenth of the recent calls to {kind} have failed, such as: {example}");
        let remedy = format!("`process-hub top {kind}` shows how many, and since when");
        // Finding `calls_failing` (error): if over a tenth of a node's calls to a kind, and at least three, failed in
        //   the last 10 s; for a quiet kind, in up to two minutes
        about.add_symptom(Error, Symptom::new("calls_failing", kind, &message, &remedy));
    }
}

/// Reports work by the share of its failures, unless another finding covers them.
fn failing_work(
    own: &HubCheckupRow,
    RecentWork { kind, sort, activity, recent, .. }: &RecentWork,
    about: &mut ScopedFindings<'_>,
) {
    let (check, is_covered) = match sort.as_str() {
        // Finding `turns_failing`, `alarms_failing`, `attempts_failing` (warning): if over a tenth of that
        //   [work](metrics.md#how-calls-and-work-are-counted) fails on a node, counted as for `calls_failing`. This
        //   needs no retries, so it works with `ATTEMPTS = 1`
        "turns" => ("turns_failing", own.calls.get(kind).is_some_and(is_failing)),
        "alarms" => ("alarms_failing", own.symptoms.iter().any(|it| it.check == "alarms_failing" && it.cause == *kind)),
        "attempts" => ("attempts_failing", false),
        _ => return,
    };

    if is_failing(recent) && !is_covered {
        let RecentCalls { calls, errors, last_error } = recent;
        let name = activity.as_ref().unwrap_or(kind);
        let example = last_error.as_deref().unwrap_or_default();
        let message =
            format!("{errors} of {calls} recent {sort} of {name} on one node have failed, such as: {example}");
        let remedy = format!("mend the cause; `process-hub top {kind}` shows how many fail, and since when");
        about.add_symptom(Warning, Symptom::new(check, name, &message, &remedy));
    }
}

fn waiting_activities(work: &RecentWork, about: &mut ScopedFindings<'_>) {
    let Some(name) = &work.activity else { return };
    if work.paused {
        let message = format!("the activity {name} is paused, but queued ones still time out after `RETRY_FOR`");
        // Finding `activity_paused` (warning): while an operator has
        //   [paused](../durable/retries.md#changing-them-at-run-time) an activity
        about.add(Warning, "activity_paused", message, format!("process-hub durable limit {name} --resume"));
    } else if work.waiting_ms > QUEUED_MS {
        let message = format!("an activity {name} has waited for {} s to begin an attempt", work.waiting_ms / 1_000);
        let remedy = format!("raise its limits, which `process-hub durable limit {name}` shows, or its `AT_ONCE`");
        // Finding `activities_waiting` (warning): while an activity has been queued for over ten minutes
        about.add_symptom(Warning, Symptom::new("activities_waiting", name, &message, &remedy));
    }
}

fn durable_children(own: &HubCheckupRow, about: &mut ScopedFindings<'_>) {
    if let Some(evidence) = &own.lost_writes {
        // Finding `store_rewound` (error): for an hour after a node noticed that the store has lost writes
        about.add(Error, "store_rewound", evidence, "check the recent calls; this finding ends after an hour");
    }

    if own.overdue_ms > OVERDUE_MS.max(own.oldest_unsent_ms) {
        let message = format!("an alarm of a durable child is {} s late", own.overdue_ms / 1_000);
        // Finding `alarms_overdue` (error): while an alarm is over two minutes late
        about.add(Error, "alarms_overdue", message, "look in the log for failed writes and unreadable records");
    }

    if own.oldest_unsent_ms > OVERDUE_MS {
        let message = format!("a message between durable children is unsent after {} s", own.oldest_unsent_ms / 1_000);
        // Finding `messages_unsent` (error): while a message is over two minutes late
        about.add(Error, "messages_unsent", message, "`process-hub durable messages KIND [ID]` shows the error");
    }

    if own.parked_messages > 0 {
        let message = format!("parked messages between durable children: {}", own.parked_messages);
        let remedy = "list them with `process-hub durable messages KIND`, then `redeliver` or `drop-message`";
        // Finding `messages_parked` (warning): until the parked messages are redelivered or dropped
        about.add(Warning, "messages_parked", message, remedy);
    }

    if let Some(reason) = own.maintenance {
        let (level, cause, remedy) = match reason {
            Reason::Backup => (Note, "a command reads them", "wait: this ends by itself"),
            Reason::Restore => (Error, "a restore has not finished", "wait for it, or repeat it if it has failed"),
            Reason::Moved => (
                Error,
                "they have moved to another store",
                "if the move has finished, restart the node on that store; if the move has failed, repeat it, or undo \
                 it: process-hub durable maintenance --end",
            ),
            Reason::Held => (Warning, "a restore holds them", "release them: process-hub durable maintenance --end"),
        };

        // Finding `maintenance` (note to error): while durable children take no calls: a note for a backup, a warning
        //   while a restore holds them, and an error for an unfinished restore or a move
        about.add(level, "maintenance", format!("durable children take no calls, because {cause}"), remedy);
    }
}
