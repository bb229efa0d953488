//! Each check of busy children accepts a good history, and rejects that history after one change.

use std::time::Duration;

use crate::busy_checks::Promise::*;
use crate::busy_checks::*;

fn at(seconds: u64) -> Time {
    Duration::from_secs(seconds)
}

fn span(from: u64, to: u64) -> Span {
    Span { from: at(from), to: at(to) }
}

fn callback(instance: usize, occasion: Occasion, span: Span) -> Callback {
    Callback { instance, occasion, span, is_cut: false, has_failed: false }
}

fn request(verb: Verb, waiter: Option<usize>, target: usize, span: Span, answer: Answer) -> Request {
    let handled_at = if answer == Answer::Done { vec![span.to] } else { Vec::new() };
    Request {
        verb,
        node: 1,
        waiter,
        reader: None,
        targets: vec![target],
        bytes: 0,
        span,
        answer,
        handled_at,
        handler: None,
        deferred: None,
    }
}

/// The node 0 leaves from 20 s to 28 s. Its child 0 finishes a handler, and moves from instance 0 to instance 2. It
/// brings along a timer, a watch and a subscription. Child 1 is instance 1, which publishes twice.
fn good() -> History {
    let child = Child { hands_over: true, grace: at(1), mailbox_capacity: 64, ..Child::default() };
    let state = Some(Version { instance: 0, messages: 1 });
    let instance = |child, node, from| Instance {
        child,
        node,
        lifetime: Span::since(at(from)),
        served_at: Some(at(from)),
        serves_since: Some(at(from)),
        end: None,
        state: None,
        adopted: None,
        has_stopped: false,
    };
    let moved = Instance {
        lifetime: span(1, 27),
        end: Some((at(27), End::Moved)),
        state,
        has_stopped: true,
        ..instance(0, 0, 1)
    };

    let leave = Leave {
        span: span(20, 28),
        timeout: at(15),
        has_taker: true,
        has_succeeded: true,
        counted_before: Losses::default(),
        account: Losses::default(),
    };

    let notes = [
        (5, 0, What::SetsTimer { timer: 1, name: Some("close".into()), due: at(30) }),
        (5, 0, What::Watches { child: 1, seen: Some(1) }),
        (5, 0, What::Subscribes { child: 1 }),
        (5, 0, What::Gap { child: 1 }),
        (10, 1, What::Publishes),
        (10, 0, What::Receives { child: 1, number: 1, event: 4 }),
        (27, 0, What::Packs),
        (27, 2, What::Adopts { snapshot: 6 }),
        (29, 1, What::Publishes),
        (29, 2, What::Receives { child: 1, number: 2, event: 8 }),
        (30, 2, What::TimerFires { timer: 1 }),
    ];

    History {
        children: vec![child.clone(), child],
        nodes: vec![Node { leave: Some(leave), ..Node::default() }, Node::default()],
        instances: vec![moved, instance(1, 1, 1), Instance { adopted: state, ..instance(0, 1, 27) }],
        callbacks: vec![
            callback(0, Occasion::Serve, span(1, 1)),
            callback(1, Occasion::Serve, span(1, 1)),
            callback(0, Occasion::Message, span(19, 27)),
            callback(2, Occasion::Serve, span(27, 27)),
        ],
        requests: vec![
            request(Verb::ConfirmedCast, None, 0, span(19, 19), Answer::Done),
            request(Verb::Call, None, 0, span(21, 26), Answer::TimedOut),
        ],
        tasks: vec![Task { instance: 0, span: span(19, 27) }],
        notes: notes
            .map(|(seconds, instance, what)| Note { at: at(seconds), instance, what })
            .into(),
        rested_at: at(40),
        ..History::default()
    }
}

fn leave(history: &mut History) -> &mut Leave {
    history.nodes[0]
        .leave
        .as_mut()
        .unwrap_or_else(|| unreachable!("the node leaves"))
}

fn add_note(history: &mut History, what: What) {
    history.notes.push(Note { at: at(31), instance: 2, what });
}

/// Child 1 ends at 31 s.
fn end_other(history: &mut History, end: End) {
    let other = &mut history.instances[1];
    other.end = Some((at(31), end));
    other.lifetime.to = at(31);
    other.has_stopped = true;
}

/// A new instance of child 1 casts to child 0 in its first `begin_serving`, which then fails. The node counts the cast.
fn add_failed_start(history: &mut History) {
    let end = Some((at(1), End::FailedToStart));
    let failed = Instance { lifetime: span(1, 1), end, has_stopped: true, ..history.instances[1].clone() };
    history.instances.push(Instance { serves_since: None, ..failed });
    history
        .callbacks
        .push(Callback { has_failed: true, ..callback(3, Occasion::Serve, span(1, 1)) });

    let cast = request(Verb::ConfirmedCast, Some(4), 0, span(1, 1), Answer::Done);
    history.requests.push(Request { handled_at: Vec::new(), ..cast });
    history.nodes[1].counted.casts = 1;
}

/// Both children are in handlers that wait for each other.
fn add_cycle(history: &mut History, verb: Verb) {
    history.tasks.clear();
    history.callbacks.push(callback(1, Occasion::Message, span(19, 27)));
    history.requests.push(request(verb, Some(2), 1, span(20, 25), Answer::TimedOut));
    history.requests.push(request(verb, Some(4), 0, span(20, 25), Answer::TimedOut));
}

fn lose_state(history: &mut History) {
    history.instances[0].state = Some(Version { instance: 0, messages: 2 });
}

fn admit_state(history: &mut History) {
    leave(history).account.states = 1;
    leave(history).has_succeeded = false;
}

/// The handler of child 0 leaves no time for a snapshot.
fn shorten_timeout(history: &mut History) {
    leave(history).timeout = at(9);
}

fn probe(seconds: u64, readiness: Readiness) -> Probe {
    Probe { at: at(seconds), hub: 0, readiness }
}

/// An outage overlaps the leave, and does no harm.
fn add_outage(history: &mut History) {
    history.outage = Some(Outage { span: span(18, 38), calm_since: at(38) });
    history.children.iter_mut().for_each(|it| it.home = "n2".into());
    history.nodes[0].probes = vec![probe(0, Readiness::Ready), probe(20, Readiness::Absent)];
    history.nodes[1].probes = vec![probe(0, Readiness::Ready)];
    history.nodes[1].name = "n2".into();
    leave(history).timeout = at(30);
}

/// In the outage, a node joins at 30 s and is ready at once. Child 1 is due there until it is stopped at 39 s.
fn add_new_node(history: &mut History) {
    add_outage(history);
    let probes = vec![probe(30, Readiness::Ready)];
    history
        .nodes
        .push(Node { name: "n3".into(), is_struck: true, probes, ..Node::default() });
    history.children[1].home = "n3".into();

    history.removals.push((1, span(39, 39)));
    let stopped = &mut history.instances[1];
    stopped.end = Some((at(39), End::Removed));
    stopped.lifetime.to = at(39);
    stopped.has_stopped = true;
}

fn await_proof(history: &mut History) {
    history.nodes[2].probes = vec![probe(30, Readiness::Unproven), probe(39, Readiness::Ready)];
}

/// The `start` of a successor fails on the new node.
fn add_failed_try(history: &mut History, child: usize, span: Span) {
    let start = callback(history.instances.len(), Occasion::Start, span);
    history.callbacks.push(Callback { has_failed: true, ..start });
    history.instances.push(Instance {
        child,
        node: 2,
        lifetime: span,
        served_at: None,
        serves_since: None,
        end: Some((span.to, End::FailedToStart)),
        state: None,
        adopted: None,
        has_stopped: true,
    });
}

type Change = fn(&mut History);

/// A topic, a change that breaks its promise, and a further change after which the history is good again.
const CASES: &[(Topic, Change, Change)] = &[
    (
        Topic(Accounted, Subject::Messages),
        |it| it.requests[0].handled_at.push(at(28)),
        |it| _ = it.requests[0].handled_at.remove(0),
    ),
    (
        Topic(Accounted, Subject::Messages),
        |it| it.requests[1].handled_at.push(at(29)),
        |it| it.requests[1].handled_at[0] = at(25),
    ),
    (
        Topic(Accounted, Subject::Casts),
        |it| {
            it.requests[0].verb = Verb::PlainCast;
            it.requests[0].handled_at.clear();
        },
        |it| it.nodes[1].counted.casts = 1,
    ),
    (
        Topic(Accounted, Subject::Casts),
        |it| {
            shorten_timeout(it);
            it.requests[0].handled_at.clear();
            leave(it).account.casts = 1;
        },
        |it| leave(it).has_succeeded = false,
    ),
    (
        Topic(Accounted, Subject::Casts),
        |it| {
            shorten_timeout(it);
            add_failed_start(it);
        },
        |it| it.requests[2].targets = vec![1],
    ),
    (
        Topic(Accounted, Subject::States),
        |it| {
            shorten_timeout(it);
            lose_state(it);
        },
        admit_state,
    ),
    (
        Topic(Accounted, Subject::Leaves),
        |it| {
            leave(it).timeout = at(30);
            it.instances[2].serves_since = Some(at(29));
        },
        |it| leave(it).timeout = at(15),
    ),
    (
        Topic(Accounted, Subject::Order),
        |it| {
            it.requests[0].handler = Some(5);
            let cast = request(Verb::ConfirmedCast, None, 0, span(20, 20), Answer::Done);
            it.requests.push(Request { handler: Some(4), ..cast });
        },
        |it| it.requests[2].handler = Some(6),
    ),
    (
        Topic(Accounted, Subject::Callbacks),
        |it| it.callbacks[2].is_cut = true,
        |it| it.nodes[0].counted.callbacks = 1,
    ),
    (
        Topic(Accounted, Subject::Callbacks),
        |it| it.instances[0].has_stopped = false,
        |it| leave(it).account.callbacks = 1,
    ),
    (
        Topic(Accounted, Subject::Tasks),
        |it| it.tasks[0].span.to = Time::MAX,
        |it| leave(it).account.tasks = 1,
    ),
    (
        Topic(Accounted, Subject::Timers),
        |it| _ = it.notes.pop(),
        |it| add_note(it, What::CancelsTimer { name: "close".into() }),
    ),
    (
        Topic(Accounted, Subject::Watches),
        |it| end_other(it, End::Finished),
        |it| add_note(it, What::WatchEnds { child: 1, reason: Reason::Finished }),
    ),
    (
        Topic(Accounted, Subject::Subscriptions),
        |it| _ = it.notes.remove(9),
        |it| add_note(it, What::Receives { child: 1, number: 2, event: 8 }),
    ),
    (
        Topic(Unblocked, Subject::Leaves),
        |it| {
            it.tasks.clear();
            it.callbacks.push(callback(0, Occasion::Message, span(27, 34)));
            leave(it).span.to = at(34);
        },
        |it| it.callbacks[4].occasion = Occasion::Stop,
    ),
    (
        Topic(Unblocked, Subject::Requests),
        |it| add_cycle(it, Verb::ConfirmedCast),
        |it| it.requests[2..].iter_mut().for_each(|request| request.verb = Verb::Call),
    ),
    (
        Topic(Unblocked, Subject::Requests),
        |it| {
            it.tasks.clear();
            it.requests
                .push(request(Verb::Command, Some(2), 0, span(20, 25), Answer::TimedOut))
        },
        |it| it.requests[2].span.to = at(20),
    ),
    (
        Topic(Unblocked, Subject::Requests),
        |it| it.requests[1].answer = Answer::Failed { text: "gone".into(), may_have_been_handled: true },
        |it| it.requests[1].deferred = Some(span(21, 26)),
    ),
    (
        Topic(Truthful, Subject::Timers),
        |it| add_note(it, What::TimerFires { timer: 1 }),
        |it| _ = it.notes.remove(10),
    ),
    (
        Topic(Truthful, Subject::Watches),
        |it| {
            it.partitions.push(span(6, 8));
            add_note(it, What::WatchEnds { child: 1, reason: Reason::Lost });
        },
        |it| it.partitions.push(span(30, 33)),
    ),
    (
        Topic(Truthful, Subject::Subscriptions),
        |it| add_note(it, What::Gap { child: 1 }),
        |it| it.removals.push((1, span(30, 30))),
    ),
    (
        Topic(Truthful, Subject::Leaves),
        |it| leave(it).has_succeeded = false,
        |it| leave(it).timeout = at(8),
    ),
    (
        Topic(Truthful, Subject::Idleness),
        |it| {
            it.children[0].idle_timeout = Some(at(4));
            it.instances[2].end = Some((at(31), End::Removed));
        },
        |it| it.instances[2].end = Some((at(34), End::Removed)),
    ),
    (
        Topic(Truthful, Subject::Idleness),
        |it| {
            it.children[0].idle_timeout = Some(at(4));
            it.instances[2].end = Some((at(34), End::Removed));
            it.tasks.push(Task { instance: 2, span: Span::since(at(28)) });
        },
        |it| it.tasks[1].span.to = at(29),
    ),
    (
        Topic(Truthful, Subject::Successors),
        |it| it.callbacks.push(callback(2, Occasion::Event, span(26, 26))),
        |it| it.callbacks[4].span = span(30, 30),
    ),
    (
        Topic(Truthful, Subject::Readiness),
        |it| {
            add_new_node(it);
            add_failed_try(it, 1, span(31, 31));
        },
        await_proof,
    ),
    (
        Topic(Truthful, Subject::Readiness),
        |it| {
            add_new_node(it);
            it.nodes[2].rejects_arguments = true;
        },
        await_proof,
    ),
    (
        Topic(Harmless, Subject::States),
        |it| {
            add_outage(it);
            shorten_timeout(it);
            lose_state(it);
            leave(it).counted_before.states = 1;
        },
        admit_state,
    ),
    (
        Topic(Harmless, Subject::Pauses),
        |it| {
            add_outage(it);
            it.nodes[0].leave = None;
            it.nodes[0].probes.pop();
            it.callbacks[2].occasion = Occasion::Prepare;
            it.callbacks[2].span = span(19, 19);
            it.requests.pop();
        },
        |it| it.callbacks.insert(3, callback(2, Occasion::Accept, span(20, 27))),
    ),
    (
        Topic(Harmless, Subject::Tries),
        |it| {
            add_new_node(it);
            await_proof(it);
            (0..14).for_each(|_| add_failed_try(it, 1, span(32, 32)));
        },
        |it| it.acts.push(span(31, 33)),
    ),
    (
        Topic(Harmless, Subject::Tries),
        |it| {
            add_new_node(it);
            await_proof(it);
            for (child, span) in [(0, span(32, 32)), (1, span(32, 32)), (0, span(33, 35)), (1, span(34, 36))] {
                add_failed_try(it, child, span);
            }
        },
        |it| it.instances[6].lifetime.from = at(35),
    ),
    (
        Topic(Harmless, Subject::Readiness),
        |it| {
            add_new_node(it);
            it.nodes[2].probes = vec![probe(30, Readiness::Unproven)];
        },
        await_proof,
    ),
    (
        Topic(Harmless, Subject::Readiness),
        |it| {
            add_outage(it);
            it.nodes[1]
                .probes
                .extend([probe(30, Readiness::Unproven), probe(36, Readiness::Ready)]);
        },
        |it| it.nodes[1].probes[2].at = at(33),
    ),
    (
        Topic(Harmless, Subject::Places),
        |it| {
            add_outage(it);
            it.nodes.push(Node { name: "n3".into(), ..it.nodes[1].clone() });
            it.children[0].home = "n3".into();
        },
        |it| it.children[0].home = "n2".into(),
    ),
    (
        Topic(Kept, Subject::States),
        |it| {
            add_outage(it);
            it.nodes[1].is_struck = true;
            lose_state(it);
            admit_state(it);
        },
        shorten_timeout,
    ),
    (
        Topic(Kept, Subject::Casts),
        |it| {
            it.requests[0].handled_at.clear();
            leave(it).account.casts = 1;
            leave(it).has_succeeded = false;
        },
        |it| leave(it).has_taker = false,
    ),
];

fn broken(history: &History) -> Vec<Topic> {
    let mut topics = Vec::from_iter(judge(history).violations().map(|(topic, _)| topic));
    topics.dedup();
    topics
}

#[test]
fn the_good_history_passes() {
    assert_eq!(broken(&good()), []);
}

#[test]
fn each_check_rejects_its_forged_history() {
    for (number, (topic, forge, mend)) in CASES.iter().enumerate() {
        let mut history = good();
        forge(&mut history);
        assert_eq!(broken(&history), [*topic], "case {number}");

        mend(&mut history);
        assert_eq!(broken(&history), [], "case {number}, mended");
    }

    assert!(Topic::ALL.iter().all(|topic| CASES.iter().any(|case| case.0 == *topic)));
}
