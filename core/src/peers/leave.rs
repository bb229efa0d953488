//! Leaving a hub. A leaving node owns no children, and its instances end once the other members know that.

use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::Member;
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, Phase};
use crate::time::Time;

/// A time at which every deadline has passed.
const END_OF_TIME: Time = Time(u64::MAX);

impl Hub {
    pub(crate) fn leave(&mut self, step: &mut Step<'_>) {
        if self.phase == Phase::Leaving {
            return;
        }
        // Defer the leave while a joining node needs the list of children from this node. This node stays ready
        // meanwhile, and its children move like any others.
        self.presence.leave_deferred = self.phase == Phase::Ready && self.is_needed();
        if self.presence.leave_deferred {
            reached!(LeaveDeferred);
            return;
        }
        let joining = core::mem::replace(&mut self.phase, Phase::Leaving) == Phase::Joining;
        if joining {
            self.requests.reject_all(step, cluster!(self));
        }
        self.presence.searches_until = None;
        step.hook(HookEvent::CoordinatorShutdown { reason: SmolStr::new_static("leaving") });
        self.outbox.phase(Phase::Leaving);
        self.refresh_view(step);
    }

    /// Begins a deferred leave once no joiner needs this node.
    pub(crate) fn resume_deferred_leave(&mut self, step: &mut Step<'_>) {
        if self.presence.leave_deferred && !self.is_needed() {
            self.leave(step);
        }
    }

    /// Whether a joining node needs the hub's list of children, and no other ready member can send it. The phase alone
    /// does not show that: a node that waits for a quorum stays `Joining` even when it has the list.
    fn is_needed(&self) -> bool {
        if !self.has_joined() && self.presence.obstacle.is_some() {
            // This node lacks the list of children too, and the obstacle that kept it from joining may keep the other
            // node waiting for ever.
            return false;
        }
        let has_all = |peer: &Peer| self.quorum.is_locked() && peer.was_in_sync && peer.acked_op() >= self.sync.op();
        let learns = |peer: &Peer| peer.phase() == Some(Phase::Joining) && !has_all(peer);
        self.peers.values().any(learns) && !self.peers.values().any(|peer| peer.phase() == Some(Phase::Ready))
    }

    /// Closes the hub on this node, and answers every waiting caller as if its deadline had passed.
    pub(crate) fn close(&mut self, step: &mut Step<'_>) {
        while let Some(number) = self.requests.next_expired(END_OF_TIME) {
            if self.requests.is_undoing(number) {
                // Finish the rollback now, because no other node would.
                self.stop_slice(step, number, usize::MAX);
            }
            self.expire_request(step, number);
        }
        self.calls.expire(step, END_OF_TIME, usize::MAX);
        self.advance_getters(step);
        self.getters.abandon(step);
        self.abandon_moves(step);
        self.disk.answer_due(step, END_OF_TIME);
        self.report_unproven(step);
        self.reconcile_named(step);
        // The stops of a rollback must precede `Bye`, whatever the rate limit.
        self.sync.hurry();
        self.flush(step);
        let members: Vec<Member> = self.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            step.send(&member, HubMessage::Bye);
        }
    }

    /// Once this leaving node is idle and its first `Leaving` broadcast is acknowledged, broadcasts `Leaving` again.
    /// The acknowledgements of the first broadcast show that all calls to this node have arrived; those of the second
    /// show that its answers have arrived.
    pub(crate) fn send_goodbye(&mut self) {
        if self.phase == Phase::Leaving && !self.presence.parted && self.is_idle_and_acknowledged() {
            self.presence.parted = true;
            self.outbox.phase(Phase::Leaving);
        }
    }

    /// Whether this node has finished leaving: none of its instances remains, and the other members have all its
    /// replies.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let locked = self.phase == Phase::Leaving && self.quorum.is_locked() && self.supervisor.is_empty();
        (locked || (self.presence.parted && self.is_idle_and_acknowledged())) && self.disk.open_requests() == 0
    }

    /// Whether nothing runs here, and all changes are sent and acknowledged.
    fn is_idle_and_acknowledged(&self) -> bool {
        self.has_ended()
            && !self.has_changes_to_send()
            && self.in_flight() == 0
            && !self.is_needed()
            && (self.all_partners_leave() || !self.requests.may_undo())
    }

    /// Whether all other members of the view are leaving too. If so, no child can still start and then need a rollback.
    fn all_partners_leave(&self) -> bool {
        !self.presence.lost_peer_while_leaving
            && topology!(self).partners().all(|peer| peer.phase() == Some(Phase::Leaving))
    }

    /// Whether this leaving node runs no instance and will start none, and no member waits for a state that it keeps.
    pub(crate) fn has_ended(&self) -> bool {
        let ended = self.view.is_complete() && self.work.is_empty() && self.supervisor.is_empty();
        ended || (self.supervisor.runs_none() && self.all_peers_leave())
    }

    /// Whether all other members are leaving too, so that none remains to confirm a view or take over a child's saved
    /// state.
    fn all_peers_leave(&self) -> bool {
        !self.presence.lost_peer_while_leaving && self.peers.values().all(|peer| peer.phase() == Some(Phase::Leaving))
    }
}
