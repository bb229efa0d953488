//! Keeps the messages that cannot enter a mailbox yet, and decides where they go next.
//!
//! | the local instance | casts | calls, and messages that wait for room |
//! |---|---|---|
//! | serves, or takes a while to give its snapshot | enter the mailbox as it has room | the same |
//! | is frozen for a handover, or may lose in a heal | stay | stay; a few casts are confirmed, as by a `keeper` |
//! | has ended, or does not serve yet | follow the child in `parcels` | return to their callers, who keep the deadlines |

use alloc::vec::Vec;

use bytes::Bytes;

use super::backlog::{AwaitedRoom, Backlog, Turn};
use super::keeper::{INSTANCE_WAIT, may_keep_casts};
use super::queue::{Queue, size_of};
use super::{Calls, Routes};
use crate::config::limits;
use crate::driver::{CallKey, DropCause, Effect, Queued};
use crate::id::Kind;
use crate::registry::Key;
use crate::request::CallError;
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;
use crate::wire::protocol::{Form, MailRequest, RowState};

/// The messages that a backlog has let go. They may come back to it, so `agenda` sends them after the change.
#[derive(Default)]
#[must_use = "the messages are lost unless the agenda gets them"]
pub(super) struct Released {
    /// The calls that go back to their callers, oldest first.
    pub(super) returned: Vec<CallKey>,
    /// Whether the held messages of local senders can no longer overtake a cast.
    pub(super) frees_senders: bool,
}

impl Released {
    pub(super) fn is_empty(&self) -> bool {
        self.returned.is_empty() && !self.frees_senders
    }
}

/// The child's instance on this node, as its messages see it. A number is the instance's sequence number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Receiver {
    Active(u64),
    /// A replica that takes only the messages to its pid.
    Passive(u64),
    Frozen,
    /// The instance is frozen for so long that calls should look for another copy.
    Stuck,
    Absent,
}

impl Receiver {
    pub(super) fn of(routes: &Routes<'_>, key: &Key, backlog: &Backlog) -> Self {
        let row = routes.site.registry.own_row(key);
        let row = row.filter(|row| row.state == RowState::Running && !backlog.has_seen_end_of(row.sequence));
        let Some(row) = row else { return Self::Absent };

        match routes.migrations.source(row.sequence) {
            Some(source) if source.has_open_mailbox() => Self::Active(row.sequence),
            Some(source) if source.holds_calls() => Self::Frozen,
            Some(_) => Self::Stuck,
            None if routes.migrations.heal.holds(row.sequence) => Self::Frozen,
            None if row.role == Role::Active => Self::Active(row.sequence),
            None => Self::Passive(row.sequence),
        }
    }
}

/// Whether some node has the child's state, or may have it in an instance that does not serve yet.
fn has_state(site: &Site, key: &Key) -> bool {
    let mut rows = site.registry.peer_rows(key).chain(site.registry.own_row(key));
    rows.any(|row| !row.awaits_restart()) && site.move_settings(key).hands_over
}

/// The number of messages that a mailbox can take.
#[derive(Clone, Copy)]
struct Room {
    free: usize,
    /// Whether the room is within half of the mailbox. Only calls that wait for room may take the other half.
    is_within_half: bool,
}

impl Calls {
    /// Applies `change` to a child's backlog, which may be empty, and then moves the backlog's messages on.
    pub(super) fn change_backlog(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        change: impl FnOnce(&mut Self, &mut Step<'_>, &mut Backlog),
    ) -> Released {
        self.with_backlog(key, |calls, backlog| {
            // First, so that no cast reaches a child that has since been declared with another kind.
            let declared = routes.site.registry.winner(key).map(|start| &start.spec.kind);
            let dropped = backlog.kind_declared(declared);
            calls.count_dropped(step, &key.id, DropCause::Ended, dropped as u64);

            change(calls, step, backlog);
            calls.advance(step, routes, key, backlog)
        })
    }

    /// Keeps a cast whose instance has gone while the cast was under way. Its sender expects a child of this `kind`.
    pub(super) fn keep_late_cast(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        kind: Option<&Kind>,
        cast: Queued,
    ) -> Released {
        self.change_backlog(step, routes, key, |calls, step, backlog| {
            if backlog.kind().is_none_or(|declared| kind.is_some_and(|kind| kind != declared)) {
                calls.count_dropped(step, &key.id, DropCause::Ended, 1);
            } else if calls.backlogs.has_room_for(backlog, &cast) {
                let is_delayed = true;
                backlog.message_arrived(cast, is_delayed);
            } else {
                calls.count_dropped(step, &key.id, DropCause::MailboxFull, 1);
            }
        })
    }

    /// Keeps the messages from the mailbox of the instance `sequence`, in front of all others.
    pub(super) fn keep_returned(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        sequence: u64,
        queued: Vec<Queued>,
        has_ended: bool,
    ) -> Released {
        self.change_backlog(step, routes, key, |calls, step, backlog| {
            // Casts get room only while the child is declared with the instance's kind.
            let registry = &routes.site.registry;
            let start = registry.own_row(key).and_then(|row| registry.start(key, row.dot()));
            let is_declared = start.is_some_and(|start| backlog.kind() == Some(&start.spec.kind));
            let used = calls.backlogs.bytes_with(backlog);
            let room = if is_declared { limits::BACKLOG_BYTES.saturating_sub(used) } else { 0 };

            let mut returned = Queue::default();
            let mut dropped = 0;
            for mut message in queued {
                if let Some(call) = &message.call {
                    message.deadline = calls.deadline_of(sequence, call);
                    if calls.remove_delivered(sequence, call) {
                        returned.push(message);
                    }
                } else if dropped > 0 || returned.bytes() + size_of(&message) > room {
                    // The mailbox's later casts are dropped too, even if they would fit.
                    dropped += 1;
                } else {
                    returned.push(message);
                }
            }

            let cause = if is_declared { DropCause::BacklogFull } else { DropCause::Ended };
            calls.count_dropped(step, &key.id, cause, dropped);
            backlog.mailbox_returned(returned, has_ended.then_some(sequence));
        })
    }

    /// Keeps another node's parcel, or its request for a flush.
    pub(super) fn keep_mail(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        call: CallKey,
        request: MailRequest,
    ) -> Released {
        self.change_backlog(step, routes, key, |calls, step, backlog| {
            calls.mail_arrived(step, routes.site, key, backlog, call, request);
        })
    }

    /// Fills the room that the instance `sequence` has reported, if the backlog still awaits it.
    pub(super) fn use_room(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        sequence: u64,
        free: usize,
    ) -> Released {
        self.change_backlog(step, routes, key, |calls, step, backlog| {
            if let Some(awaited) = backlog.room_reported(sequence, free) {
                let room = Room { free: free.min(limits::SLICE), is_within_half: awaited.is_half };
                calls.fill_mailbox(step, routes, key, backlog, room);
            }
        })
    }

    /// Carries out the table at the top of this file.
    fn advance(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, backlog: &mut Backlog) -> Released {
        let site = routes.site;
        let receiver = Receiver::of(routes, key, backlog);
        let is_active = matches!(receiver, Receiver::Active(_));

        while let Some(call) = backlog.pop_expired_waiter(step.now) {
            self.reply(step, site, &call, Err(CallError::Overloaded(key.id.clone())));
        }

        let is_keeper =
            receiver == Receiver::Frozen && self.backlogs.is_short(backlog, 0) && may_keep_casts(routes, key, backlog);
        for cast in backlog.admit_waiting_casts(step.now, is_keeper.then_some(INSTANCE_WAIT)) {
            self.reply(step, site, &cast, Ok(Bytes::new()));
        }

        // The calls leave first, because a parcel carries only casts.
        let returned = match receiver {
            Receiver::Active(_) | Receiver::Frozen => Vec::new(),
            Receiver::Passive(_) => backlog.take_calls(),
            Receiver::Stuck | Receiver::Absent => backlog.take_calls_and_waiters(),
        };

        // A frozen instance's casts leave once its successor serves: `Hub::begin_to_stop` then reviews the backlog.
        if matches!(receiver, Receiver::Passive(_) | Receiver::Absent) {
            self.forward_casts(step, site, key, backlog);
        } else {
            self.recall_casts(step, site, key, backlog, &site.me);
        }

        // A driver that reports room is asked for it. Any other driver gets all messages at once.
        let free = if self.reports_room { 0 } else { usize::MAX };
        self.fill_mailbox(step, routes, key, backlog, Room { free, is_within_half: true });

        if !is_active && has_state(site, key) {
            backlog.casts_await_state();
        } else if !is_active {
            let expired = backlog.drop_expired_casts(step.now);
            self.count_dropped(step, &key.id, DropCause::Expired, expired as u64);
        }

        if is_active || !backlog.owns_casts() {
            for flush in backlog.casts_settled() {
                self.reply(step, site, &flush, Ok(Bytes::new()));
            }
        } else {
            backlog.casts_stranded(step.now);
            Self::announce_casts(step, routes, key, backlog);
        }

        let frees_senders = backlog.finish_change();
        Released { returned, frees_senders }
    }

    /// Delivers as many messages as have room, and asks for more room if one remains.
    fn fill_mailbox(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, backlog: &mut Backlog, room: Room) {
        let receiver = Receiver::of(routes, key, backlog);
        let (Receiver::Active(sequence) | Receiver::Passive(sequence)) = receiver else {
            return backlog.stop_awaiting_room();
        };
        let is_active = receiver == Receiver::Active(sequence);

        for delivered in 0.. {
            let Some(turn) = backlog.next_turn(is_active) else { return };

            let is_half = turn != Turn::Waiter(Form::Call);
            if delivered == room.free || is_half && !room.is_within_half {
                // The driver answers in `Children::next_room`, and `Calls::room_reported` continues.
                if backlog.await_room(AwaitedRoom { sequence, is_half }) {
                    step.fx.push(Effect::AwaitRoom { hub: step.hub.clone(), sequence, is_half });
                }
                return;
            }

            let Some(mut message) = backlog.pop_turn(turn) else { return };

            // A cast that has waited for room is confirmed here. A driver that reports no room may yet refuse the cast,
            // so then only the driver's reply confirms it.
            let is_waiting_cast = matches!(turn, Turn::Waiter(form) if form != Form::Call);
            let confirmed = message.call.take_if(|_| self.reports_room && is_waiting_cast);

            // A cast to a pid keeps its key, so that it never follows the child to another instance.
            let pinned = confirmed.clone().filter(|_| turn == Turn::Waiter(Form::PinnedCast));
            message.call = message.call.or(pinned.clone());

            self.put_in_mailbox(step, &key.id, sequence, message);
            if let Some(call) = &confirmed {
                self.reply(step, routes.site, call, Ok(Bytes::new()));
            }
            // After the reply, which would remove the entry.
            self.pinned_casts.extend(pinned);
        }
    }

    /// Drops all backlogs, because this node has left. The callers of their calls learn of that leave.
    pub(crate) fn abandon_backlogs(&mut self, step: &mut Step<'_>) {
        self.abandon_mail_requests(step);

        while let Some((key, backlog)) = self.backlogs.pop_first() {
            self.count_dropped(step, &key.id, DropCause::Left, backlog.casts() as u64);
        }
        while let Some((id, count)) = self.owed.pop_first() {
            self.count_dropped(step, &id, DropCause::Left, count);
        }
    }
}
