//! The inputs that can set messages in motion: callers' requests, members' messages, and changes around a backlog.
//!
//! Each input leaves its consequences to `agenda`, and returns once they are worked off. An input that can only end
//! calls, such as a child's reply or a timeout, needs no agenda and enters further down.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::bundles::Bundle;
use super::call::Call;
use super::deliver::Delivery;
use super::parcels::unpack;
use super::receipts::weight_of;
use super::{Calls, Routes};
use crate::driver::{CallKey, Queued, Request};
use crate::id::{Member, RequestId};
use crate::registry::Key;
use crate::request::CallError;
use crate::step::Step;
use crate::wire::protocol::{CallReport, Callee, HubMessage, MailRequest, WireCall};

/// The deliberate defect `Deaf` ignores the calls whose numbers are multiples of this one.
const DEAF_PERIOD: u64 = 7;

impl Calls {
    /// Accepts a local caller's call, cast or bundle. Ignores any other request.
    pub(crate) fn request(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, id: RequestId, request: Request) {
        if let Request::Bundle { id: child, kind, casts, timeout, .. } = request {
            let key = Key::new(&child);
            let released = self.send_bundle(step, routes, id, &key, Bundle { kind, casts }, timeout);
            return self.follow_up(step, routes, &key, released);
        }

        let Some(mut call) = Call::of_request(id, request, step.now) else { return };

        // The answer to the goodbye shows that the earlier casts have arrived. A later one could end with its link.
        call.options.waits_for_room |= !call.options.is_call && self.has_begun_goodbye();

        if let Err(error) = self.check_new_call(step, routes, &call) {
            return call.answer(step, Err(error));
        }

        let number = self.insert(Box::new(call));
        self.send(step, routes, number);
    }

    /// Shortens the wait for room of a local caller's message. Ignores any other request.
    pub(crate) fn hurry(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, id: RequestId) {
        if let Some((key, released)) = self.hurry_request(step, routes, id) {
            self.follow_up(step, routes, &key, released);
        }
    }

    /// Handles a member's call, reply, inquiry, report or mail. Ignores any other message.
    pub(crate) fn receive(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, from: &Member, body: HubMessage) {
        if let Some(round) = &mut self.goodbye {
            round.message_arrived(from, &body);
        }

        match body {
            HubMessage::CallReply { number, reply } => {
                if let Some(renumbered) = self.reply_arrived(step, from, number, reply) {
                    self.send(step, routes, renumbered);
                }
            }
            HubMessage::CallInquiry(inquiry) => self.inquiry_arrived(step, from, &inquiry),
            HubMessage::CallReport(report) => self.report_arrived(step, routes, from, report),
            HubMessage::MailKept { id } => self.await_flush(step, routes, &Key::new(&id), from),
            HubMessage::Mail { number, id, request: MailRequest::Hurry(hurried) } => {
                if self.callers.record_if_new(from, number, false) {
                    let key = Key::new(&id);
                    let released = self.hurry_waiter(step, routes, &key, &from.node, hurried);
                    self.follow_up(step, routes, &key, released);
                }
            }
            HubMessage::Mail { number, id, request } => {
                if self.callers.record_if_new(from, number, true) {
                    let key = Key::new(&id);
                    let call = CallKey { caller: from.clone(), number };
                    let released = match request {
                        MailRequest::Bundle { kind, casts } => {
                            let bundle = Bundle { kind, casts: casts.into_iter().map(unpack).collect() };
                            let Delivery { admitted, released } = self.keep_bundle(step, routes, &key, bundle);
                            self.reply(step, routes.site, &call, admitted.map(|()| Bytes::new()));
                            released
                        }
                        request => self.keep_mail(step, routes, &key, call, request),
                    };
                    self.follow_up(step, routes, &key, released);
                }
            }
            body => {
                if let Some(call) = body.as_call()
                    && self.callers.record_if_new(from, call.number, call.terms.is_answered())
                    && !(call.number.is_multiple_of(DEAF_PERIOD) && sabotaged!(self.defect, Deaf))
                {
                    self.call_arrived(step, routes, from, call);
                }
            }
        }
    }

    /// Handles a member's call or cast that is no duplicate.
    fn call_arrived(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, from: &Member, call: &WireCall) {
        if call.to == Callee::Service {
            return self.deliver_to_service(step, routes.site, call.id.clone(), call.queued(step.now, from));
        }

        if !call.terms.is_answered() {
            self.receipts.casts_arrived(step.now, from, weight_of(&call.payload));
        }

        let key = Key::new(&call.id);
        let Delivery { admitted, released } = self.deliver_from_member(step, routes, &key, from, call);
        self.follow_up(step, routes, &key, released);

        // A refusal comes last, because the released messages are older than this one.
        if let Err(error) = admitted {
            let released = self.refuse(step, routes, &key, from, call, error);
            self.follow_up(step, routes, &key, released);
        }
    }

    /// Handles a member's answer to an inquiry. Only the calls that still await that member's reply count.
    fn report_arrived(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, from: &Member, report: CallReport) {
        let CallReport { missed, answered, unknown } = report;
        for number in missed {
            if self.is_with(from, number)
                && let Some(renumbered) = self.call_missed(step, number)
            {
                self.send(step, routes, renumbered);
            }
        }

        for number in unknown {
            if self.is_with(from, number) {
                self.fail(step, number, CallError::Gone);
            }
        }

        self.ask_for_replies(step, routes.site, from, answered);
    }

    /// Takes back the messages that an instance has not handled, with its snapshot or because it `has_ended`.
    pub(crate) fn mailbox_returned(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        sequence: u64,
        queued: Vec<Queued>,
        has_ended: bool,
    ) {
        let Some(local) = routes.site.supervisor.get(sequence) else { return };
        if queued.is_empty() {
            return;
        }

        let released = self.keep_returned(step, routes, &local.key, sequence, queued, has_ended);
        self.follow_up(step, routes, &local.key, released);
    }

    /// Handles a driver's answer to [`Effect::AwaitRoom`](crate::driver::Effect::AwaitRoom).
    pub(crate) fn room_reported(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, sequence: u64, free: u32) {
        let Some(local) = routes.site.supervisor.get(sequence) else { return };

        let released = self.use_room(step, routes, &local.key, sequence, free as usize);
        self.follow_up(step, routes, &local.key, released);
    }

    /// Moves a child's backlog on, after any change of the child's instances.
    pub(crate) fn review_backlog(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let released = self.change_backlog(step, routes, key, |_, _, _| {});
        self.follow_up(step, routes, key, released);
    }

    /// Reviews a slice of the backlogs whose deadlines have come.
    pub(crate) fn review_due_backlogs(&mut self, step: &mut Step<'_>, routes: &Routes<'_>) {
        for _ in 0..routes.site.config().rechecks_per_step() {
            let Some(key) = self.backlogs.first_due(step.now).cloned() else { break };
            self.review_backlog(step, routes, &key);
        }
    }
}
