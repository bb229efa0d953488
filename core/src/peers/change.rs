//! A member joins, leaves, or becomes reachable again.

use alloc::vec::Vec;

use crate::hub::work::Job;
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::peers::incarnations::Incarnation;
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, Phase};
use crate::registry::HostIx;
use crate::sync::stream::Inbound;
use crate::time::Time;

impl Hub {
    /// Handles a member that came up: sends it a hello to find out whether it runs this hub.
    pub(crate) fn member_up(&mut self, step: &mut Step<'_>, member: Member) {
        if member.node == self.me.node {
            return;
        }
        if self.presence.has_withdrawn {
            return step.send(&member, HubMessage::Bye);
        }
        match self.peers.get(&member.node) {
            Some(peer) if peer.member.boot >= member.boot => return,
            Some(peer) => {
                let before = peer.member.clone();
                self.drop_peer(step, &before);
            }
            None => {}
        }
        let node = member.node.clone();
        self.peers.insert(node.clone(), Peer::new(member, step.now));
        if sabotaged!(self, RetractInsteadOfFilter) {
            self.resume_retracted(&node);
        }
        self.send_hello(step, &node, true);
        self.refresh_view(step);
    }

    /// Handles a member that is down: hides its instances in the registry, and switches to a view without it.
    pub(crate) fn member_down(&mut self, step: &mut Step<'_>, member: &Member) {
        if self.drop_peer(step, member) {
            self.refresh_view(step);
        }
    }

    /// Treats a member as having left gracefully, even if its `Leaving` phase reached only other nodes.
    pub(crate) fn member_left(&mut self, step: &mut Step<'_>, member: &Member) {
        if let Some(peer) = self.peers.get_mut(&member.node).filter(|peer| peer.member == *member) {
            peer.advance_phase(Phase::Leaving, false);
        }
        // The quorum allows a limited number of node names. Release any place among them that was reserved for this
        // member.
        self.quorum.return_place(member);
        self.member_down(step, member);
        self.quorum.retire_leaver(topology!(self), &member.node);
    }

    pub(crate) fn drop_peer(&mut self, step: &mut Step<'_>, member: &Member) -> bool {
        if self.peers.get(&member.node).is_none_or(|peer| peer.member != *member) {
            return false;
        }
        self.requests.doubt_stops(topology!(self), &member.node);
        let Some(peer) = self.peers.remove(&member.node) else { return false };
        self.presence.lost_peer_while_leaving |= self.phase == Phase::Leaving && peer.phase() != Some(Phase::Leaving);
        if sabotaged!(self, RetractInsteadOfFilter) {
            self.defects.retracted.insert(member.clone(), peer.inb.clone());
        }
        if peer.takes_part() {
            self.forget_lone_instances();
        }
        self.forget_rows(&peer.inb, member);
        if sabotaged!(self, CountBrokenOff) {
            self.count_broken_off(&member.node);
        }
        self.sync.forget(&member.node);
        self.presence.forgotten_by.remove(&member.node);
        self.placement.forget(&member.node);
        self.calls.member_down(step, member);
        self.requests.recount();
        true
    }

    /// Ignores a peer until its next hello, and hides its instances in the registry.
    pub(crate) fn reset_peer(&mut self, now: Time, node: &NodeId) {
        self.requests.doubt_stops(topology!(self), node);
        let Some(peer) = self.peers.get_mut(node) else { return };
        let (rows, member) = (peer.reset(now), peer.member.clone());
        self.forget_rows(&rows, &member);
        self.forget_lone_instances();
    }

    /// Hides a member's instance records (rows) and queues their removal. In a large registry the removal begins with
    /// the hash ranges that the member owns, which hold most of its records.
    pub(crate) fn forget_rows(&mut self, inbound: &Inbound, member: &Member) {
        for host in inbound.all_rows() {
            self.retire(host, member);
        }
    }

    pub(crate) fn retire(&mut self, host: HostIx, member: &Member) {
        self.registry.retire(host);
        if self.registry.rows_of(host) > 0 {
            if self.registry.len() > self.config.pass() {
                self.work.add_ranges(self.view.arcs_of(&member.node), Job::Sweep(host));
            }
            self.work.add_ranges([(0, u64::MAX)], Job::Sweep(host));
        }
    }

    /// Repeats the hellos and stream messages that peers have not answered in time.
    pub(crate) fn expire_peers(&mut self, step: &mut Step<'_>) {
        let is_due = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= step.now);
        let due = self.peers.values().filter(|peer| is_due(peer.deadline()));
        let due: Vec<_> = due.map(|peer| (peer.member.node.clone(), is_due(peer.hello_deadline()))).collect();
        for (node, greets) in due {
            if greets {
                self.send_hello(step, &node, true);
            }
            self.expire_stream(step, &node);
        }
    }

    /// Handles a new route to a member: retransmits at once the messages that the old route may have lost.
    pub(crate) fn reachable(&mut self, step: &mut Step<'_>, member: &Member) {
        let Some(peer) = self.peers.get(&member.node).filter(|peer| peer.member == *member) else { return };
        let (is_accepted, greets) = (peer.is_accepted(), peer.hello_deadline().is_some());
        if greets {
            self.send_hello(step, &member.node, true);
        }
        if is_accepted {
            self.release(&member.node);
            self.resend(step, &member.node);
            self.sync.pulls.again(&member.node);
            self.migrations.repeat_to(member, step.now);
            if self.quorum.needed().is_some() {
                // Resend the quorum's list of node names. Changes to it are sent only once, outside the retransmitted
                // stream, so they may have been lost too.
                self.quorum.send_memory(step, member);
                self.quorum.ask_member(step, topology!(self), &member.node);
            }
        }
        self.calls.recover(step, topology!(self), member);
    }

    /// Pauses the stream of changes to a member whose link is congested and drops messages.
    pub(crate) fn congested(&mut self, member: &Member) {
        if let Some(peer) = self.peers.get_mut(&member.node).filter(|peer| peer.member == *member) {
            peer.congested = true;
        }
    }

    /// Resumes the stream to a member after congestion.
    pub(crate) fn drained(&mut self, step: &mut Step<'_>, member: &Member) {
        let congested = self.peers.get(&member.node).is_some_and(|peer| peer.member == *member && peer.congested);
        if congested {
            self.release(&member.node);
            self.retry(step, &member.node);
        }
        self.calls.inquire(step, topology!(self), member);
    }

    fn release(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.congested = false;
        }
    }

    /// Called when this node has raised its boot (incarnation number) above that of an earlier process with the same
    /// name. Existing pids and ids of child starts keep the old boot.
    pub(crate) fn raised(&mut self, step: &mut Step<'_>, me: Member) {
        self.registry.rename_me(me.clone());
        self.presence
            .incarnations
            .meet(&me.node, Incarnation { boot: me.boot, mints: self.presence.start_boot, forgotten: false });
        self.me = me;
        self.presence.forgotten_by.clear();
        self.refresh_view(step);
    }
}
