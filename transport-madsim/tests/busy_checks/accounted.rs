//! Nothing vanishes: each message, state, callback and task is done, refused to its sender, or in an account.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::history::*;
use super::unblocked::transfers;
use super::{Promise, Report, Subject, Topic};

/// A node keeps the casts of a child with neither a serving instance nor a state for five minutes.
const CASTS_KEPT: Duration = Duration::from_secs(299);

pub(super) fn judge(history: &History, report: &mut Report) {
    messages(history, report);
    casts(history, report);
    order(history, report);
    states(history, report);
    clean_leaves(history, report);
    callbacks(history, report);
    tasks(history, report);
}

/// How many losses a node has reported, in its metrics or in the account of its leave.
fn reported(node: &Node, of: fn(&Losses) -> u64) -> u64 {
    let by_leave = node.leave.as_ref().map_or(0, |it| of(&it.counted_before) + of(&it.account));
    of(&node.counted).max(by_leave)
}

/// How many losses a leave has reported in a way that stops a deployment. Without a taker, a warning is enough.
pub(super) fn admitted(leave: &Leave, of: fn(&Losses) -> u64) -> u64 {
    if leave.has_succeeded && leave.has_taker {
        0
    } else {
        of(&leave.account)
    }
}

/// Each of the `cases` is lost, which has a description, or not. At most `counted` may be lost.
#[track_caller]
fn check_count(report: &mut Report, subject: Subject, cases: Vec<Option<String>>, counted: u64, verb: &str) {
    let lost = cases.iter().flatten().count() as u64;
    for _ in &cases {
        report.check(Topic(Promise::Accounted, subject), lost <= counted, || {
            let mut examples = Vec::from_iter(cases.iter().flatten().map(String::as_str));
            examples.truncate(4);
            format!("{verb}: {lost}, but {counted} are reported: {}", examples.join("; "))
        });
    }
}

fn messages(history: &History, report: &mut Report) {
    for (number, message) in history.requests.iter().enumerate().filter(|(_, it)| it.is_message()) {
        let allowed = match message.answer {
            Answer::Done if message.verb == Verb::Call => 1..=1,
            Answer::StateWaits | Answer::Overloaded | Answer::SelfWait => 0..=0,
            Answer::Failed { may_have_been_handled: false, .. } => 0..=0,
            _ => 0..=1,
        };
        let handled = message.handled_at.len();
        report.check(Topic(Promise::Accounted, Subject::Messages), allowed.contains(&handled), || {
            format!("a message is handled {handled} times after {:?}: {}", message.answer, history.describe(number))
        });

        // A call's time begins anew on each node, so the child's node may count it for as much longer as it travelled.
        let late = Span {
            from: message.span.from,
            to: message.handled_at.first().copied().unwrap_or_default(),
        };
        // The end of a leave also times out the node's calls, before the deadlines that their children know.
        let leave = history.nodes[message.node].leave.as_ref();
        let is_cut_short = leave.is_some_and(|leave| message.span.to + TICK >= leave.span.from + leave.timeout);
        let has_expired = message.verb == Verb::Call && message.answer == Answer::TimedOut && !is_cut_short;
        if has_expired && !history.is_partitioned(late) {
            let is_awaited = late.to <= message.span.to + NEWS + transfers(history, late);
            report.check(Topic(Promise::Accounted, Subject::Messages), is_awaited, || {
                format!("a call is handled at {:.2?}, after its caller gave up: {}", late.to, history.describe(number))
            });
        }
    }
}

fn casts(history: &History, report: &mut Report) {
    let mut accepted = Vec::new();
    let mut confirmed = Vec::new();
    for (number, cast) in history.requests.iter().enumerate() {
        if !cast.is_cast() || cast.answer != Answer::Done || history.is_partitioned(cast.queued()) {
            continue;
        }

        if cast.verb == Verb::PlainCast && may_be_on_broken_link(history, cast) {
            continue;
        }

        // Such a cast ends with its instance. No metric outlives the node, and a leave has lost nothing by that.
        let ends_with_node = history.nodes[cast.node].leave.as_ref().is_some_and(Leave::has_timed_out);
        if is_for_itself(history, cast) && ends_with_node {
            continue;
        }

        let loss = cast.handled_at.is_empty().then(|| history.describe(number));
        let is_stateless = !history.children[cast.targets[0]].hands_over;
        let has_expired = loss.is_some() && is_stateless && may_have_expired(history, cast);
        let has_lasting_receiver =
            !history.may_be_removed(cast.targets[0], cast.queued()) && !is_for_itself(history, cast) && !has_expired;
        // Only its sender's node knows of a cast that has not crossed a broken link.
        if cast.verb == Verb::ConfirmedCast && has_lasting_receiver && !may_be_on_broken_link(history, cast) {
            confirmed.push(loss.clone());
        }
        accepted.push(loss);
    }

    let counted = history.nodes.iter().map(|node| reported(node, |it| it.casts)).sum();
    check_count(report, Subject::Casts, accepted, counted, "casts are never handled");

    // A metric ends with its node. So only a leave's own result can report these, and nothing else may lose them.
    let counted = history.leaves().map(|(_, leave)| admitted(leave, |it| it.casts)).sum();
    check_count(report, Subject::Casts, confirmed, counted, "confirmed casts to lasting children are lost");
}

/// Whether the cast's child has since had no serving instance for as long as a node keeps casts.
fn may_have_expired(history: &History, cast: &Request) -> bool {
    let child = cast.targets[0];
    let ends = history
        .instances_of(child)
        .map(|(_, it)| it.lifetime.to)
        .filter(|at| *at < history.rested_at);
    let has_long_absence = ends.map(|at| history.absence(child, at, Time::ZERO)).any(|absence| {
        let is_served = |it: &Instance| it.serves_since.is_some() && it.lifetime.contains(absence.from);
        let is_long = absence.length() >= CASTS_KEPT + NEWS && absence.overlaps(cast.queued());
        is_long && !history.instances_of(child).any(|(_, it)| is_served(it))
    });
    has_long_absence || history.pauses_long(child, CASTS_KEPT, cast.span)
}

/// No node can count a plain cast that a breaking link takes, and the deadline of a leave breaks the node's links.
fn may_be_on_broken_link(history: &History, cast: &Request) -> bool {
    let breaks_link = |leave: &Leave| leave.has_timed_out() && cast.queued().overlaps(leave.span);
    history.bandwidth.is_some() && history.leaves().any(|(_, leave)| breaks_link(leave))
}

/// Whether an instance that never finished its start has cast to its own name. Such a cast is meant for that instance.
pub(super) fn is_for_itself(history: &History, cast: &Request) -> bool {
    let sender = cast.waiter.map(|callback| history.callbacks[callback].instance);
    let sender = sender.map(|instance| &history.instances[instance]);
    sender.is_some_and(|it| it.child == cast.targets[0] && it.serves_since.is_none())
}

/// A sender that awaits each call or confirmed cast gets its messages handled in that order.
fn order(history: &History, report: &mut Report) {
    let mut latest = BTreeMap::<_, Vec<usize>>::new();
    for (number, message) in history.requests.iter().enumerate() {
        let child = message.targets.first().copied();
        let Some((child, handler)) = child.zip(message.handler) else { continue };
        if message.verb == Verb::PlainCast || !history.children[child].hands_over {
            continue;
        }

        // A successor's cast to itself waits for that successor, while its call goes to the predecessor.
        let sender = message.waiter.map(|it| &history.callbacks[it]);
        if sender.is_some_and(|it| history.instances[it.instance].child == child && it.occasion <= Occasion::Serve) {
            continue;
        }

        let sent = latest.entry((message.node, message.waiter, child)).or_default();
        let is_awaited = |it: &Request| it.answer == Answer::Done && it.span.to <= message.span.from;
        if let Some(&earlier) = sent.iter().rfind(|it| is_awaited(&history.requests[**it]))
            && !may_lose_order(history, child, history.requests[earlier].queued())
        {
            let is_in_order = history.requests[earlier].handler < Some(handler);
            report.check(Topic(Promise::Accounted, Subject::Order), is_in_order, || {
                format!("a message overtakes another: {}; {}", history.describe(number), history.describe(earlier))
            });
        }
        sent.push(number);
    }
}

/// A child that fails during a move goes on without handover. Such a move keeps no order if it changes its target.
fn may_lose_order(history: &History, child: usize, span: Span) -> bool {
    let new = history.instances_of(child).filter(|(_, it)| span.contains(it.lifetime.from));
    let targets = BTreeSet::from_iter(new.map(|(_, it)| it.node));
    history.is_partitioned(span) || targets.len() > 1 && history.is_interrupted(child, span)
}

fn states(history: &History, report: &mut Report) {
    let mut cases = Vec::new();
    for (number, moving) in history.moved_states().filter(|(_, moving)| !history.is_partitioned(*moving)) {
        let is_lost = history.has_lost_state(&history.instances[number]);
        cases.push(is_lost.then(|| format!("{} at {:.2?}", history.name_of(number), moving.from)));
    }

    let of_node = |node: &Node| match &node.leave {
        Some(leave) => leave.counted_before.states + admitted(leave, |it| it.states),
        None => node.counted.states,
    };
    check_count(report, Subject::States, cases, history.nodes.iter().map(of_node).sum(), "states are lost");
}

/// While it has time, a leave holds on to each state until a successor serves, since the keeper may crash.
fn clean_leaves(history: &History, report: &mut Report) {
    for (node, leave) in history.leaves().filter(|(_, it)| it.span.length() < it.pacing()) {
        let mut cases = Vec::new();
        for (number, moving) in history.moved_states() {
            let instance = &history.instances[number];
            if instance.node == node && moving.overlaps(leave.span) && !history.is_partitioned(moving) {
                let is_delivered = history.continued_at(instance).is_some_and(|at| at <= leave.span.to);
                cases.push((!is_delivered).then(|| history.name_of(number)));
            }
        }

        let counted = leave.counted_before.states + admitted(leave, |it| it.states);
        check_count(
            report,
            Subject::Leaves,
            cases,
            counted,
            "states have no serving successor when a leave ends early",
        );
    }
}

fn callbacks(history: &History, report: &mut Report) {
    for (number, node) in history.nodes.iter().enumerate() {
        let mut killed = Vec::new();
        let mut unstopped = Vec::new();
        for (instance, it) in history.instances.iter().enumerate() {
            if it.node != number || it.serves_since.is_none() || it.lifetime.is_open() {
                continue;
            }

            // A snapshot that times out is dropped too, but its instance goes on.
            let last = history.callbacks.iter().rfind(|callback| callback.instance == instance);
            let cut = last.filter(|last| last.is_cut && last.span.to == it.lifetime.to);
            let name = history.name_of(instance);
            killed.push(cut.map(|cut| format!("{:?} of {name}, {}", cut.occasion, cut.span)));
            unstopped.push((!it.has_stopped).then(|| format!("{name} at {:.2?}", it.lifetime.to)));
        }

        let counted = reported(node, |it| it.callbacks);
        check_count(report, Subject::Callbacks, killed, counted, "callbacks are killed");

        // At its deadline, a leave drops the instances that remain.
        let at_deadline = node.leave.as_ref().is_some_and(Leave::has_timed_out);
        if !at_deadline {
            check_count(report, Subject::Callbacks, unstopped, counted, "instances end without their `stop`");
        }
    }
}

fn tasks(history: &History, report: &mut Report) {
    for (number, node) in history.nodes.iter().enumerate() {
        let mut cases = Vec::new();
        for task in &history.tasks {
            let instance = &history.instances[task.instance];
            let Some((at, End::Moved | End::Left)) = instance.end else { continue };
            if instance.node == number && instance.serves_since.is_some() && task.span.to >= at.saturating_sub(GRACE) {
                let describe = || format!("one of {}, {}", history.name_of(task.instance), task.span);
                cases.push(task.span.is_open().then(describe));
            }
        }

        check_count(report, Subject::Tasks, cases, reported(node, |it| it.tasks), "tasks are cut off");
    }
}
