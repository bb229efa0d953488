//! Moves a backlog's casts to the child's next node, ahead of newer messages.
//!
//! The casts travel in *parcels*, one at a time for each child. A node that may be about to overtake casts asks their
//! keeper for a *flush*, and holds newer messages back until the reply. This file decides on both requests, and `mail`
//! tracks them until they end.

use alloc::vec::Vec;

use bytes::Bytes;

use super::backlog::Backlog;
use super::copies::serves;
use super::keeper::leaves_without_copy;
use super::mail::Parcel;
use super::queue::{Queue, size_of};
use super::{Calls, Routes};
use crate::config::limits;
use crate::driver::{CallKey, DropCause, Queued, TraceContext};
use crate::id::{Kind, Member, Token};
use crate::membership::peers::peer::Peer;
use crate::registry::{Key, Row};
use crate::request::CallError;
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;
use crate::wire::protocol::{HubMessage, MailRequest, Phase, RowState, WireCast};

impl Calls {
    /// Announces a backlog's casts to the child's next node, which then asks for a flush. The priority lane keeps the
    /// announcement ahead of `Commit`, and congestion cannot drop it.
    pub(super) fn announce_casts(step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, backlog: &mut Backlog) {
        let site = routes.site;
        let source = site
            .registry
            .own_row(key)
            .and_then(|row| routes.migrations.source(row.sequence));
        let next = match source {
            Some(source) => source.receiver(),
            None if site.serves_elsewhere(key) => None,
            None => routes
                .placement
                .stand_in(site, key)
                .or_else(|| site.successor(key))
                .and_then(|node| site.peers.get(&node))
                .map(|peer| &peer.member),
        };

        if let Some(next) = next
            && !backlog.is_announced_to(next)
            && site.peers.of(next).is_some_and(Peer::has_sent_hello)
        {
            step.send_priority(next, HubMessage::MailKept { id: key.id.clone() });
            backlog.casts_announced(next);
        }
    }

    /// Sends the next casts of a backlog that has no calls.
    pub(super) fn forward_casts(&mut self, step: &mut Step<'_>, site: &Site, key: &Key, backlog: &mut Backlog) {
        if !backlog.may_send_parcel(step.now) {
            return;
        }

        let to = newest_active_copy(site, key, backlog)
            .map(|row| &site.registry.host(row.host).member)
            .or_else(|| next_keeper(site, key));
        let Some(to) = to.filter(|to| site.can_call(to)) else { return };
        let Some(kind) = backlog.kind().cloned() else { return };

        if self.mail.is_window_full(&to.node) {
            return self.mail.await_window(&to.node, key, backlog.bytes().min(limits::CHUNK));
        }

        self.recall_casts(step, site, key, backlog, to);
        if !backlog.may_send_parcel(step.now) {
            return;
        }

        let casts = self.pack(step, key, backlog, site.config().scaled_limit(limits::CHUNK));
        backlog.parcel_sent(to);
        self.send_parcel(step, key, to, Parcel { kind, casts });
    }

    /// Holds a backlog's casts back from `to`, while earlier ones are on a [detour](super::detour).
    pub(super) fn recall_casts(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        backlog: &mut Backlog,
        to: &Member,
    ) {
        let Some(former) = backlog.redirect(to) else { return };
        if site.peers.of(&former).is_some_and(Peer::is_accepted) {
            backlog.flush_requested();
            self.send_flush(step, key, &former);
        } else {
            backlog.end_detour();
        }
    }

    /// Takes the oldest casts, until they have `bytes`. A cast that never was on a link may be too large for one.
    fn pack(&mut self, step: &mut Step<'_>, key: &Key, backlog: &mut Backlog, bytes: usize) -> Queue {
        let mut casts = Queue::default();
        while casts.bytes() < bytes
            && let Some(cast) = backlog.pop_oldest()
        {
            if cast.payload.len() > limits::PAYLOAD {
                self.count_dropped(step, &key.id, DropCause::Encoding, 1);
            } else {
                casts.push(cast);
            }
        }
        casts
    }

    /// Handles another node's parcel or flush. The reply to a flush waits until the backlog's casts have moved on.
    pub(super) fn mail_arrived(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        backlog: &mut Backlog,
        call: CallKey,
        request: MailRequest,
    ) {
        let reply = match request {
            MailRequest::Flush if backlog.may_owe_flush() => return backlog.flush_arrived(call),
            // Bundles and notices take other ways: see `Calls::receive`.
            MailRequest::Flush | MailRequest::Bundle { .. } | MailRequest::Hurry(_) => {
                Err(CallError::Overloaded(key.id.clone()))
            }
            MailRequest::Parcel { kind, casts } => {
                let casts: Vec<_> = casts.into_iter().map(unpack).collect();
                if self.accepts_parcel(site, key, backlog, &kind, &casts) {
                    backlog.parcel_arrived(&call.caller, casts, listed_copy_of_leaver(site, key, &call.caller));
                    Ok(Bytes::new())
                } else {
                    Err(CallError::Overloaded(key.id.clone()))
                }
            }
        };

        self.reply(step, site, &call, reply);
    }

    fn accepts_parcel(&self, site: &Site, key: &Key, backlog: &Backlog, kind: &Kind, casts: &[Queued]) -> bool {
        let bytes = self.backlogs.bytes_with(backlog) + casts.iter().map(size_of).sum::<usize>();
        backlog.kind() == Some(kind) && !leaves_without_copy(site, key) && bytes <= limits::BACKLOG_BYTES
    }

    /// Awaits this node's recent casts to the child's former node, if the child now serves on this node.
    pub(super) fn await_own_casts_here(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let registry = &routes.site.registry;
        if self.mail.has_cast_to(key) && registry.own_row(key).is_some_and(|row| serves(row, registry)) {
            self.await_own_casts(step, routes, key, &routes.site.me);
        }
    }

    /// Keeps this node's next messages, which go to `to`, behind its recent casts to the child's former node.
    pub(super) fn await_own_casts(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, to: &Member) {
        if let Some(former) = self.mail.take_former_receiver(step.now, key, to) {
            self.await_flush(step, routes, key, &former);
        }
    }

    /// Without handover, the order to start comes from a third node, and can overtake the predecessor's announcement.
    /// The predecessor is then still listed.
    pub(super) fn await_predecessor(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key) {
        let site = routes.site;
        let settings = site.move_settings(key);

        if site.view.wanted_copy_count() == 1
            && !(settings.is_hot || settings.hands_over || site.is_autonomous())
            && !self.awaits_flush(key)
            && let Some(row) = site.registry.peer_rows(key).find(|row| row.state == RowState::Running)
        {
            self.await_flush(step, routes, key, &site.registry.host(row.host).member);
        }
    }

    /// Holds a child's newer messages back until `keeper` has passed on its casts.
    pub(super) fn await_flush(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, key: &Key, keeper: &Member) {
        // A member that this node has dropped is greeted again at once, and may never answer.
        let is_accepted = routes.site.peers.of(keeper).is_some_and(Peer::is_accepted);
        if is_accepted && !self.is_full(routes) {
            self.with_backlog(key, |_, backlog| backlog.flush_requested());
            self.send_flush(step, key, keeper);
        }
    }
}

/// The copy on another member that gets a backlog's casts.
fn newest_active_copy<'a>(site: &'a Site, key: &Key, backlog: &Backlog) -> Option<&'a Row> {
    site.registry
        .peer_rows(key)
        .filter(|row| serves(row, &site.registry) && row.role == Role::Active)
        .filter(|row| !backlog.is_stale_copy(site.registry.token(row)))
        .max_by_key(|row| (row.lineage, row.token))
}

/// The member that keeps a child's casts in place of this leaving node, while the child serves nowhere.
fn next_keeper<'a>(site: &'a Site, key: &Key) -> Option<&'a Member> {
    if !leaves_without_copy(site, key) {
        return None;
    }

    // The casts belong with the state. Without one, the child's successor saves them a further parcel.
    let holder = site.registry.peer_rows(key).map(|row| site.registry.node_of(row)).next();
    let successor = holder.cloned().or_else(|| site.successor(key));
    let staying = site
        .view_peers()
        .filter(|peer| peer.phase() == Some(Phase::Ready))
        .map(|peer| &peer.member);
    staying.min_by_key(|member| Some(&member.node) != successor.as_ref())
}

/// The token of the running copy that is still listed for the `sender` of a parcel, if that member is leaving.
fn listed_copy_of_leaver(site: &Site, key: &Key, sender: &Member) -> Option<Token> {
    let row = site
        .registry
        .peer_rows(key)
        .find(|row| site.registry.host(row.host).member == *sender)?;
    (row.state == RowState::Running && site.view.is_leaving(&sender.node)).then(|| site.registry.token(row))
}

pub(super) fn unpack(cast: WireCast) -> Queued {
    Queued::new(None, cast.payload, cast.trace.and_then(TraceContext::from_wire).map(Into::into))
}
