//! Ends calls. The child's node sends a *reply* to the caller's node, and that node *answers* the caller.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Calls, Routes};
use crate::driver::{CallKey, DropCause};
use crate::id::{ChildId, Member};
use crate::membership::peers::Topology;
use crate::registry::Key;
use crate::request::CallError;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::HubMessage;

impl Calls {
    /// Sends a reply to the node that the call came from, which may be this one.
    pub(crate) fn reply(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        call: &CallKey,
        reply: Result<Bytes, CallError>,
    ) {
        // No caller learns of the loss of a cast to a pid, so the loss is counted here.
        if self.pinned_casts.remove(call) {
            match &reply {
                Err(CallError::NotFound(id)) => self.count_dropped(step, id, DropCause::Ended, 1),
                Err(CallError::Overloaded(id)) => self.count_dropped(step, id, DropCause::MailboxFull, 1),
                _ => {}
            }
        }

        if call.caller.node == topology.me.node {
            return self.answer(step, call.number, reply);
        }

        self.callers.store_reply(step.now, call, &reply);
        if topology.peers.of(&call.caller).is_some() {
            step.send(&call.caller, HubMessage::CallReply { number: call.number, reply });
        }
    }

    /// Ends a call, if it is still open, and answers its caller.
    pub(super) fn answer(&mut self, step: &mut Step<'_>, number: u64, reply: Result<Bytes, CallError>) {
        let Some(call) = self.remove(number) else { return };
        match call.caller {
            Some(_) => call.answer(step, reply),
            None => self.mail_request_ended(step, number, &call, reply.err()),
        }
    }

    /// Ends a cast that is on its way.
    pub(super) fn confirm_cast(&mut self, step: &mut Step<'_>, number: u64) {
        self.answer(step, number, Ok(Bytes::new()));
    }

    /// Ends a call, if it is still open, with an error that names its child.
    pub(super) fn fail(&mut self, step: &mut Step<'_>, number: u64, error: fn(ChildId) -> CallError) {
        if let Some(call) = self.open.get(&number) {
            self.answer(step, number, Err(error(call.key.id.clone())));
        }
    }

    /// Handles a member that is down. It may or may not have handled the calls that it has not answered.
    pub(crate) fn member_down(&mut self, step: &mut Step<'_>, member: &Member) {
        self.callers.caller_down(step.now, member);
        self.receipts.member_down(member);

        let unanswered = self.open.iter().filter(|(_, call)| call.host() == Some(member));
        let numbers: Vec<u64> = unanswered.map(|(number, _)| *number).collect();

        for number in numbers {
            self.fail(step, number, CallError::Gone);
        }
    }

    /// Times out up to `most` calls whose deadline is not after `now`, and sends the receipts that are due.
    pub(crate) fn expire(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, now: Time, most: usize) {
        self.is_in_leave_grace &= Some(now) < self.leave_grace_end;
        self.receipts.send_due(step);

        for _ in 0..most {
            let Some(&(_, number)) = self.deadlines.first().filter(|(at, _)| *at <= now) else { break };

            let unsent = self.open.get(&number).filter(|call| self.is_waiting(&call.key, number));
            match unsent.map(|call| (call, error_of_wait(routes, &call.key))) {
                Some((_, Some(error))) => self.answer(step, number, Err(error)),
                // A sender that waits for room learns for certain that its message was not handled.
                Some((call, None)) if call.options.waits_for_room => self.fail(step, number, CallError::Overloaded),
                _ => self.fail(step, number, CallError::Timeout),
            }
        }
    }

    /// Drops the replies that have been kept long enough.
    pub(crate) fn prune_replies(&mut self, now: Time) {
        self.callers.expire_replies(now);
        self.mail.forget_old_casts(now);
    }
}

/// Why no instance takes the child's messages, if its state waits for one.
fn error_of_wait(&Routes { site, placement, .. }: &Routes<'_>, key: &Key) -> Option<CallError> {
    let (node, reason) = placement.cause_of_wait(site, key)?;
    Some(CallError::not_serving(&key.id, node, &reason))
}
