//! Nothing is reported that did not happen: no end, no gap, no idle child, and no failure of a leave.

use std::time::Duration;

use super::history::*;
use super::successors::BOOT;
use super::unblocked::lacks_node;
use super::{Promise, Report, Subject, Topic};

const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// A node keeps an event for 10 s.
const EVENTS_KEPT: Duration = Duration::from_secs(9);
/// A subscriber waits 30 s for the publisher's next instance.
const SUCCESSOR_AWAITED: Duration = Duration::from_secs(29);

pub(super) fn judge(history: &History, report: &mut Report) {
    failed_leaves(history, report);
    idle_children(history, report);
    successors(history, report);
}

/// A leave that has ended in time, and has lost nothing, succeeds.
fn failed_leaves(history: &History, report: &mut Report) {
    for (node, leave) in history.leaves() {
        if !leave.has_taker || leave.has_timed_out() || history.is_partitioned(leave.span) {
            continue;
        }

        let mut here = history
            .instances
            .iter()
            .filter(|it| it.node == node && it.lifetime.overlaps(leave.span));
        let has_lost_instance = here.any(|it| {
            let has_lost_state = history.children[it.child].hands_over && history.has_lost_state(it);
            // Only a snapshot shows the node that a child has no state to give.
            let has_handover = !history.children[it.child].grace.is_zero();
            let may_have_had_state =
                has_handover && it.serves_since.is_some() && matches!(it.end, Some((_, End::Failed)));
            let has_lost_work = it.serves_since.is_some() && !it.has_stopped;
            has_lost_state || may_have_had_state || has_lost_work || matches!(it.end, Some((_, End::Left)))
        });
        let has_lost_kept_state = history
            .moved_states()
            .any(|(number, moving)| moving.overlaps(leave.span) && history.has_lost_state(&history.instances[number]));
        let has_lost_cast = history.requests.iter().any(|it| it.is_cast() && it.queued().is_open());
        let has_cut_task = history.tasks.iter().any(|task| {
            let instance = &history.instances[task.instance];
            task.span.is_open() && instance.node == node && instance.lifetime.overlaps(leave.span)
        });
        let holds = leave.has_succeeded || has_lost_instance || has_cut_task || has_lost_kept_state || has_lost_cast;
        report.check(Topic(Promise::Truthful, Subject::Leaves), holds, || {
            format!("a leave fails without a loss: that of {}, {:?}", history.nodes[node].name, leave.account)
        });
    }
}

/// A successor handles nothing until its `begin_serving` has succeeded, and only then its events reach a subscriber.
fn successors(history: &History, report: &mut Report) {
    let topic = Topic(Promise::Truthful, Subject::Successors);
    let is_early = |number: usize, at: Time| {
        let instance = &history.instances[number];
        instance.adopted.is_some() && instance.serves_since.is_none_or(|since| at < since)
    };

    for callback in history
        .callbacks
        .iter()
        .filter(|it| matches!(it.occasion, Occasion::Message | Occasion::Event))
    {
        report.check(topic, !is_early(callback.instance, callback.span.from), || {
            format!("a successor works before it serves: {}, {}", history.name_of(callback.instance), callback.span)
        });
    }

    for note in &history.notes {
        let What::Receives { event, .. } = note.what else { continue };
        let publisher = history.notes[event].instance;
        report.check(topic, !is_early(publisher, note.at), || {
            format!("an event arrives before its publisher serves: {} at {:.2?}", history.name_of(publisher), note.at)
        });
    }
}

/// Without a request to stop it, a child is removed only after its idle time.
fn idle_children(history: &History, report: &mut Report) {
    for (number, instance) in history.instances.iter().enumerate() {
        let Some((at, End::Removed)) = instance.end else { continue };
        let is_requested = history
            .removals
            .iter()
            .any(|(child, span)| *child == instance.child && span.widened(NEWS).overlaps(instance.lifetime));
        if is_requested || instance.serves_since.is_none() || history.is_partitioned(instance.lifetime) {
            continue;
        }

        // A message or an event may arrive while the removal is under way.
        let timeout = history.children[instance.child].idle_timeout;
        let least = timeout.unwrap_or_default().saturating_sub(TIMER_RESOLUTION);
        let idle = Span { from: at.saturating_sub(least), to: at.saturating_sub(NEWS) };
        let has_message = history
            .callbacks
            .iter()
            .any(|it| it.instance == number && it.occasion == Occasion::Message && idle.contains(it.span.from));
        let has_event = history
            .notes
            .iter()
            .any(|it| it.instance == number && matches!(it.what, What::Receives { .. }) && idle.contains(it.at));
        let has_task = history
            .tasks
            .iter()
            .any(|it| it.instance == number && it.span.is_open() && it.span.from < idle.to);

        report.check(
            Topic(Promise::Truthful, Subject::Idleness),
            timeout.is_some() && !has_message && !has_event && !has_task,
            || format!("an active child is removed as idle: {} at {at:.2?}", history.name_of(number)),
        );
    }
}

/// A watch of a child. It begins again with a call that sees a newer instance, and any other call renews it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Watch {
    pub(super) child: usize,
    pub(super) since: Time,
    pub(super) renewed_at: Time,
    pub(super) seen: Option<usize>,
}

impl Watch {
    /// The instances whose end is news to the watcher.
    pub(super) fn instances(self, history: &History) -> impl Iterator<Item = (usize, &Instance)> {
        let is_news =
            move |number, instance: &Instance| Some(number) >= self.seen || instance.lifetime.to >= self.since;
        history
            .instances_of(self.child)
            .filter(move |(number, it)| is_news(*number, it))
    }
}

/// Whether the end that a watch has reported to `watcher` has happened.
pub(super) fn has_happened(history: &History, watcher: &Instance, watch: Watch, reason: Reason, at: Time) -> bool {
    let span = Span { from: watch.since, to: at };
    let has_ended = |ends: &[End]| {
        let mut instances = watch.instances(history);
        instances.any(|(_, it)| {
            let concerns_child = !history.is_abandoned(it) || history.has_failed_at_home(it);
            it.end.is_some_and(|(then, end)| then <= at && ends.contains(&end)) && concerns_child
        })
    };

    // Only an instance that has lived through a partition may have noticed it.
    let since = watch.since.max(watcher.lifetime.from);
    if history.is_partitioned(Span { from: since, to: at }) {
        return true;
    }

    let is_removed = history.may_be_removed(watch.child, span) || has_ended(&[End::Removed]);
    let mut leaves = history.leaves().map(|(_, leave)| leave);
    let is_forced = leaves.any(|it| (!it.has_taker || it.has_timed_out()) && it.span.widened(NEWS).overlaps(span));
    match reason {
        Reason::Removed => is_removed,
        Reason::Unknown => is_removed || has_missed_end(history, watcher, watch),
        Reason::Finished => has_ended(&[End::Finished]),
        Reason::Failed => {
            has_ended(&[End::Failed, End::FailedToStart, End::FailedToResume])
                || has_failed_unseen(history, watch.child, span)
        }
        Reason::Left => is_forced || has_ended(&[End::Left]),
        // A node that cannot learn the reason in time reports any end so.
        Reason::Lost => is_forced || is_removed || has_ended(&[End::Left, End::Finished, End::Failed]),
    }
}

/// Whether a start has failed on its arguments during `span`. Such a start runs no callback, so only its caller shows it.
/// The hub's own restart has no caller, and must fail if no open node can read the arguments.
fn has_failed_unseen(history: &History, child: usize, span: Span) -> bool {
    let is_rejected = |answer: &Answer| matches!(answer, Answer::Failed { text, .. } if text.contains("arguments"));
    let mut requests = history
        .requests
        .iter()
        .filter(|it| it.verb == Verb::Reach && it.targets == [child]);
    let has_rejected_caller = requests.any(|it| is_rejected(&it.answer) && it.span.widened(NEWS).overlaps(span));
    has_rejected_caller || lacks_node(history, child, span.to)
}

/// Whether a followed instance was gone before the watcher's process can have known it. That process began after a
/// leave of its name.
fn has_missed_end(history: &History, watcher: &Instance, watch: Watch) -> bool {
    let name = &history.nodes[watcher.node].name;
    let mut earlier = history
        .leaves()
        .filter(|(node, _)| *node < watcher.node && history.nodes[*node].name == *name);
    let has_restarted = earlier.next().is_some();

    // Another hub may open after the watcher's own.
    let is_same_hub = history.children[watch.child].hub == history.children[watcher.child].hub;
    let listed_by = watcher.lifetime.from + if is_same_hub { NEWS } else { BOOT };
    has_restarted && watch.instances(history).any(|(_, it)| it.lifetime.to <= listed_by)
}

/// Whether the manual allows a gap at `at`, for a subscriber that had all events of `child` until `since`.
pub(super) fn allows_gap(history: &History, subscriber: &Instance, child: usize, since: Time, at: Time) -> bool {
    let span = Span { from: since.saturating_sub(NEWS * 2), to: at };
    if history.is_partitioned(span) || history.is_interrupted(child, span) {
        return true;
    }

    let publisher_causes_gap = history.instances_of(child).any(|(number, it)| {
        let Some((ended_at, _)) = it.end.filter(|_| !history.is_abandoned(it)) else { return false };
        let absence = history.absence(child, ended_at, it.lifetime.from);
        let notes = history.notes.iter().filter(|note| note.instance == number);
        let mut after_snapshot = notes.rev().take_while(|note| note.what != What::Packs);
        let has_published_late = after_snapshot.any(|note| note.what == What::Publishes);

        let is_continued = !history.has_lost_state(it) && !has_published_late && absence.length() < SUCCESSOR_AWAITED;
        !is_continued && absence.widened(NEWS).overlaps(span)
    });

    // Without handover, the successor in a hot swap serves before its predecessor ends.
    let begins_afresh = history.instances_of(child).any(|(_, it)| {
        let just_before = it.lifetime.from.saturating_sub(Duration::from_nanos(1));
        let starting = history.absence(child, it.lifetime.from, just_before);
        let is_afresh = it.adopted.is_none() && !history.is_abandoned(it);
        is_afresh && it.lifetime.widened(NEWS).overlaps(span) && starting.overlaps(span)
    });

    let is_publisher_away = history.pauses_long(child, SUCCESSOR_AWAITED, span);
    let has_missed_events = history.pauses_long(subscriber.child, EVENTS_KEPT, span);
    publisher_causes_gap || begins_afresh || is_publisher_away || has_missed_events
}
