//! This node's boot, and the past incarnations of all nodes.

use crate::id::{Boot, Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::membership::{Membership, Update};
use crate::registry::Registry;
use crate::saved::SavedPart;
use crate::steering::SteerError;
use crate::step::Step;
use crate::wire::protocol::{Phase, WireContext};

impl Membership {
    /// Called when this node has raised its boot above that of an earlier process with the same name. Existing pids and
    /// ids of child starts keep the old boot.
    pub(crate) fn boot_raised(&mut self, update: &mut Update<'_, '_>, me: Member) {
        self.presence.boot_raised(&me);
        self.topology.me = me;
        self.refresh_view(update);
    }

    pub(crate) fn take_boot_to_exceed(&mut self) -> Option<Boot> {
        self.presence.take_boot_to_exceed()
    }

    /// Handles evidence that this node's name once had the incarnation `boot`.
    pub(crate) fn note_own_past_boot(&mut self, boot: Boot) {
        if self.topology.phase == Phase::Joining && boot != self.topology.me.boot {
            self.quorum.note_own_past_boot(boot);
        }
    }

    pub(crate) fn record_absent_member(&mut self, member: &Member) {
        self.presence.record_absent_member(self.topology.phase, &self.quorum, member)
    }

    /// After an operator has forgotten a node name, sends a hello to each member. That prompts them to compare
    /// registries with this node, so they learn of it before their next periodic sync.
    pub(crate) fn announce_forgotten(&mut self, update: &mut Update<'_, '_>) {
        if self.presence.take_newly_forgotten() {
            for node in &self.topology.peers.names(Peer::is_accepted) {
                self.send_hello(update, node, false);
            }
        }
    }

    /// Chooses a boot above `closed` for this node's starts. Returns their former origin and the new one.
    pub(crate) fn raise_start_boot(&mut self, closed: Boot) -> (Member, Member) {
        self.presence.raise_start_boot(&self.topology.me, closed)
    }

    /// Records the incarnations that a peer lists, and the past incarnations that the peer acknowledges.
    pub(crate) fn merge_incarnations(&mut self, registry: &Registry, from: &NodeId, theirs: &WireContext) {
        self.presence.merge_incarnations(&self.topology, from, &theirs.names);
        self.presence.record_context_acks(&self.config, registry, from, theirs);
    }

    pub(crate) fn close_past_incarnations(&mut self, registry: &mut Registry) {
        self.presence.close_past_incarnations(&self.config, &self.topology.me, registry);
    }

    pub(crate) fn forget_name(&mut self, node: &NodeId) -> Result<(), SteerError> {
        self.presence.forget_name(&self.topology, node)
    }

    /// Takes the boots, tokens and incarnations from a saved part of the registry. A node that has saved children joins
    /// again, to wait for the nodes that may know of later stops. Returns whether the node does.
    pub(crate) fn restore_part(&mut self, step: &mut Step<'_>, part: &SavedPart, registry: &Registry) -> bool {
        self.presence.exceed_saved_boots(&self.topology.me, part);
        if part.range.0 == 0 {
            if part.by.node == self.topology.me.node {
                self.note_own_past_boot(part.writer_boot());
            }
            self.restore_tokens(part);
        }

        self.presence
            .merge_incarnations(&self.topology, &self.topology.me.node, &part.context.names);

        let has_children = !part.entries.is_empty() || !part.is_last();
        let joins_again = has_children && self.presence.await_recovery(step, &self.config, &self.topology, registry);
        if joins_again {
            self.topology.phase = Phase::Joining;
        }

        joins_again
    }

    pub(crate) fn note_restore(&mut self, part: &SavedPart) {
        self.disk.note_restore(part, &self.topology.me);
    }
}
