//! The messages of other members: who may send each, and the method or part that handles it.

use crate::coordinator::Hub;
use crate::driver::{CallKey, Effect};
use crate::id::{Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::migration::Header;
use crate::step::{Delivery, Step};
use crate::sync::compare::{Listing, answer_pull};
use crate::time::Time;
use crate::wire::protocol::HubMessage;

impl Hub {
    /// Checks the sender of a message, and routes the message.
    pub(super) fn handle_message(&mut self, step: &mut Step<'_>, from: Member, body: HubMessage, delivery: Delivery) {
        if sabotaged!(self, AcceptOldBoot) && self.applies_old_batches(step, &from, &body) {
            return;
        }

        if sabotaged!(self, Hoard) {
            self.defects.leaked_messages.push(body.clone());
        }

        // Drop messages of other incarnations, and of members that are not up.
        let Some(peer) = self.site.peers.of(&from) else {
            // A leaver's goodbye takes another lane than its release, and may overtake it.
            if let HubMessage::LeaseRelease { round } = body {
                self.update_membership(step, |membership, update| {
                    membership.receive_lease_release(update, &from, round)
                });
            }
            return;
        };

        if self.site.presence().incarnations().is_past(&from) {
            reached!(PastIncarnationRejected);
            return self.update_membership(step, |membership, update| {
                membership.reject_past_incarnation(update, &from, &body)
            });
        }

        if self.admits_message(peer, &body) {
            self.route_message(step, from, body, delivery);
        }
    }

    pub(crate) fn awaits_marks(&self) -> bool {
        !self.site.view.is_complete()
    }

    /// Keeps waiting for a member's mark, if the mark may be queued behind a message that the member has sent.
    pub(crate) fn note_link_progress(&mut self, now: Time, from: &NodeId) {
        if self.awaits_marks()
            && let Some(peer) = self.site.membership.peers_mut().get_mut(from)
        {
            peer.channel.note_barrier_progress(now);
        }
    }

    /// Whether this node acts on such a message from this peer.
    fn admits_message(&self, peer: &Peer, body: &HubMessage) -> bool {
        use HubMessage as M;

        match body {
            // The peer would compare its registry with half of this node's. `end_restore` greets the peer later.
            M::Hello(_) => !self.site.sync.is_restoring(),
            // These do not depend on the stream, so they keep working while two members resynchronize.
            M::Bye
            | M::Call(_)
            | M::MailKept { .. }
            | M::Mail { .. }
            | M::CallReply { .. }
            | M::CallInquiry(_)
            | M::CallReport(_)
            | M::StartOnce { .. }
            | M::Finishing { .. }
            | M::Watch { .. }
            | M::Ended { .. }
            | M::LeaveAccount(_)
            | M::Datagram { .. } => true,
            // A vote under another rule proves nothing under this node's rule.
            _ if body.is_about_quorum() => peer.is_accepted() && self.site.settings().has_my_quorum_rule(peer),
            _ => peer.is_accepted(),
        }
    }

    fn route_message(&mut self, step: &mut Step<'_>, from: Member, body: HubMessage, delivery: Delivery) {
        match body {
            HubMessage::Hello(hello) => {
                self.receive_hello(step, &from.node, *hello, delivery);
                // Ask the member about unanswered calls: it may have considered this node down, and dropped them
                // meanwhile.
                self.calls.inquire(step, &self.site, &from);
                self.send_suspects(step, &from);
            }
            HubMessage::Call(_)
            | HubMessage::MailKept { .. }
            | HubMessage::Mail { .. }
            | HubMessage::CallReply { .. }
            | HubMessage::CallInquiry(_)
            | HubMessage::CallReport(_) => self.with_routes(|calls, routes| calls.receive(step, routes, &from, body)),
            HubMessage::StartOnce { number, spec, timeout } => {
                self.receive_forwarded_start(step, CallKey { caller: from, number }, spec, timeout);
            }
            HubMessage::Finishing { instances } => self.receive_finishing_instances(step, &from, &instances),
            HubMessage::Watch { boot, sequences } => self.ends.watch_arrived(&self.site, &from.node, boot, &sequences),
            HubMessage::Ended { boot, ends } => self.receive_end_reasons(step.now, &from.node, boot, ends),
            HubMessage::Datagram { payload } => {
                step.fx
                    .push(Effect::Datagram { hub: step.hub.clone(), from: from.node, payload });
            }
            HubMessage::Suspects(suspects) => self.receive_suspects(step, &suspects),
            HubMessage::Depositing => self.member_deposits(step, &from),
            HubMessage::LeaveAccount(account) => {
                step.fx
                    .push(Effect::PeerLoss { hub: step.hub.clone(), node: from.node, account });
            }
            HubMessage::Batch { epoch, number, batch } => self.receive_batch(step, &from.node, epoch, number, &batch),
            HubMessage::BatchAck { epoch, number, told: position } => {
                self.receive_batch_ack(step, &from.node, (epoch, number), position)
            }
            HubMessage::Resync { epoch } => self.begin_stream(step, &from.node, epoch),
            HubMessage::Pull { round, root, lives: incarnations } => {
                self.site.membership.send_join_conditions(step, &from);
                answer_pull(step, self.site.presence(), &self.site.registry, &from, round, (root, incarnations))
            }
            HubMessage::Same { round, context } => self.receive_pull_same(step, &from, round, &context),
            HubMessage::Digests { round, context, buckets } => {
                self.receive_pull_digests(step, &from, round, &context, &buckets);
            }
            HubMessage::PullRange { round, from: first, to, context } => {
                self.answer_pull_range(step, &from, round, (first, to), &context);
            }
            HubMessage::Listing { round, from: first, to, context, origins, dots, entries, assigns } => {
                let listing = Listing { range: (first, to), context, origins, dots, entries, assigns };
                self.receive_pull_listing(step, &from, round, listing);
            }
            HubMessage::Rumor { origin, view, told: sent_to, batch } => {
                self.receive_gossip(step, &from, &origin, (view, &sent_to), &batch)
            }
            HubMessage::LeaseAsk { round, ballot, known } => {
                self.update_membership(step, |membership, update| {
                    membership.receive_lease_request(update, &from, round, ballot, known)
                });
                self.migrations.note_confirming_view(step.now, &self.site, &from, ballot);
            }
            HubMessage::Bye
            | HubMessage::LeaseGrant { .. }
            | HubMessage::LeaseRelease { .. }
            | HubMessage::Memory(_)
            | HubMessage::Reset(_)
            | HubMessage::Departure { .. }
            | HubMessage::Retire { .. }
            | HubMessage::Leavers { .. }
            | HubMessage::BackOff { .. } => {
                self.update_membership(step, |membership, update| membership.receive(update, &from, body))
            }
            HubMessage::HistoryAsk { view, since } => self.migrations.history_asked(&from.node, view, since),
            HubMessage::History { view, history } => {
                self.migrations.history_reported(&self.site, &from.node, view, history)
            }
            HubMessage::Load(sample) => self.placement.record_load(step, &self.site, &from.node, &sample),
            HubMessage::Handover { id, source, to, attempt, step: handover } => {
                let header = Header { from: &from, source, to, attempt };
                let sequence = header.local_instance(&handover);
                let next = self.migrations.receive(step, &self.site, &id, header, handover);
                self.apply_handover_step(step, sequence, next);
            }
        }
    }
}
