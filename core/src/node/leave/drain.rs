//! An operator's leave from one hub. A leave cannot be undone, so the node drains first, and only an empty node leaves.
//! At the timeout, the node stays.
//!
//! The driver carries out one [`Action`] at a time, and answers through the method that the action names.

#[cfg(test)]
mod tests;

use core::time::Duration;

use super::Situation;
use crate::time::Time;

/// The interval between two looks during a wait.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The driver's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Answer through [`DrainAndLeave::looked`].
    Look,
    /// The same, after this time.
    LookAfter(Duration),
    /// Drain the node within this time, and answer through [`DrainAndLeave::drained`].
    Drain(Duration),
    /// Begin no new work, wait this long for the running work, and answer through [`DrainAndLeave::work_ended`].
    FinishWork(Duration),
    /// Leave unless that ends a quorum or loses children. The result of this attempt is the procedure's.
    TryLeave {
        /// The total time.
        deadline: Duration,
        /// Whether to end the drain at the same time, since a disk would keep the drain beyond the node's restart.
        undrains: bool,
    },
    /// The procedure is over, and the node stays.
    Stay {
        /// The reason.
        why: Obstacle,
        /// Whether to end the drain. A drain that an operator began earlier goes on.
        undrains: bool,
    },
}

/// Why a node stays without an attempt to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The quorum needed the node for the whole time.
    Needed,
    /// This many children or activities remain.
    NotMoved(u64),
}

/// The result of [`Action::Drain`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drained {
    /// The drain has ended, and this many children or activities remain.
    Remaining(u64),
    /// The drain has begun, but has returned at once.
    Begun,
    /// An earlier drain is under way.
    Already,
    /// No node takes children.
    NoTarget,
    /// No move can begin, for a reason that the leave itself handles.
    Impossible,
}

/// The facts that a drain needs beside the [`Situation`].
#[derive(Clone, Copy, Debug)]
pub struct Census {
    /// How many children run on the node.
    pub running: u64,
    /// Whether there is another node, even if it takes no children yet.
    pub has_peer: bool,
}

/// The state of one such leave.
#[derive(Debug)]
pub struct DrainAndLeave {
    began: Time,
    timeout: Duration,
    /// The least time for the leave of the empty node.
    last_step: Duration,
    question: Question,
    has_drained: bool,
}

/// The purpose of the next look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Question {
    /// Whether the node needs a drain at all.
    IsDrainNeeded,
    MayDrain,
    /// Whether a node will soon take children.
    IsTargetComing,
    /// Whether a drain that gave no result has ended.
    HasDrainEnded,
    /// Whether the quorum can still spare the empty node.
    MayLeave,
}

impl DrainAndLeave {
    /// Begins a leave whose drain may take `timeout`.
    #[must_use]
    pub fn begin(now: Time, timeout: Duration, last_step: Duration) -> (Self, Action) {
        let procedure = Self {
            began: now,
            timeout,
            last_step,
            question: Question::IsDrainNeeded,
            has_drained: false,
        };
        (procedure, Action::Look)
    }

    /// Answers [`Action::Look`].
    pub fn looked(&mut self, now: Time, situation: &Situation, census: Census) -> Action {
        let remaining = self.remaining(now);
        let is_needed = !situation.needed_by.is_empty();
        let is_empty = census.running == 0;

        match self.question {
            // An empty node has nothing to drain, and may take its turn among the nodes that wish to leave.
            Question::IsDrainNeeded if is_needed && is_empty => {
                Action::TryLeave { deadline: remaining, undrains: false }
            }
            // A leave that the quorum would refuse moves no child.
            Question::IsDrainNeeded | Question::MayDrain if is_needed => {
                self.wait(remaining, Question::MayDrain, Obstacle::Needed)
            }
            Question::IsDrainNeeded | Question::MayDrain => Action::Drain(remaining),

            // Without a node that is about to take children, the attempt names the reason, or lets the last node go.
            Question::IsTargetComing if is_empty || !census.has_peer || !situation.has_taker() => self.emptied(0),
            Question::IsTargetComing => self.wait(remaining, Question::MayDrain, Obstacle::NotMoved(census.running)),

            Question::HasDrainEnded if is_empty => Action::FinishWork(remaining),
            Question::HasDrainEnded => {
                self.wait(remaining, Question::HasDrainEnded, Obstacle::NotMoved(census.running))
            }

            Question::MayLeave if is_needed => self.wait(remaining, Question::MayLeave, Obstacle::Needed),
            Question::MayLeave => {
                Action::TryLeave { deadline: remaining.max(self.last_step), undrains: self.has_drained }
            }
        }
    }

    /// Answers [`Action::Drain`].
    pub fn drained(&mut self, drained: Drained) -> Action {
        self.has_drained = matches!(drained, Drained::Remaining(_) | Drained::Begun);
        match drained {
            Drained::Remaining(count) => self.emptied(count),
            Drained::Begun | Drained::Already => self.look(Question::HasDrainEnded),
            Drained::NoTarget => self.look(Question::IsTargetComing),
            Drained::Impossible => self.emptied(0),
        }
    }

    /// Answers [`Action::FinishWork`]. `is_all` says whether all work has ended in time.
    pub fn work_ended(&mut self, is_all: bool) -> Action {
        self.emptied(u64::from(!is_all))
    }

    /// Goes on after a drain. Another node may have left meanwhile, so the quorum is checked again.
    fn emptied(&mut self, unmoved: u64) -> Action {
        if unmoved > 0 {
            return self.stay(Obstacle::NotMoved(unmoved));
        }
        self.look(Question::MayLeave)
    }

    fn look(&mut self, question: Question) -> Action {
        self.question = question;
        Action::Look
    }

    /// Looks again soon, or gives up because of `obstacle` if no time remains.
    fn wait(&mut self, remaining: Duration, question: Question, obstacle: Obstacle) -> Action {
        if remaining.is_zero() {
            return self.stay(obstacle);
        }

        self.question = question;
        Action::LookAfter(POLL_INTERVAL)
    }

    fn stay(&self, why: Obstacle) -> Action {
        Action::Stay { why, undrains: self.has_drained }
    }

    fn remaining(&self, now: Time) -> Duration {
        self.timeout.saturating_sub(now.since(self.began))
    }
}
