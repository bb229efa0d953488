//! An outage of successors costs no state, disturbs few children, and leaves no trace.

use std::time::Duration;

use super::accounted::admitted;
use super::history::*;
use super::pauses::Pause;
use super::{Promise, Report, Subject, Topic};

const STATES: Topic = Topic(Promise::Harmless, Subject::States);
const PAUSES: Topic = Topic(Promise::Harmless, Subject::Pauses);
const TRIES: Topic = Topic(Promise::Harmless, Subject::Tries);
const PLACES: Topic = Topic(Promise::Harmless, Subject::Places);

/// The time between two callbacks of a move: the nodes' own messages, and the wait for a hub that opens late.
const HANDING_ON: Duration = Duration::from_secs(4);
const MINUTE: Duration = Duration::from_secs(60);
/// A back-off that doubles stays well below this many tries in a minute.
const TRIES_IN_A_MINUTE: usize = 12;
/// A try has 5 s, which begin a little before its successor starts.
const TURN: Duration = Duration::from_millis(4_500);

pub(super) fn judge(history: &History, report: &mut Report) {
    let Some(outage) = &history.outage else { return };
    states(history, report);
    pauses(history, report);
    repeated_tries(history, report);
    new_children(history, report);
    places(history, outage, report);
}

/// Only a leave that says so may lose a state. A metric is not enough, and a lock keeps each state that it has taken.
fn states(history: &History, report: &mut Report) {
    let mut allowed = Vec::from_iter(history.leaves().map(|(node, it)| (node, it.span, admitted(it, |it| it.states))));

    // A state that waits through several leaves must not take the count of one that met only the first.
    let mut moved = Vec::from_iter(history.moved_states());
    moved.sort_by_key(|(_, moving)| moving.to);
    for (number, moving) in moved {
        let instance = &history.instances[number];
        let has_no_kept_state = !has_final_snapshot(history, number) || is_started_on_both_sides(history, instance);
        if history.is_partitioned(moving) && has_no_kept_state {
            continue;
        }

        // A state that waits on another node is lost with the leave of that one.
        let leaves = allowed.iter_mut().filter(|(_, span, left)| *left > 0 && span.overlaps(moving));
        let leave = leaves.min_by_key(|(node, ..)| *node != instance.node);
        let is_lost = history.has_lost_state(instance);
        let is_accounted = !is_lost || leave.is_some();
        if is_lost && let Some((.., left)) = leave {
            *left -= 1;
        }

        report.check(STATES, is_accounted, || {
            format!("an outage costs a state: that of {}, which moves {moving}", history.name_of(number))
        });
    }
}

/// Whether the instance began a child in a cut, while another node was asked to start that child too. One start wins.
fn is_started_on_both_sides(history: &History, instance: &Instance) -> bool {
    let began = instance.lifetime.from;
    let Some(cut) = history.partitions.iter().find(|it| it.contains(began)) else { return false };
    let is_rival = |it: &Request| {
        it.verb == Verb::Reach && it.targets == [instance.child] && it.node != instance.node && it.span.overlaps(*cut)
    };
    history.predecessor(instance.child, began - Duration::from_nanos(1)).is_none()
        && history.requests.iter().any(is_rival)
}

/// Whether the instance has given a snapshot, and has not resumed since.
fn has_final_snapshot(history: &History, instance: usize) -> bool {
    let Some(snapshot) = history
        .notes
        .iter()
        .rfind(|it| it.instance == instance && it.what == What::Packs)
    else {
        return false;
    };

    let mut later = history
        .callbacks
        .iter()
        .filter(|it| it.instance == instance && it.span.from > snapshot.at);
    !later.any(|it| it.occasion == Occasion::Serve && !it.is_cut && !it.has_failed)
}

/// After a failed move the child goes on where it was, without waiting for the outage to end.
fn pauses(history: &History, report: &mut Report) {
    for child in 0..history.children.len() {
        for pause in history.pauses(child) {
            let span = Span { to: pause.span.to.min(history.rested_at), ..pause.span };
            if history.is_partitioned(span) || history.may_be_removed(child, span) || !history.has_way_back(pause) {
                continue;
            }

            let mut idle_since = span.from;
            let mut longest = Duration::ZERO;
            for callback in history
                .callbacks
                .iter()
                .filter(|it| it.span.overlaps(span) && is_awaited(history, child, it))
            {
                longest = longest.max(callback.span.from.saturating_sub(idle_since));
                idle_since = idle_since.max(callback.span.to);
            }

            let longest = longest.max(span.to.saturating_sub(idle_since));
            report.check(PAUSES, longest <= HANDING_ON, || {
                let name = history.name_of(pause.instance);
                format!("a child does not go on where it was: {name} pauses {span}, and nothing runs for {longest:.2?}")
            });
        }
    }
}

/// Whether the child's move may wait for a callback. In a crowd, it waits for its turn behind other successors.
fn is_awaited(history: &History, child: usize, callback: &Callback) -> bool {
    let holds_place = history.is_paced && matches!(callback.occasion, Occasion::Start | Occasion::Accept);
    holds_place || history.instances[callback.instance].child == child
}

/// While a kind fails on a node, the children that can stay elsewhere try that node one at a time, and with back-off.
fn repeated_tries(history: &History, report: &mut Report) {
    let tries = Vec::from_iter((0..history.instances.len()).filter(|it| is_repeated_try(history, *it)));
    for &number in &tries {
        let this = &history.instances[number];
        let is_alike = |it: &&Instance| it.node == this.node && history.is_same_kind(it.child, this.child);
        let earlier = tries.iter().take_while(|it| **it < number).map(|it| &history.instances[*it]);
        let earlier = Vec::from_iter(earlier.filter(is_alike));

        let now = this.lifetime.from;
        let is_alone = !earlier.iter().any(|it| it.child != this.child && holds_turn(history, it, now));
        report.check(TRIES, is_alone, || {
            format!("two children try a failing node at once: {} at {now:.2?}", history.name_of(number))
        });

        // An act may end the back-off, since it changes which children are due on the node.
        let minute = Span { from: now.saturating_sub(MINUTE), to: now };
        let acts = history.leaves().map(|(_, it)| &it.span).chain(&history.acts);
        let calm_since = acts
            .filter(|it| it.overlaps(minute))
            .map(|it| it.to)
            .fold(minute.from, Time::max);
        let count = earlier.iter().filter(|it| it.lifetime.from >= calm_since).count();
        report.check(TRIES, count < TRIES_IN_A_MINUTE, || {
            format!("tries have no back-off: {} at {now:.2?} follows {count} others", history.name_of(number))
        });
    }
}

/// Whether a try is under way at `now`. A standby that idles for long, because its predecessor is busy, gives up its turn.
fn holds_turn(history: &History, instance: &Instance, now: Time) -> bool {
    let overdue = Span { from: instance.lifetime.from + TURN, to: now };
    let callbacks = history.callbacks_of(instance.child).map(|(_, it)| it);
    let own = callbacks.filter(|it| std::ptr::eq(&history.instances[it.instance], instance));
    let at_work: Duration = own.map(|it| it.span.within(overdue)).sum();
    instance.starting().contains(now) && at_work >= overdue.length()
}

/// Whether the child has failed on the instance's node before, and no child of its kind has succeeded there since,
/// although the child serves on another node that stays open.
fn is_repeated_try(history: &History, number: usize) -> bool {
    let this = &history.instances[number];
    let now = this.lifetime.from;
    let Some(holder) = history.predecessor(this.child, now).map(|it| &history.instances[it]) else { return false };
    let is_own = |it: &&Callback| history.instances[it.instance].child == this.child;
    let failure = history
        .callbacks
        .iter()
        .filter(is_own)
        .rfind(|it| history.is_failed_move(it, this.node, now));
    let Some(failed_at) = failure.map(|it| it.span.to) else { return false };

    let span = Span { from: failed_at, to: now };
    let is_calm = history.nodes.iter().all(|it| it.is_unchanged(span.widened(NEWS)));
    let is_same_pause = |it: &Pause| it.span.contains(failed_at) && it.span.contains(now);
    let has_served_since = !history.pauses(this.child).iter().any(is_same_pause);
    let has_success = history.has_proof(this.node, this.child, span);
    holder.node != this.node && is_calm && has_served_since && !has_success && !history.is_partitioned(span)
}

/// A new child does not start on a node where its kind has just failed, if another node would do.
fn new_children(history: &History, report: &mut Report) {
    for (number, this) in history.instances.iter().enumerate() {
        let now = this.lifetime.from;
        let previous = history.instances_of(this.child).take_while(|(it, _)| *it < number).last();
        let is_removed = |it: &Instance| it.lifetime.to < now && matches!(it.end, Some((_, End::Removed)));
        if !previous.is_some_and(|(_, it)| is_removed(it)) || history.is_partitioned(Span { from: now, to: now }) {
            continue;
        }

        let is_healthy = |node: usize| {
            let mut there = history.instances.iter().filter(|it| it.node == node && it.lifetime.from <= now);
            let has_trouble = there.any(|it| it.starting().within(Span { from: Time::ZERO, to: now }) > NEWS);
            let is_ready = history.readiness(node, this.child, now) == Readiness::Ready;
            let is_open = history.nodes[node].is_open(Span { from: now, to: now }.widened(NEWS));
            is_ready
                && is_open
                && !has_trouble
                && !history.nodes[node].is_struck
                && history.failures(node, now).is_empty()
        };
        let is_failing = |node: usize| {
            history.failures(node, now.saturating_sub(NEWS)).into_iter().any(|(child, at)| {
                let since = Span { from: at, to: now };
                history.is_same_kind(child, this.child)
                    && history.is_due(child, node, since)
                    && !history.has_proof(node, child, since)
            })
        };

        if (0..history.nodes.len()).any(is_healthy) && (0..history.nodes.len()).any(is_failing) {
            report.check(TRIES, !is_failing(this.node), || {
                format!("a new child starts where its kind fails: {} at {now:.2?}", history.name_of(number))
            });
        }
    }
}

/// Soon after the outage, each child runs where it would have run without one.
fn places(history: &History, outage: &Outage, report: &mut Report) {
    let deadline = outage.recovery_deadline();
    for (number, child) in history.children.iter().enumerate() {
        let serves = |it: &Instance| it.serves_since.is_some() && it.lifetime.contains(history.rested_at);
        let Some((instance, last)) = history.instances_of(number).find(|(_, it)| serves(it)) else {
            let at_rest = Span { from: history.rested_at, to: history.rested_at };
            let last = history.instances_of(number).filter_map(|(_, it)| it.end).last();
            let is_removed = matches!(last, Some((_, End::Removed))) || history.may_be_removed(number, at_rest);
            report.check(PLACES, is_removed, || format!("a child does not come back: {}", child.name));
            continue;
        };

        let has_home = history.nodes.iter().any(|it| it.name == child.home && it.leave.is_none());
        let is_home = (history.nodes[last.node].name == child.home || !has_home) && last.lifetime.from <= deadline;
        report.check(PLACES, is_home, || {
            let name = history.name_of(instance);
            format!("a child is not on {} by {deadline:.2?}: {name} runs {}", child.home, last.lifetime)
        });
    }
}
