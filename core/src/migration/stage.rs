//! The stages of a [`Source`], and all transitions between them.
//!
//! | from | to | when |
//! |---|---|---|
//! | `Freezing` | `Frozen` | the snapshot arrives |
//! | `Freezing`, `Frozen` | `Resuming` | the move is aborted |
//! | `Resuming` | `Suspended` | the copy fails to resume, and has given no snapshot |
//! | `Suspended` | `Freezing` | its pause has ended |
//! | `Freezing`, or a new source | `Saving` | the hub locks |
//! | `Frozen`, `Resuming`, `Saving` | `Ending` | the copy must end or has exited, and its snapshot stays |
//! | `Kept`, or an adopted snapshot | `Ending` | a local instance that had the state has ended without serving |
//! | `Ending` | `Kept` | the instance is gone |
//!
//! A source is removed in any stage: when its copy serves again, another node has the state, or the state is lost.

use core::time::Duration;

use crate::migration::Source;
use crate::time::Time;

/// How far the sending side of a handover has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    /// The copy was asked for its snapshot.
    Freezing,
    /// The snapshot is taken, and the copy handles no messages. It resumes if its successor fails to serve.
    Frozen,
    /// The move is aborted, and the copy begins to serve again. The snapshot, if there is one, stays until it has.
    Resuming,
    /// The copy has failed both to give a snapshot and to resume. It handles nothing until its next try.
    Suspended,
    /// The hub has lost its quorum. The copy was asked for its last snapshot, and will be asked to stop next. Once the
    /// deadline has passed and `stage_deadline` is `None`, it has been asked to stop.
    Saving,
    /// The snapshot is taken, and the copy was asked to stop.
    Ending,
    /// The copy has ended, and only its snapshot remains.
    Kept,
}

impl Source {
    pub(super) fn enter_frozen(&mut self, commit_deadline: Option<Time>) {
        self.enter(Stage::Frozen, commit_deadline);
    }

    pub(super) fn enter_resuming(&mut self, slow_at: Time) {
        self.enter(Stage::Resuming, Some(slow_at));
        self.has_lost_conflict = false;
        // No later change of the row would bring back the calls that this node returned now.
        self.is_stuck = false;
    }

    pub(super) fn enter_suspended(&mut self, retry_at: Time) {
        self.enter(Stage::Suspended, Some(retry_at));
    }

    /// Begins another attempt to get the snapshot of a suspended copy.
    pub(super) fn enter_freezing(&mut self, now: Time, attempt: u32, limit: Duration) {
        self.enter(Stage::Freezing, Some(now + limit));
        self.attempt = attempt;
        self.pending = None;
        self.belongings = None;
        self.frozen_since = now;
    }

    pub(super) fn enter_saving(&mut self, now: Time, limit: Duration) {
        self.enter(Stage::Saving, Some(now + limit));
        self.frozen_since = now;
    }

    pub(super) fn enter_ending(&mut self) {
        self.enter(Stage::Ending, None);
    }

    /// Takes the state back from a local instance that has not served. The state's deadline stays.
    pub(super) fn enter_ending_after_try(&mut self) {
        self.enter(Stage::Ending, self.stage_deadline);
    }

    /// A state that was already kept once expires at its original deadline.
    pub(super) fn enter_kept(&mut self, expires_at: Time) {
        self.enter(Stage::Kept, self.stage_deadline.or(Some(expires_at)));
    }

    fn enter(&mut self, stage: Stage, deadline: Option<Time>) {
        self.stage = stage;
        self.stage_deadline = deadline;
    }
}
