//! `docs/internals/placement.md`, H3 and M1: when a member's right to carry a grant out ends.

use std::collections::BTreeMap;

use process_hub_core::config::Migration;
use process_hub_core::driver::Effect;
use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HubMessage, WireGrant};

use super::record::batch_of;
use super::{CheckContext, Event};

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Grantee>,
}

#[derive(Debug, Default)]
struct Grantee {
    /// The newest grant or withdrawal for each child, by the hash of its view.
    orders: BTreeMap<(u64, ChildId), Order>,
    /// The position up to which the node has acknowledged each home's stream.
    acknowledged: BTreeMap<Member, (u32, u64)>,
    /// The sequence number of each child's last instance.
    last_sequences: BTreeMap<ChildId, u64>,
}

#[derive(Debug)]
struct Order {
    home: Member,
    grant: WireGrant,
    /// The position of the grant's batch in the home's stream, unless a rumor has brought that batch.
    position: Option<(u32, u64)>,
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        if let Some(spec) = at.starting_child(event) {
            own.check_start(at, &spec.id);
        }

        match event {
            Event::Received(from, body) => own.received(at, from, body),
            Event::Sent(to, &HubMessage::BatchAck { epoch, number, .. }) => {
                _ = own.acknowledged.insert(to.clone(), (epoch, number))
            }
            Event::Effect(Effect::Start { spec, pid, .. } | Effect::Alter { spec, pid, .. }) => {
                own.last_sequences.insert(spec.id.clone(), pid.sequence);
            }
            _ => {}
        }
    }
}

impl Grantee {
    fn received(&mut self, at: &CheckContext<'_>, from: &Member, body: &HubMessage) {
        let Some((batch, origin)) = batch_of(body) else { return };
        let position = match *body {
            HubMessage::Batch { epoch, number, .. } => Some((epoch, number)),
            _ => None,
        };

        for grant in batch.grants.iter().filter(|grant| grant.to == at.truth.names[at.node.host]) {
            let key = (grant.view.0, grant.id.clone());
            if self.orders.get(&key).is_none_or(|last| last.grant.number < grant.number) {
                let home = origin.unwrap_or(from).clone();
                self.orders.insert(key, Order { home, grant: grant.clone(), position });
            }
        }
    }

    /// LAPSE: a member begins no instance on a grant whose withdrawal it has acknowledged, or whose epoch it has left.
    fn check_start(&self, at: &CheckContext<'_>, id: &ChildId) {
        let node = at.node;
        let is_autonomous = node
            .config
            .as_ref()
            .is_none_or(|config| config.migration == Migration::Autonomous);
        let may_restart = |last: &u64| at.may_restart(*last);
        if is_autonomous
            || node.view_hash != node.view_hash_before
            || self.last_sequences.get(id).is_some_and(may_restart)
        {
            return;
        }

        let Some(Order { home, grant, position }) = self.orders.get(&(node.view_hash, id.clone())) else { return };
        let is_applied = position
            .zip(self.acknowledged.get(home))
            .is_some_and(|(order, acknowledged)| order.0 == acknowledged.0 && order.1 <= acknowledged.1);
        let is_withdrawn = grant.act.is_none() && is_applied;
        let is_outdated = node.marks.keys().next_back().is_some_and(|epoch| grant.view.1 < *epoch);
        at.check("LAPSE", !is_withdrawn && !is_outdated, || format!("the node starts {id} after {grant:?}"));
    }
}
