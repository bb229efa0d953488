//! Nothing vanishes: each message, state, callback and task is done, refused to its sender, or in an account.

use super::history::*;
use super::{Promise, Report, Subject, Topic};

pub(super) fn judge(history: &History, report: &mut Report) {
    messages(history, report);
    casts(history, report);
    states(history, report);
    callbacks(history, report);
    tasks(history, report);
}

/// How many losses a node has reported, in its metrics or in the account of its leave.
fn reported(node: &Node, of: fn(&Losses) -> u64) -> u64 {
    let by_leave = node.leave.as_ref().map_or(0, |it| of(&it.counted_before) + of(&it.account));
    of(&node.counted).max(by_leave)
}

/// How many losses a leave has reported in a way that stops a deployment. Without a taker, a warning is enough.
fn admitted(leave: &Leave, of: fn(&Losses) -> u64) -> u64 {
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
            Answer::Overloaded | Answer::SelfWait | Answer::Failed { may_have_been_handled: false, .. } => 0..=0,
            _ => 0..=1,
        };
        let handled = message.handled_at.len();
        report.check(Topic(Promise::Accounted, Subject::Messages), allowed.contains(&handled), || {
            format!("a message is handled {handled} times after {:?}: {}", message.answer, history.describe(number))
        });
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

        let loss = cast.handled_at.is_empty().then(|| history.describe(number));
        let has_lasting_receiver =
            !history.may_be_removed(cast.targets[0], cast.queued()) && !is_for_itself(history, cast);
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

/// No node can count a plain cast that a breaking link takes, and the deadline of a leave breaks the node's links.
fn may_be_on_broken_link(history: &History, cast: &Request) -> bool {
    let breaks_link = |leave: &Leave| leave.has_timed_out() && cast.queued().overlaps(leave.span);
    history.bandwidth.is_some() && history.leaves().any(|(_, leave)| breaks_link(leave))
}

/// Whether an instance that never finished its start has cast to its own name. Such a cast is meant for that instance.
fn is_for_itself(history: &History, cast: &Request) -> bool {
    let sender = cast.waiter.map(|callback| history.callbacks[callback].instance);
    let never_served = |instance: usize| {
        let mut callbacks = history.callbacks.iter();
        !callbacks.any(|it| it.instance == instance && it.occasion == Occasion::Serve && !it.is_cut)
    };

    // A successor with a state is built again, and keeps its mailbox.
    let has_failed_for_good = |it: &Instance| matches!(it.end, Some((_, End::FailedToStart))) && it.adopted.is_none();
    sender.is_some_and(|number| {
        let instance = &history.instances[number];
        instance.child == cast.targets[0] && (never_served(number) || has_failed_for_good(instance))
    })
}

fn states(history: &History, report: &mut Report) {
    let mut cases = Vec::new();
    for (number, instance) in history.instances.iter().enumerate() {
        let Some((at, End::Moved | End::Replaced | End::Left | End::Killed)) = instance.end else { continue };
        // The next `start` makes a state again that nothing has gone into.
        let is_fresh = instance.state.is_none_or(|state| state.messages == 0);
        if !history.children[instance.child].hands_over || instance.served_at.is_none() || is_fresh {
            continue;
        }

        let moving = history.absence(instance.child, at, instance.lifetime.from);
        let moving = Span { to: moving.to.max(instance.lifetime.to), ..moving };
        if !history.is_partitioned(moving) && !history.may_be_removed(instance.child, moving) {
            let is_lost = history.has_lost_state(instance);
            cases.push(is_lost.then(|| format!("{} at {at:.2?}", history.name_of(number))));
        }
    }

    let of_node = |node: &Node| match &node.leave {
        Some(leave) => leave.counted_before.states + admitted(leave, |it| it.states),
        None => node.counted.states,
    };
    check_count(report, Subject::States, cases, history.nodes.iter().map(of_node).sum(), "states are lost");
}

fn callbacks(history: &History, report: &mut Report) {
    for (number, node) in history.nodes.iter().enumerate() {
        let mut killed = Vec::new();
        let mut unstopped = Vec::new();
        for (instance, it) in history.instances.iter().enumerate() {
            if it.node != number || it.served_at.is_none() || it.lifetime.is_open() {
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
            if instance.node == number && instance.served_at.is_some() && task.span.to >= at.saturating_sub(GRACE) {
                let describe = || format!("one of {}, {}", history.name_of(task.instance), task.span);
                cases.push(task.span.is_open().then(describe));
            }
        }

        check_count(report, Subject::Tasks, cases, reported(node, |it| it.tasks), "tasks are cut off");
    }
}
