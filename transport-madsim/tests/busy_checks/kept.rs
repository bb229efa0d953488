//! A state always has a keeper: while one member stays, planned acts lose no state that could be snapshotted, and none of
//! its confirmed casts. The callbacks of successors excuse nothing, however long they fail or hang.

use std::time::Duration;

use super::accounted::is_for_itself;
use super::history::*;
use super::unblocked::{PROTOCOL, transfers};
use super::{Promise, Report, Subject, Topic};

const STATES: Topic = Topic(Promise::Kept, Subject::States);
const CASTS: Topic = Topic(Promise::Kept, Subject::Casts);

/// A leave tries a failed snapshot again after this time.
const NEXT_SNAPSHOT: Duration = Duration::from_secs(1);

pub(super) fn judge(history: &History, report: &mut Report) {
    for (number, moving) in history.moved_states() {
        let instance = &history.instances[number];
        // An instance that is killed at the deadline may end just after its node's leave.
        let since_kill = Span { from: moving.from.saturating_sub(TICK), ..moving };
        if history.is_partitioned(moving) || !can_be_kept(history, instance.child, since_kill) {
            continue;
        }

        report.check(STATES, !history.has_lost_state(instance), || {
            format!("a state finds no keeper: that of {}, which moves {moving}", history.name_of(number))
        });
    }

    for (number, cast) in history.requests.iter().enumerate() {
        if cast.verb != Verb::ConfirmedCast || cast.answer != Answer::Done || is_for_itself(history, cast) {
            continue;
        }

        let child = cast.targets[0];
        let queued = cast.queued();
        let has_state = history.children[child].hands_over && !history.is_interrupted(child, queued);
        if has_state && !history.is_partitioned(queued) && can_be_kept(history, child, queued) {
            report.check(CASTS, !cast.handled_at.is_empty(), || {
                format!("a confirmed cast finds no keeper: {}", history.describe(number))
            });
        }
    }
}

/// Whether each leave during `span` has a member that stays, and time for the child's snapshot.
fn can_be_kept(history: &History, child: usize, span: Span) -> bool {
    let mut leaves = history.leaves().filter(|(_, it)| it.span.overlaps(span));
    leaves.all(|(node, leave)| leave.has_taker && has_time_for_snapshot(history, child, node, leave))
}

/// A child may wait for its turn in the first third of the timeout. After that, only its own work holds it up.
fn has_time_for_snapshot(history: &History, child: usize, node: usize, leave: &Leave) -> bool {
    let rest = Span { from: leave.span.from + leave.pacing(), to: leave.span.from + leave.timeout };
    let mut needed = GRACE + PROTOCOL + transfers(history, leave.span);
    needed += history.time_with_tasks(child, Span { from: rest.from, ..leave.first_half() });
    for (_, callback) in history.callbacks_of(child) {
        let instance = &history.instances[callback.instance];
        let is_of_successor = matches!(callback.occasion, Occasion::Start | Occasion::Accept | Occasion::Serve);
        if instance.node != node || is_of_successor {
            continue;
        }

        if callback.occasion == Occasion::Prepare && callback.is_cut && callback.span.overlaps(rest) {
            return false;
        }

        needed += callback.span.within(rest);
        if callback.occasion == Occasion::Prepare && callback.has_failed && callback.span.overlaps(rest) {
            needed += NEXT_SNAPSHOT;
        }
    }

    needed <= rest.length()
}
