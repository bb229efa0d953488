//! `docs/internals/placement.md`, H4: when a home's right to start a copy in an incomplete view ends.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::config::Migration;
use process_hub_core::driver::Effect;
use process_hub_core::id::{ChildId, Member, NodeId};
use process_hub_core::internals::{Batch, HubMessage};

use super::record::batch_of;
use super::{CheckContext, Event};
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Home>,
}

#[derive(Debug, Default)]
struct Home {
    has_begun_instance: bool,
    /// The highest epoch of each member's marks that have arrived.
    marked_epochs: BTreeMap<Member, u64>,
    /// The members that had run instances before they came, each with the last epoch that this node had marked by then.
    strangers: BTreeMap<Member, u64>,
    /// The last stream of each member that has begun, that has brought a mark, and that this node has acknowledged.
    begun_streams: BTreeMap<Member, u32>,
    marked_streams: BTreeMap<Member, u32>,
    acknowledged_streams: BTreeMap<Member, u32>,
    /// For each child and member, the hash and the epoch of the view of a grant to start that has had no answer.
    pending_grants: BTreeMap<ChildId, BTreeMap<NodeId, (u64, u64)>>,
    /// The newest grant for each child and grantee. Under gossip, batches reach the wire out of order.
    last_grant_numbers: BTreeMap<(ChildId, NodeId), u64>,
    /// The nodes on which this node lists each child.
    listed_on: BTreeMap<ChildId, Vec<NodeId>>,
    /// The children that a member ran when that member was lost, since the last confirmed view.
    orphans: BTreeSet<ChildId>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        if let Event::Other(Seen::View { view, .. }) = event {
            self.note_strangers(at, view);
        }

        let own = at.node_entry(&mut self.nodes);
        match event {
            Event::Received(from, body) => own.received(from, body),
            Event::Sent(to, &HubMessage::BatchAck { epoch, .. }) => {
                _ = own.acknowledged_streams.insert(to.clone(), epoch)
            }
            Event::Sent(_, body) => {
                if let Some(batch) = at.record.own_batch(at.node.id, body) {
                    own.note_grants(batch);
                }
            }
            Event::Other(Seen::View { view, .. }) => own.note_losses(at, view),
            Event::Other(Seen::Confirmed { .. }) => own.orphans.clear(),
            Event::Other(&Seen::Row { id, lookup, .. }) if at.node.is_guarded() => {
                let placements = lookup.into_iter().flat_map(|row| row.placements.iter());
                own.listed_on
                    .insert(id.clone(), placements.map(|copy| copy.pid.node.clone()).collect());
            }
            Event::Effect(Effect::Start { .. }) => own.has_begun_instance = true,
            _ => {}
        }

        let needs_grants = at
            .node
            .config
            .as_ref()
            .is_some_and(|config| config.migration != Migration::Autonomous);
        if let Some(spec) = at.starting_child(event).filter(|_| needs_grants && !at.node.has_switched) {
            own.check_meetings(at, &spec.id);
            own.check_unseen_copies(at, &spec.id);
        }
    }

    fn note_strangers(&mut self, at: &CheckContext<'_>, view: &[Member]) {
        let has_acted = |member: &&Member| {
            let other = at.record.node(member).filter(|other| other.id != at.node.id);
            other
                .and_then(|other| self.nodes.get(other.id))
                .is_some_and(|other| other.has_begun_instance)
        };
        let newcomers = view.iter().filter(|member| !at.node.view_before().contains(member));
        let epoch = at.node.marks.keys().next_back().copied().unwrap_or(0);
        let strangers = Vec::from_iter(newcomers.filter(has_acted).map(|member| (member.clone(), epoch)));
        at.node_entry(&mut self.nodes).strangers.extend(strangers);
    }
}

impl Home {
    fn received(&mut self, from: &Member, body: &HubMessage) {
        let Some((batch, origin)) = batch_of(body) else { return };
        let author = origin.unwrap_or(from);
        // A rumor belongs to the newest stream.
        let stream = self.begun_streams.entry(author.clone()).or_default();
        if let HubMessage::Batch { epoch, .. } = *body {
            *stream = epoch.max(*stream);
        }

        if let Some(mark) = batch.installed {
            let highest = self.marked_epochs.entry(author.clone()).or_default();
            *highest = mark.number.max(*highest);
            self.marked_streams.insert(author.clone(), *stream);
        }

        let rows = batch.rows.iter().map(|row| &row.id);
        let gone = batch.gone.iter().map(|gone| &gone.id);
        for id in rows.chain(gone).chain(batch.failures.iter().map(|failure| &failure.id)) {
            if let Some(pending) = self.pending_grants.get_mut(id) {
                pending.remove(&author.node);
            }
        }
    }

    fn note_grants(&mut self, batch: &Batch) {
        for grant in &batch.grants {
            let last = self.last_grant_numbers.entry((grant.id.clone(), grant.to.clone())).or_default();
            if grant.number <= *last {
                continue;
            }

            *last = grant.number;
            let pending = self.pending_grants.entry(grant.id.clone()).or_default();
            if grant.act.is_some() && grant.claim.is_none() {
                pending.insert(grant.to.clone(), grant.view);
            } else {
                pending.remove(&grant.to);
            }
        }
    }

    fn note_losses(&mut self, at: &CheckContext<'_>, view: &[Member]) {
        self.marked_streams.retain(|member, _| view.contains(member));

        let is_lost = |node: &NodeId| view.iter().all(|member| member.node != *node);
        let orphans = self.listed_on.iter().filter(|(_, nodes)| nodes.iter().any(is_lost));
        if at.node.rules.len() == 1 {
            self.orphans.extend(orphans.map(|(id, _)| id.clone()));
        }
    }

    fn has_marked_after(&self, member: &Member, epoch: u64) -> bool {
        self.marked_epochs.get(member).is_some_and(|marked| *marked > epoch)
    }

    /// CONTINUITY: once a member has come that has acted without this node, or has begun a new stream, the node starts
    /// nothing until that member's next mark.
    fn check_meetings(&self, at: &CheckContext<'_>, id: &ChildId) {
        for (member, _) in at.node.stable_peers(at.record) {
            if let Some(epoch) = self.strangers.get(member) {
                let text =
                    || format!("the node starts {id} before a mark of {member}, which has acted without the node");
                at.check("CONTINUITY", self.has_marked_after(member, *epoch), text);
            }

            if let Some((marked, acknowledged)) =
                self.marked_streams.get(member).zip(self.acknowledged_streams.get(member))
            {
                let text = || format!("the node starts {id} before a mark in the new stream of {member}");
                at.check("CONTINUITY", marked >= acknowledged, text);
            }
        }
    }

    /// UNSEEN: a child may run where this node cannot see, if a grant to start it was pending as the view changed, or
    /// if its member was lost under leases. The node then starts no copy until a later view is complete.
    fn check_unseen_copies(&self, at: &CheckContext<'_>, id: &ChildId) {
        let node = at.node;
        let pending = self.pending_grants.get(id).into_iter().flatten();
        for (grantee, (hash, epoch)) in
            pending.filter(|(_, (hash, _))| ![node.view_hash, node.view_hash_before].contains(hash))
        {
            let Some((members, _)) = node.views.get(hash) else { continue };
            let mut stayed = node.stable_peers(at.record).filter(|(member, _)| members.contains(member));
            let is_complete = stayed.all(|(member, _)| self.has_marked_after(member, *epoch));
            at.check("UNSEEN", is_complete, || format!("the node starts {id}, which {grantee} may have started"));
        }

        if node.is_guarded() && node.rules.len() == 1 {
            at.check("UNSEEN", !self.orphans.contains(id), || {
                format!("the node starts {id}, which a lost member may run")
            });
        }
    }
}
