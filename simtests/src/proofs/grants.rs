//! `docs/internals/placement.md`, "Homes" and "Members": who may start or move a copy, and beside how many others.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::config::Migration;
use process_hub_core::driver::{Effect, StopReason};
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::internals::{Batch, WireGrant};
use process_hub_core::spec::ChildSpec;

use super::record::{Node, Process, batch_of};
use super::{CheckContext, Event};
use crate::oracles::ledger::version;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<NodeState>,
    /// The process that has acted as the home of a child, by the hash of the view.
    homes: BTreeMap<(u64, ChildId), Process>,
}

#[derive(Debug, Default)]
struct NodeState {
    /// The numbers of the grants that have arrived for each view and child, and how many instances began on them.
    received_grants: BTreeMap<(u64, ChildId), (BTreeSet<u64>, usize)>,
    /// The sequence number of each child's last instance.
    last_sequences: BTreeMap<ChildId, u64>,
    /// The highest sequence number of each child's rows that the node has sent, and of those that it has removed.
    highest_row_sequences: BTreeMap<ChildId, (u64, u64)>,
    /// The tick at which the node last sent a change of its claim on each child.
    claimed_at: BTreeMap<ChildId, u64>,
    /// The number of the last grant that the node has sent, and its withdrawals that have not arrived yet.
    last_grant_number: u64,
    withdrawals: Vec<WireGrant>,
}

/// Whether the step needs grants, and has one view from beginning to end.
fn needs_grants(node: &Node) -> bool {
    node.view_hash == node.view_hash_before
        && node.config.as_ref().is_some_and(|it| it.migration != Migration::Autonomous)
}

/// Whether a handover may end a copy on this node. Its own settings count too: if all nodes restart with new settings,
/// no node reports a switch.
fn may_hand_over(at: &CheckContext<'_>) -> bool {
    let migration = at.node.config.as_ref().map(|config| &config.migration);
    matches!(
        migration,
        Some(Migration::ColdSwap { handover: true, .. } | Migration::HotSwap { handover: true, .. })
    ) || at.truth.bounds.hands_over
        || at.truth.has_switched_settings
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        if let Some(spec) = at.starting_child(event).filter(|_| needs_grants(at.node)) {
            self.check_start(at, spec);
        }

        match event {
            Event::Effect(Effect::Start { spec, pid, .. } | Effect::Alter { spec, pid, .. }) => {
                at.node_entry(&mut self.nodes)
                    .last_sequences
                    .insert(spec.id.clone(), pid.sequence);
            }
            // GRANTED: without a handover, only a grant ends a copy for a move.
            Event::Effect(Effect::Stop { id, why: StopReason::Moved, .. }) => {
                let is_granted = at
                    .node_entry(&mut self.nodes)
                    .received_grants
                    .contains_key(&(at.node.view_hash, id.clone()));
                if !is_granted && needs_grants(at.node) && !may_hand_over(at) {
                    self.acts_as_home(at, at.node.view_hash, id);
                }
            }
            Event::Sent(_, body) => {
                if let Some(it) = at.record.own_batch(at.node.id, body) {
                    self.sent(at, it);
                }
            }
            Event::Received(from, body) => {
                let Some((batch, origin)) = batch_of(body) else { return };
                for grant in batch.grants.iter().filter(|grant| grant.to == at.truth.names[at.node.host]) {
                    if grant.act.is_some() {
                        let received = &mut at.node_entry(&mut self.nodes).received_grants;
                        received
                            .entry((grant.view.0, grant.id.clone()))
                            .or_default()
                            .0
                            .insert(grant.number);
                    } else if let Some(home) =
                        at.record.node(origin.unwrap_or(from)).and_then(|it| self.nodes.get_mut(it.id))
                    {
                        home.withdrawals.retain(|withdrawal| withdrawal.number != grant.number);
                    }
                }
            }
            _ => {}
        }
    }

    /// GRANTED: in a view, only one node grants for a child or acts on the child without a grant.
    fn acts_as_home(&mut self, at: &CheckContext<'_>, view: u64, id: &ChildId) {
        let home = *self.homes.entry((view, id.clone())).or_insert(at.node.id);
        at.check("GRANTED", home == at.node.id, || {
            format!("the node decides for {id} in the same view as n{}", at.record.nodes[home].host + 1)
        });
    }

    /// GRANTED: a grant begins one instance. A restart needs no grant, if its claim has lasted.
    fn check_start(&mut self, at: &CheckContext<'_>, spec: &ChildSpec) {
        let own = at.node_entry(&mut self.nodes);
        let id = &spec.id;
        let has_lapsed = |last: &u64| {
            own.highest_row_sequences
                .get(id)
                .is_some_and(|(sent, gone)| gone >= sent.max(last))
        };
        if own
            .last_sequences
            .get(id)
            .is_some_and(|last| at.may_restart(*last) && !has_lapsed(last))
        {
            return;
        }

        match own.received_grants.get_mut(&(at.node.view_hash, id.clone())) {
            Some((grants, used)) if *used < grants.len() => *used += 1,
            _ => self.acts_as_home(at, at.node.view_hash, id),
        }
        check_copies(at, spec);
    }

    fn sent(&mut self, at: &CheckContext<'_>, batch: &Batch) {
        let changed = batch
            .rows
            .iter()
            .map(|row| &row.id)
            .chain(batch.gone.iter().map(|gone| &gone.id));
        at.node_entry(&mut self.nodes)
            .claimed_at
            .extend(changed.map(|id| (id.clone(), at.record.tick)));

        let rows = batch.rows.iter().map(|row| (&row.id, row.sequence, 0));
        for (id, sent, gone) in rows.chain(batch.gone.iter().map(|gone| (&gone.id, 0, gone.sequence))) {
            let highest = at
                .node_entry(&mut self.nodes)
                .highest_row_sequences
                .entry(id.clone())
                .or_default();
            *highest = (highest.0.max(sent), highest.1.max(gone));
        }

        for grant in &batch.grants {
            let own = at.node_entry(&mut self.nodes);
            if grant.number <= own.last_grant_number {
                continue;
            }

            own.last_grant_number = grant.number;
            own.withdrawals.retain(|withdrawal| withdrawal.view == grant.view);
            if grant.act.is_none() {
                own.withdrawals.push(grant.clone());
            } else {
                self.acts_as_home(at, grant.view.0, &grant.id);
                self.check_withdrawals(at, grant);
            }
        }
    }

    /// WITHDRAWN: a home grants nothing for a child while a withdrawal is on its way to a member whose claim is
    /// unchanged.
    fn check_withdrawals(&self, at: &CheckContext<'_>, WireGrant { id, view: (hash, epoch), .. }: &WireGrant) {
        let is_unchanged = |name: &NodeId| {
            let member = at.node.views.get(hash)?.0.iter().find(|member| member.node == *name)?;
            let other = at.record.node(member)?;
            Some(self.nodes.get(other.id)?.claimed_at.get(id).copied() <= other.marked_at(*hash, *epoch))
        };
        let open = self.nodes[at.node.id]
            .withdrawals
            .iter()
            .find(|it| it.id == *id && is_unchanged(&it.to) == Some(true));
        at.check("WITHDRAWN", open.is_none(), || format!("the node grants for {id} before {open:?} has arrived"));
    }
}

/// COPIES: among members whose last marks are of one view, a new instance finds a place free. Under cold swap a copy
/// holds its place until it has ended. Hot swap adds one place for each copy.
fn check_copies(at: &CheckContext<'_>, spec: &ChildSpec) {
    let node = at.node;
    let truth = at.truth;
    let epoch = |of: &Node| {
        Some(
            *of.marks
                .last_key_value()
                .filter(|(_, (mark, _))| [mark.view, of.view_hash] == [node.view_hash; 2])?
                .0,
        )
    };

    let agree = epoch(node).is_some() && node.stable_peers(at.record).all(|(_, other)| epoch(other) == epoch(node));
    let Some(config) = node.config.as_ref().filter(|_| agree && !truth.has_mixed_settings) else { return };
    let is_member = |host, incarnation| {
        host != node.host && node.view.iter().any(|it| truth.members.get(it) == Some(&(host, incarnation)))
    };
    let others = truth
        .live(&spec.id)
        .iter()
        .filter(|key| is_member(key.0, key.1))
        .map(|key| &truth.instances[key]);
    let is_cold = matches!(config.migration, Migration::ColdSwap { .. });
    let others = others
        .filter(|it| it.version == version(spec) && it.down_at.is_none() && (is_cold || it.stop_reason.is_none()));
    let others: Vec<_> = others.map(|it| &it.pid).collect();
    let places = config.redundancy.copies(node.view.len()) * if is_cold { 1 } else { 2 };
    at.check("COPIES", others.len() < places, || format!("the node starts {} beside {others:?}", spec.id));
}
