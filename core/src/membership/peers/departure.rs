//! Keeps leaving nodes from breaking the quorum. Nodes that wish to leave take turns, as in Ricart and Agrawala's
//! mutual exclusion algorithm.
//!
//! Each such node announces a *ticket*, a number above all tickets that it has seen. It leaves once the remaining
//! members would still form a quorum, counting only members that have no earlier ticket and can no longer take one. So
//! the last of several nodes to leave has counted none of the others. If every member wishes to leave, the hub is being
//! stopped on purpose, and all leave.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::config::HubConfig;
use crate::id::{HubId, Member, NodeId};
use crate::membership::peers::flapping::BackOff;
use crate::membership::peers::peer::Peer;
use crate::membership::peers::takeover::{LastCopies, TakeoverAbility};
use crate::membership::peers::{Peers, Presence, Topology};
use crate::quorum::Quorum;
use crate::quorum::margin::format_names;
use crate::step::Step;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{HubMessage, Phase};

/// How often a node that waits to leave announces that again, since messages may be lost and members may join.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// A hub that would lose its quorum if this node left.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct NeededForQuorum {
    /// The hub.
    pub hub: HubId,
    /// How many nodes make a quorum.
    pub needed: u32,
    /// The other nodes that count towards the quorum and would stay.
    pub staying: Vec<NodeId>,
    /// The nodes that leave before this one, or have not answered whether they do.
    pub leaving: Vec<NodeId>,
    /// The nodes in `leaving` that have only not answered yet. They may be slow.
    pub unanswered: Vec<NodeId>,
    /// The nodes that are up but do not count towards the quorum yet.
    pub waiting: Vec<NodeId>,
    /// The names that the quorum's size includes, but whose nodes are not connected.
    pub absent: Vec<NodeId>,
}

impl fmt::Display for NeededForQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hub = &self.hub;
        let needed = self.needed;
        let staying = self.staying.len();
        write!(f, "hub `{hub}` needs {needed} nodes for its quorum, and would keep {staying} without this one")?;

        let leaving: Vec<NodeId> = self
            .leaving
            .iter()
            .filter(|node| !self.unanswered.contains(node))
            .cloned()
            .collect();

        let others = [
            ("leaving", &leaving),
            ("no answer yet", &self.unanswered),
            ("not counting yet", &self.waiting),
            ("absent", &self.absent),
        ];

        let mut others = others.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        others.try_for_each(|(state, nodes)| write!(f, " ({state}: {})", format_names(nodes)))
    }
}

/// The reason why a node has not left as requested. The request has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Stayed {
    /// These hubs still needed the node for their quorums when its time to wait ran out.
    Quorum(Vec<NeededForQuorum>),
    /// Other nodes stay, but none can take these children.
    LastCopies(Vec<LastCopies>),
}

/// This node's state in the protocol by which nodes take turns to leave.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Departure {
    /// The highest ticket (position in the order of leaving nodes) that this node has seen.
    highest_ticket: u64,
    intent: Option<LeaveIntent>,
}

/// This node's wish to leave.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LeaveIntent {
    ticket: u64,
    ask_at: Time,
    /// Whether the wish has been repeated, which means that the members have had time to answer.
    is_repeated: bool,
    /// Enough members were connected for a quorum when the wish began.
    had_quorum: bool,
    /// The members that have answered, each with its ticket if it also wishes to leave.
    answers: SmallMap<Member, Option<u64>>,
}

impl Presence {
    /// When to announce again that this node wishes to leave.
    pub(crate) fn leave_intent_deadline(&self) -> Option<Time> {
        self.departure.intent.as_ref().map(|intent| intent.ask_at)
    }

    pub(crate) fn wishes_to_leave(&self) -> bool {
        self.departure.intent.is_some()
    }

    pub(crate) fn last_ticket(&self) -> u64 {
        self.departure.highest_ticket
    }

    /// Announces that this node wishes to leave, with `ticket` as its position in the order of leaving. `None`
    /// withdraws the wish.
    pub(crate) fn wish_to_leave(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        quorum: &Quorum,
        ticket: Option<u64>,
    ) {
        let ask_at = step.now + ANNOUNCE_INTERVAL;
        let had_quorum = has_enough_members(quorum);
        let answers = SmallMap::new();
        let departure = &mut self.departure;
        departure.highest_ticket = departure.highest_ticket.max(ticket.unwrap_or(0));
        departure.intent = ticket.map(|ticket| LeaveIntent { ticket, ask_at, is_repeated: false, had_quorum, answers });
        self.announce_departure(step, topology);
    }

    pub(crate) fn repeat_leave_intent(&mut self, step: &mut Step<'_>, topology: &Topology) {
        let Some(intent) = &mut self.departure.intent else { return };
        intent.ask_at = step.now + ANNOUNCE_INTERVAL;
        intent.is_repeated = true;
        intent.answers.retain(|member, _| topology.peers.of(member).is_some());
        self.announce_departure(step, topology);
    }

    fn announce_departure(&self, step: &mut Step<'_>, topology: &Topology) {
        for peer in topology.peers.accepted() {
            self.send_departure(step, topology, &peer.member, self.departure.intent.is_some());
        }
    }

    fn send_departure(&self, step: &mut Step<'_>, topology: &Topology, to: &Member, answer: bool) {
        let Departure { highest_ticket: clock, intent } = &self.departure;
        let ticket = if self.is_leaving(topology.phase) {
            Some(0)
        } else {
            intent.as_ref().map(|intent| intent.ticket)
        };
        step.send_priority(to, HubMessage::Departure { ticket, clock: *clock, answer });
    }

    pub(crate) fn receive_departure(
        &mut self,
        step: &mut Step<'_>,
        topology: &Topology,
        from: &Member,
        (ticket, clock): (Option<u64>, u64),
        answer: bool,
    ) {
        if ticket.is_some() && topology.phase == Phase::Joining {
            // The member may be waiting for this node to count.
            self.back_off = BackOff::Over;
        }

        let departure = &mut self.departure;
        departure.highest_ticket = departure.highest_ticket.max(clock);

        // Count the answer of a member without a ticket only if it has seen this node's ticket. Until then it could
        // still take an earlier ticket, and leave first.
        if let Some(intent) = &mut departure.intent {
            if ticket.is_some() || clock >= intent.ticket {
                intent.answers.insert(from.clone(), ticket);
            } else {
                intent.answers.remove(from);
            }
        }

        if answer {
            self.send_departure(step, topology, from, false);
        }
    }

    pub(crate) fn is_leaving(&self, phase: Phase) -> bool {
        phase == Phase::Leaving || self.leave_deferred
    }

    /// See [`Hub::needed_for_quorum`](crate::Hub::needed_for_quorum).
    pub(crate) fn needed_for_quorum(
        &self,
        config: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
    ) -> Option<NeededForQuorum> {
        self.leave_blocker(
            config,
            topology,
            quorum,
            self.departure.intent.as_ref().is_some_and(|intent| intent.is_repeated),
        )
    }

    /// Like `needed_for_quorum`. With `needs_answers`, a member that has not answered does not count.
    pub(crate) fn leave_blocker(
        &self,
        config: &HubConfig,
        topology: &Topology,
        quorum: &Quorum,
        needs_answers: bool,
    ) -> Option<NeededForQuorum> {
        if topology.phase != Phase::Ready || self.is_leaving(topology.phase) || self.all_wish_to_leave(&topology.peers)
        {
            return None;
        }

        let margin = quorum.margin(topology)?;
        // A joining node can raise the quorum's size a moment before it counts towards the quorum. A node that waits to
        // leave must not mistake that for a lost quorum, which would let it leave.
        let had_quorum = self.departure.intent.as_ref().is_some_and(|intent| intent.had_quorum);
        let may_hold = had_quorum && quorum.holds_with(quorum.connected_count() as usize + margin.waiting.len());
        if !has_enough_members(quorum) && !may_hold {
            return None;
        }

        let stays = |node: &NodeId| {
            let Some((intent, peer)) = self.departure.intent.as_ref().zip(topology.peers.get(node)) else {
                return true;
            };
            match intent.answers.get(&peer.member) {
                Some(ticket) => ticket.is_none_or(|ticket| (ticket, node) > (intent.ticket, &topology.me.node)),
                None => !needs_answers,
            }
        };

        let others = margin.counting.into_iter().filter(|node| *node != topology.me.node);
        let (staying, mut leaving): (Vec<NodeId>, Vec<NodeId>) = others.partition(stays);
        let is_unanswered = |node: &&NodeId| topology.peers.get(*node).is_some_and(|peer| !self.has_ticket(peer));
        let unanswered = leaving.iter().filter(is_unanswered).cloned().collect();
        leaving.extend(margin.leaving);
        leaving.sort_unstable();

        let hub = config.id.clone();
        let needed = margin.needed;
        let waiting = margin.waiting;
        let absent = margin.absent;
        let is_needed = !quorum.holds_with(staying.len());
        is_needed.then_some(NeededForQuorum { hub, needed, staying, leaving, unanswered, waiting, absent })
    }

    /// Whether a ready member takes children. Once this node wishes to leave, that member must have answered that it stays.
    pub(crate) fn has_lasting_taker(&self, config: &HubConfig, peers: &Peers) -> bool {
        let intent = self.departure.intent.as_ref();
        peers.accepted().any(|peer| {
            let stays = intent.is_none_or(|intent| intent.answers.get(&peer.member) == Some(&None));
            let takes = matches!(peers.takeover_ability(config, &peer.member), TakeoverAbility::Able);
            stays && takes && peer.phase() == Some(Phase::Ready)
        })
    }

    fn has_ticket(&self, peer: &Peer) -> bool {
        self.departure
            .intent
            .as_ref()
            .is_some_and(|intent| matches!(intent.answers.get(&peer.member), Some(Some(_))))
    }

    /// Whether all other members wish to leave. A joiner counts as staying: it may be the replacement for which the
    /// others wait.
    fn all_wish_to_leave(&self, peers: &Peers) -> bool {
        let mut members = peers.accepted();
        members.all(|peer| peer.phase() == Some(Phase::Leaving) || self.has_ticket(peer))
    }

    /// Whether all other members also wish to leave, and at least one of them is still waiting for its turn.
    pub(crate) fn is_cluster_stopping(&self, peers: &Peers) -> bool {
        self.all_wish_to_leave(peers) && peers.values().any(|peer| self.has_ticket(peer))
    }
}

fn has_enough_members(quorum: &Quorum) -> bool {
    quorum.holds_with(quorum.connected_count() as usize)
}
