//! A member comes, goes, or is within reach again.

use crate::hub::work::Job;
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::members::lives::Life;
use crate::members::peer::Peer;
use crate::message::{HubMessage, Phase};
use crate::registry::HostIx;
use crate::replication::stream::Inbound;
use crate::request::CallError;

impl Hub {
    /// Somebody is up: find out whether it runs this hub.
    pub(crate) fn member_up(&mut self, step: &mut Step<'_>, member: Member) {
        if member.node == self.me.node {
            return;
        }
        if self.part.is_aside {
            return self.send(step, &member, HubMessage::Bye);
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
        #[cfg(feature = "sabotage")]
        let retracted = self
            .defects
            .retracted
            .remove(&member)
            .map(|inbound| (inbound, self.registry.add_host(member.clone(), member.boot)));
        self.peers.insert(node.clone(), Peer::new(member, step.now));
        #[cfg(feature = "sabotage")]
        if let (Some((mut inbound, host)), Some(peer)) = (retracted, self.peers.get_mut(&node)) {
            inbound.rows = Some(host);
            inbound.staged = None;
            peer.inb = inbound;
        }
        self.say_hello(step, &node, true);
        self.refresh_view(step);
    }

    /// Somebody is gone: its rows are invisible from here on, and what it owned is owned by others.
    pub(crate) fn member_down(&mut self, step: &mut Step<'_>, member: &Member) {
        if self.drop_peer(step, member) {
            self.refresh_view(step);
        }
    }

    /// As if it had said here that it leaves, which may have been said to others only.
    pub(crate) fn member_left(&mut self, step: &mut Step<'_>, member: &Member) {
        if let Some(peer) = self.peers.get_mut(&member.node).filter(|peer| peer.member == *member) {
            peer.phase = Some(Phase::Leaving);
        }
        // Of what this life was promised it makes nothing any more.
        self.quorum.memory.takes_back(member, u64::MAX);
        self.member_down(step, member);
    }

    pub(crate) fn drop_peer(&mut self, step: &mut Step<'_>, member: &Member) -> bool {
        if self.peers.get(&member.node).is_none_or(|peer| peer.member != *member) {
            return false;
        }
        let Some(peer) = self.peers.remove(&member.node) else { return false };
        self.part.lost_peer_while_leaving |= self.phase == Phase::Leaving && peer.phase != Some(Phase::Leaving);
        #[cfg(feature = "sabotage")]
        if self.is_sabotaged(crate::config::Sabotage::RetractInsteadOfFilter) {
            self.defects.retracted.insert(member.clone(), peer.inb.clone());
        }
        self.doubt_stops(&member.node, peer.heard_op());
        self.forget_rows(&peer.inb, member);
        #[cfg(feature = "sabotage")]
        self.count_broken_off(&member.node);
        self.replication.forget(&member.node);
        self.part.forgotten_by.remove(&member.node);
        self.placement.forget(&member.node);
        self.calls.caller_is_gone(member);
        self.abandon_calls(step, member);
        self.requests.recount();
        true
    }

    /// Hides a member's rows and has them swept: where that takes several steps its own arcs first, where they nearly all
    /// are.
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

    /// Whether messages on their way to a member that is gone were handled is unknown.
    fn abandon_calls(&mut self, step: &mut Step<'_>, member: &Member) {
        for number in self.calls.sent_to(member) {
            if let Some(call) = self.calls.remove(number) {
                let id = call.key.id.clone();
                Self::answer_call(step, &call, Err(CallError::Gone(id)));
            }
        }
    }

    /// Sends again what members have not answered in time.
    pub(crate) fn expire_peers(&mut self, step: &mut Step<'_>) {
        let due = self.peers.values().filter(|peer| peer.deadline().is_some_and(|deadline| deadline <= step.now));
        let due: alloc::vec::Vec<_> = due.map(|peer| (peer.member.node.clone(), peer.is_accepted())).collect();
        for (node, is_accepted) in due {
            if is_accepted {
                self.expire_stream(step, &node);
            } else {
                self.say_hello(step, &node, true);
            }
        }
    }

    /// A way to a member is open again: what was on its way is sent again at once.
    pub(crate) fn reachable(&mut self, step: &mut Step<'_>, member: &Member) {
        let Some(peer) = self.peers.get(&member.node).filter(|peer| peer.member == *member) else { return };
        if peer.is_accepted() {
            self.release(&member.node);
            self.resend(step, &member.node);
            self.replication.pulls.again(&member.node);
            self.migrations.repeat_to(member, step.now);
            if self.quorum.needed().is_some() {
                // New names are told once, as they come.
                self.send_first(step, member, HubMessage::Memory(self.wire_memory(step.now)));
            }
        } else {
            self.say_hello(step, &member.node, true);
        }
    }

    /// What is sent to a member is dropped for now.
    pub(crate) fn congested(&mut self, member: &Member) {
        if let Some(peer) = self.peers.get_mut(&member.node).filter(|peer| peer.member == *member) {
            peer.held = true;
        }
    }

    /// What is sent to a member arrives again: what was held back goes to it by and by.
    pub(crate) fn drained(&mut self, step: &mut Step<'_>, member: &Member) {
        let held = self.peers.get(&member.node).is_some_and(|peer| peer.member == *member && peer.held);
        if held {
            self.release(&member.node);
            self.retry(step, &member.node);
        }
    }

    fn release(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.held = false;
        }
    }

    /// This node goes by a higher boot from now on. What it minted before keeps the one it was minted in.
    pub(crate) fn raised(&mut self, step: &mut Step<'_>, me: Member) {
        self.registry.rename_me(me.clone());
        self.part.lives.meet(&me.node, Life { boot: me.boot, mints: self.part.mints, forgotten: false });
        self.me = me;
        self.part.forgotten_by.clear();
        self.refresh_view(step);
    }
}
