//! The times in which a move leaves a child without a serving instance.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history::*;

/// From a child's snapshot or the end of its instance, until a `begin_serving` has succeeded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// The instance that served last.
    pub(super) instance: usize,
    pub(super) span: Span,
}

impl History {
    pub(super) fn pauses(&self, child: usize) -> Vec<Pause> {
        let mut serving = BTreeSet::new();
        let mut pauses = Vec::<Pause>::new();
        for (at, instance, serves) in self.changes_of_service(child) {
            if serves {
                serving.insert(instance);
                if let Some(last) = pauses.last_mut() {
                    last.span.to = last.span.to.min(at);
                }
            } else if serving.remove(&instance) && serving.is_empty() {
                pauses.push(Pause { instance, span: Span::since(at) });
            }
        }

        // A restart or a removal is no move.
        pauses.retain(|pause| {
            let end = self.instances[pause.instance].end;
            !end.is_some_and(|(at, end)| end.is_own() && at <= pause.span.to)
        });
        pauses
    }

    /// When each instance began or ceased to serve, in the order of time.
    fn changes_of_service(&self, child: usize) -> Vec<(Time, usize, bool)> {
        let mut changes = Vec::new();
        for (_, callback) in self.callbacks_of(child) {
            if matches!(callback.occasion, Occasion::Prepare | Occasion::Serve) {
                changes.push((callback.span.from, callback.instance, false));
            }
            if callback.occasion == Occasion::Serve && !callback.is_cut && !callback.has_failed {
                changes.push((callback.span.to, callback.instance, true));
            }
        }

        for (number, instance) in self.instances_of(child) {
            changes.extend(instance.end.map(|(at, _)| (at, number, false)));
        }
        changes.sort_by_key(|(at, ..)| *at);
        changes
    }

    /// Whether a pause of at least `least` overlaps `span`.
    pub(super) fn pauses_long(&self, child: usize, least: Duration, span: Span) -> bool {
        let pauses = self.pauses(child);
        pauses
            .iter()
            .any(|it| it.span.length() >= least && it.span.widened(NEWS).overlaps(span))
    }

    /// Whether the child could go on where it was: its old node stays open, and none of its callbacks fails there.
    pub(super) fn has_way_back(&self, pause: Pause) -> bool {
        let Instance { child, node, .. } = self.instances[pause.instance];
        let mut callbacks = self.callbacks_of(child);
        let fails_there = callbacks.any(|(_, it)| {
            let is_of_successor = matches!(it.occasion, Occasion::Start | Occasion::Accept | Occasion::Serve);
            let has_failed = is_of_successor && (it.has_failed || it.is_cut);
            has_failed && self.instances[it.instance].node == node && it.span.overlaps(pause.span)
        });
        !fails_there && self.nodes[node].is_open(pause.span)
    }

    /// The pauses in which a state has to wait: a callback of the move may fail, and the child has no way back.
    pub(super) fn waits(&self, child: usize) -> Vec<Span> {
        let is_wait = |pause: &Pause| {
            let mut callbacks = self.callbacks_of(child);
            // A node cuts `accept_handover` off at its timeout.
            let has_failed = |it: &Callback| it.has_failed || it.is_cut && it.occasion == Occasion::Accept;
            let has_failure = callbacks.any(|(_, it)| has_failed(it) && it.span.overlaps(pause.span));
            (has_failure || self.is_in_outage(pause.span)) && !self.has_way_back(*pause)
        };
        self.pauses(child).into_iter().filter(is_wait).map(|it| it.span).collect()
    }
}
