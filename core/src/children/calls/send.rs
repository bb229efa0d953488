//! The caller's side of a call: chooses a copy of the child, and sends the message there.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::time::Duration;

use bytes::Bytes;

use super::backlog::Backlog;
use super::call::{Call, Destination, NO_INSTANCE};
use super::copies::kind_of;
use super::deliver::Delivery;
use super::keep::Released;
use super::keeper::{keeper, may_lack_receiver};
use super::{Calls, Routes};
use crate::children::requests::Caller;
use crate::config::limits;
use crate::driver::{CallKey, Queued};
use crate::id::Member;
use crate::registry::{Key, ME, Record, Row};
use crate::request::CallError;
use crate::site::Site;
use crate::spec::ChildSpec;
use crate::step::Step;
use crate::wire::protocol::{Form, HubMessage, Phase};

/// The result of sending a message to an instance on this node.
pub(super) struct LocalSend {
    pub(super) key: Key,
    pub(super) outcome: LocalOutcome,
    /// The other messages that the child's backlog has released meanwhile.
    pub(super) released: Released,
}

/// The answer of a local instance's node to the message with this `number`. Its caller does not know the answer yet.
pub(super) struct LocalOutcome {
    pub(super) number: u64,
    /// See [`Call::stays_open`].
    pub(super) stays_open: bool,
    pub(super) admitted: Result<(), CallError>,
}

impl Calls {
    /// Checks whether this node takes a local caller's new message.
    pub(super) fn check_new_call(&self, step: &Step<'_>, routes: &Routes<'_>, call: &Call) -> Result<(), CallError> {
        let len = call.payload.len();
        if len > limits::PAYLOAD {
            return Err(CallError::TooLarge { len, limit: limits::PAYLOAD });
        }
        if routes.site.quorum().is_locked() && call.node().is_none() {
            return Err(CallError::Locked(step.hub.clone()));
        }
        if self.is_full(routes) {
            return Err(CallError::Overloaded(call.key.id.clone()));
        }
        Ok(())
    }

    /// Sends a message to a serving copy, or queues it until there is one. Returns a result only if the copy is on this
    /// node. In every other case, nothing remains to be done.
    #[must_use]
    pub(super) fn dispatch(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64) -> Option<LocalSend> {
        let site = routes.site;
        let call = self.open.get(&number)?;
        if let Some(node) = call.node().cloned() {
            self.call_node(step, site, &node, number);
            return None;
        }

        let key = call.key.clone();
        let is_by_name = call.pid.is_none();
        let record = site.registry.record(&key);
        let row = record.and_then(|record| call.next_copy(record, &site.registry));
        let Some((record, row)) = record.zip(row) else {
            if is_by_name && expects_copy(site, record, call) {
                self.enqueue(step, site, key, number);
            } else {
                self.fail(step, number, CallError::NotFound);
            }
            return None;
        };

        // A message by name must not overtake earlier ones. Any flush that begins here holds it back below.
        let to = &site.registry.host(row.host).member;
        let is_congested = row.host != ME && site.peers.get(&to.node).is_some_and(|peer| peer.channel.is_congested());
        let awaits_link = is_congested && call.may_wait() || call.is_delayed && self.mail.is_burst_full(&to.node);
        if is_by_name {
            self.await_own_casts(step, routes, &key, to);
            if awaits_link && !self.awaits_flush(&key) {
                // The reply shows that the link has carried all earlier messages.
                self.await_flush(step, routes, &key, to);
            }
        }

        if row.host == ME {
            if record.rows().len() > 1 {
                self.await_predecessor(step, routes, &key);
            }
            return self.send_locally(step, routes, number, key, row);
        }

        if is_by_name && self.backlogs.get(&key).is_some_and(Backlog::holds_back_senders) {
            self.with_backlog(&key, |_, backlog| backlog.sender_held());
            self.enqueue(step, site, key, number);
        } else if is_congested {
            // Fail at once, since the congested link would drop the message.
            self.fail(step, number, CallError::Overloaded);
        } else {
            self.send_remotely(step, site, number, key, record, row);
        }
        None
    }

    /// Offers a waiting cast to its child's `keeper`, if that can be reached. Returns a result as [`Calls::dispatch`] does.
    #[must_use]
    pub(super) fn offer(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64) -> Option<LocalSend> {
        let site = routes.site;
        let call = self.open.get(&number)?;
        let key = call.key.clone();

        // A copy that stops without a state stays listed as running, and shows its end only by returning the cast.
        let record = site.registry.record(&key);
        let is_returned = record.is_some_and(|record| call.next_copy(record, &site.registry).is_none());
        if !self.is_waiting(&key, number) || !(is_returned || may_lack_receiver(site, &key)) {
            return None;
        }

        let keeper = self.keeper_of_next_cast(site, &key)?;
        let is_local = *keeper == site.me;
        if !is_local && !site.can_call(keeper) {
            return None;
        }

        let number = self.renumber(number)?;
        let call = self.open.get_mut(&number)?;
        if !is_local {
            call.record_sent_remotely(Destination::node(keeper, NO_INSTANCE));
            call.transmit(step, number, call.options.kind.as_ref());
            self.plan_inquiry(step.now);
            return None;
        }

        let kind = call.options.kind.clone();
        let cast = Queued::new(None, call.payload.clone(), call.options.trace.clone());
        let Delivery { admitted, released } = self.keep_offered(step, routes, &key, kind.as_ref(), cast);
        Some(LocalSend { key, outcome: LocalOutcome { number, stays_open: false, admitted }, released })
    }

    /// The member that a local sender's cast is offered to.
    pub(super) fn keeper_of_next_cast<'a>(&self, site: &'a Site, key: &Key) -> Option<&'a Member> {
        // The casts that this node keeps already may be the sender's earlier ones.
        let owns_casts = self.backlogs.get(key).is_some_and(Backlog::owns_casts);
        if owns_casts { Some(&site.me) } else { keeper(site, key) }
    }

    fn send_locally(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        number: u64,
        key: Key,
        row: &Row,
    ) -> Option<LocalSend> {
        let call = self.open.get_mut(&number)?;
        let me = &routes.site.registry.host(row.host).member;
        call.record_sent_locally(Destination::copy(me, row));

        let terms = call.terms(step.now);
        let stays_open = call.stays_open();
        let caller = terms.is_answered().then(|| CallKey { caller: me.clone(), number });
        let mut message = Queued::new(caller, call.payload.clone(), call.options.trace.clone());
        message.deadline = call.reply_deadline();

        let Delivery { admitted, released } = self.deliver(step, routes, &key, row.sequence, message, terms);
        Some(LocalSend { key, outcome: LocalOutcome { number, stays_open, admitted }, released })
    }

    fn send_remotely(&mut self, step: &mut Step<'_>, site: &Site, number: u64, key: Key, record: &Record, row: &Row) {
        let Some(call) = self.open.get_mut(&number) else { return };
        let to = &site.registry.host(row.host).member;
        call.record_sent_remotely(Destination::copy(to, row));

        // The receiver may pass a cast on to a later start of the name, and a row can overtake its start.
        let terms = call.terms(step.now);
        let kind = call
            .options
            .kind
            .as_ref()
            .filter(|_| !terms.is_answered() || kind_of(record, row).is_none());
        call.transmit(step, number, kind);

        if call.is_delayed {
            self.mail.note_delayed(&to.node, number, &call.payload);
        }

        if call.stays_open() {
            self.plan_inquiry(step.now);
        } else {
            if terms.form == Form::Cast {
                self.mail.note_cast(step.now, key, to);
            }
            self.confirm_cast(step, number);
        }
    }

    /// Sends the start of a get-or-start to the child's starter, and tracks it like a call. The call ends with the
    /// starter's decision, at its deadline, or when the start or the starter is lost.
    pub(crate) fn forward_start(
        &mut self,
        step: &mut Step<'_>,
        getter: u64,
        to: &Member,
        spec: Arc<ChildSpec>,
        timeout: Duration,
    ) {
        let call = Call::to_member(Some(Caller::GetOrStart(getter)), Key::new(&spec.id), to, step.now, timeout);
        let number = self.insert(Box::new(call));

        step.send(to, HubMessage::StartOnce { number, spec, timeout });
        self.plan_inquiry(step.now);
    }

    /// Handles the reply to an open call. Returns the call's new number if the call must be sent again.
    #[must_use]
    pub(super) fn reply_arrived(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        number: u64,
        reply: Result<Bytes, CallError>,
    ) -> Option<u64> {
        let call = self.open.get(&number).filter(|call| call.awaits_reply_from(from))?;

        // `NotFound` means that the call was not handled, so it may go to the next copy.
        if matches!(reply, Err(CallError::NotFound(_))) && call.pid.is_none() {
            return self.renumber(number);
        }

        if reply.is_ok() && (call.terms(step.now).form == Form::Cast || call.is_bundle()) {
            // The cast may be in a keeper's backlog, and not yet in a mailbox.
            self.mail.note_cast(step.now, call.key.clone(), from);
        }

        self.answer(step, number, reply);
        None
    }
}

/// Whether a copy that can take `call` may yet come up.
fn expects_copy(site: &Site, record: Option<&Record>, call: &Call) -> bool {
    match record.and_then(Record::winner) {
        Some(start) => call.accepts(&start.spec.kind) && !site.has_ended_for_good(&call.key),
        // A joining node does not yet know which children are declared, so it assumes that this child may be.
        None => site.phase == Phase::Joining,
    }
}
