//! The child's side of a call: passes a message to a local instance's mailbox, or to the backlog in front of it.

use bytes::Bytes;

use super::backlog::Backlog;
use super::copies::kind_of;
use super::keep::{Receiver, Released};
use super::keeper::may_keep_casts;
use super::queue::size_of;
use super::{Calls, Routes};
use crate::config::limits;
use crate::driver::{CallKey, DropCause, Queued};
use crate::id::{Kind, Member};
use crate::registry::{Key, Record, Row};
use crate::request::CallError;
use crate::step::Step;
use crate::wire::protocol::{CallTerms, Callee, Form, RowState, Wait, WireCall};

/// The result of delivering one message.
#[must_use]
pub(super) struct Delivery {
    /// `Ok` if the mailbox or the backlog has the message. After `NotFound`, another copy may take it.
    pub(super) admitted: Result<(), CallError>,
    /// The messages that the child's backlog has released meanwhile.
    pub(super) released: Released,
}

impl Calls {
    /// Records a start that another member has forwarded, which is owed a reply. Returns false if it is a duplicate.
    pub(crate) fn accept_forwarded_start(&mut self, call: &CallKey) -> bool {
        self.callers.record_if_new(&call.caller, call.number, true)
    }

    /// Delivers a member's message if the instance that it names still runs, or keeps a cast that is offered.
    pub(super) fn deliver_from_member(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        from: &Member,
        call: &WireCall,
    ) -> Delivery {
        if call.to == Callee::Keeper && call.terms.form == Form::Cast {
            let cast = call.queued(step.now, from);
            let sender = cast.call.clone();
            let delivery = self.keep_offered(step, routes, key, call.kind.as_ref(), cast);
            if let Some(sender) = sender.filter(|_| delivery.admitted.is_ok()) {
                self.reply(step, routes.site, &sender, Ok(Bytes::new()));
            }
            return delivery;
        }

        let record = routes.site.registry.record(key).filter(|record| runs_receiver(record, call));
        let (Some(record), Callee::Instance(sequence)) = (record, call.to) else {
            return Delivery {
                admitted: Err(CallError::NotFound(key.id.clone())),
                released: Released::default(),
            };
        };

        if record.rows().len() > 1 {
            self.await_predecessor(step, routes, key);
        }
        self.deliver(step, routes, key, sequence, call.queued(step.now, from), call.terms)
    }

    /// Delivers a message to the running instance `sequence`, or keeps the message until its turn comes.
    pub(super) fn deliver(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        sequence: u64,
        message: Queued,
        terms: CallTerms,
    ) -> Delivery {
        let needs_backlog = terms.wait != Wait::Never && self.reports_room
            || routes.migrations.source(sequence).is_some() && !sabotaged!(self.defect, SnapshotBeforeFreeze)
            || routes.migrations.heal.holds(sequence)
            || self.backlogs.get(key).is_some_and(Backlog::holds_back_arrivals);
        if needs_backlog {
            return self.deliver_through_backlog(step, routes, key, sequence, message, terms);
        }

        self.note_pinned(&message, terms);
        self.put_in_mailbox(step, &key.id, sequence, message);
        Delivery { admitted: Ok(()), released: Released::default() }
    }

    fn deliver_through_backlog(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        sequence: u64,
        message: Queued,
        terms: CallTerms,
    ) -> Delivery {
        let mut admitted = Ok(());
        let released = self.change_backlog(step, routes, key, |calls, step, backlog| {
            let receiver = Receiver::of(routes, key, backlog);
            if matches!(receiver, Receiver::Stuck | Receiver::Absent) {
                admitted = Err(CallError::NotFound(key.id.clone()));
                return;
            }

            // A pause is not the senders' fault, so only the limit on bytes applies to a message that it delays.
            let is_paused = routes.migrations.source(sequence).is_some() || routes.migrations.heal.holds(sequence);
            let is_delayed = is_paused || backlog.awaits_flush() || terms.wait != Wait::Never;
            let outruns_child = !is_delayed && backlog.is_overrun();
            if outruns_child || !calls.backlogs.has_room_for(backlog, &message) {
                admitted = Err(CallError::Overloaded(key.id.clone()));
                return;
            }

            calls.note_pinned(&message, terms);
            if let Wait::ForRoom(span) = terms.wait {
                backlog.waiter_arrived(message, terms.form, step.now + span.min(limits::BACKLOG_TIME));
            } else if matches!(receiver, Receiver::Passive(_)) {
                // The backlog's messages are for the active copy, so this one overtakes none of them.
                calls.put_in_mailbox(step, &key.id, sequence, message);
            } else {
                backlog.message_arrived(message, is_delayed);
            }
        });

        Delivery { admitted, released }
    }

    /// Keeps a cast that is offered to this node as its child's `keeper`. Its sender expects a child of this `kind`.
    pub(super) fn keep_offered(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        kind: Option<&Kind>,
        cast: Queued,
    ) -> Delivery {
        let mut admitted = Err(CallError::NotFound(key.id.clone()));
        let released = self.change_backlog(step, routes, key, |calls, _, backlog| {
            let is_declared = backlog.kind().is_some_and(|declared| kind.is_none_or(|kind| kind == declared));
            if is_declared
                && matches!(Receiver::of(routes, key, backlog), Receiver::Absent | Receiver::Frozen)
                && calls.backlogs.is_short(backlog, size_of(&cast))
                && may_keep_casts(routes, key, backlog)
            {
                let is_delayed = true;
                backlog.message_arrived(Queued { call: None, ..cast }, is_delayed);
                admitted = Ok(());
            }
        });

        Delivery { admitted, released }
    }

    /// Handles a member's message that was not delivered. A call gets the error. A plain cast has no caller to send it
    /// again, so this node keeps the cast if only its instance has gone.
    pub(super) fn refuse(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        from: &Member,
        call: &WireCall,
        error: CallError,
    ) -> Released {
        let message = call.queued(step.now, from);
        match (&message.call, error) {
            (None, CallError::NotFound(_)) => {
                return self.keep_late_cast(step, routes, key, call.kind.as_ref(), message);
            }
            (None, _) => self.count_dropped(step, &key.id, DropCause::MailboxFull, 1),
            (Some(caller), error) => {
                self.note_pinned(&message, call.terms);
                self.reply(step, routes.site, caller, Err(error));
            }
        }
        Released::default()
    }

    /// Records a cast to a pid whose sender awaits no answer, so that its loss is counted.
    fn note_pinned(&mut self, message: &Queued, terms: CallTerms) {
        if terms.form == Form::PinnedCast && !terms.waits_for_room() {
            self.pinned_casts.extend(message.call.clone());
        }
    }
}

/// Whether this node runs the instance that `call` names, and the instance has the expected kind.
fn runs_receiver(record: &Record, call: &WireCall) -> bool {
    let has_kind = |row: &Row| call.kind.is_none() || call.kind.as_ref() == kind_of(record, row);
    record
        .own_row()
        .is_some_and(|row| call.to == Callee::Instance(row.sequence) && row.state == RowState::Running && has_kind(row))
}
