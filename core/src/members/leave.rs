//! This node goes away, or leaves one hub: it owns nothing any more, and its children end once the others know.

use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::Member;
use crate::members::peer::Peer;
use crate::message::{HubMessage, Phase};
use crate::time::Time;

/// No deadline is later.
const END_OF_TIME: Time = Time(u64::MAX);

impl Hub {
    pub(crate) fn leave(&mut self, step: &mut Step<'_>) {
        if self.phase == Phase::Leaving {
            return;
        }
        // Until then it goes on as if nobody had asked, and its children move like any others.
        self.part.is_to_leave = self.phase == Phase::Ready && self.is_needed();
        if self.part.is_to_leave {
            return;
        }
        let joining = core::mem::replace(&mut self.phase, Phase::Leaving) == Phase::Joining;
        // What is declared is not known here: nothing of what was asked can be done.
        while let Some(number) = self.requests.next_busy().filter(|_| joining) {
            self.expire_untouched(step, number);
        }
        self.part.searches_until = None;
        self.hook(step, HookEvent::CoordinatorShutdown { reason: SmolStr::new_static("leaving") });
        self.outbox.phase(Phase::Leaving);
        self.refresh_view(step);
    }

    /// Leaves once somebody else knows what is declared.
    pub(crate) fn leave_in_time(&mut self, step: &mut Step<'_>) {
        if self.part.is_to_leave && !self.is_needed() {
            self.leave(step);
        }
    }

    /// Whether somebody is about to learn what is declared, and nobody who stays could tell it but this node. Who waits for a quorum goes
    /// on joining when it has learnt that.
    fn is_needed(&self) -> bool {
        let has_all = |peer: &Peer| self.quorum.locked && peer.was_in_sync && peer.heard_op() >= self.replication.op();
        let learns = |peer: &Peer| peer.phase == Some(Phase::Joining) && !has_all(peer);
        self.peers.values().any(learns) && !self.peers.values().any(|peer| peer.phase == Some(Phase::Ready))
    }

    /// This node takes no part in the hub any more. Every caller that still waits is answered as if the time were over.
    pub(crate) fn close(&mut self, step: &mut Step<'_>) {
        while let Some(number) = self.requests.next_expired(END_OF_TIME) {
            if self.requests.is_undoing(number) {
                // Nobody else would.
                self.stop_slice(step, number, usize::MAX);
            }
            self.expire_request(step, number);
        }
        while let Some(number) = self.calls.next_expired(END_OF_TIME) {
            self.expire_call(step, number);
        }
        self.abandon_moves(step);
        self.reconcile_named(step);
        // What a roll-back has undone just now goes ahead of the goodbye, however much was told of late.
        self.replication.hurry();
        self.flush(step);
        let members: Vec<Member> = self.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            self.send(step, &member, HubMessage::Bye);
        }
    }

    /// Nothing runs here any more, and the others have said that they know: they are told so once more. What they had sent
    /// to instances of this node has come before they said it, and is answered before they are told.
    pub(crate) fn say_goodbye(&mut self) {
        if self.phase == Phase::Leaving && !self.part.parted && self.is_empty_for_all() {
            self.part.parted = true;
            self.outbox.phase(Phase::Leaving);
        }
    }

    /// Whether this node has left, once it was told to: none of its instances is left, and the others have all its answers.
    #[must_use]
    pub fn has_left(&self) -> bool {
        let locked = self.phase == Phase::Leaving && self.quorum.locked && self.supervisor.is_empty();
        locked || (self.part.parted && self.is_empty_for_all())
    }

    /// Whether nothing runs here and nothing is left to tell or to be acknowledged.
    fn is_empty_for_all(&self) -> bool {
        self.has_ended()
            && !self.has_something_to_tell()
            && self.in_flight() == 0
            && !self.is_needed()
            && (self.has_nobody_to_undo_at() || !self.requests.may_undo())
    }

    /// Whether what this node was asked to start can come up nowhere: nobody else takes part and stays.
    fn has_nobody_to_undo_at(&self) -> bool {
        !self.part.lost_peer_while_leaving && self.partners().all(|peer| peer.phase == Some(Phase::Leaving))
    }

    /// Whether nothing runs on this node, which leaves, nor will, and nobody waits for a state that it keeps.
    pub(crate) fn has_ended(&self) -> bool {
        let ended = self.view.is_complete() && self.work.is_empty() && self.supervisor.is_empty();
        ended || (self.supervisor.runs_none() && self.nobody_stays())
    }

    /// Whether all leave: nobody is left to agree with on a view, nor to take the states of copies that have ended.
    fn nobody_stays(&self) -> bool {
        !self.part.lost_peer_while_leaving && self.peers.values().all(|peer| peer.phase == Some(Phase::Leaving))
    }
}
