//! `docs/internals/placement.md`, "Why it holds": marks come behind claims, and homes grant only in complete views.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::Effect;
use process_hub_core::id::Member;
use process_hub_core::internals::{Batch, HubMessage, Snapshot};
use process_hub_core::spec::Role;

use super::record::{Process, batch_of};
use super::{CheckContext, Event};

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<NodeState>,
}

#[derive(Debug, Default)]
struct NodeState {
    /// The tick at which each instance began, or `u64::MAX` once the node has sent its row to any member.
    unclaimed: BTreeMap<u64, u64>,
    /// For each receiver and epoch, how many batches were sent without a gap, whether they end the listing, and the
    /// epoch of their last mark.
    streams: BTreeMap<(Member, u32), (u64, bool, u64)>,
    /// The sequence numbers of the passive instances.
    passive: BTreeSet<u64>,
    /// The highest epoch of the marks that have arrived, by their author and the hash of their view.
    arrived_marks: BTreeMap<(Process, u64), u64>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        match event {
            Event::Effect(Effect::Start { pid, role, .. }) => {
                let own = at.node_entry(&mut self.nodes);
                own.unclaimed.entry(pid.sequence).or_insert(at.record.tick);
                own.passive.extend((*role == Role::Passive).then_some(pid.sequence));
            }
            Event::Effect(&Effect::SetRole { sequence, role, .. }) => {
                let own = at.node_entry(&mut self.nodes);
                if role == Role::Passive {
                    own.passive.insert(sequence);
                } else if own.passive.remove(&sequence) && at.node.view_hash == at.node.view_hash_before {
                    own.check_promotion(at, sequence);
                }
            }
            Event::Received(from, body) => {
                let Some((batch, origin)) = batch_of(body) else { return };
                let Some(mark) = batch.installed else { return };
                let Some(author) = at.record.node(origin.unwrap_or(from)) else { return };
                let highest = at
                    .node_entry(&mut self.nodes)
                    .arrived_marks
                    .entry((author.id, mark.view))
                    .or_default();
                *highest = mark.number.max(*highest);
            }
            Event::Sent(to, body) => {
                let Some(batch) = at.record.own_batch(at.node.id, body) else { return };
                at.node_entry(&mut self.nodes).sent(at, to, body, batch);
                check_grants(at, batch);
            }
            _ => {}
        }
    }
}

/// HOME: a home grants only in a view that all members have marked. No member marks two views under one epoch.
fn check_grants(at: &CheckContext<'_>, batch: &Batch) {
    let node = at.node;
    if let Some(mark) = batch.installed {
        let is_only = node.marked_at(mark.view, mark.number).is_some();
        at.check("HOME", is_only, || format!("it marks a second view under epoch {}", mark.number));
    }

    let views: BTreeSet<_> = batch
        .grants
        .iter()
        .filter(|grant| grant.act.is_some())
        .map(|grant| grant.view)
        .collect();

    for (hash, epoch) in views {
        let members = node.views.get(&hash).into_iter().flat_map(|(members, _)| members);
        let is_silent = |member: &&Member| {
            at.record
                .node(member)
                .is_some_and(|other| other.id != node.id && other.marked_at(hash, epoch).is_none())
        };
        let silent: Vec<_> = members.filter(is_silent).collect();
        at.check("HOME", silent.is_empty(), || format!("it grants in epoch {epoch} without the marks of {silent:?}"));
    }
}

impl NodeState {
    /// HOME: a node promotes a copy only once each member's mark of its view has arrived, under no earlier epoch than
    /// that of its own last mark.
    fn check_promotion(&self, at: &CheckContext<'_>, sequence: u64) {
        let node = at.node;
        let epoch = node.marks.keys().next_back().copied().unwrap_or(0);
        let has_marked =
            |other: Process| self.arrived_marks.get(&(other, node.view_hash)).is_some_and(|it| *it >= epoch);
        let silent: Vec<_> = node
            .stable_peers(at.record)
            .filter(|(_, it)| !has_marked(it.id))
            .map(|it| it.0)
            .collect();
        at.check("HOME", silent.is_empty(), || {
            format!("it promotes instance {sequence} without the marks of {silent:?}")
        });
    }

    /// CLAIMS: behind a stream's listing, a mark follows the rows of all instances that began before its view.
    fn sent(&mut self, at: &CheckContext<'_>, to: &Member, body: &HubMessage, batch: &Batch) {
        for row in &batch.rows {
            self.unclaimed.insert(row.sequence, u64::MAX);
        }

        let HubMessage::Batch { epoch, number, .. } = *body else { return };
        let (sent, is_listed, marked) = self.streams.entry((to.clone(), epoch)).or_default();
        if number != *sent {
            return;
        }

        *sent = number + 1;
        *is_listed = *is_listed || batch.snapshot == Snapshot::Last;

        // EPOCH: the epochs of a stream's marks only grow, and no grant is of a view whose mark the home still holds.
        if let Some(mark) = batch.installed.filter(|mark| mark.number != 0) {
            let before = std::mem::replace(marked, mark.number);
            at.check("EPOCH", before <= mark.number, || format!("the node marks epoch {} after {before}", mark.number));
        }

        if let Some(grant) = batch.grants.iter().rfind(|grant| grant.act.is_some() && *marked != 0) {
            at.check("EPOCH", grant.view.1 <= *marked, || format!("the node sends {grant:?} before its mark"));
        }

        let Some((_, installed)) = batch.installed.and_then(|mark| at.node.views.get(&mark.view)) else { return };
        if *is_listed {
            self.unclaimed
                .retain(|sequence, _| at.instance(*sequence).is_none_or(|it| it.gone_at.is_none()));
            let late = self.unclaimed.iter().find(|(_, began)| *began < installed);
            at.check("CLAIMS", late.is_none(), || format!("its mark overtakes the row of {late:?}"));
        }
    }
}
