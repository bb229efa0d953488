//! Nothing waits for itself: a leave or a request takes only the time that the children's own work needs.

use std::time::Duration;

use super::history::*;
use super::successors::BACK_OFF;
use super::{Promise, Report, Subject, Topic};

const LEAVES: Topic = Topic(Promise::Unblocked, Subject::Leaves);
const REQUESTS: Topic = Topic(Promise::Unblocked, Subject::Requests);

/// The time that the nodes' own messages need in a move.
pub(super) const PROTOCOL: Duration = Duration::from_millis(1_500);
/// A leaving node waits this long for the answers to the messages that it has sent.
const ANSWERS: Duration = Duration::from_secs(5);
/// A move fails if a state's transfer and `accept_handover` take this long. The callback may still end before it is cut.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);
/// A callback that has waited no longer than this for an answer is at work.
const ROUND_TRIP: Duration = Duration::from_millis(500);
/// The interval at which a wait is examined.
const STEP: Duration = Duration::from_millis(100);

pub(super) fn judge(history: &History, report: &mut Report) {
    for (node, leave) in history.leaves() {
        judge_leave(history, node, leave, report);
    }
    for number in 0..history.requests.len() {
        judge_request(history, number, report);
    }
}

/// The time that slow or cut links cost during `span`.
pub(super) fn transfers(history: &History, span: Span) -> Duration {
    let under_way = history.requests.iter().filter(|it| it.queued().overlaps(span));
    let bytes: u64 = under_way.map(|it| it.bytes).sum();
    // A message may travel to the old node, and then on to the new one.
    let sending = history.bandwidth.map_or(0, |rate| 2 * bytes * 1_000 / rate);
    Duration::from_millis(sending) + history.delays.iter().map(|it| it.within(span)).sum::<Duration>()
}

/// Whether an outage or the child itself has made a move fail, so that its node backs off during `span`.
fn is_hindered(history: &History, child: usize, span: Span) -> bool {
    history.is_in_outage(span)
        || history.callbacks_of(child).any(|(_, it)| {
            let is_of_move = matches!(it.occasion, Occasion::Start | Occasion::Accept | Occasion::Prepare);
            let is_late =
                it.is_cut || it.occasion == Occasion::Accept && it.span.length() + ROUND_TRIP >= STATE_TIMEOUT;
            let has_failed = it.has_failed && it.occasion != Occasion::Message || is_late && is_of_move;
            has_failed && Span { from: it.span.to, to: it.span.to.saturating_add(BACK_OFF) }.overlaps(span)
        })
}

fn judge_leave(history: &History, node: usize, leave: &Leave, report: &mut Report) {
    let span = leave.span;
    let here = history
        .instances
        .iter()
        .filter(|it| it.node == node && it.lifetime.overlaps(span));
    let mut children = Vec::from_iter(here.map(|it| it.child));
    if !leave.has_taker
        || children.is_empty()
        || history.is_partitioned(span)
        || children.iter().any(|child| is_hindered(history, *child, span))
    {
        return;
    }

    // A child may have gone already, and have left its state or its mailbox behind.
    children.extend(history.instances.iter().filter(|it| it.node == node).map(|it| it.child));

    // Each other act may change a child's target, and the move then begins again.
    let others = history.leaves().filter(|(other, _)| *other != node).map(|(_, it)| &it.span);
    let rounds = 1 + others.chain(&history.acts).filter(|it| it.overlaps(span)).count();
    let for_tasks = |child: usize| history.time_with_tasks(child, leave.first_half());
    let moving = children
        .iter()
        .map(|child| for_tasks(*child) + time_to_move(history, *child, span, rounds))
        .max();

    // The node also awaits the answer to a sender that has gone.
    let awaited = |it: &Request| {
        if it.answer == Answer::None {
            it.span.widened(ANSWERS)
        } else {
            it.span
        }
    };
    let sent = history.requests.iter().filter(|it| it.node == node);
    let answers = sent.map(|it| awaited(it).within(span).min(ANSWERS)).max();

    let queued = if history.is_paced { leave.pacing() } else { Duration::ZERO };
    let needed = queued + moving.max(answers).unwrap_or_default() + transfers(history, span) + PROTOCOL;
    report.check(LEAVES, span.length() <= needed, || {
        format!("a leave takes too long: that of {} lasts {span}, and needs {needed:.2?}", history.nodes[node].name)
    });
}

/// The time that a child's move needs within `span`: one message in each round, the grace, and all other callbacks.
fn time_to_move(history: &History, child: usize, span: Span, rounds: usize) -> Duration {
    let mut messages = Vec::new();
    let mut needed = Duration::ZERO;
    for (_, callback) in history.callbacks_of(child) {
        if callback.occasion == Occasion::Message {
            messages.push(callback.span.within(span));
        } else {
            needed += callback.span.within(span);
        }
    }

    // A node starts no successor before its former instance of the child has ended.
    let instances = history.instances_of(child).map(|(_, it)| it.lifetime);
    let former = instances
        .filter(|it| it.from < span.from && span.contains(it.to))
        .count()
        .saturating_sub(1);

    // In a hot swap, a handler can begin just before each successor is ready.
    messages.sort();
    for _ in 0..rounds + former {
        needed += messages.pop().unwrap_or_default() + GRACE;
    }
    needed
}

fn judge_request(history: &History, number: usize, report: &mut Report) {
    let request = &history.requests[number];
    let span = Span { to: request.span.to.min(history.rested_at + BACK_OFF * 10), ..request.span };
    if history.is_partitioned(span.widened(NEWS)) {
        return;
    }

    if request.answer == Answer::Done {
        return report.check(REQUESTS, true, String::new);
    }

    let is_excused = request.verb == Verb::Command && request.targets.iter().any(|it| is_hindered(history, *it, span));
    if !is_excused {
        let stall = longest_stall(history, number, span);
        let needed = GRACE + PROTOCOL + transfers(history, span);
        report.check(REQUESTS, stall <= needed, || {
            format!("a request waits for nothing: {}, stalls {stall:?}, {:?}", history.describe(number), request.answer)
        });
    }

    report.check(REQUESTS, has_cause(history, request), || {
        format!("a request fails without a cause: {}, {:?}", history.describe(number), request.answer)
    });
}

/// Whether a request that has failed could have failed without any move.
fn has_cause(history: &History, request: &Request) -> bool {
    let waiter = request.waiter.map(|it| history.instances[history.callbacks[it].instance].child);
    let is_call_to_itself = request.verb == Verb::Call && waiter == Some(request.targets[0]);
    let span = request.span;
    match &request.answer {
        // The stall judges these.
        Answer::None | Answer::Done | Answer::TimedOut => true,
        Answer::Overloaded if request.verb != Verb::Call => true,
        _ if request.verb == Verb::Command => true,
        Answer::Overloaded => is_crowded(history, request.targets[0], span) || is_overloaded(history, request),
        Answer::StateWaits => history.pauses_long(request.targets[0], Duration::ZERO, span),
        Answer::SelfWait => waiter == Some(request.targets[0]),
        // Without a move, such a call would wait for its own callback.
        Answer::Failed { may_have_been_handled: false, .. } if is_call_to_itself => true,
        Answer::Closed => history.nodes[request.node].leave.is_some(),
        Answer::Failed { .. } => {
            let is_forced = |leave: &Leave| !leave.has_taker || leave.has_timed_out();
            let mut leaves = history.leaves().map(|(_, leave)| leave);
            // A deferred reply has the grace, but no more than the first half of a leave.
            let is_late = |reply: Span| {
                reply.length() >= history.children[request.targets[0]].grace
                    || history.leaves().any(|(_, leave)| reply.contains(leave.first_half().to))
            };
            request.deferred.is_some_and(is_late)
                || history.is_interrupted(request.targets[0], span)
                || leaves.any(|leave| is_forced(leave) && leave.span.widened(NEWS).overlaps(span))
        }
    }
}

/// Whether several calls to the request's child have expired unhandled in the last minute.
fn is_overloaded(history: &History, request: &Request) -> bool {
    let recent = Span {
        from: request.span.to.saturating_sub(Duration::from_secs(60)),
        to: request.span.to,
    };
    let has_expired = |it: &&Request| {
        let is_unanswered = !matches!(it.answer, Answer::Done | Answer::Overloaded) && it.handled_at.is_empty();
        !it.is_cast() && is_unanswered && it.targets.contains(&request.targets[0]) && recent.overlaps(it.span)
    };
    history.requests.iter().filter(has_expired).count() > 1
}

/// Whether the child's mailbox may have been half full during `span`.
fn is_crowded(history: &History, child: usize, span: Span) -> bool {
    let messages = history.requests.iter().filter(|it| it.targets.contains(&child));

    // A call stays in the mailbox when its caller gives up.
    let is_abandoned = |it: &Request| it.answer == Answer::TimedOut && it.handled_at.is_empty();
    let queued = messages
        .filter(|it| it.queued().overlaps(span) || is_abandoned(it) && it.span.from <= span.to)
        .count();
    queued > history.children[child].mailbox_capacity / 2
}

/// The longest time in which no child did anything that the request needs.
fn longest_stall(history: &History, number: usize, span: Span) -> Duration {
    let waits = Vec::from_iter((0..history.children.len()).map(|child| history.waits(child)));
    let mut longest = Duration::ZERO;
    let mut stalled_since = span.from;
    let mut at = span.from;
    while at < span.to {
        let step = Span { from: at, to: at + STEP };
        if awaits_work(history, &waits, at, &mut vec![number]) {
            stalled_since = step.to;
        }

        at = step.to;
        longest = longest.max(at - stalled_since);
    }
    longest
}

/// Whether the last request of `chain` waits for a child that works or whose state waits, or that waits for such a child
/// in turn.
fn awaits_work(history: &History, waits: &[Vec<Span>], at: Time, chain: &mut Vec<usize>) -> bool {
    let request = &history.requests[chain[chain.len() - 1]];
    let holds_up_reader = |it: &Callback| Some(it.instance) == request.reader && it.span.contains(at);
    if request.deferred.is_some_and(|it| it.contains(at)) || history.callbacks.iter().any(holds_up_reader) {
        return true;
    }

    if request
        .targets
        .iter()
        .flat_map(|child| &waits[*child])
        .any(|it| it.contains(at))
    {
        return true;
    }

    if request.targets.iter().any(|child| lacks_node(history, *child, at)) {
        return true;
    }

    if request.targets.iter().any(|child| awaits_turn(history, request, *child, at)) {
        return true;
    }

    if request.targets.iter().any(|child| history.is_behind_slow_successor(*child, at)) {
        return true;
    }

    if request.targets.iter().any(|child| awaits_tasks(history, request, *child, at)) {
        return true;
    }

    // A short callback can lie between two examined times.
    let step = Span { from: at, to: at + STEP };
    let callbacks = || request.targets.iter().flat_map(|child| history.callbacks_of(*child));
    if callbacks().any(|(_, it)| step.contains(it.span.from)) {
        return true;
    }

    callbacks().filter(|(_, it)| it.span.contains(at)).any(|(callback, _)| {
        let is_awaited = |it: &Request| it.waiter == Some(callback) && it.span.contains(at);
        let Some(next) = history.requests.iter().position(is_awaited) else { return true };
        if let Some(first) = chain.iter().position(|it| *it == next) {
            return is_deadlock_of_children(history, at, &chain[first..]);
        }

        chain.push(next);
        let is_needed = at < history.requests[next].span.from + ROUND_TRIP || awaits_work(history, waits, at, chain);
        chain.pop();
        is_needed
    })
}

/// Whether the request waits for the child's tasks. A move may do so at any time, and a message only in the last seconds
/// before the instance gives its snapshot or ends.
fn awaits_tasks(history: &History, request: &Request, child: usize, at: Time) -> bool {
    let soon = Span { from: at, to: at + LAST_SECONDS + STEP };
    let ends = history
        .instances_of(child)
        .any(|(_, it)| it.end.is_some_and(|(end, _)| soon.contains(end)));
    let mut callbacks = history.callbacks_of(child);
    let freezes = callbacks.any(|(_, it)| it.occasion == Occasion::Prepare && soon.contains(it.span.from));
    history.tasks_of(child).any(|task| task.contains(at)) && (request.verb == Verb::Command || ends || freezes)
}

/// Whether the request needs a move of the child, while the move of another child may hold the budget.
fn awaits_turn(history: &History, request: &Request, child: usize, at: Time) -> bool {
    let is_other = |it: &Callback| history.instances[it.instance].child != child && it.span.widened(GRACE).contains(at);
    let needs_move = || request.verb == Verb::Command || history.pauses(child).iter().any(|it| it.span.contains(at));
    history.is_paced && history.callbacks.iter().any(is_other) && needs_move()
}

/// Whether the child has no instance at `at`, and no open node can read its arguments.
pub(super) fn lacks_node(history: &History, child: usize, at: Time) -> bool {
    let mut open = history
        .nodes
        .iter()
        .filter(|it| it.is_open(Span { from: at, to: at }))
        .peekable();
    let is_unreadable = open.peek().is_some() && open.all(|it| it.rejects_arguments);
    is_unreadable && !history.instances_of(child).any(|(_, it)| it.lifetime.contains(at))
}

/// Whether the children are to blame for a cycle of waits. A cast into a mailbox with room needs no callback, and a node
/// must refuse the wait of a callback for itself.
fn is_deadlock_of_children(history: &History, at: Time, cycle: &[usize]) -> bool {
    let needs_callback =
        |request: &Request| !request.is_cast() || is_crowded(history, request.targets[0], Span { from: at, to: at });
    cycle.len() > 1 && cycle.iter().all(|number| needs_callback(&history.requests[*number]))
}
