//! Keeps leaving nodes from breaking the quorum. Nodes that wish to leave take turns, as in Ricart and Agrawala's
//! mutual exclusion algorithm.
//!
//! Each such node announces a *ticket*, a number above all tickets that it has seen. It leaves once the remaining
//! members would still form a quorum, counting only members that have no earlier ticket and can no longer take one. So
//! the last of several nodes to leave has counted none of the others. If every member wishes to leave, the hub is being
//! stopped on purpose, and all leave.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::hub::{Hub, Step};
use crate::id::{HubId, Member, NodeId, RequestId};
use crate::node::Node;
use crate::peers::apart::LastCopies;
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, Phase};
use crate::quorum::margin::list;
use crate::time::Time;

/// How often a node that waits to leave announces that again, since messages may be lost and members may join.
const REPEAT: Duration = Duration::from_millis(500);

/// The protocol version that has [`HubMessage::Departure`].
const SINCE: u16 = 4;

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
    /// The nodes that are up but do not count towards the quorum yet.
    pub waiting: Vec<NodeId>,
    /// The names that the quorum's size includes, but whose nodes are not connected.
    pub absent: Vec<NodeId>,
}

impl fmt::Display for NeededForQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hub, needed, staying) = (&self.hub, self.needed, self.staying.len());
        write!(f, "hub `{hub}` needs {needed} nodes for its quorum, and would keep {staying} without this one")?;
        let others = [("leaving", &self.leaving), ("not counting yet", &self.waiting), ("absent", &self.absent)];
        let mut others = others.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        others.try_for_each(|(state, nodes)| write!(f, " ({state}: {})", list(nodes)))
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
    clock: u64,
    wish: Option<Wish>,
}

/// This node's wish to leave.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Wish {
    ticket: u64,
    ask_at: Time,
    /// Whether the wish has been repeated, which means that the members have had time to answer.
    is_repeated: bool,
    /// Enough members were connected for a quorum when the wish began.
    was_held: bool,
    /// The members that have answered, each with its ticket (its position in the order of leaving) if it also wishes to
    /// leave.
    answers: BTreeMap<Member, Option<u64>>,
}

impl Departure {
    /// When to announce again that this node wishes to leave.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.wish.as_ref().map(|wish| wish.ask_at)
    }
}

impl Hub {
    /// Announces that this node wishes to leave, with `ticket` as its position in the order of leaving. `None`
    /// withdraws the wish.
    pub(crate) fn wish_to_leave(&mut self, step: &mut Step<'_>, ticket: Option<u64>) {
        let (ask_at, was_held, answers) = (step.now + REPEAT, self.has_enough_members(), BTreeMap::new());
        let departure = &mut self.presence.departure;
        departure.clock = departure.clock.max(ticket.unwrap_or(0));
        departure.wish = ticket.map(|ticket| Wish { ticket, ask_at, is_repeated: false, was_held, answers });
        self.announce_departure(step);
    }

    pub(crate) fn repeat_wish(&mut self, step: &mut Step<'_>) {
        let Some(wish) = &mut self.presence.departure.wish else { return };
        (wish.ask_at, wish.is_repeated) = (step.now + REPEAT, true);
        wish.answers.retain(|member, _| self.peers.get(&member.node).is_some_and(|peer| peer.member == *member));
        self.announce_departure(step);
    }

    fn announce_departure(&self, step: &mut Step<'_>) {
        for peer in self.peers.values().filter(|peer| peer.is_accepted()) {
            self.send_departure(step, &peer.member, self.presence.departure.wish.is_some());
        }
    }

    fn send_departure(&self, step: &mut Step<'_>, to: &Member, answer: bool) {
        let Departure { clock, wish } = &self.presence.departure;
        let ticket = if self.is_leaving() { Some(0) } else { wish.as_ref().map(|wish| wish.ticket) };
        if topology!(self).protocol_with(&to.node) >= SINCE {
            step.send_first(to, HubMessage::Departure { ticket, clock: *clock, answer });
        }
    }

    pub(crate) fn receive_departure(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        (ticket, clock): (Option<u64>, u64),
        answer: bool,
    ) {
        let departure = &mut self.presence.departure;
        departure.clock = departure.clock.max(clock);
        // Count the answer of a member without a ticket only if it has seen this node's ticket. Until then it could
        // still take an earlier ticket, and leave first.
        if let Some(wish) = &mut departure.wish {
            if ticket.is_some() || clock >= wish.ticket {
                wish.answers.insert(from.clone(), ticket);
            } else {
                wish.answers.remove(from);
            }
        }
        if answer {
            self.send_departure(step, from, false);
        }
    }

    fn has_enough_members(&self) -> bool {
        self.quorum.holds_with(self.quorum.connected() as usize)
    }

    fn is_leaving(&self) -> bool {
        self.phase == Phase::Leaving || self.presence.leave_deferred
    }

    /// The details of how the hub would lose its quorum if this node left now. `None` if the quorum would hold, if it
    /// is lost already, or if all members are leaving.
    #[must_use]
    pub fn needed_for_quorum(&self) -> Option<NeededForQuorum> {
        self.objection(self.presence.departure.wish.as_ref().is_some_and(|wish| wish.is_repeated))
    }

    /// Whether this node wishes to leave, and waits because the quorum needs it.
    #[must_use]
    pub fn waits_to_leave(&self) -> bool {
        self.presence.departure.wish.is_some() && self.needed_for_quorum().is_some()
    }

    /// Like [`Hub::needed_for_quorum`]. With `needs_answers`, a member that has not answered does not count.
    fn objection(&self, needs_answers: bool) -> Option<NeededForQuorum> {
        if self.phase != Phase::Ready || self.is_leaving() || self.all_wish_to_leave() {
            return None;
        }
        let margin = self.margin()?;
        // A joining node can raise the quorum's size a moment before it counts towards the quorum. A node that waits to
        // leave must not mistake that for a lost quorum, which would let it leave.
        let was_held = self.presence.departure.wish.as_ref().is_some_and(|wish| wish.was_held);
        let may_hold = was_held && self.quorum.holds_with(self.quorum.connected() as usize + margin.waiting.len());
        if !self.has_enough_members() && !may_hold {
            return None;
        }
        let stays = |node: &NodeId| {
            let Some((wish, peer)) = self.presence.departure.wish.as_ref().zip(self.peers.get(node)) else {
                return true;
            };
            match wish.answers.get(&peer.member) {
                Some(ticket) => ticket.is_none_or(|ticket| (ticket, node) > (wish.ticket, &self.me.node)),
                None => !needs_answers || peer.protocol.min(self.max_protocol()) < SINCE,
            }
        };
        let others = margin.counting.into_iter().filter(|node| *node != self.me.node);
        let (staying, mut leaving): (Vec<NodeId>, Vec<NodeId>) = others.partition(stays);
        leaving.extend(margin.leaving);
        leaving.sort_unstable();
        let (hub, needed, waiting, absent) = (self.config.id.clone(), margin.needed, margin.waiting, margin.absent);
        let is_needed = !self.quorum.holds_with(staying.len());
        is_needed.then_some(NeededForQuorum { hub, needed, staying, leaving, waiting, absent })
    }

    fn has_ticket(&self, peer: &Peer) -> bool {
        self.presence
            .departure
            .wish
            .as_ref()
            .is_some_and(|wish| matches!(wish.answers.get(&peer.member), Some(Some(_))))
    }

    /// Whether all other members wish to leave. A joiner counts as staying: it may be the replacement for which the
    /// others wait.
    fn all_wish_to_leave(&self) -> bool {
        let mut members = self.peers.values().filter(|peer| peer.is_accepted());
        members.all(|peer| peer.phase() == Some(Phase::Leaving) || self.has_ticket(peer))
    }

    /// Whether all other members also wish to leave, and at least one of them is still waiting for its turn.
    fn stops_with_all(&self) -> bool {
        self.all_wish_to_leave() && self.peers.values().any(|peer| self.has_ticket(peer))
    }
}

/// An open [`Request::TryLeave`](crate::driver::Request::TryLeave).
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) id: RequestId,
    /// The hub to leave; `None` for all hubs and the cluster.
    pub(crate) hub: Option<HubId>,
    /// When the node stops waiting for its turn.
    pub(crate) until: Time,
    pub(crate) deadline: Time,
    guards_last_copies: bool,
}

impl Attempt {
    pub(crate) fn new(id: RequestId, hub: Option<HubId>, now: Time, span: Duration, guards_last_copies: bool) -> Self {
        // Wait for a turn to leave for only two thirds of `span`. The last third is for the children to move or stop.
        Self { id, hub, until: now + span / 3 * 2, deadline: now + span, guards_last_copies }
    }

    fn concerns(&self, hub: &Hub) -> bool {
        !hub.is_leaving() && self.hub.as_ref().is_none_or(|id| *id == hub.config.id)
    }

    /// Whether the node leaves or stays; `None` while it waits.
    pub(crate) fn outcome(&self, node: &Node, now: Time) -> Option<Result<(), Stayed>> {
        let hubs = || node.hubs().filter(|hub| self.concerns(hub));
        if now < self.until && hubs().any(|hub| hub.objection(true).is_some()) {
            return None;
        }
        let needed: Vec<NeededForQuorum> = hubs().filter_map(Hub::needed_for_quorum).collect();
        if !needed.is_empty() {
            return Some(Err(Stayed::Quorum(needed)));
        }
        let guarded = hubs().filter(|hub| self.guards_last_copies && !hub.stops_with_all());
        let last: Vec<LastCopies> = guarded.filter_map(|hub| node.last_copies(&hub.config.id)).collect();
        Some(if last.is_empty() { Ok(()) } else { Err(Stayed::LastCopies(last)) })
    }
}

/// The hubs in which this node must announce or withdraw a ticket (its position in the order of leaving) for these
/// requests to leave. All hubs get the same ticket: if the order differed between hubs, two nodes could wait for each
/// other.
pub(crate) fn wishes(node: &Node, attempts: &[Attempt]) -> Vec<(HubId, Option<u64>)> {
    let ticket = node.hubs().map(|hub| hub.presence.departure.clock).max().unwrap_or(0).saturating_add(1);
    let change = |hub: &Hub| {
        let wishes = hub.quorum.has_margin() && attempts.iter().any(|attempt| attempt.concerns(hub));
        (wishes != hub.presence.departure.wish.is_some()).then(|| (hub.config.id.clone(), wishes.then_some(ticket)))
    };
    node.hubs().filter_map(change).collect()
}
