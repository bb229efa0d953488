//! "Gaps": a node that gets a new stream compares before it starts a child, and so brings no stopped child back.

use std::collections::BTreeMap;

use process_hub_core::driver::Effect;
use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HubMessage, WireGrant};
use process_hub_core::spec::{ChildSpec, Role};

use super::{CheckContext, Event};
use crate::oracles::ledger::version;
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<NodeState>,
    registries: Vec<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    listed: BTreeMap<ChildId, u64>,
    /// The tick at which the node removed each start.
    removal_ticks: BTreeMap<u64, u64>,
}

#[derive(Debug, Default)]
struct NodeState {
    gaps: BTreeMap<Member, Gap>,
    /// The members of the last confirmed view, and the tick of that confirmation.
    confirmed_view: (Vec<Member>, u64),
    /// The role of each instance.
    roles: BTreeMap<u64, Role>,
    /// The number of the last grant that the node has sent.
    last_grant_number: u64,
}

/// The newest stream from one member.
#[derive(Debug, Default)]
struct Gap {
    stream_epoch: u32,
    /// The tick after which a comparison must begin.
    since: u64,
    /// The comparisons that have begun since, each with its tick, and the tick of the last answered one.
    comparisons: BTreeMap<u32, u64>,
    answered: u64,
    /// A node may drop a first batch. So a violation counts only once the node has acknowledged the stream.
    acknowledgement: Option<Acknowledgement>,
    pending_violation: Option<(&'static str, String)>,
}

/// The first acknowledgement of a new stream.
#[derive(Debug)]
struct Acknowledgement {
    /// The position of the node's own stream at that time.
    position: (u32, u64),
    /// The number of the last grant that is known to precede the acknowledgement, or has been judged.
    last_grant_number: u64,
}

impl Gap {
    fn check(&mut self, at: &CheckContext<'_>, step: &'static str, holds: bool, text: impl FnOnce() -> String) {
        if holds || self.acknowledgement.is_some() {
            at.check(step, holds, text);
        } else {
            self.pending_violation = Some((step, text()));
        }
    }
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        let tick = at.record.tick;
        if let Event::Effect(Effect::Start { pid, role, .. }) = event {
            own.note_role(pid.sequence, *role);
        }

        if let Event::Sent(to, body) = event
            && let Some(batch) = at.record.own_batch(at.node.id, body)
        {
            for grant in &batch.grants {
                own.check_grant(at, to, body, grant);
            }
        }

        match event {
            Event::Received(from, &HubMessage::Batch { epoch, number: 0, .. }) => {
                let gap = own.gaps.entry(from.clone()).or_default();
                gap.pending_violation = None;
                if gap.stream_epoch < epoch {
                    *gap = Gap { stream_epoch: epoch, since: tick, ..Gap::default() };
                }
            }
            Event::Sent(to, HubMessage::BatchAck { epoch, told, .. }) => {
                let Some(gap) = own.gaps.get_mut(to).filter(|gap| gap.stream_epoch == *epoch) else { return };
                let last_grant_number = own.last_grant_number;
                gap.acknowledgement
                    .get_or_insert(Acknowledgement { position: *told, last_grant_number });
                if let Some((step, text)) = gap.pending_violation.take() {
                    at.check(step, false, || text);
                }
            }
            Event::Sent(to, HubMessage::Pull { round, .. }) => {
                if let Some(gap) = own.gaps.get_mut(to) {
                    _ = gap.comparisons.entry(*round).or_insert(tick);
                }
            }
            Event::Received(from, HubMessage::Same { round, .. } | HubMessage::Digests { round, .. }) => {
                let Some(gap) = own.gaps.get_mut(from) else { return };
                gap.answered = gap.answered.max(gap.comparisons.remove(round).unwrap_or(0));
            }
            Event::Other(Seen::View { view, .. }) => {
                own.gaps
                    .retain(|member, _| view.contains(member) || !at.node.view_before().contains(member));
            }
            Event::Other(Seen::Confirmed { .. }) => own.confirmed(at),
            Event::Other(&Seen::Row { id, lookup, .. }) => {
                let Registry { listed, removal_ticks: removed } = at.node_entry(&mut self.registries);
                match lookup.and_then(|row| row.spec.as_deref()) {
                    Some(spec) => _ = listed.insert(id.clone(), version(spec)),
                    None => removed.extend(listed.remove(id).map(|start| (start, tick))),
                }
            }
            Event::Effect(&Effect::SetRole { ref id, sequence, role, .. }) => {
                // An active copy gets this effect too, with a new token.
                if own.note_role(sequence, role) == Role::Passive && role == Role::Active {
                    own.check_promotion(at, id);
                }
            }
            _ => {
                if let Some(spec) = at.starting_child(event) {
                    own.check_start(at, spec, &self.registries);
                }
            }
        }
    }
}

impl NodeState {
    /// Returns the instance's former role.
    fn note_role(&mut self, sequence: u64, role: Role) -> Role {
        self.roles.insert(sequence, role).unwrap_or(role)
    }

    /// With leases, the comparison with a member that the node has just met must begin after all marks.
    fn confirmed(&mut self, at: &CheckContext<'_>) {
        let node = at.node;
        let (before, then) = std::mem::replace(&mut self.confirmed_view, (node.view.clone(), at.record.tick));
        let marked = node
            .stable_peers(at.record)
            .filter_map(|(_, other)| other.first_marked_at(node.view_hash))
            .max();
        let Some(marked) = marked.filter(|_| node.is_guarded() && node.rules.len() == 1) else { return };
        for (member, gap) in &mut self.gaps {
            if node.view.contains(member) && !before.contains(member) && gap.since > then {
                gap.since = gap.since.max(marked);
            }
        }
    }

    /// GAP: a stale home grants nothing. An acknowledgement names the position behind all earlier changes, so a grant
    /// that follows the acknowledgement of a new stream was decided during the gap. A custom strategy may omit a batch,
    /// which is then first sent as a repeat, so the position counts and not the time of sending.
    fn check_grant(&mut self, at: &CheckContext<'_>, to: &Member, body: &HubMessage, grant: &WireGrant) {
        self.last_grant_number = self.last_grant_number.max(grant.number);
        if grant.act.is_none() || grant.view.0 != at.node.view_hash {
            return;
        }

        for (member, _) in at.node.stable_peers(at.record) {
            let Some(gap) = self.gaps.get_mut(member) else { continue };
            let Some(ack) = gap.acknowledgement.as_mut().filter(|ack| ack.last_grant_number < grant.number) else {
                continue;
            };
            let is_earlier = match *body {
                HubMessage::Batch { .. } if member != to => continue,
                HubMessage::Batch { epoch, number, .. } => (epoch, number) < ack.position,
                _ => false,
            };

            ack.last_grant_number = grant.number;
            at.check("GAP", is_earlier || gap.answered > 0, || {
                format!("the node grants for {} before comparing with {member}", grant.id)
            });
        }
    }

    /// GAP: a stale node obeys no grant to promote its copy either.
    fn check_promotion(&mut self, at: &CheckContext<'_>, id: &ChildId) {
        for (member, _) in at.node.stable_peers(at.record) {
            let Some(gap) = self.gaps.get_mut(member) else { continue };
            let has_compared = gap.answered > gap.since;
            gap.check(at, "GAP", has_compared, || format!("the node promotes {id} before comparing with {member}"));
        }
    }

    /// GAP: a node begins an instance only once each member has answered a comparison that began after the gap. MET:
    /// the instance is of no start that a member had removed by then.
    fn check_start(&mut self, at: &CheckContext<'_>, spec: &ChildSpec, registries: &[Registry]) {
        for (member, other) in at.node.stable_peers(at.record) {
            let (Some(gap), id) = (self.gaps.get_mut(member), &spec.id) else { continue };
            let has_compared = gap.answered > gap.since;
            gap.check(at, "GAP", has_compared, || format!("the node starts {id} before comparing with {member}"));

            let removed = registries
                .get(other.id)
                .and_then(|registry| registry.removal_ticks.get(&version(spec)));
            let stands = removed.is_none_or(|removed| *removed > gap.since);
            gap.check(at, "MET", stands, || {
                format!("the node starts {id} after meeting {member}, which had stopped it")
            });
        }
    }
}
