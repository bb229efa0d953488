//! Prepares a leave, and decides the next step when the node cannot go.
//!
//! The caller carries out one [`Action`] at a time, and answers with the [`Event`] that the action names. A signal
//! may end any action early.

#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::id::HubId;
use crate::peers::departure::Stayed;
use crate::peers::takeover::{LastCopies, NotTaking};
use crate::time::Time;

/// How long to wait for a live node to join the hub before concluding that it does not run that hub.
const JOIN_GRACE: Duration = Duration::from_secs(3);
/// The interval between two tries while no other node can take the children.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between two looks during a drain's waits.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// By how much a forced leave may exceed the timeout, so that children have time to stop.
const MAX_OVERRUN: Duration = Duration::from_secs(2);

/// The policy for a node that cannot leave in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The process must end, so the leave is forced after two thirds of the timeout.
    ThenForce {
        /// How long load balancers need to switch. This time adds to the timeout.
        delay: Duration,
        /// Whether running work ends first. Its time adds to the timeout.
        finishes_work: bool,
        /// The timeout's name in log lines.
        timeout_name: &'static str,
    },
    /// The node stays. A leave cannot be undone, so the timeout applies to a drain, and only an empty node leaves.
    ThenStay {
        /// The least time for the leave of the empty node.
        last_step: Duration,
    },
}

/// The node's condition in the hubs that it is to leave.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    /// The children that no other node would take.
    pub last_copies: Vec<LastCopies>,
    /// The hubs whose quorums need the node.
    pub needed_by: Vec<HubId>,
    /// How many children run on the node.
    pub running: u64,
    /// Whether there is another node, even if it takes no children yet.
    pub has_peer: bool,
    /// Whether the node has begun to move its children away in all hubs.
    pub has_begun: bool,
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

/// The caller's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Answer with [`Event::Looked`].
    Look,
    /// Answer with [`Event::Done`] after this time.
    Sleep(Duration),
    /// Report the node as leaving, and answer with [`Event::Announced`].
    Announce,
    /// Begin no new work, wait for the running work within the limit, and answer with [`Event::WorkEnded`].
    FinishWork(Option<Duration>),
    /// Answer with [`Event::Drained`].
    Drain(Duration),
    /// Take back the announcement, the pause of work and the drain. Answer with [`Event::Done`].
    Undo,
    /// Leave unless that ends a quorum or loses children. Answer with [`Event::Left`] or [`Event::Stayed`].
    TryLeave {
        /// The total time.
        deadline: Duration,
        /// Whether to end the drain at the same time, since a disk would keep the drain beyond the node's restart.
        undrains: bool,
    },
    /// Report the node as leaving, leave in any case, and answer with [`Event::Left`].
    Force {
        /// The total time.
        deadline: Duration,
        /// Whether running work is interrupted.
        hurries: bool,
    },
    /// The procedure is over.
    End(Outcome),
}

/// The answer to an [`Action`], or an interruption.
#[derive(Clone, Debug)]
pub enum Event {
    /// The action has ended, and has no result.
    Done,
    /// The answer to [`Action::Look`].
    Looked(Situation),
    /// The answer to [`Action::Announce`].
    Announced {
        /// Whether a load balancer polls the node's readiness.
        is_polled: bool,
    },
    /// The answer to [`Action::FinishWork`].
    WorkEnded {
        /// Whether all work has ended within the limit.
        is_all: bool,
    },
    /// The answer to [`Action::Drain`].
    Drained(Drained),
    /// The node has left, and this many children have not moved whole.
    Left(u64),
    /// The node has refused to leave.
    Stayed(Stayed),
    /// A further signal of this name has arrived.
    Signal(&'static str),
    /// The program forces the leave for this reason.
    Forced(&'static str),
}

/// The end of a procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The node has left.
    Left {
        /// How many children have not moved whole.
        children: u64,
        /// The hubs that have lost their quorums by this leave.
        ended_quorums: Vec<HubId>,
    },
    /// A signal of this name has arrived while the children were moving. The node must shut down at once.
    Interrupted(&'static str),
    /// The node stays, for the reason that its attempt has given.
    Stayed(Stayed),
    /// The node stays, because the quorum needed it for the whole time.
    Needed,
    /// The node stays, because this many children or activities remain.
    NotMoved(u64),
}

/// The state of one leave, up to its end.
#[derive(Debug)]
pub struct Procedure {
    policy: Policy,
    timeout: Duration,
    /// The instant from which the timeout counts. Waits that add to the timeout move it.
    began: Time,
    stage: Stage,
    /// Since when the timeout stands still.
    paused_at: Option<Time>,
    has_looked: bool,
    has_delayed: bool,
    has_drained: bool,
    has_logged_obstacle: bool,
    is_forced: bool,
    ended_quorums: Vec<HubId>,
}

/// The purpose of the current action.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    /// Looks whether a preparation makes sense.
    Deciding,
    Announcing,
    Delaying,
    FinishingWork,
    Draining,
    /// Looks whether a node will soon take children.
    LackingTarget,
    /// Looks whether a drain that gave no result has ended.
    AwaitingDrain,
    /// Looks whether the quorum can still spare the empty node.
    Confirming,
    Trying,
    /// Undoes the preparation, and then waits this long.
    Retreating(Duration),
    /// Undoes the preparation, and then ends.
    GivingUp(Outcome),
    /// Looks how far the leave is, after a signal of this name.
    Signalled(&'static str),
    Forcing,
}

impl Procedure {
    /// Begins a leave. One that `is_forced` from the start waits only for load balancers.
    #[must_use]
    pub fn begin(now: Time, timeout: Duration, policy: Policy, is_forced: bool) -> (Self, Action) {
        let (stage, action) = if is_forced {
            (Stage::Announcing, Action::Announce)
        } else {
            (Stage::Deciding, Action::Look)
        };
        let procedure = Self {
            policy,
            timeout,
            began: now,
            stage,
            paused_at: None,
            has_looked: false,
            has_delayed: false,
            has_drained: false,
            has_logged_obstacle: false,
            is_forced,
            ended_quorums: Vec::new(),
        };
        (procedure, action)
    }

    /// Whether [`Event::Forced`] would still change anything.
    #[must_use]
    pub fn may_be_forced(&self) -> bool {
        !self.is_forced
    }

    /// Handles the answer to the last action, and returns the next action.
    pub fn step(&mut self, now: Time, event: Event) -> Action {
        if let Some(paused_at) = self.paused_at.take() {
            self.began += now.since(paused_at);
        }

        match event {
            Event::Done => self.done(now),
            Event::Looked(situation) => self.looked(now, situation),
            Event::Announced { is_polled } => self.announced(now, is_polled),
            Event::WorkEnded { is_all } => self.work_ended(now, is_all),
            Event::Drained(drained) => self.drained(drained),
            Event::Left(children) => {
                Action::End(Outcome::Left { children, ended_quorums: mem::take(&mut self.ended_quorums) })
            }
            Event::Stayed(why) => self.refused(now, why),
            Event::Signal(name) if self.is_forced || matches!(self.stage, Stage::Signalled(_)) => {
                Action::End(Outcome::Interrupted(name))
            }
            Event::Signal(name) => self.enter(Stage::Signalled(name), Action::Look),
            Event::Forced(why) => self.force(now, why, false),
        }
    }

    fn enter(&mut self, stage: Stage, action: Action) -> Action {
        self.stage = stage;
        action
    }

    fn done(&mut self, now: Time) -> Action {
        match &self.stage {
            Stage::Delaying => self.balancers_switched(now),
            &Stage::Retreating(wait) => self.enter(Stage::Deciding, Action::Sleep(wait)),
            Stage::GivingUp(outcome) => Action::End(outcome.clone()),
            // A sleep between two looks has ended.
            _ => Action::Look,
        }
    }

    fn looked(&mut self, now: Time, situation: Situation) -> Action {
        let is_needed = !situation.needed_by.is_empty();
        let has_taker = situation.last_copies.is_empty();
        let is_first = !mem::replace(&mut self.has_looked, true);
        let may_wait = !self.remaining(now).is_zero();

        match (&self.stage, self.policy) {
            // Children that still wait for a taker get their `stop`.
            (&Stage::Signalled(name), _) if situation.has_begun && has_taker => Action::End(Outcome::Interrupted(name)),
            (&Stage::Signalled(name), _) => {
                self.ended_quorums = situation.needed_by;
                self.force(now, name, true)
            }

            // The node stays ready while it runs children that no other node could take.
            (_, Policy::ThenForce { .. }) if has_taker => self.enter(Stage::Announcing, Action::Announce),
            (_, Policy::ThenForce { .. }) => self.try_leave(now),

            // An empty node has nothing to drain, and may take its turn among the nodes that wish to leave.
            (Stage::Deciding, _) if is_first && is_needed && situation.running == 0 => self.try_leave(now),
            // A leave that the quorum would refuse moves no child.
            (Stage::Deciding | Stage::Confirming, _) if is_needed && may_wait => Action::Sleep(POLL_INTERVAL),
            (Stage::Deciding | Stage::Confirming, _) if is_needed => self.give_up(Outcome::Needed),
            (Stage::Deciding, _) => self.enter(Stage::Draining, Action::Drain(self.remaining(now))),

            // Without a node that is about to take children, the attempt names the reason, or lets the last node go.
            (Stage::LackingTarget, _) if situation.running == 0 || !situation.has_peer || !has_taker => self.emptied(0),
            (Stage::LackingTarget, _) if may_wait => self.enter(Stage::Deciding, Action::Sleep(POLL_INTERVAL)),

            (Stage::AwaitingDrain, _) if situation.running == 0 => {
                self.enter(Stage::FinishingWork, Action::FinishWork(Some(self.remaining(now))))
            }
            (Stage::AwaitingDrain, _) if may_wait => Action::Sleep(POLL_INTERVAL),
            (Stage::LackingTarget | Stage::AwaitingDrain, _) => self.emptied(situation.running),

            (_, Policy::ThenStay { last_step }) => {
                let deadline = self.remaining(now).max(last_step);
                self.enter(Stage::Trying, Action::TryLeave { deadline, undrains: self.has_drained })
            }
        }
    }

    fn announced(&mut self, now: Time, is_polled: bool) -> Action {
        if let Policy::ThenForce { delay, .. } = self.policy
            && is_polled
            && !mem::replace(&mut self.has_delayed, true)
        {
            self.paused_at = Some(now);
            return self.enter(Stage::Delaying, Action::Sleep(delay));
        }

        self.balancers_switched(now)
    }

    fn balancers_switched(&mut self, now: Time) -> Action {
        if self.is_forced {
            return self.enter(Stage::Forcing, Action::Force { deadline: self.forced_deadline(now), hurries: false });
        }
        if matches!(self.policy, Policy::ThenForce { finishes_work: true, .. }) {
            self.paused_at = Some(now);
            return self.enter(Stage::FinishingWork, Action::FinishWork(None));
        }

        self.try_leave(now)
    }

    fn work_ended(&mut self, now: Time, is_all: bool) -> Action {
        match self.policy {
            Policy::ThenForce { .. } => self.try_leave(now),
            Policy::ThenStay { .. } => self.emptied(u64::from(!is_all)),
        }
    }

    fn drained(&mut self, drained: Drained) -> Action {
        self.has_drained = matches!(drained, Drained::Remaining(_) | Drained::Begun);
        match drained {
            Drained::Remaining(count) => self.emptied(count),
            Drained::Begun | Drained::Already => self.enter(Stage::AwaitingDrain, Action::Look),
            Drained::NoTarget => self.enter(Stage::LackingTarget, Action::Look),
            Drained::Impossible => self.emptied(0),
        }
    }

    /// Goes on after a drain. Another node may have left meanwhile, so the quorum is checked again.
    fn emptied(&mut self, remaining: u64) -> Action {
        if remaining > 0 {
            return self.give_up(Outcome::NotMoved(remaining));
        }
        self.enter(Stage::Confirming, Action::Look)
    }

    fn give_up(&mut self, outcome: Outcome) -> Action {
        if self.has_drained {
            self.enter(Stage::GivingUp(outcome), Action::Undo)
        } else {
            Action::End(outcome)
        }
    }

    fn try_leave(&mut self, now: Time) -> Action {
        self.enter(Stage::Trying, Action::TryLeave { deadline: self.remaining(now), undrains: false })
    }

    fn refused(&mut self, now: Time, why: Stayed) -> Action {
        let Policy::ThenForce { timeout_name, .. } = self.policy else { return Action::End(Outcome::Stayed(why)) };
        match why {
            // The attempt has waited for the quorum already.
            Stayed::Quorum(needed) => self.ended_quorums = needed.into_iter().map(|needed| needed.hub).collect(),
            Stayed::LastCopies(last) => {
                let wait = self.remaining(now).saturating_sub(self.reserve()).min(RETRY_INTERVAL);
                let is_early = now.since(self.began) < JOIN_GRACE && last.iter().any(may_join);
                if (wait.is_zero() || !is_early) && !mem::replace(&mut self.has_logged_obstacle, true) {
                    log_obstacle(&last, timeout_name);
                }

                if !wait.is_zero() {
                    return self.enter(Stage::Retreating(wait), Action::Undo);
                }
            }
        }

        self.force(now, &alloc::format!("{timeout_name} allows no longer wait"), false)
    }

    fn force(&mut self, now: Time, why: &str, hurries: bool) -> Action {
        tracing::warn!(why, "the leave is forced");
        self.is_forced = true;
        self.enter(Stage::Forcing, Action::Force { deadline: self.forced_deadline(now), hurries })
    }

    fn remaining(&self, now: Time) -> Duration {
        self.timeout.saturating_sub(now.since(self.began))
    }

    /// The last third of the timeout, in which the children move or stop.
    fn reserve(&self) -> Duration {
        self.timeout / 3
    }

    /// Waiting for activities and then for a quorum can use up part of the reserve.
    fn forced_deadline(&self, now: Time) -> Duration {
        let remaining = self.remaining(now);
        self.reserve().clamp(remaining, remaining.saturating_add(MAX_OVERRUN))
    }
}

/// Whether one of the other nodes may be about to join the hub.
fn may_join(last: &LastCopies) -> bool {
    last.others.iter().any(|(_, why)| *why == NotTaking::NotInHub)
}

fn log_obstacle(all: &[LastCopies], timeout_name: &str) {
    for last in all {
        tracing::error!(
            hub = %last.hub, children = last.children,
            "not leaving: {last}. The node keeps running for two thirds of {timeout_name}. Give the other nodes the \
             same settings, or undo what keeps them from taking children; a second signal forces it to leave now"
        );
    }
}
