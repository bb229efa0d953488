//! The leave of a process that must end. The node waits while the others need it, and then leaves by force.
//!
//! While the process has an open service, the children move only to a member that stays, and the node forces nothing.
//! The timeout counts once the driver has called [`Exit::service_ended`].
//!
//! The driver carries out one [`Action`] at a time, and answers with the [`Event`] that the action names.
//! [`Event::Signal`] and [`Event::Forced`] may end any action early. The procedure is over once the node has left.

#[cfg(test)]
mod tests;

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::{Situation, time_to_move};
use crate::id::HubId;
use crate::membership::peers::departure::Stayed;
use crate::membership::peers::takeover::{LastCopies, NotTaking};
use crate::time::Time;

/// How long to wait for a live node to join the hub before concluding that it does not run that hub.
const JOIN_GRACE: Duration = Duration::from_secs(3);
/// The interval between two tries while no other node can take the children.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// By how much a forced leave may exceed the timeout, so that children have time to stop.
const MAX_OVERRUN: Duration = Duration::from_secs(2);

/// The times of an exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// How long the leave may take.
    pub timeout: Duration,
    /// Whether a service still uses the node, to finish its open requests.
    pub has_service: bool,
    /// The timeout's name in log lines.
    pub timeout_name: &'static str,
    /// How long load balancers need to switch. This time adds to the timeout.
    pub delay: Duration,
    /// Whether running work ends first. Its time adds to the timeout.
    pub finishes_work: bool,
}

/// The driver's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Answer with [`Event::Looked`].
    Look,
    /// Answer with [`Event::Done`] after this time.
    Sleep(Duration),
    /// Answer with [`Event::Done`] after this time, or as soon as the service has ended.
    AwaitService(Duration),
    /// Report the node as leaving, and answer with [`Event::Announced`].
    Announce,
    /// Begin no new work, and answer with [`Event::Done`] once the running work has ended.
    FinishWork,
    /// Take back the announcement and the pause of work. Answer with [`Event::Done`].
    Undo,
    /// Leave within this time, unless that ends a quorum or loses children. Answer a refusal with [`Event::Stayed`].
    TryLeave(Duration),
    /// Report the node as leaving, and leave in any case.
    Force {
        /// The total time.
        deadline: Duration,
        /// Whether running work is interrupted.
        hurries: bool,
    },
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
    /// The node has refused to leave.
    Stayed(Stayed),
    /// A further signal of this name has arrived.
    Signal(&'static str),
    /// The program forces the leave for this reason.
    Forced(&'static str),
}

/// The state of one exit.
#[derive(Debug)]
pub struct Exit {
    terms: Terms,
    /// The instant from which the timeout counts. Waits that add to the timeout move it.
    began: Time,
    /// The part of the timeout that the service has used.
    spent: Duration,
    /// Since when the timeout stands still.
    paused_at: Option<Time>,
    stage: Stage,
    is_forced: bool,
    has_delayed: bool,
    has_logged_obstacle: bool,
    /// From the last look.
    has_keepers: bool,
    ended_quorums: Vec<HubId>,
}

/// The purpose of the current action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Looks whether another node would take the children.
    Deciding,
    Announcing,
    /// Gives load balancers their time.
    Delaying,
    FinishingWork,
    /// Tries to leave beside the service. A refusal only means that the children move after the service.
    LeavingEarly,
    /// Undoes the preparation of such a try.
    Postponing,
    Leaving,
    /// Looks which quorums a forced leave will end.
    Forcing,
    /// Undoes the preparation, and then waits this long.
    Retreating(Duration),
    /// Looks how far the leave is, after a signal of this name.
    Signalled(&'static str),
}

impl Exit {
    /// Begins an exit. One that `is_forced` from the start waits only for load balancers.
    #[must_use]
    pub fn begin(now: Time, terms: Terms, is_forced: bool) -> (Self, Action) {
        let (stage, action) = if is_forced {
            (Stage::Announcing, Action::Announce)
        } else {
            (Stage::Deciding, Action::Look)
        };
        let exit = Self {
            terms,
            began: now,
            spent: Duration::ZERO,
            paused_at: None,
            stage,
            is_forced,
            has_delayed: false,
            has_logged_obstacle: false,
            has_keepers: false,
            ended_quorums: Vec::new(),
        };
        (exit, action)
    }

    /// Whether [`Event::Forced`] would still change anything.
    #[must_use]
    pub fn may_be_forced(&self) -> bool {
        !self.is_forced
    }

    /// The hubs whose quorums still needed the node when its leave was forced.
    #[must_use]
    pub fn ended_quorums(&self) -> &[HubId] {
        &self.ended_quorums
    }

    /// Notes the end of the service, which has used `spent` of the timeout. Returns the time that the leave has from now
    /// on. The current action goes on, unless it is [`Action::AwaitService`].
    pub fn service_ended(&mut self, now: Time, spent: Duration) -> Duration {
        self.terms.has_service = false;
        self.spent = spent;
        self.began = now;
        self.paused_at = self.paused_at.map(|_| now);
        self.remaining(now)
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
            Event::Stayed(why) => self.refused(now, why),
            Event::Signal(name) => self.signalled(name),
            Event::Forced(why) => {
                self.note_forced(why);
                self.enter(Stage::Forcing, Action::Look)
            }
        }
    }

    fn enter(&mut self, stage: Stage, action: Action) -> Action {
        self.stage = stage;
        action
    }

    fn done(&mut self, now: Time) -> Action {
        match self.stage {
            Stage::Delaying => self.balancers_switched(now),
            Stage::FinishingWork => self.try_leave(now),
            Stage::Retreating(wait) => self.enter(Stage::Deciding, Action::Sleep(wait)),
            Stage::Postponing if self.terms.has_service => self.await_service(),
            // The wait between two tries has ended.
            _ => self.enter(Stage::Deciding, Action::Look),
        }
    }

    fn looked(&mut self, now: Time, situation: Situation) -> Action {
        self.has_keepers = situation.has_keepers && !situation.has_taker();
        match self.stage {
            Stage::Signalled(name) => self.hurry(now, name, situation),
            Stage::Forcing => self.force(now, situation.needed_by, false),
            _ if self.terms.has_service && !situation.allows_early_leave() => self.await_service(),
            _ if situation.has_taker() => self.enter(Stage::Announcing, Action::Announce),
            // The node stays ready while it runs children that no other node could take. The attempt names the reason,
            // or lets the node go if all nodes are stopping.
            _ => self.try_leave(now),
        }
    }

    fn announced(&mut self, now: Time, is_polled: bool) -> Action {
        // A second delay would add to the timeout again, and the service manager expects only one.
        if !is_polled || self.has_delayed {
            return self.balancers_switched(now);
        }

        self.has_delayed = true;
        self.paused_at = Some(now);
        self.enter(Stage::Delaying, Action::Sleep(self.terms.delay))
    }

    fn balancers_switched(&mut self, now: Time) -> Action {
        if self.is_forced {
            return self.enter(Stage::Forcing, Action::Look);
        }
        if self.terms.finishes_work {
            self.paused_at = Some(now);
            return self.enter(Stage::FinishingWork, Action::FinishWork);
        }

        self.try_leave(now)
    }

    fn await_service(&mut self) -> Action {
        self.enter(Stage::Deciding, Action::AwaitService(RETRY_INTERVAL))
    }

    fn try_leave(&mut self, now: Time) -> Action {
        if self.terms.has_service {
            // This time paces the moves. The deadline is set when the service ends.
            let span = self.remaining(now).max(time_to_move(self.terms.timeout));
            return self.enter(Stage::LeavingEarly, Action::TryLeave(span));
        }

        self.enter(Stage::Leaving, Action::TryLeave(self.remaining(now)))
    }

    fn refused(&mut self, now: Time, why: Stayed) -> Action {
        match why {
            _ if self.stage == Stage::LeavingEarly => self.enter(Stage::Postponing, Action::Undo),
            // The attempt has waited for the quorum already.
            Stayed::Quorum(needed) => {
                self.note_timeout();
                self.force(now, needed.into_iter().map(|needed| needed.hub).collect(), false)
            }
            Stayed::LastCopies(last) => self.await_taker(now, &last),
        }
    }

    /// Tries again soon, or forces the leave once only the children's time remains. Deposits get two thirds of the
    /// timeout, as in any other leave.
    fn await_taker(&mut self, now: Time, last: &[LastCopies]) -> Action {
        let thirds = if self.has_keepers { 2 } else { 1 };
        let time_to_wait = self.remaining(now).saturating_sub(thirds * time_to_move(self.terms.timeout));
        if time_to_wait.is_zero() {
            self.log_obstacle_once(last);
            self.note_timeout();
            return self.enter(Stage::Forcing, Action::Look);
        }

        // A node that has just started is no obstacle yet.
        let awaits_joiner = now.since(self.began) < JOIN_GRACE && last.iter().any(may_join);
        if !awaits_joiner {
            self.log_obstacle_once(last);
        }
        self.enter(Stage::Retreating(time_to_wait.min(RETRY_INTERVAL)), Action::Undo)
    }

    fn signalled(&mut self, name: &'static str) -> Action {
        // A forced leave has no wait left that the signal could end.
        if self.is_forced || matches!(self.stage, Stage::Signalled(_)) {
            return self.cut_short(name);
        }

        self.enter(Stage::Signalled(name), Action::Look)
    }

    /// Ends the current wait after a signal.
    fn hurry(&mut self, now: Time, signal: &'static str, situation: Situation) -> Action {
        // Children that still wait for a taker are not moving, and get their `stop`.
        let are_children_moving = situation.has_begun && situation.has_taker();
        if are_children_moving {
            return self.cut_short(signal);
        }

        self.note_forced(signal);
        self.force(now, situation.needed_by, true)
    }

    fn note_timeout(&mut self) {
        self.note_forced(&alloc::format!("{} allows no longer wait", self.terms.timeout_name));
    }

    fn note_forced(&mut self, why: &str) {
        crate::util::log::warn!(why, "the leave is forced");
        self.is_forced = true;
    }

    fn force(&mut self, now: Time, needed_by: Vec<HubId>, hurries: bool) -> Action {
        self.ended_quorums = needed_by;
        self.enter(Stage::Leaving, Action::Force { deadline: self.forced_deadline(now), hurries })
    }

    /// Moves the deadline to the present. Unlike a shutdown, the deadline settles the account.
    fn cut_short(&mut self, why: &str) -> Action {
        crate::util::log::warn!(why, "leaving at once");
        self.is_forced = true;
        self.enter(Stage::Leaving, Action::Force { deadline: Duration::ZERO, hurries: true })
    }

    fn remaining(&self, now: Time) -> Duration {
        self.terms.timeout.saturating_sub(self.spent + now.since(self.began))
    }

    /// Waiting for activities and then for a quorum can use up part of the children's time.
    fn forced_deadline(&self, now: Time) -> Duration {
        let remaining = self.remaining(now);
        time_to_move(self.terms.timeout).clamp(remaining, remaining.saturating_add(MAX_OVERRUN))
    }

    fn log_obstacle_once(&mut self, all: &[LastCopies]) {
        if mem::replace(&mut self.has_logged_obstacle, true) {
            return;
        }

        let timeout_name = self.terms.timeout_name;
        for last in all {
            if self.has_keepers {
                crate::util::log::warn!(
                    hub = %last.hub, children = last.children,
                    "not leaving yet, since no other node takes the children: {}. They serve here for a third of \
                     {timeout_name}, or until a second signal. Then other nodes keep their states until a node can run them",
                    last.obstacles()
                );
                continue;
            }

            crate::util::log::error!(
                hub = %last.hub, children = last.children,
                "not leaving: {last}. The node keeps running for two thirds of {timeout_name}. Give the other nodes the \
                 same settings, or undo what keeps them from taking children; a second signal forces it to leave now"
            );
        }
    }
}

/// Whether one of the other nodes may be about to join the hub.
fn may_join(last: &LastCopies) -> bool {
    last.others.iter().any(|(_, why)| *why == NotTaking::NotInHub)
}
