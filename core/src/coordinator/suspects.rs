//! Finds and delays the children whose starts may have killed a node. See [`crate::site::supervision::suspects`].

use alloc::string::String;
use alloc::vec::Vec;

use crate::coordinator::Hub;
use crate::hashing::Ring;
use crate::id::{ChildId, Member, NodeId};
use crate::membership::ViewChange;
use crate::quorum::margin::Margin;
use crate::registry::Key;
use crate::site::supervision::suspects::Loss;
use crate::step::Step;
use crate::step::work::{Job, Pass};
use crate::wire::protocol::{HubMessage, Phase, RowState, WireSuspect};

/// How many suspects one line of the log names.
const MAX_NAMED: usize = 20;

impl Hub {
    /// The child during whose start the most nodes were lost, and their number.
    pub(crate) fn worst_suspect(&self) -> Option<(&ChildId, u8)> {
        self.suspects.worst()
    }

    /// Records whether a node that is down has ended. Only then are its children suspects: each side of a cut must serve.
    pub(crate) fn note_node_end(&mut self, node: &NodeId, has_ended: bool) {
        self.suspects.ended.retain(|ended| ended != node);
        if has_ended && self.site.view.members().contains_key(node) {
            self.suspects.ended.push(node.clone());
        }
    }

    /// Queues the search ahead of the sweep, after which the lost members' running children have no rows either.
    pub(super) fn search_suspects(&mut self, step: &Step<'_>, ring: &Ring, change: &ViewChange) {
        // A lock stops all children, and a takeover awaits its view. Those children were not starting anywhere.
        let awaited_takeover = self.suspects.has_view_shrunk && !change.was_complete;
        self.suspects.has_view_shrunk = self.site.view.members().len() < change.members_before;

        let nodes = Vec::from_iter(self.suspects.ended.extract_if(.., |node| change.lost.contains(node)));
        if nodes.is_empty() || change.was_locked || awaited_takeover {
            return;
        }

        self.suspects.loss = Some(Loss { at: step.now, nodes, ring: ring.clone(), was_settled: change.was_complete });
        self.work.begin_with(Job::Suspect);
    }

    /// Examines a slice of the registry, and returns how many children that was.
    pub(super) fn suspect_pass(&mut self, step: &mut Step<'_>, pass: Pass, most: usize) -> usize {
        let mut looked = 0;
        let mut last = None;
        let mut found = Vec::new();
        for (key, record) in self.site.registry.range(&pass.from, pass.to).take(most) {
            looked += 1;
            last = Some(key);
            if let Some(next_try) = self.suspects.examine(&self.site.registry, key, record) {
                self.site.supervisor.back_off(key, next_try);
                found.push(key.id.as_str());
            }
        }

        if !found.is_empty() {
            let ids: String = found[..found.len().min(MAX_NAMED)].join(" ");
            crate::util::log::warn!(
                hub = %self.site.config().id, children = found.len(), ids = %ids,
                "a node was lost while these children started there: if one has crashed the process, mend or stop it"
            );
        }

        if let Some(last) = last.filter(|_| looked == most) {
            self.work.requeue_pass(pass, last.clone());
        } else {
            self.suspects.loss = None;
            for peer in self.site.peers.accepted() {
                self.send_suspects(step, &peer.member);
            }
        }
        looked
    }

    /// A node that restarts has forgotten the child that has killed it.
    pub(super) fn send_suspects(&self, step: &mut Step<'_>, to: &Member) {
        if !self.suspects.is_empty() {
            step.send(to, HubMessage::Suspects(self.suspects.to_wire(step.now)));
        }
    }

    pub(super) fn receive_suspects(&mut self, step: &Step<'_>, suspects: &[WireSuspect]) {
        for suspect in suspects {
            // A joining node may have yet to learn of the child.
            let key = Key::new(&suspect.id);
            if self.is_cleared(&key) {
                continue;
            }

            if let Some(next_try) = self.suspects.learn(step.now, &key, suspect) {
                self.site.supervisor.back_off(&key, next_try);
            }
        }
    }

    /// Whether a child serves, or is known to be gone.
    fn is_cleared(&self, key: &Key) -> bool {
        match self.site.registry.record(key) {
            Some(record) => record
                .rows()
                .iter()
                .any(|row| row.state == RowState::Running && self.site.registry.is_visible(row.host)),
            None => self.site.phase != Phase::Joining,
        }
    }

    /// Ends the delay of a child that serves, or is no longer declared.
    pub(super) fn clear_suspect(&mut self, key: &Key) {
        // A failure of a local replica may have a back-off of its own.
        if let Some(next_try) = self.suspects.clear(key)
            && self.site.supervisor.backoff_end(key) == Some(next_try)
        {
            self.site.supervisor.cancel_backoff(key);
        }
    }

    /// Whether a start could end this node, and the hub could not go on without the node.
    pub(super) fn is_too_risky(&self, key: &Key) -> bool {
        // A quorum that needs every one of its nodes can never spare one, so a wait for that would not end.
        let is_short = |margin: Margin| margin.spare() < 1 && !(margin.absent.is_empty() && margin.waiting.is_empty());
        let is_needed = || self.margin().is_some_and(is_short);
        self.suspects.is_dangerous(key) && (self.site.view.members().len() < 2 || is_needed())
    }
}
