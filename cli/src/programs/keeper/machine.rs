//! The state machine of the keeper. It reads no clock and touches no process. All times are values of
//! [`super::protocol::now`].

use std::time::Duration;

use super::protocol::{Cause, End, Exit};

/// How often the keeper repeats the kill. A process may have forked after it was found and before it was killed.
const KILL_INTERVAL: Duration = Duration::from_millis(20);
/// A kill that takes this long is reported, and from then on repeated only at this interval.
const STUCK_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    /// The program may run until `until`, and then take `grace` to stop.
    Lease {
        until: Duration,
        grace: Duration,
    },
    /// The keeper has the child's lock file.
    Locked,
    /// The node or a signal asks for a stop.
    Stop(Cause),
    /// The node's end of the socket is closed.
    NodeGone,
    MainEnded(Exit),
    /// No descendant of the keeper is left.
    AllReaped,
    /// No other input is pending. The program is started only on this input, so a stop request that has already arrived
    /// prevents the start.
    Idle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Spawn,
    /// Send the stop signal to the program's process group.
    Signal,
    /// Send the stop signal to the descendants outside that group, since the main process can no longer stop them.
    SignalRest,
    /// Kill all descendants.
    Kill,
    /// Report to the node that some processes outlast the kill.
    Stuck,
    /// Report to the node how the program ended, then exit.
    Finish(End),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Waiting,
    Running,
    Stopping {
        kill_at: Duration,
    },
    Killing {
        again_at: Duration,
    },
    Finished,
}

#[derive(Debug, Default)]
pub(super) struct Machine {
    state: State,
    lease_until: Duration,
    grace: Duration,
    has_lock: bool,
    killed_at: Option<Duration>,
    is_stuck: bool,
    end: End,
}

impl Machine {
    /// Handles one input. Deadlines are checked first, so a renewal after the lease's end cannot prevent the stop.
    pub(super) fn step(&mut self, now: Duration, input: Input) -> impl Iterator<Item = Action> + use<> {
        let lapsed = (self.state == State::Running && now >= self.lease_until)
            .then(|| self.stop(self.lease_until, Cause::Lapsed));
        let is_due =
            matches!(self.state, State::Stopping { kill_at: at } | State::Killing { again_at: at } if now >= at);
        let is_late = is_due && self.killed_at.is_some_and(|at| now >= at + STUCK_AFTER);
        let stuck =
            (is_late && input == Input::Idle && !std::mem::replace(&mut self.is_stuck, true)).then_some(Action::Stuck);
        let overdue = is_due.then(|| {
            self.end.outlasted_grace |= matches!(self.state, State::Stopping { .. });
            self.kill(now)
        });
        [lapsed, overdue, stuck, self.apply_input(now, input)].into_iter().flatten()
    }

    /// When [`Machine::step`] must be called at the latest.
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        match self.state {
            State::Waiting | State::Finished => None,
            State::Running => Some(self.lease_until),
            State::Stopping { kill_at: at } | State::Killing { again_at: at } => Some(at),
        }
    }

    fn apply_input(&mut self, now: Duration, input: Input) -> Option<Action> {
        match (self.state, input) {
            (State::Finished, _) => None,
            (State::Waiting | State::Running, Input::Lease { until, grace }) => {
                // If the hub has lost its quorum, the node has no lease, and the deadline has passed. Count the
                // grace period from now in that case, since now is still within the previous lease.
                self.lease_until = until.max(now);
                self.grace = grace;
                None
            }
            (State::Waiting, Input::Locked) => {
                self.has_lock = true;
                None
            }
            (State::Waiting, Input::Idle) if self.has_lock && now < self.lease_until => {
                self.state = State::Running;
                Some(Action::Spawn)
            }
            (State::Waiting, Input::Stop(cause)) => {
                self.end.cause = cause;
                Some(self.finish())
            }
            (State::Waiting, Input::NodeGone) => Some(self.finish()),
            (State::Waiting, _) => None,
            (State::Running, Input::Stop(cause)) => Some(self.stop(now, cause)),
            // The node is gone, so kill the program without a grace period: in a hub without leases, another node may
            // start the program at once.
            (_, Input::NodeGone) => Some(self.kill(now)),
            (_, Input::MainEnded(exit)) => {
                self.end.exit = Some(exit);

                // A wrapper script ends at the stop signal, while its worker still needs the grace.
                Some(if matches!(self.state, State::Stopping { .. }) {
                    Action::SignalRest
                } else {
                    self.kill(now)
                })
            }
            (_, Input::AllReaped) => Some(self.finish()),
            (_, Input::Lease { .. } | Input::Locked | Input::Stop(_) | Input::Idle) => None,
        }
    }

    fn stop(&mut self, since: Duration, cause: Cause) -> Action {
        self.state = State::Stopping { kill_at: since.saturating_add(self.grace) };
        self.end.cause = cause;
        Action::Signal
    }

    fn kill(&mut self, now: Duration) -> Action {
        self.killed_at.get_or_insert(now);
        self.state = State::Killing { again_at: now + if self.is_stuck { STUCK_AFTER } else { KILL_INTERVAL } };
        Action::Kill
    }

    fn finish(&mut self) -> Action {
        self.state = State::Finished;
        Action::Finish(self.end)
    }
}

#[cfg(test)]
mod tests;
