//! Carries out the core's [`Exit`] in the turns of a loop. The core decides when the node waits, and when it leaves by
//! force.

use core::time::Duration;

use process_hub_core::__private::NodeExt;
use process_hub_core::__private::leave::exit::{Action, Event, Exit, Terms};
use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::{Node, Time};

/// One call of [`Embedded::terminate`](crate::Embedded::terminate). Its attempts follow each other, and all use its id.
#[derive(Debug)]
pub(crate) struct Termination {
    id: RequestId,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// No pump has begun the exit yet.
    Requested {
        timeout: Duration,
    },
    /// The exit goes on at this time.
    Sleeping(Exit, Time),
    /// The exit goes on with this action.
    Due(Exit, Action),
    AwaitingReply(Exit),
    Over,
}

impl Termination {
    pub(crate) fn new(id: RequestId, timeout: Duration) -> Self {
        Self { id, stage: Stage::Requested { timeout } }
    }

    pub(crate) fn id(&self) -> RequestId {
        self.id
    }

    pub(crate) fn next_timeout(&self) -> Option<Time> {
        match self.stage {
            Stage::Requested { .. } | Stage::Due(..) => Some(Time::ZERO),
            Stage::Sleeping(_, until) => Some(until),
            Stage::AwaitingReply(_) | Stage::Over => None,
        }
    }

    /// Advances the exit, and returns its next attempt to leave if one is due.
    pub(crate) fn next_input(&mut self, now: Time, node: &Node) -> Option<Input> {
        let (mut exit, mut action) = self.take_due(now)?;
        let request = loop {
            let event = match action {
                Action::Look => Event::Looked(node.leave_situation(None)),
                // An embedded node has neither probes nor activities, so there is nothing to prepare or to undo.
                Action::Announce => Event::Announced { is_polled: false },
                Action::FinishWork | Action::Undo => Event::Done,
                Action::Sleep(span) | Action::AwaitService(span) => {
                    self.stage = Stage::Sleeping(exit, now + span);
                    return None;
                }
                Action::TryLeave(deadline) => {
                    break Request::TryLeave { hub: None, deadline, guards_last_copies: true };
                }
                Action::Force { deadline, .. } => break Request::Leave { deadline },
            };
            action = exit.step(now, event);
        };

        self.stage = Stage::AwaitingReply(exit);
        Some(Input::Request { id: self.id, request })
    }

    fn take_due(&mut self, now: Time) -> Option<(Exit, Action)> {
        match core::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Requested { timeout } => {
                let timeout_name = "the timeout of `terminate`";
                let terms = Terms {
                    timeout,
                    has_service: false,
                    timeout_name,
                    delay: Duration::ZERO,
                    finishes_work: false,
                };
                Some(Exit::begin(now, terms, false))
            }
            Stage::Sleeping(mut exit, until) if until <= now => {
                let action = exit.step(now, Event::Done);
                Some((exit, action))
            }
            Stage::Due(exit, action) => Some((exit, action)),
            waiting => {
                self.stage = waiting;
                None
            }
        }
    }

    /// Takes the refusal of an attempt. Returns all other effects, including the last reply.
    pub(crate) fn apply(&mut self, now: Time, effect: Effect) -> Option<Effect> {
        let is_answer = matches!(effect, Effect::Reply { id, .. } if id == self.id);
        if !is_answer {
            return Some(effect);
        }

        match (core::mem::replace(&mut self.stage, Stage::Over), effect) {
            (Stage::AwaitingReply(mut exit), Effect::Reply { reply: Reply::Stayed(why), .. }) => {
                let action = exit.step(now, Event::Stayed(why));
                self.stage = Stage::Due(exit, action);
                None
            }
            (stage, left) => {
                if let Stage::AwaitingReply(exit) = stage {
                    log_ended_quorums(&exit);
                }
                Some(left)
            }
        }
    }
}

fn log_ended_quorums(exit: &Exit) {
    for hub in exit.ended_quorums() {
        crate::log::error!(%hub, "left, and ended a quorum: the other nodes stop their children too");
    }
}
