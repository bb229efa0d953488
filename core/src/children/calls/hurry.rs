//! Shortens the wait of a message for room, because its sender must go on. The sender may be a child that has to move.
//!
//! Only the child's node knows whether the message has entered the mailbox, so that node still decides. The caller's
//! node only sends it a notice of the shorter wait.

use super::call::HURRIED_WAIT;
use super::keep::Released;
use super::{Calls, Routes};
use crate::id::{Member, NodeId, RequestId};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::wire::protocol::{HubMessage, MailRequest};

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

        let number = self.fresh_number();
        step.send(host, HubMessage::Mail { number, id: key.id.clone(), request: MailRequest::Hurry(hurried) });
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
