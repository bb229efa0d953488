//! Moves a backlog's casts to the child's next node, ahead of newer messages.
//!
//! The casts travel in *parcels*, one at a time for each child. A node that may be about to overtake casts asks their
//! keeper for a *flush*, and holds newer messages back until the reply. Both requests are numbered like calls. So
//! `callers` drops their duplicates, `inquiry` repairs their losses, and exactly one node has each cast.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use super::backlog::{Backlog, Queue, size_of};
use super::keep::REVIEW_INTERVAL;
use super::send::{serves, wire_trace};
use super::{Call, Calls, Routes};
use crate::config::limits;
use crate::driver::{CallKey, DropCause, QueuedMessage, TraceContext};
use crate::id::{Kind, Member, NodeId};
use crate::protocol::{CallRef, CallTerms, Form, HubMessage, MailRequest, Phase, RowState, Wait, WireCast};
use crate::registry::Key;
use crate::request::CallError;
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;
use crate::time::Time;
use crate::wire::version::WHOLE_MOVES_SINCE;

/// No further parcel leaves for a node while this many bytes are under way to it. A link queues at least 4 MiB.
const WINDOW_BYTES: usize = 1 << 20;

/// How long a cast counts as possibly under way.
const CAST_FLIGHT_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Parcels {
    /// The open requests by number: the kind and the casts of a parcel, or `None` for a flush.
    open: BTreeMap<u64, Option<(Kind, Queue)>>,
    windows: BTreeMap<NodeId, Window>,
    /// Where and when each child's last unconfirmed cast went.
    last_casts: BTreeMap<Key, (Member, Time)>,
    /// For each node, the bytes of delayed messages that no flush has followed, and the number of the last.
    bursts: BTreeMap<NodeId, (usize, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Window {
    bytes: usize,
    /// The children that wait for the window, with the size of each next parcel.
    waiting: BTreeMap<Key, usize>,
}

impl Parcels {
    pub(super) fn note_cast(&mut self, now: Time, key: Key, to: &Member) {
        self.last_casts.insert(key, (to.clone(), now));
    }

    pub(super) fn note_delayed(&mut self, to: &NodeId, number: u64, payload: &Bytes) {
        let burst = self.bursts.entry(to.clone()).or_default();
        *burst = (burst.0 + payload.len() + 128, number);
    }

    /// Whether further delayed messages must wait until the link has carried the last ones.
    pub(super) fn is_burst_full(&self, to: &NodeId) -> bool {
        self.bursts.get(to).is_some_and(|(bytes, _)| *bytes >= WINDOW_BYTES)
    }

    pub(super) fn has_cast_to(&self, key: &Key) -> bool {
        self.last_casts.contains_key(key)
    }

    pub(super) fn forget_old_casts(&mut self, now: Time) {
        self.bursts.clear();
        self.last_casts.retain(|_, (_, at)| now < *at + CAST_FLIGHT_TIME);
    }

    /// Frees a parcel's share of a window, and queues about as many waiting children as now fit.
    fn free_window(&mut self, step: &mut Step<'_>, node: &NodeId, bytes: usize) {
        let Some(window) = self.windows.get_mut(node) else { return };
        window.bytes -= bytes;
        let mut planned = window.bytes;
        while planned < WINDOW_BYTES
            && let Some((key, bytes)) = window.waiting.pop_first()
        {
            planned += bytes;
            step.queue_reconcile(&key);
        }
        if planned == 0 {
            self.windows.remove(node);
        }
    }
}

fn takes_parcels(site: &Site, member: &Member) -> bool {
    site.peers.of(member).is_some() && site.protocol_with(&member.node) >= WHOLE_MOVES_SINCE
}

/// The member that keeps a child's casts in place of this leaving node, while the child serves nowhere.
fn next_keeper<'a>(site: &'a Site, key: &Key) -> Option<&'a Member> {
    if site.phase != Phase::Leaving || site.registry.own_row(key).is_some() {
        return None;
    }
    let staying = site.view_peers().filter(|peer| peer.phase() == Some(Phase::Ready)).map(|peer| &peer.member);
    let successor = site.successor(key);
    staying.filter(|member| takes_parcels(site, member)).min_by_key(|member| Some(&member.node) != successor.as_ref())
}

impl Backlog {
    /// Announces the casts to the child's next node. The priority lane keeps the announcement ahead of `Commit`, and
    /// congestion cannot drop it.
    pub(super) fn announce(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let site = routes.site;
        let source = site.registry.own_row(key).and_then(|row| routes.migrations.source(row.sequence));
        let next = match source {
            Some(source) => source.receiver(),
            None if site.serves_elsewhere(key) => None,
            None => site.successor(key).and_then(|node| site.peers.get(&node)).map(|peer| &peer.member),
        };
        if let Some(next) = next.filter(|next| self.announced_to.as_ref() != Some(next) && takes_parcels(site, next)) {
            step.send_priority(next, HubMessage::MailKept { id: key.id.clone() });
            self.announced_to = Some(next.clone());
        }
    }
}

impl Calls {
    /// Sends the next casts of a backlog that has no calls.
    pub(super) fn forward_casts(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, backlog: &mut Backlog) {
        if backlog.casts() == 0 || backlog.has_parcel_under_way || step.now < backlog.next_parcel_at {
            return;
        }
        let active = site.registry.peer_rows(key).filter(|row| serves(row, &site.registry) && row.role == Role::Active);
        let active = active.filter(|row| Some(site.registry.token(row)) != backlog.stale_copy);
        let row = active.max_by_key(|row| (row.lineage, row.token));
        let to = row.map(|row| &site.registry.host(row.host).member).or_else(|| next_keeper(site, key));
        let Some((to, kind)) = to.filter(|to| site.can_call(to)).zip(backlog.kind.clone()) else { return };
        if let Some(row) = row.filter(|_| !takes_parcels(site, to)) {
            // An older node confirms nothing. The driver counts the casts that the link has no room for.
            for cast in self.pack(step, key, backlog, usize::MAX).iter() {
                self.next_number += 1;
                let (terms, trace) =
                    (CallTerms { form: Form::Cast, wait: Wait::Never }, wire_trace(cast.trace.as_ref()));
                let (number, id, sequence, trace) = (self.next_number, &key.id, row.sequence, trace.as_ref());
                let call = CallRef { number, id, sequence, terms, kind: None, trace, payload: &cast.payload };
                step.send(to, call.into_message(site.protocol_with(&to.node)));
            }
            return;
        }
        if let Some(window) = self.parcels.windows.get_mut(&to.node).filter(|window| window.bytes >= WINDOW_BYTES) {
            window.waiting.insert(key.clone(), backlog.bytes().min(limits::CHUNK));
            return;
        }
        let parcel = self.pack(step, key, backlog, site.config().scaled_limit(limits::CHUNK));
        self.parcels.windows.entry(to.node.clone()).or_default().bytes += parcel.bytes();
        backlog.has_parcel_under_way = true;
        self.send_mail_request(step, key, to, Some((kind, parcel)));
    }

    /// Takes the oldest casts, until they have `bytes`. A cast that never was on a link may be too large for one.
    fn pack(&mut self, step: &mut Step<'_>, key: &Key, backlog: &mut Backlog, bytes: usize) -> Queue {
        let mut parcel = Queue::default();
        while parcel.bytes() < bytes
            && let Some(cast) = backlog.older.pop().or_else(|| backlog.newer.pop())
        {
            if cast.payload.len() > limits::PAYLOAD {
                self.count_dropped(step, &key.id, DropCause::Encoding, 1);
            } else {
                parcel.push(cast);
            }
        }
        parcel
    }

    fn send_mail_request(&mut self, step: &mut Step<'_>, key: &Key, to: &Member, parcel: Option<(Kind, Queue)>) {
        let on_wire =
            |cast: &QueuedMessage| WireCast { payload: cast.payload.clone(), trace: wire_trace(cast.trace.as_ref()) };
        let request = match &parcel {
            Some((kind, casts)) => {
                MailRequest::Parcel { kind: kind.clone(), casts: casts.iter().map(on_wire).collect() }
            }
            None => MailRequest::Flush,
        };
        let number = self.insert(Box::new(Call::to_member(None, key.clone(), to, step.now, limits::BACKLOG_TIME)));
        self.parcels.open.insert(number, parcel);
        step.send(to, HubMessage::Mail { number, id: key.id.clone(), request });
        self.plan_inquiry(step.now);
    }

    /// Holds a child's newer messages back until `keeper` has passed on its casts.
    pub(super) fn await_flush(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, keeper: &Member) {
        if takes_parcels(routes.site, keeper) && !self.is_full(routes) {
            self.backlogs.edit(key, |backlog| backlog.awaited_flushes += 1);
            self.send_mail_request(step, key, keeper, None);
        }
    }

    /// Whether casts may still arrive that precede the child's newer messages. A further move would mix them up.
    pub(crate) fn awaits_flush(&self, key: &Key) -> bool {
        self.backlogs.get(key).is_some_and(|backlog| backlog.awaited_flushes > 0)
    }

    /// Keeps this node's next messages, which go to `to`, behind its recent casts to the child's former node.
    pub(super) fn await_own_casts(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, to: &Member) {
        if self.parcels.last_casts.get(key).is_some_and(|(former, _)| former != to)
            && let Some((former, at)) = self.parcels.last_casts.remove(key)
            && step.now < at + CAST_FLIGHT_TIME
        {
            self.await_flush(step, routes, key, &former);
        }
    }

    /// Without handover, the order to start comes from a third node, and can overtake the predecessor's announcement.
    /// The predecessor is then still listed.
    pub(super) fn await_predecessor(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let (site, settings) = (routes.site, routes.site.move_settings(key));
        if site.view.wanted_copy_count() == 1
            && !(settings.is_hot || settings.hands_over || site.is_autonomous())
            && !self.awaits_flush(key)
            && let Some(row) = site.registry.peer_rows(key).find(|row| row.state == RowState::Running)
        {
            self.await_flush(step, routes, key, &site.registry.host(row.host).member);
        }
    }

    pub(super) fn mail_request_arrived(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        call: CallKey,
        request: MailRequest,
    ) {
        let (site, mut backlog) = (routes.site, self.take_backlog(step, routes.site, key));
        match request {
            MailRequest::Flush if backlog.owed_flushes.len() < limits::MEMBERS => backlog.owed_flushes.push(call),
            MailRequest::Flush => self.reply(step, site, &call, Err(CallError::Overloaded(key.id.clone()))),
            MailRequest::Parcel { kind, casts } => {
                let unpack = |it: WireCast| {
                    QueuedMessage::new(None, it.payload, it.trace.and_then(TraceContext::from_wire).map(Into::into))
                };
                let casts: Vec<_> = casts.into_iter().map(unpack).collect();
                let bytes = self.backlogs.bytes() + backlog.bytes() + casts.iter().map(size_of).sum::<usize>();
                let is_leaving = site.phase == Phase::Leaving && site.registry.own_row(key).is_none();
                let taken = if backlog.kind != Some(kind) || is_leaving || bytes > limits::BACKLOG_BYTES {
                    Err(CallError::Overloaded(key.id.clone()))
                } else {
                    let listed =
                        site.registry.peer_rows(key).find(|row| site.registry.host(row.host).member == call.caller);
                    backlog.stale_copy = listed
                        .filter(|row| row.state == RowState::Running && site.view.is_leaving(&call.caller.node))
                        .map(|row| site.registry.token(row));
                    backlog.delayed += casts.len();
                    casts.into_iter().for_each(|cast| backlog.older.push(cast));
                    Ok(Bytes::new())
                };
                self.reply(step, site, &call, taken);
            }
        }
        self.advance(step, routes, key, backlog);
    }

    /// Handles the end of a parcel or a flush. `NotFound` means that the link has lost the request.
    pub(super) fn mail_request_ended(
        &mut self,
        step: &mut Step<'_>,
        number: u64,
        call: &Call,
        error: Option<CallError>,
    ) {
        let Some((request, to)) = self.parcels.open.remove(&number).zip(call.host()) else { return };
        let (key, mut backlog) = (&call.key, self.backlogs.take(&call.key));
        step.queue_reconcile(key);
        match (request, error) {
            (None, Some(CallError::NotFound(_))) => self.send_mail_request(step, key, to, None),
            (None, _) => {
                backlog.awaited_flushes -= 1;
                self.parcels.bursts.retain(|node, (_, last)| *node != to.node || *last > number);
            }
            (Some((kind, casts)), error) => {
                self.parcels.free_window(step, &to.node, casts.bytes());
                backlog.has_parcel_under_way = false;
                match error {
                    None => backlog.expires_at = None,
                    Some(CallError::NotFound(_) | CallError::Overloaded(_)) if backlog.kind.as_ref() != Some(&kind) => {
                        self.count_dropped(step, &key.id, DropCause::Ended, casts.len() as u64);
                    }
                    Some(CallError::NotFound(_)) => backlog.older.prepend(casts),
                    Some(CallError::Overloaded(_)) => {
                        backlog.next_parcel_at = step.now + REVIEW_INTERVAL;
                        backlog.older.prepend(casts);
                    }
                    Some(_) => self.count_dropped(step, &key.id, DropCause::Unconfirmed, casts.len() as u64),
                }
            }
        }
        self.backlogs.put(key, backlog);
    }

    pub(super) fn abandon_mail_requests(&mut self, step: &mut Step<'_>) {
        for (number, request) in core::mem::take(&mut self.parcels).open {
            if let Some((call, (_, casts))) = self.remove(number).zip(request) {
                self.count_dropped(step, &call.key.id, DropCause::Unconfirmed, casts.len() as u64);
            }
        }
    }
}
