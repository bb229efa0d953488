//! Shortens the wait of a message for room, because its sender must go on. The sender may be a child that has to move.
//!
//! Only the child's node knows whether the message has entered the mailbox, so that node still decides. The caller's
//! node tells it of the shorter wait in a *notice*: a call to no instance, whose payload is the message's number. A node
//! that takes the notice for a call refuses it, and the message then waits as long as before.

use bytes::Bytes;

use super::call::{HURRIED_WAIT, NO_INSTANCE};
use super::keep::Released;
use super::{Calls, Routes};
use crate::id::{Member, NodeId, RequestId};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::wire::protocol::{CallRef, CallTerms, Form, Wait};

const NOTICE_TERMS: CallTerms = CallTerms { form: Form::Call, wait: Wait::ForRoom(HURRIED_WAIT) };

impl Calls {
    /// Shortens the present wait of a local caller's message, and all its later ones. Returns the child whose backlog
    /// on this node has changed.
    pub(super) fn hurry_request(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        request: RequestId,
    ) -> Option<(Key, Released)> {
        let number = *self.room_waiters.get(&request)?;
        let call = self.open.get_mut(&number)?;
        call.is_hurried = true;

        let key = call.key.clone();
        if let Some(host) = call.host().cloned() {
            self.send_notice(step, routes.site, &host, &key, number);
            return None;
        }

        let released = self.hurry_waiter(step, routes, &key, &routes.site.me.node, number);
        Some((key, released))
    }

    fn send_notice(&mut self, step: &mut Step<'_>, site: &Site, host: &Member, key: &Key, hurried: u64) {
        if !site.can_call(host) {
            return;
        }

        let notice = CallRef {
            number: self.fresh_number(),
            id: &key.id,
            sequence: NO_INSTANCE,
            terms: NOTICE_TERMS,
            timeout: None,
            kind: None,
            trace: None,
            payload: &Bytes::copy_from_slice(&hurried.to_le_bytes()),
        };
        step.send(host, notice.into_message());
    }

    /// Shortens the wait of the message with this `number`, if the child's backlog has it.
    pub(super) fn hurry_waiter(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        caller: &NodeId,
        number: u64,
    ) -> Released {
        if !self.has_backlog(key) {
            return Released::default();
        }

        self.change_backlog(step, routes, key, |_, step, backlog| {
            backlog.limit_wait(caller, number, step.now + HURRIED_WAIT);
        })
    }
}

/// The number of the message that `call` hurries; `None` unless `call` is a notice.
pub(super) fn hurried_by(call: &CallRef<'_>) -> Option<u64> {
    let is_notice = call.sequence == NO_INSTANCE && call.terms.form == Form::Call && call.terms.waits_for_room();
    if !is_notice {
        return None;
    }

    let number = call.payload[..].try_into().ok()?;
    Some(u64::from_le_bytes(number))
}
