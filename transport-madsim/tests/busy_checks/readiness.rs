//! A new node is ready by proof, and an outage makes no proven node unready.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history::*;
use super::{Promise, Report, Subject, Topic};

const TRUTHFUL: Topic = Topic(Promise::Truthful, Subject::Readiness);
const HARMLESS: Topic = Topic(Promise::Harmless, Subject::Readiness);

/// After being ready for this long, a node stays ready whatever fails.
const PROVEN: Duration = Duration::from_secs(60);
/// How long a new node waits for the first moves.
const FIRST_MOVES: Duration = Duration::from_secs(3);
/// The interval at which readiness is examined.
const STEP: Duration = Duration::from_millis(250);

pub(super) fn judge(history: &History, report: &mut Report) {
    let Some(outage) = &history.outage else { return };
    let hubs = BTreeSet::from_iter(history.children.iter().map(|it| it.hub));
    for hub in hubs {
        some_node_is_ready(history, hub, report);
        for node in 0..history.nodes.len() {
            ready_by_proof(history, node, hub, report);
            stays_ready(history, node, hub, report);
            recovers(history, outage, node, hub, report);
        }
    }
}

fn steps(span: Span) -> impl Iterator<Item = Time> {
    (0..)
        .map(move |step| span.from + STEP * step)
        .take_while(move |at| *at < span.to)
}

/// Until a node has been ready for a minute, it is not ready while the children that it should run say otherwise.
fn ready_by_proof(history: &History, node: usize, hub: usize, report: &mut Report) {
    let spans = history.nodes[node].spans(hub, Readiness::Ready);
    let Some(first) = spans.first() else { return };
    let until = history.rested_at.min(first.from + PROVEN - NEWS);

    for at in spans.iter().flat_map(|it| steps(Span { to: it.to.min(until), ..*it })) {
        // The last second is too recent for the node to know.
        let recent = Span { from: at.saturating_sub(NEWS), to: at };
        let so_far = Span { from: Time::ZERO, to: at + STEP };
        let is_held = |child: usize, since: Time| {
            let span = Span { from: since, to: recent.to + STEP };
            history.children[child].hub == hub
                && history.is_due(child, node, span)
                && !history.is_partitioned(span)
                && is_held_by_older_node(history, child, node, recent)
        };

        let mut moves = history
            .instances
            .iter()
            .filter(|it| it.node == node && it.lifetime.from < recent.from);
        let unproven = moves.find(|it| {
            let is_move = history.comes_from_service(it);
            // An ordinary move to a node that is ready already does not make its probes flicker.
            let counts = it.lifetime.from + STEP < first.from || history.is_in_trouble(it, recent.from);
            is_move && counts && !history.has_proof(node, it.child, so_far) && is_held(it.child, it.lifetime.from)
        });
        let name = &history.nodes[node].name;
        report.check(TRUTHFUL, unproven.is_none(), || {
            let child = unproven.map_or("", |it| &history.children[it.child].name);
            format!("a node is ready without proof: {name} at {at:.2?}, although {child} has begun to move there")
        });

        let joined_at = history.nodes[node].joined_at();
        let has_met_children = history.nodes[node].rejects_arguments && joined_at + FIRST_MOVES < recent.from;
        let since_join = Span { from: joined_at, to: at };
        let is_waiting = |child| is_held(child, joined_at) && !history.is_interrupted(child, since_join);
        let is_rejected = has_met_children && (0..history.children.len()).any(is_waiting);
        report.check(TRUTHFUL, !is_rejected, || {
            format!("a node is ready although it cannot read the arguments: {name} at {at:.2?}")
        });

        // The success of a child that had failed shows that the outage is over.
        let failures = history.failures(node, recent.from);
        let is_current = |(child, since): &(usize, Time)| {
            let mut there = history.instances.iter().filter(|it| it.node == node);
            let has_recovered = there.any(|it| {
                let serves = it.serves_since.is_some_and(|then| *since <= then && then < so_far.to);
                serves && history.is_same_kind(it.child, *child) && history.has_had_trouble(it)
            });
            !has_recovered && is_held(*child, *since) && !is_shared(history, node, *child, so_far.to)
        };
        let failed = BTreeSet::from_iter(failures.into_iter().filter(is_current).map(|(child, _)| child));
        let has_two = failed
            .iter()
            .any(|one| failed.range(..one).any(|other| history.is_same_kind(*one, *other)));
        report.check(TRUTHFUL, !has_two, || {
            format!("a node is ready although two children of a kind fail there: {name} at {at:.2?}, {failed:?}")
        });
    }
}

/// Whether the node serves the child's kind, and another node has failed on that kind since this one joined, in a move
/// or, for this child, in its return to service.
fn is_shared(history: &History, node: usize, child: usize, at: Time) -> bool {
    let mut there = history.instances.iter().filter(|it| it.node == node);
    let serves =
        there.any(|it| history.is_same_kind(it.child, child) && it.serves_since.is_some_and(|since| since < at));

    let since_join = Span { from: history.nodes[node].joined_at(), to: at };
    let has_failed_elsewhere = history.callbacks.iter().any(|it| {
        let instance = &history.instances[it.instance];
        let is_of_successor =
            instance.serves_since.is_none() && history.predecessor(instance.child, it.span.to).is_some();
        let is_alike = instance.node != node && history.is_same_kind(instance.child, child);
        let is_return = instance.child == child && it.occasion == Occasion::Serve;
        it.has_failed && (is_of_successor || is_return) && is_alike && since_join.contains(it.span.to)
    });
    serves && has_failed_elsewhere
}

/// Whether the child's latest instance has served on a node that joined before `node`, and is ready during `span`.
fn is_held_by_older_node(history: &History, child: usize, node: usize, span: Span) -> bool {
    let Some(holder) = history.predecessor(child, span.to + STEP) else { return false };
    let holder = &history.nodes[history.instances[holder].node];
    let ready = holder.spans(history.children[child].hub, Readiness::Ready);
    holder.joined_at() + NEWS < history.nodes[node].joined_at()
        && ready.iter().any(|it| it.contains(span.from) && it.contains(span.to + NEWS))
}

fn stays_ready(history: &History, node: usize, hub: usize, report: &mut Report) {
    let node = &history.nodes[node];
    let ready = node.spans(hub, Readiness::Ready);
    let Some(proven) = ready.iter().find(|it| it.length() > PROVEN + NEWS) else { return };

    let relapse = node.spans(hub, Readiness::Unproven).into_iter().find(|it| it.from >= proven.to);
    report.check(HARMLESS, relapse.is_none(), || {
        format!("a node that was ready for a minute becomes unready: {}, {relapse:.2?}", node.name)
    });
}

/// The demand for proof lapses when no other node is ready.
fn some_node_is_ready(history: &History, hub: usize, report: &mut Report) {
    let spans = |readiness| Vec::from_iter(history.nodes.iter().flat_map(|it| it.spans(hub, readiness)));
    let ready = spans(Readiness::Ready);

    for unproven in spans(Readiness::Unproven) {
        let mut alone_since = unproven.from;
        for at in steps(Span { to: unproven.to.min(history.rested_at), ..unproven }) {
            if ready.iter().any(|it| it.contains(at)) || history.is_partitioned(Span { from: at, to: at }) {
                alone_since = at;
            }
            report.check(HARMLESS, at - alone_since <= FIRST_MOVES + NEWS, || {
                format!("no node is ready in hub {hub} since {alone_since:.2?}")
            });
        }
    }
}

fn recovers(history: &History, outage: &Outage, node: usize, hub: usize, report: &mut Report) {
    let node = &history.nodes[node];
    if node.leave.is_some() {
        return;
    }

    let deadline = outage.recovery_deadline();
    let ready = node.spans(hub, Readiness::Ready);
    let has_recovered = ready.last().is_some_and(|it| it.is_open() && it.from <= deadline);
    report.check(HARMLESS, has_recovered, || format!("a node is not ready by {deadline:.2?}: {}", node.name));
}
