//! Read-only queries: operators' settings, the reasons for a child's placement, and the moves that a change would
//! cause.

use alloc::vec::Vec;

use crate::config::Distribution;
use crate::coordinator::Hub;
use crate::id::{Boot, ChildId, NodeId};
use crate::membership::peers::takeover::Mismatch;
use crate::membership::view::{Members, View, ViewMember};
use crate::registry::{Key, RangeStart, Record};
use crate::steering::{Change, Copy, Explanation, Move, NodeSteering, Obstacle, Plan, Rule, SteerError, Steering};
use crate::time::Time;
use crate::wire::protocol::{Attributes, Phase, RowState};

/// The move that a child would make if the view changed from `before` to `after`; `None` if its owners stay the same.
fn predicted_move(before: &View, after: &View, key: &Key, record: &Record) -> Option<Move> {
    let subject = record.placement_subject(key)?;
    let from = before.owners(&subject);
    let to = after.owners(&subject);

    // Compare the owners as sets: a new order alone is no move.
    let mut sorted_from = from.clone();
    let mut sorted_to = to.clone();
    sorted_from.sort_unstable();
    sorted_to.sort_unstable();
    if sorted_from == sorted_to {
        return None;
    }

    let names = |nodes: crate::membership::view::Owners<'_>| nodes.into_iter().cloned().collect();
    Some(Move { id: key.id.clone(), from: names(from), to: names(to) })
}

impl Hub {
    /// Operators' placement settings, as this node knows them.
    #[must_use]
    pub fn steering(&self) -> Steering {
        let nodes = self.site.view.members().iter().map(|(node, seat)| {
            let Attributes { weight, labels, cordoned, draining, .. } = seat.attributes.clone();
            (node.clone(), NodeSteering { weight, labels, cordoned, draining })
        });
        Steering { paused: self.site.is_paused(), nodes: nodes.collect() }
    }

    /// Why a child is where it is, as this node sees it. Changes nothing.
    ///
    /// # Errors
    /// [`SteerError::NotFound`] if the registry has neither a spec nor a running instance of the child.
    pub fn explain(&self, id: &ChildId) -> Result<Explanation, SteerError> {
        let key = Key::new(id);
        let record = self
            .site
            .registry
            .record(&key)
            .ok_or_else(|| SteerError::NotFound(id.clone()))?;

        let owners = match record.placement_subject(&key) {
            Some(subject) => self.site.view.owners(&subject).into_iter().cloned().collect(),
            None => Vec::new(),
        };

        let seen = record
            .rows()
            .iter()
            .filter(|row| self.site.registry.is_visible(row.host) && !row.awaits_restart());
        let copies: Vec<Copy> = seen
            .map(|row| Copy {
                pid: self.site.registry.pid(row),
                role: row.role,
                serves: row.state == RowState::Running,
            })
            .collect();

        let obstacles = self.placement_obstacles(&key, record, &owners, &copies);
        Ok(Explanation {
            id: id.clone(),
            rule: self.placement_rule(&key, record),
            owners,
            copies,
            obstacles,
        })
    }

    fn placement_rule(&self, key: &Key, record: &Record) -> Rule {
        let assigned = record.winner().and_then(|start| start.pin());
        let assigned = assigned.filter(|assigned| !assigned.nodes.is_empty());

        let avoided = |node: &NodeId| {
            if assigned?.nodes.contains(node) {
                return None;
            }
            let report = self.placement.fitness(&self.site, node, key).failing()?;
            Some((node.clone(), report.reason().clone()))
        };
        let avoided: Vec<_> = self.site.view.members().keys().filter_map(avoided).collect();

        match (&self.site.config().distribution, assigned) {
            (_, Some(assigned)) if !avoided.is_empty() => {
                Rule::Avoiding { nodes: assigned.nodes.clone(), by: assigned.by.clone(), avoided }
            }
            (Distribution::ConsistentHashing, None) => Rule::Ring { hash: key.hash },
            (Distribution::Guided, Some(assigned)) if assigned.version == 0 => Rule::Mapping(assigned.nodes.clone()),
            (Distribution::CentralizedLoadBalancer(_), Some(assigned)) => Rule::Balancer(assigned.nodes.clone()),
            (_, Some(assigned)) => Rule::Assigned { nodes: assigned.nodes.clone(), by: assigned.by.clone() },
            (Distribution::CentralizedLoadBalancer(_), None) => Rule::Unassigned,
            (_, None) => Rule::Other,
        }
    }

    fn placement_obstacles(&self, key: &Key, record: &Record, owners: &[NodeId], copies: &[Copy]) -> Vec<Obstacle> {
        let apart = self.mismatches().into_iter();
        let mut obstacles: Vec<Obstacle> = apart
            .map(|Mismatch { member, fields }| Obstacle::OtherSettings { node: member.node, fields })
            .collect();
        if !record.is_declared() {
            return obstacles;
        }

        let misplaced: Vec<&NodeId> = copies
            .iter()
            .map(|copy| &copy.pid.node)
            .filter(|node| !owners.contains(node))
            .collect();
        let missing: Vec<&NodeId> = owners
            .iter()
            .filter(|owner| !copies.iter().any(|copy| copy.serves && copy.pid.node == **owner))
            .collect();

        if self.site.quorum().is_locked() {
            obstacles.push(Obstacle::Locked);
        }
        if owners.is_empty() {
            obstacles.push(Obstacle::NoOwner);
        }

        if misplaced.is_empty() && missing.is_empty() {
            return obstacles;
        }

        if !self.site.view.is_complete() {
            let awaited = self.site.view.awaited_members(&self.site.peers, self.site.settings());
            obstacles.push(Obstacle::ViewIncomplete(awaited.cloned().collect()));
        }

        if self.site.is_paused() && !misplaced.is_empty() {
            obstacles.push(Obstacle::Paused);
        }

        let failed = self
            .site
            .supervisor
            .last_failure(key)
            .filter(|(node, _)| self.site.view.members().contains_key(node));
        let unable = missing
            .iter()
            .copied()
            .filter(|owner| failed.is_none_or(|(node, _)| node != *owner));
        let unable = unable
            .filter_map(|owner| Some((owner.clone(), self.placement.fitness(&self.site, owner, key).why_unfit()?)));
        for (node, reason) in failed.cloned().into_iter().chain(unable) {
            obstacles.push(Obstacle::Failed { node, reason });
        }

        if let Some((to, reason)) = self.site.supervisor.failed_handover(key)
            && missing.contains(&to)
        {
            // The node's refusal has the same cause.
            obstacles.retain(|it| !matches!(it, Obstacle::Failed { node, reason: its } if node == to && reason.ends_with(its.as_str())));
            obstacles.push(Obstacle::HandoverFailed { node: to.clone(), reason: reason.clone() });
        }

        obstacles.extend(misplaced.into_iter().cloned().map(Obstacle::Occupied));
        if self.site.supervisor.is_backing_off(key) {
            let runs = record.own_row().is_some_and(|mine| mine.state == RowState::Running);
            obstacles.push(if runs { Obstacle::Deferred } else { Obstacle::BackOff });
        } else if record.own_row().is_some_and(|mine| self.placement.delays_move(mine.sequence)) {
            obstacles.push(Obstacle::Deferred);
        }

        if self.migrations.is_queued(key) {
            obstacles.push(Obstacle::Queued);
        }
        obstacles.extend(missing.into_iter().cloned().map(Obstacle::Starting));
        obstacles
    }

    /// Lists the moves that a membership change would cause, as this node sees it. Changes nothing. The cost grows with
    /// the number of moves, or with the number of all children if owners depend on more than the ring.
    ///
    /// # Errors
    /// [`SteerError::NotAMember`] if the change adds a node that is already a member, or otherwise names a node that is
    /// not.
    pub fn plan(&self, change: &Change) -> Result<Plan, SteerError> {
        let mut after = self.site.view.clone();
        after.install(self.changed_members(change)?, Time::ZERO);

        let ranges = match self.site.view.is_complete() {
            true => after.set_complete(&self.site.registry.children_summary(self.site.config().full_scan_limit())),
            false => alloc::vec![(0, u64::MAX)],
        };

        let mut plan = Plan::default();
        for (from, to) in ranges {
            for (key, record) in self.site.registry.range(&RangeStart::Hash(from), to) {
                let Some(planned) = predicted_move(&self.site.view, &after, key, record) else { continue };
                plan.total += 1;
                if plan.moves.len() < Plan::MOST {
                    plan.moves.push(planned);
                }
            }
        }

        Ok(plan)
    }

    fn changed_members(&self, change: &Change) -> Result<Members, SteerError> {
        let mut members = self.site.view.members().clone();
        match change {
            Change::Join { node, weight, labels } => {
                let attributes =
                    Attributes { weight: *weight, labels: labels.iter().collect(), ..Attributes::default() };
                let seat = ViewMember { boot: Boot(0), phase: Phase::Ready, attributes };
                let was_member = members.insert(node.clone(), seat).is_some();
                if was_member {
                    return Err(SteerError::NotAMember(node.clone()));
                }
            }
            Change::Leave(node) => {
                members.remove(node).ok_or_else(|| SteerError::NotAMember(node.clone()))?;
            }
            Change::Weight { node, weight } => {
                let seat = members.get_mut(node).ok_or_else(|| SteerError::NotAMember(node.clone()))?;
                seat.attributes.weight = *weight;
            }
        }

        Ok(members)
    }

    /// The member that chooses nodes for children, if there is one and all agree on it.
    #[must_use]
    pub fn leader(&self) -> Option<&NodeId> {
        let has_leader = self.site.balancer_options().is_some() && self.site.view.is_complete();
        if has_leader { self.site.view.leader() } else { None }
    }

    /// The orders (grants) that this node would issue as the member that decides the child's placement; empty if
    /// nothing needs to change. `None` if another node decides, or if not all members have confirmed the view. Changes
    /// no state.
    #[cfg(any(test, feature = "buggify"))]
    #[must_use]
    pub fn decides(&self, id: &ChildId) -> Option<Vec<crate::placement::Grant>> {
        let key = Key::new(id);
        self.site
            .may_decide(&key)
            .then(|| self.placement.decision(&self.site, &key).into_grants())
    }
}
