//! Keeps the streams, calls and handovers in step with a peer's hellos and with its link.

use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::id::{Member, NodeId};
use crate::membership::Membership;
use crate::step::{Delivery, Step};
use crate::sync::stream::Outbound;
use crate::time::Time;
use crate::wire::protocol::Hello;

/// The value of `Hello::told` if the sender has no stream to the receiver.
const NO_STREAM: (u32, u64) = (0, 0);

/// The state in which a peer's hello finds this node's stream to that peer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamState {
    /// The peer receives all that this node has sent.
    Intact,
    /// The peer may have dropped messages, and the stream still has the batches among them.
    Resumable,
    /// The stream does not exist, or cannot continue from the peer's position.
    Broken,
}

impl Hub {
    /// Handles a member that came up: sends it a hello to find out whether it runs this hub.
    pub(super) fn member_up(&mut self, step: &mut Step<'_>, member: Member) {
        let node = member.node.clone();
        if !self.update_membership(step, |membership, update| membership.add_peer(update, member)) {
            return;
        }

        if sabotaged!(self, RetractInsteadOfFilter) {
            self.resume_retracted(&node);
        }
        self.update_membership(step, |membership, update| membership.send_hello(update, &node, true));
        step.last_member_up = Some(node);
        self.update_membership(step, Membership::refresh_view);
    }

    /// Repeats the hellos and stream messages that peers have not answered in time.
    pub(super) fn retransmit_to_peers(&mut self, step: &mut Step<'_>) {
        let is_due = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= step.now);
        let overdue = self.site.peers.names(|peer| is_due(peer.channel.deadline()));
        self.assume_common_lag(step.now, &overdue);

        let due = self.site.peers.values().filter(|peer| is_due(peer.deadline()));
        let due: Vec<_> = due
            .map(|peer| (peer.member.node.clone(), is_due(peer.hello_deadline())))
            .collect();

        for (node, greets) in due {
            if greets {
                self.update_membership(step, |membership, update| membership.send_hello(update, &node, true));
            }

            let Some(channel) = self.site.membership.peers_mut().channel_mut(&node) else { continue };
            let has_expired = channel.expire(step.now);
            if !has_expired {
                continue;
            }

            let has_probed = channel.probe_tail(step);
            if !has_probed {
                self.retransmit(step, &node);
            }
        }
    }

    /// Repeats the requests of comparisons that peers have not answered in time.
    pub(super) fn repeat_comparisons(&mut self, step: &mut Step<'_>) {
        let overdue = self.site.sync.pulls_mut().overdue(step.now);
        self.assume_common_lag(step.now, &overdue);
        self.site.sync.repeat_pulls(step, &self.site.membership, &self.site.registry);
    }

    /// Gives the peers whose answers are overdue as much time as most peers take.
    fn assume_common_lag(&mut self, now: Time, overdue: &[NodeId]) {
        if overdue.is_empty() {
            return;
        }

        let lag = self.site.peers.common_lag(self.site.config(), now);
        for node in overdue {
            if let Some(channel) = self.site.membership.peers_mut().channel_mut(node) {
                channel.assume_lag(lag);
            }
        }
    }

    /// Handles a new route to a member: retransmits at once the messages that the old route may have lost.
    pub(super) fn peer_reachable(&mut self, step: &mut Step<'_>, member: &Member) {
        let Some(peer) = self.site.peers.of(member) else { return };
        // A member often comes up together with its link. Only a hello of the same step is sure to take the new link.
        let is_repeat = step.last_member_up.as_ref() == Some(&member.node);
        let is_accepted = peer.is_accepted();
        let greets = peer.hello_deadline().is_some() && !is_repeat;
        if greets {
            self.update_membership(step, |membership, update| membership.send_hello(update, &member.node, true));
        }

        if is_accepted && let Some(channel) = self.site.membership.peers_mut().channel_mut(&member.node) {
            channel.set_congested(false);
            channel.resend_all_unacked(step);
            self.site.sync.restart_comparison(&member.node);
            self.migrations.resend_to(member, step.now);
            self.site.membership.resend_quorum_messages(step, member);
        }

        // The former link may have lost calls or replies.
        self.calls.inquire(step, &self.site, member);
    }

    /// Holds back the mail to a member whose link is congested and drops messages.
    pub(super) fn link_congested(&mut self, member: &Member) {
        if let Some(peer) = self.site.membership.peers_mut().of_mut(member) {
            peer.channel.set_congested(true);
        }
    }

    /// Repeats the messages that a congested link may have dropped. The report does not say which lane was full.
    pub(super) fn link_drained(&mut self, step: &mut Step<'_>, member: &Member) {
        if let Some(peer) = self.site.membership.peers_mut().of_mut(member)
            && peer.channel.is_congested()
        {
            peer.channel.set_congested(false);
            if let Some((epoch, expected @ 1..)) = peer.channel.inbound().position() {
                self.site.sync.acknowledge(peer, (epoch, expected - 1));
            }

            let asks = peer.hello_deadline().is_some();
            if asks || peer.channel.outbound().is_some_and(Outbound::is_unanswered) {
                self.update_membership(step, |membership, update| membership.send_hello(update, &member.node, asks));
            }

            self.retransmit(step, &member.node);
            if let Some(channel) = self.site.membership.peers_mut().channel_mut(&member.node) {
                channel.confirm_gap();
            }
        }
        self.calls.inquire(step, &self.site, member);
    }

    /// Handles a peer's hello: agrees on the settings, then on the stream, and then takes the peer into the view.
    pub(super) fn receive_hello(&mut self, step: &mut Step<'_>, from: &NodeId, hello: Hello, delivery: Delivery) {
        if let Some(known) = &hello.known {
            return self
                .update_membership(step, |membership, update| membership.receive_rejection(update, from, known));
        }

        let Some(peer) = self.site.membership.peers_mut().get_mut(from) else { return };
        let delivery = peer.hello_arrived(&hello, delivery);
        if let Err(differing) = self.merge_peer_settings(step, from, &hello, delivery) {
            return self.update_membership(step, |membership, update| {
                membership.refuse_incompatible(update, from, &hello, differing)
            });
        }

        self.site.membership.accept_peer(&self.site.supervisor, from, &hello, delivery);
        let stream = self.align_stream(step, from, &hello, delivery);
        // The answer goes ahead of the stream, because a peer drops the batches of a node that it has not accepted.
        if hello.answer {
            self.update_membership(step, |membership, update| membership.send_hello(update, from, false));
        }
        self.repair_stream(step, from, &hello, stream);
        self.update_membership(step, |membership, update| membership.admit_peer(update, from, &hello));
    }

    /// Moves this node's stream to the position in a peer's hello, if the stream can continue there.
    fn align_stream(&mut self, step: &Step<'_>, from: &NodeId, hello: &Hello, delivery: Delivery) -> StreamState {
        let Some(channel) = self.site.membership.peers_mut().channel_mut(from) else { return StreamState::Broken };
        if channel.raced_with_hello(hello) && !self.placement.grants().has_exchanged_with(from) {
            // The peer sent such an answer as it accepted this node, so the peer takes all that follows on the link.
            let is_first_answer = !hello.answer && hello.told == NO_STREAM;
            let is_ordered = delivery == Delivery::Direct && channel.is_linked();
            return if is_first_answer && is_ordered {
                StreamState::Intact
            } else {
                StreamState::Resumable
            };
        }

        let former_mark = if hello.position.is_none() { channel.replace_mark(None) } else { None };
        let has_dropped_this_node = former_mark.is_some();
        let state = if channel.resume(step.now, hello) {
            StreamState::Resumable
        } else {
            StreamState::Broken
        };
        if has_dropped_this_node {
            self.site.membership.handle_dropped_by_peer(step, from);
        }

        state
    }

    /// Sends a peer all that the peer may have dropped before it accepted this node.
    fn repair_stream(&mut self, step: &mut Step<'_>, to: &NodeId, hello: &Hello, state: StreamState) {
        match state {
            StreamState::Intact => return,
            StreamState::Resumable => {
                self.propagate_acks(to);
                if let Some(channel) = self.site.membership.peers_mut().channel_mut(to) {
                    channel.resend_all_unacked(step);
                }
            }
            StreamState::Broken => {
                self.begin_stream(step, to, hello.position.map_or(0, |(epoch, _)| epoch));
                // The peer enters the view before its stream begins.
                self.site.sync.pulls_mut().note_gap(step.now, to);
            }
        }

        // Requests for a comparison travel outside the stream.
        self.site.sync.restart_comparison(to);
        self.site.sync.compare_with(to);
    }
}
