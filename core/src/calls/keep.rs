//! Keeps the messages that cannot enter a mailbox yet, and decides where they go next.
//!
//! | the local instance | casts | calls, and messages that wait for room |
//! |---|---|---|
//! | serves | enter the mailbox as it has room | the same |
//! | is frozen for a handover | stay | stay |
//! | has ended, or does not serve yet | follow the child in `parcels` | return to their callers, who keep the deadlines |

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::iter::from_fn;
use core::time::Duration;

use bytes::Bytes;

use super::backlog::{Backlog, Queue, size_of};
use super::{Calls, Routes};
use crate::config::limits;
use crate::driver::{DropCause, Effect, QueuedMessage};
use crate::id::{ChildId, Kind};
use crate::protocol::{CallTerms, Form, RowState, Wait};
use crate::registry::Key;
use crate::request::CallError;
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;

/// How often a node looks for a destination for casts. Most changes cause a review at once.
pub(super) const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

/// The child's instance on this node, as its messages see it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiver {
    Active(u64),
    /// A replica that takes only the messages to its pid.
    Passive(u64),
    Frozen,
    /// The instance is frozen for so long that calls should look for another copy.
    Stuck,
    Absent,
}

impl Receiver {
    fn of(routes: &Routes<'_>, key: &Key, backlog: &Backlog) -> Self {
        let row = routes.site.registry.own_row(key);
        let row = row.filter(|row| row.state == RowState::Running && backlog.ended_instance != Some(row.sequence));
        let Some(row) = row else { return Self::Absent };
        match routes.migrations.source(row.sequence) {
            Some(source) if source.holds_calls() => Self::Frozen,
            Some(_) => Self::Stuck,
            None if row.role == Role::Active => Self::Active(row.sequence),
            None => Self::Passive(row.sequence),
        }
    }
}

pub(super) fn declared_kind<'a>(site: &'a Site, key: &Key) -> Option<&'a Kind> {
    site.registry.winner(key).map(|start| &start.spec.kind)
}

impl Calls {
    pub(crate) fn has_backlog(&self, key: &Key) -> bool {
        self.backlogs.get(key).is_some()
    }

    /// Whether this node keeps casts that no mailbox and no other node has taken yet.
    pub(crate) fn has_queued_casts(&self) -> bool {
        self.backlogs.owns_casts()
    }

    /// Delivers a message to the running instance `sequence`, or keeps the message until its turn comes.
    pub(super) fn deliver(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        sequence: u64,
        message: QueuedMessage,
        terms: CallTerms,
    ) -> Result<(), CallError> {
        let waits = terms.wait != Wait::Never && self.reports_room
            || routes.migrations.source(sequence).is_some() && !sabotaged!(self.defect, SnapshotBeforeFreeze)
            || self.backlogs.get(key).is_some_and(Backlog::holds_back_arrivals);
        if !waits {
            self.note_pinned(&message, terms);
            self.put_in_mailbox(step, &key.id, sequence, message);
            return Ok(());
        }
        let mut backlog = self.take_backlog(step, routes.site, key);
        let receiver = Receiver::of(routes, key, &backlog);
        let is_delayed = receiver == Receiver::Frozen || backlog.awaited_flushes > 0 || terms.wait != Wait::Never;
        let outruns_child = !is_delayed && backlog.is_overrun();
        let admitted = match receiver {
            Receiver::Stuck | Receiver::Absent => Err(CallError::NotFound(key.id.clone())),
            _ if outruns_child || !backlog.fits(&message, &self.backlogs) => Err(CallError::Overloaded(key.id.clone())),
            _ => Ok(()),
        };
        if admitted.is_ok() {
            self.note_pinned(&message, terms);
            match (terms.wait, receiver) {
                (Wait::ForRoom(span), _) => {
                    backlog.push_waiter(message, terms.form, step.now + span.min(limits::BACKLOG_TIME))
                }
                (_, Receiver::Passive(_)) => self.put_in_mailbox(step, &key.id, sequence, message),
                _ => backlog.push(message, is_delayed),
            }
        }
        self.advance(step, routes, key, backlog);
        admitted
    }

    pub(super) fn note_pinned(&mut self, message: &QueuedMessage, terms: CallTerms) {
        if terms.form == Form::PinnedCast && !terms.waits_for_room() {
            self.pinned_casts.extend(message.call.clone());
        }
    }

    /// Keeps a cast whose instance has gone while the cast was under way.
    pub(super) fn keep_late_cast(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        kind: Option<&Kind>,
        cast: QueuedMessage,
    ) {
        let mut backlog = self.take_backlog(step, routes.site, key);
        if backlog.kind.as_ref().is_none_or(|declared| kind.is_some_and(|kind| kind != declared)) {
            self.count_dropped(step, &key.id, DropCause::Ended, 1);
        } else if backlog.fits(&cast, &self.backlogs) {
            backlog.push(cast, true);
        } else {
            self.count_dropped(step, &key.id, DropCause::MailboxFull, 1);
        }
        self.advance(step, routes, key, backlog);
    }

    /// Takes back the messages that an instance has not handled, with its snapshot or because it `has_ended`.
    pub(crate) fn mailbox_returned(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        sequence: u64,
        queued: Vec<QueuedMessage>,
        has_ended: bool,
    ) {
        let site = routes.site;
        let Some(key) = site.supervisor.get(sequence).map(|local| &local.key).filter(|_| !queued.is_empty()) else {
            return;
        };
        let mut backlog = self.take_backlog(step, site, key);
        let start = site.registry.own_row(key).and_then(|row| site.registry.start(key, row.dot()));
        let (room, cause) = match start.filter(|start| backlog.kind.as_ref() == Some(&start.spec.kind)) {
            Some(_) => {
                (limits::BACKLOG_BYTES.saturating_sub(self.backlogs.bytes() + backlog.bytes()), DropCause::BacklogFull)
            }
            None => (0, DropCause::Ended),
        };
        let (mut returned, mut dropped) = (Queue::default(), 0);
        for message in queued {
            match &message.call {
                Some(call) if !self.remove_delivered(sequence, call) => {}
                None if dropped > 0 || returned.bytes() + size_of(&message) > room => dropped += 1,
                _ => returned.push(message),
            }
        }
        self.count_dropped(step, &key.id, cause, dropped);
        backlog.delayed += returned.len();
        backlog.older.prepend(returned);
        (backlog.ended_instance, backlog.awaited_room) = (has_ended.then_some(sequence), None);
        self.advance(step, routes, key, backlog);
    }

    /// Handles a driver's answer to [`Effect::AwaitRoom`].
    pub(crate) fn room_reported(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, sequence: u64, free: u32) {
        let Some(local) = routes.site.supervisor.get(sequence) else { return };
        let mut backlog = self.take_backlog(step, routes.site, &local.key);
        if let Some((_, is_half)) = backlog.awaited_room.take_if(|(of, _)| *of == sequence) {
            backlog.largest_room = backlog.largest_room.max(free as usize);
            self.fill_mailbox(step, routes, &local.key, &mut backlog, (free as usize).min(limits::SLICE), is_half);
        }
        self.advance(step, routes, &local.key, backlog);
    }

    /// Moves a child's backlog on, after any change of the child's instances.
    pub(crate) fn review_backlog(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let backlog = self.take_backlog(step, routes.site, key);
        self.advance(step, routes, key, backlog);
    }

    pub(crate) fn review_due_backlogs(&mut self, step: &mut Step<'_>, routes: &Routes<'_>) {
        for _ in 0..routes.site.config().rechecks_per_step() {
            let Some((_, key)) = self.backlogs.next_due().filter(|(at, _)| *at <= step.now).cloned() else { break };
            self.review_backlog(step, routes, &key);
        }
    }

    /// Drops all backlogs, because this node has left. The callers of their calls learn of that leave.
    pub(crate) fn abandon_backlogs(&mut self, step: &mut Step<'_>) {
        self.abandon_mail_requests(step);
        while let Some(key) = self.backlogs.first().cloned() {
            let casts = self.backlogs.take(&key).casts();
            self.count_dropped(step, &key.id, DropCause::Left, casts as u64);
        }
    }

    /// Takes out a backlog for a change, without the casts of a child that is gone. `advance` puts the backlog back.
    pub(super) fn take_backlog(&mut self, step: &mut Step<'_>, site: &Site, key: &Key) -> Box<Backlog> {
        let (mut backlog, kind) = (self.backlogs.take(key), declared_kind(site, key));
        if backlog.kind.as_ref() != kind {
            self.count_dropped(step, &key.id, DropCause::Ended, backlog.drop_casts() as u64);
            backlog.kind = kind.cloned();
        }
        backlog
    }

    /// Carries out the table at the top of this file.
    pub(super) fn advance(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, mut backlog: Box<Backlog>) {
        let (site, receiver) = (routes.site, Receiver::of(routes, key, &backlog));
        while let Some(call) = backlog.waiters.pop_expired(step.now).and_then(|message| message.call) {
            self.reply(step, site, &call, Err(CallError::Overloaded(key.id.clone())));
        }
        let is_active = matches!(receiver, Receiver::Active(_));
        let mut returned = if is_active || receiver == Receiver::Frozen { Vec::new() } else { backlog.take_calls() };
        if matches!(receiver, Receiver::Stuck | Receiver::Absent) {
            returned.extend(from_fn(|| backlog.waiters.pop()?.call));
        }
        if matches!(receiver, Receiver::Passive(_) | Receiver::Absent) {
            self.forward_casts(step, site, key, &mut backlog);
        }
        self.fill_mailbox(step, routes, key, &mut backlog, if self.reports_room { 0 } else { usize::MAX }, true);
        if !is_active && backlog.expires_at.is_some_and(|at| at <= step.now) {
            self.count_dropped(step, &key.id, DropCause::Expired, backlog.drop_casts() as u64);
        }
        if is_active || !backlog.owns_casts() {
            (backlog.expires_at, backlog.review_at, backlog.announced_to) = (None, None, None);
            backlog.owed_flushes.drain(..).for_each(|flush| self.reply(step, site, &flush, Ok(Bytes::new())));
        } else {
            backlog.expires_at.get_or_insert(step.now + limits::BACKLOG_TIME);
            backlog.review_at = Some(step.now + REVIEW_INTERVAL);
            backlog.announce(step, routes, key);
        }
        backlog.delayed = backlog.delayed.min(backlog.len());
        let frees_senders = backlog.has_held_senders && !backlog.holds_back_senders();
        backlog.has_held_senders &= !frees_senders;
        self.backlogs.put(key, backlog);
        // Last, because these messages may come back to the backlog.
        returned.iter().for_each(|call| self.return_call(step, routes, &key.id, call));
        if frees_senders {
            self.retry_waiting(step, routes, key);
        }
    }

    /// Delivers up to `free` messages, and asks for more room if one remains. Unless that room is within half of the
    /// mailbox, only calls that wait for room may take it.
    fn fill_mailbox(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        backlog: &mut Backlog,
        free: usize,
        is_within_half: bool,
    ) {
        let receiver = Receiver::of(routes, key, backlog);
        let (Receiver::Active(sequence) | Receiver::Passive(sequence)) = receiver else {
            backlog.awaited_room = None;
            return;
        };
        let is_active = receiver == Receiver::Active(sequence);
        for delivered in 0.. {
            let waiter = match backlog.due_waiter() {
                // The oldest casts may yet come back.
                _ if is_active && backlog.has_parcel_under_way => return,
                _ if is_active && backlog.older.len() > 0 => None,
                _ if backlog.awaited_flushes > 0 => return,
                None if is_active && backlog.newer.len() > 0 => None,
                None => return,
                waiter => waiter,
            };
            let is_half = waiter != Some(Form::Call);
            if delivered == free || is_half && !is_within_half {
                if backlog.awaited_room.replace((sequence, is_half)) != Some((sequence, is_half)) {
                    step.fx.push(Effect::AwaitRoom { hub: step.hub.clone(), sequence, is_half });
                }
                return;
            }
            let next = if waiter.is_some() {
                backlog.waiters.pop()
            } else {
                backlog.older.pop().or_else(|| backlog.newer.pop())
            };
            let Some(mut message) = next else { return };
            // A driver that reports no room may yet refuse the cast, so only its reply confirms the cast.
            let confirmed = message.call.take_if(|_| self.reports_room && waiter.is_some() && is_half);
            let pinned = confirmed.clone().filter(|_| waiter == Some(Form::PinnedCast));
            message.call = message.call.or(pinned.clone());
            self.put_in_mailbox(step, &key.id, sequence, message);
            confirmed.iter().for_each(|call| self.reply(step, routes.site, call, Ok(Bytes::new())));
            self.pinned_casts.extend(pinned);
        }
    }

    /// The one place that counts dropped messages. Logs each cause whenever its total has doubled.
    pub(crate) fn count_dropped(&mut self, step: &mut Step<'_>, id: &ChildId, cause: DropCause, count: u64) {
        if count == 0 {
            return;
        }
        let total = self.dropped.entry(cause).or_default();
        let before = core::mem::replace(total, total.saturating_add(count));
        if total.leading_zeros() < before.leading_zeros() && cause != DropCause::Ended {
            tracing::warn!(hub = %step.hub, %id, cause = cause.name(), total = *total, "messages are dropped, because {cause}");
        }
        step.fx.push(Effect::Dropped { hub: step.hub.clone(), id: id.clone(), cause, count });
    }

    pub(crate) fn dropped(&self) -> impl Iterator<Item = (DropCause, u64)> {
        self.dropped.iter().map(|(cause, total)| (*cause, *total))
    }
}
