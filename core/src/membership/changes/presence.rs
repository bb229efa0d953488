//! This node joins, changes its attributes, and leaves.

use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::hook::HookEvent;
use crate::id::Member;
use crate::membership::peers::readiness::NotReady;
use crate::membership::{Fact, Membership, Update};
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Attributes, HubMessage, Phase};

impl Membership {
    /// Ends the joining phase, if this node may become ready. Returns whether the node has become ready.
    pub(crate) fn try_join(&mut self, update: &mut Update<'_, '_>, is_restoring: bool) -> bool {
        if self.quorum.end_startup(&self.topology.peers) {
            self.review_quorum(update);
        }

        let joins = !is_restoring
            && self
                .presence
                .try_join(update.step.now, &self.config, &self.topology, &self.quorum, update.outbox);
        if joins {
            self.topology.phase = Phase::Ready;
            update.push_fact(Fact::Joined);
        }

        joins
    }

    /// Records whether this node may have started children, and whether it has been ready.
    pub(crate) fn review_readiness(&mut self, now: Time) {
        self.presence.note_acting(now, &self.config, &self.topology);
        self.presence.note_readiness(&self.topology, &self.quorum);
    }

    /// Changes and broadcasts this node's attributes. Returns the former ones if they differ: the caller then refreshes
    /// the view.
    pub(crate) fn change_attributes(
        &mut self,
        outbox: &mut Outbox,
        change: impl FnOnce(&mut Attributes),
    ) -> Option<Attributes> {
        let mut attributes = self.topology.attributes.clone();
        change(&mut attributes);
        if attributes == self.topology.attributes {
            return None;
        }

        attributes.version += 1;
        outbox.set_attributes(attributes.clone());
        Some(core::mem::replace(&mut self.topology.attributes, attributes))
    }

    pub(crate) fn wish_to_leave(&mut self, step: &mut Step<'_>, ticket: Option<u64>) {
        self.presence.wish_to_leave(step, &self.topology, &self.quorum, ticket);
    }

    pub(crate) fn repeat_leave_intent(&mut self, step: &mut Step<'_>) {
        self.presence.repeat_leave_intent(step, &self.topology);
    }

    pub(crate) fn set_lingering(&mut self, lingers: bool) {
        self.presence.set_lingering(lingers);
    }

    pub(crate) fn extend_search(&mut self, now: Time) {
        self.presence.extend_search(now, self.topology.phase)
    }

    pub(crate) fn set_obstacle(&mut self, now: Time, obstacle: Option<NotReady>) {
        self.presence
            .set_obstacle(now, &self.config, &self.topology, &self.quorum, obstacle)
    }

    pub(crate) fn leave(&mut self, update: &mut Update<'_, '_>) {
        if self.topology.phase == Phase::Leaving
            || !self.presence.begin_leave(&self.topology, &self.quorum, update.outbox)
        {
            return;
        }

        let joining = core::mem::replace(&mut self.topology.phase, Phase::Leaving) == Phase::Joining;
        if joining {
            update.push_fact(Fact::JoinAbandoned);
        }

        update
            .step
            .emit_hook(HookEvent::CoordinatorShutdown { reason: SmolStr::new_static("leaving") });
        update.outbox.set_phase(Phase::Leaving);
        self.refresh_view(update);
    }

    /// Withdraws this node from the hub and ends its instances, after an operator has marked it as forgotten. If it
    /// stayed, some members would accept it and others would not, so they could never agree on a view.
    pub(super) fn withdraw_forgotten(&mut self, update: &mut Update<'_, '_>) {
        let members: Vec<Member> = self.topology.peers.values().map(|peer| peer.member.clone()).collect();
        for member in members {
            update.step.send(&member, HubMessage::Bye);
            self.drop_peer(update, &member);
        }
        self.leave(update);

        // Refresh the view explicitly: `leave` does not if the node was leaving already, and its children would then
        // keep waiting for the other members.
        self.refresh_view(update);
    }
}
