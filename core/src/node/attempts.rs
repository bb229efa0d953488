//! Requests to leave only if that costs no hub its quorum, and no child its last copy.

use alloc::vec::Vec;
use core::time::Duration;

use crate::api::status::MemberState;
use crate::coordinator::Hub;
use crate::id::{HubId, NodeId, RequestId};
use crate::membership::peers::departure::{NeededForQuorum, Stayed};
use crate::membership::peers::readiness::NotReady;
use crate::membership::peers::takeover::{LastCopies, NotTaking, TakeoverAbility};
use crate::node::Node;
use crate::node::leave::{Company, Situation, time_to_wait};
use crate::time::Time;

/// How long an attempt beside a service waits for the members to answer whether they stay.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// An open [`Request::TryLeave`](crate::driver::Request::TryLeave).
#[derive(Debug)]
pub(super) struct LeaveAttempt {
    pub(super) id: RequestId,
    /// The hub to leave; `None` for all hubs and the cluster.
    pub(super) hub: Option<HubId>,
    /// When the node stops waiting for its turn, and for a member that takes its states.
    pub(super) waits_until: Time,
    pub(super) deadline: Time,
    pub(super) guards_last_copies: bool,
    /// Set if the attempt was made beside an open service: when it gives up.
    early_until: Option<Time>,
}

impl LeaveAttempt {
    pub(super) fn new(
        node: &Node,
        id: RequestId,
        hub: Option<HubId>,
        span: Duration,
        guards_last_copies: bool,
    ) -> Self {
        let now = node.now;
        let is_early = node.has_open_service && hub.is_none();
        Self {
            id,
            hub,
            waits_until: now + time_to_wait(span),
            deadline: now + span,
            guards_last_copies,
            early_until: is_early.then(|| now + ANSWER_TIMEOUT),
        }
    }

    /// When the attempt has an outcome at the latest.
    pub(super) fn decided_by(&self) -> Time {
        self.early_until.unwrap_or(self.waits_until)
    }

    fn concerns(&self, hub: &Hub) -> bool {
        !hub.presence().is_leaving(hub.phase()) && self.hub.as_ref().is_none_or(|id| *id == hub.config().id)
    }

    /// Whether the node leaves or stays; `None` while it waits.
    pub(super) fn outcome(&self, node: &Node, now: Time) -> Option<Result<(), Stayed>> {
        let hubs = || node.hubs().filter(|hub| self.concerns(hub));

        // Of nodes that are stopped together, none moves children to another before its own service has ended.
        if let Some(until) = self.early_until
            && hubs().any(|hub| !hub.has_lasting_taker() || hub.awaits_turn_to_leave())
        {
            let gives_up = until <= now || !node.has_open_service;
            return gives_up.then_some(Err(Stayed::LastCopies(Vec::new())));
        }

        if now < self.waits_until && hubs().any(Hub::awaits_turn_to_leave) {
            return None;
        }

        let needed: Vec<NeededForQuorum> = hubs().filter_map(Hub::needed_for_quorum).collect();
        if !needed.is_empty() {
            return Some(Err(Stayed::Quorum(needed)));
        }

        let guarded = hubs().filter(|hub| self.guards_last_copies && !hub.presence().is_cluster_stopping(hub.peers()));
        let last: Vec<LastCopies> = guarded.filter_map(|hub| node.last_copies(&hub.config().id)).collect();
        Some(if last.is_empty() { Ok(()) } else { Err(Stayed::LastCopies(last)) })
    }
}

/// The hubs in which this node must announce or withdraw a ticket (its position in the order of leaving) for these
/// requests to leave. All hubs get the same ticket: if the order differed between hubs, two nodes could wait for each
/// other.
pub(super) fn ticket_changes(node: &Node, attempts: &[LeaveAttempt]) -> Vec<(HubId, Option<u64>)> {
    let ticket = node
        .hubs()
        .map(|hub| hub.presence().last_ticket())
        .max()
        .unwrap_or(0)
        .saturating_add(1);

    let change = |hub: &Hub| {
        let needs_answers = |attempt: &LeaveAttempt| hub.counts_quorum_nodes() || attempt.early_until.is_some();
        let wishes = attempts.iter().any(|attempt| needs_answers(attempt) && attempt.concerns(hub));
        (wishes != hub.presence().wishes_to_leave()).then(|| (hub.config().id.clone(), wishes.then_some(ticket)))
    };
    node.hubs().filter_map(change).collect()
}

impl Node {
    /// How far the node could leave `hub` now, or all its hubs. An attempt to leave asks the same questions.
    #[must_use]
    pub(crate) fn leave_situation(&self, hub: Option<&HubId>) -> Situation {
        let hubs = || self.hubs().filter(|it| hub.is_none_or(|id| *id == it.config().id));
        let last_copies = Vec::from_iter(hubs().filter_map(|hub| self.last_copies(&hub.config().id)));
        Situation {
            has_keepers: last_copies.iter().all(|last| self.hub(&last.hub).is_some_and(Hub::has_keeper)),
            last_copies,
            needed_by: hubs().filter_map(Hub::needed_for_quorum).map(|needed| needed.hub).collect(),
            has_lasting_takers: hubs().next().is_some() && hubs().all(Hub::has_lasting_taker),
            has_begun: hubs().all(|hub| hub.readiness() == Err(NotReady::Leaving)),
        }
    }

    /// The nodes that are up and stay, but would take none of this node's children in `hub`, with the reasons. Empty if
    /// any node would take some, or if no other node stays.
    #[must_use]
    pub fn non_takers(&self, hub: &HubId) -> Vec<(NodeId, NotTaking)> {
        self.non_takers_unless_taken(hub).unwrap_or_default()
    }

    /// The nodes that stay without taking children, or `None` if a node takes some.
    fn non_takers_unless_taken(&self, hub: &HubId) -> Option<Vec<(NodeId, NotTaking)>> {
        let hub = self.hub(hub)?;
        let mut others = Vec::new();
        for info in self.members() {
            if info.member == *self.member() || !matches!(info.state, MemberState::Up | MemberState::Suspect) {
                continue;
            }

            match hub.peers().takeover_ability(hub.config(), &info.member) {
                TakeoverAbility::Able => return None,
                TakeoverAbility::Leaving => {}
                TakeoverAbility::Unable(why) => others.push((info.member.node, why)),
            }
        }

        Some(others)
    }

    pub(super) fn company(&self, hub: &HubId) -> Company {
        match self.non_takers_unless_taken(hub) {
            None => Company::Takers,
            Some(others) if others.is_empty() && self.hub(hub).is_some_and(Hub::has_lost_members) => Company::Lost,
            Some(others) if others.is_empty() => Company::Alone,
            Some(_) => Company::NonTakers,
        }
    }

    /// The children that would be lost if this node left a hub now, although other nodes stay. `None` if another node
    /// would take them, no other node stays, or nothing runs here. Children tied to a node by labels or a mapping count
    /// only if no other node takes any children.
    #[must_use]
    pub fn last_copies(&self, hub: &HubId) -> Option<LastCopies> {
        let others = self.non_takers(hub);
        if others.is_empty() {
            return None;
        }

        let children = self.hub(hub)?.last_copy_count();
        (children > 0).then(|| LastCopies { hub: hub.clone(), children, others })
    }
}
