//! Passes failed attempts to the child's code. An activity with a notice stands still, so it never has two.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;

use super::Step;
use super::draft::{Draft, Turn};
use crate::machine::{Mishap, Note, Retried};
use crate::record::{Notice, Pending, RequestId, Schedule};
use crate::simulation::Cause;

impl Pending {
    /// Rule 99: the notice is stored in the write that counts the attempt's failure.
    pub(super) fn add_notice(&mut self, perhaps: bool, step: &Step<'_>) {
        let is_wanted = step.policy(&self.name).is_some_and(|policy| policy.has_notices);
        if is_wanted {
            let retry = Schedule { at_ms: step.now.wall_ms, attempts: 0 };
            self.notice = Some(Notice { number: self.retry.attempts, perhaps, retry });
        }
    }
}

impl Draft {
    /// Removes a request whose handler has run. A request with a notice stays, so that the handler can cancel it.
    pub(super) fn take_result(&mut self, id: RequestId) -> Option<Pending> {
        self.record.pending.get(&id).filter(|pending| pending.notice.is_none())?;
        self.record.change().pending.remove(&id)
    }

    pub(super) fn notice_handled(&mut self, id: RequestId, turn: Result<Turn, String>, step: &mut Step<'_>) {
        let Some(Notice { number, retry, .. }) = self.record.pending.get(&id).and_then(|it| it.notice) else { return };
        let Some(pending) = self.record.change().pending.get_mut(&id) else { return };
        match turn {
            Ok(turn) => {
                pending.notice = None;
                self.apply(turn, || Cause::Notice(id, number), Some(Bytes::new()), step);
            }
            Err(problem) => {
                step.note(Note::Retries(Retried::Result, pending.name.clone(), retry.attempts, problem.clone()));
                step.note(Note::Request(pending.name.clone(), Mishap::HandlerFailed, problem));
                if retry.attempts == 0 {
                    pending.schedule_mut().postpone(step.now.wall_ms);
                }
            }
        }
    }
}
