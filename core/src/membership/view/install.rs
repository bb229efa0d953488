//! The members and the epoch of the next view, and the hooks around it (rules V1 to V3 and V5 in `docs/internals/placement.md`). A
//! member *marks* a view by announcing that it has installed it, after publishing all its claims (records of its
//! instances). A view is *complete* once all members have marked it.

use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::hook::{HookEvent, TopologyChange};
use crate::id::{Member, NodeId};
use crate::membership::peers::peer::Peer;
use crate::membership::peers::{Peers, Topology};
use crate::membership::settings::Settings;
use crate::membership::view::barrier::Barrier;
use crate::membership::view::mark_hold::{HoldTimes, JoinStage};
use crate::membership::view::{HighestMarkedEpochs, MAX_EPOCH, Members, View, ViewMember};
use crate::quorum::Quorum;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Mark, Pause, Phase};

/// The members that a view would have now: this node, and the peers that take part and that the quorum admits.
pub(crate) fn eligible_members(topology: &Topology, quorum: &Quorum) -> Members {
    let mut members = Members::new();
    let mut new = 0;
    for peer @ Peer { member, .. } in topology.peers.values().filter(|peer| peer.takes_part()) {
        let Some(phase) = peer.phase() else { continue };
        if quorum.has_room_for(&member.node, new) {
            new += usize::from(!quorum.names().contains(&member.node));
            let seat = ViewMember { boot: member.boot, phase, attributes: peer.attributes().clone() };
            members.insert(member.node.clone(), seat);
        }
    }

    let mine = ViewMember {
        boot: topology.me.boot,
        phase: topology.phase,
        attributes: topology.attributes.clone(),
    };
    members.insert(topology.me.node.clone(), mine);
    members
}

impl View {
    pub(crate) fn matches(&self, members: &Members, pause: &Option<Pause>) -> bool {
        self.members == *members && self.pause == *pause
    }

    /// Installs the next view, under the epoch that the peers have marked for it or under a new one. If this node holds
    /// its mark, [`View::end_mark_hold`] chooses the epoch.
    pub(crate) fn install_next(
        &mut self,
        (now, deadline): (Time, Time),
        config: &HubConfig,
        peers: &Peers,
        members: Members,
        pause: &Option<Pause>,
        stage: JoinStage,
    ) {
        let is_new = |node: &NodeId| !self.members().contains_key(node);
        let acted = |node: &NodeId| peers.get(node).is_some_and(Peer::has_acted);
        let meets = members.keys().any(|node| is_new(node) && acted(node));
        self.pause.clone_from(pause);

        let before = self.epoch;
        let was_held = self.is_mark_held();
        let nodes = (peers.expected_count(now) + 1).max(self.members.len());
        let hold_times = config
            .size_if_large(nodes)
            .map(|nodes| HoldTimes::new(nodes, peers.median_lag(now), config.barrier_timeout));
        let gone: Vec<NodeId> = self
            .members
            .keys()
            .filter(|node| !members.contains_key(*node))
            .cloned()
            .collect();

        self.install(members, deadline);
        self.debouncer.note_view_change(now, hold_times, stage, &gone);
        if self.is_mark_held() {
            self.review_hold(peers);
        } else {
            self.choose_epoch(self.highest_marked_epochs(peers));
        }
        invariant!(self.epoch > before || was_held || before == MAX_EPOCH, "[epochs] a new view has an old epoch");

        if meets {
            reached!(SidesMeet);
            self.break_continuity(deadline);
        }
    }

    /// Gives the ring a table of its points, if the table pays.
    pub(crate) fn build_ring_table(&mut self, has_many_children: bool) {
        if self.ring.needs_table(has_many_children) {
            self.last_tabulated_ring = self.ring.tabulated_from(&self.last_tabulated_ring);
            let rings = self.ring_history.iter_mut().chain([&mut self.ring]);
            for ring in rings.filter(|ring| **ring == self.last_tabulated_ring) {
                ring.clone_from(&self.last_tabulated_ring);
            }
        }
    }

    /// Whether this node holds its mark back, because it expects another change.
    pub(crate) fn is_mark_held(&self) -> bool {
        self.debouncer.is_holding()
    }

    pub(crate) fn mark_held_until(&self) -> Option<Time> {
        self.debouncer.deadline()
    }

    /// Makes a held mark due at once if members wait for it: half of them have marked this view under any epoch, or one
    /// has asked for the marks.
    pub(crate) fn review_hold(&mut self, peers: &Peers) {
        if !self.is_mark_held() {
            return;
        }

        let streams = peers.values().map(|peer| peer.channel.inbound());
        let mut marking = streams.filter(|stream| stream.last_mark.is_some_and(|mark| mark.view == self.hash));
        let has_half = 2 * marking.clone().count() >= self.members.len();
        if has_half || marking.any(|stream| stream.requested_view == Some(self.hash)) {
            self.debouncer.expire_hold();
        }
    }

    /// Whether this node may ask for the marks of this view now. It asks once for each view, and only after half of the
    /// peers have acknowledged its last request. So the views that pass while the members are busy still share a round.
    pub(crate) fn may_request_marks(&self, peers: &Peers) -> bool {
        let Some(last) = self.debouncer.last_request() else { return true };
        let has_received = |peer: &&Peer| peer.channel.outbound().is_some_and(|out| out.received_op() >= last.op);
        last.is_outdated && 2 * peers.accepted().filter(has_received).count() >= peers.accepted().count()
    }

    /// Asks the members to hold their marks of this view no longer. The request is this node's `mark` in one batch with
    /// a probe.
    pub(crate) fn request_marks(&mut self, outbox: &mut Outbox, mark: Mark, phase: Phase) {
        outbox.set_mark(mark);
        self.debouncer.note_request(outbox.probe(phase));
    }

    /// Ends the hold, and chooses the epoch to mark.
    pub(crate) fn end_mark_hold(&mut self, peers: &Peers, deadline: Time) {
        self.debouncer.release();
        self.choose_epoch(self.highest_marked_epochs(peers));
        self.barrier = Barrier::until(deadline);
    }

    /// A higher epoch under which a peer has marked the same members.
    pub(crate) fn epoch_to_follow(&self, peers: &Peers) -> Option<u64> {
        Some(self.highest_marked_epochs(peers).same_members.min(MAX_EPOCH)).filter(|epoch| *epoch > self.epoch)
    }

    /// The highest epochs that other members have announced, for this set of members and for any set.
    pub(crate) fn highest_marked_epochs(&self, peers: &Peers) -> HighestMarkedEpochs {
        let mut marked = HighestMarkedEpochs { same_members: 0, any_members: 0 };
        let view = self.hash();
        for mark in peers.values().filter_map(|peer| peer.channel.inbound().last_mark) {
            marked.any_members = marked.any_members.max(mark.number);
            marked.same_members = marked.same_members.max(if mark.view == view { mark.number } else { 0 });
        }

        marked
    }

    pub(crate) fn claim_cursor(&self) -> Option<u64> {
        self.claim_cursor
    }

    pub(crate) fn set_claim_cursor(&mut self, after: Option<u64>) {
        self.claim_cursor = after;
    }

    /// The members that have not announced that they installed this view, or that follow other settings.
    pub(crate) fn awaited_members(&self, peers: &Peers, settings: &Settings) -> impl Iterator<Item = &NodeId> {
        let agrees = |peer: &Peer| peer.mark_of(self).is_some() && settings.has_my_settings(peer);
        let installed = move |node: &NodeId| peers.get(node).is_some_and(agrees);
        self.members().keys().filter(move |node| **node != self.me && !installed(node))
    }

    /// The members of the installed view that are missing from `members` and were not leaving.
    pub(crate) fn lost_members(&self, members: &Members) -> Vec<Member> {
        let view = self.members().iter();
        let lost = view.filter(|(node, seat)| !members.contains_key(*node) && seat.phase != Phase::Leaving);
        lost.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot })
            .collect()
    }

    /// Reports the owners that come or go with `members`, which begins a redistribution.
    pub(crate) fn announce_owner_change(&mut self, step: &mut Step<'_>, members: &Members) {
        let owners = |members: &Members| -> Vec<Member> {
            let owning = members.iter().filter(|(_, seat)| seat.can_own());
            owning
                .map(|(node, seat)| Member { node: node.clone(), boot: seat.boot })
                .collect()
        };
        let before = owners(self.members());
        let after = owners(members);
        let joined: Vec<Member> = after.iter().filter(|member| !before.contains(member)).cloned().collect();
        let departed: Vec<Member> = before.iter().filter(|member| !after.contains(member)).cloned().collect();

        let join = |node| HookEvent::PreNodeJoin { node };
        let leave = |node| HookEvent::PreNodeLeave { node };
        announce_owners(step, members, (&joined, join), (&departed, leave));
        for (event, nodes) in [(TopologyChange::NodeUp, &joined), (TopologyChange::NodeDown, &departed)] {
            if !nodes.is_empty() {
                let nodes = names(nodes);
                step.emit_hook(HookEvent::PreRedistribution { event, nodes });
            }
        }
        self.joined_owners.extend(joined);
        self.departed_owners.extend(departed);
    }

    /// Whether the current redistribution is due to owners that joined or to owners that left; `None` if none is in
    /// progress.
    pub(crate) fn topology_change(&self) -> Option<TopologyChange> {
        let change = if self.joined_owners.is_empty() {
            TopologyChange::NodeDown
        } else {
            TopologyChange::NodeUp
        };
        self.is_redistributing().then_some(change)
    }

    /// Whether owners have come or gone, and the hooks that end the redistribution have yet to run.
    pub(crate) fn is_redistributing(&self) -> bool {
        !(self.joined_owners.is_empty() && self.departed_owners.is_empty())
    }

    pub(crate) fn announce_redistributed(&mut self, step: &mut Step<'_>) {
        let joined = core::mem::take(&mut self.joined_owners);
        let departed = core::mem::take(&mut self.departed_owners);
        for (event, nodes) in [(TopologyChange::NodeUp, &joined), (TopologyChange::NodeDown, &departed)] {
            if !nodes.is_empty() {
                step.emit_hook(HookEvent::PostRedistribution { event, nodes: names(nodes) });
            }
        }

        let join = |node| HookEvent::PostNodeJoin { node };
        let leave = |node| HookEvent::PostNodeLeave { node };
        announce_owners(step, self.members(), (&joined, join), (&departed, leave));
    }
}

fn names(members: &[Member]) -> Vec<NodeId> {
    members.iter().map(|member| member.node.clone()).collect()
}

/// Emits a hook for each owner that has joined or departed. A name can have done both, as in a restart. Its last hook
/// then agrees with `members`, so that a handler can keep a set of names.
fn announce_owners(
    step: &mut Step<'_>,
    members: &Members,
    (joined, join): (&[Member], impl Fn(Member) -> HookEvent),
    (departed, leave): (&[Member], impl Fn(Member) -> HookEvent),
) {
    let is_back = |member: &&Member| members.get(&member.node).is_some_and(ViewMember::can_own);
    for member in departed.iter().filter(is_back) {
        step.emit_hook(leave(member.clone()));
    }

    for member in joined {
        step.emit_hook(join(member.clone()));
    }
    for member in departed.iter().filter(|member| !is_back(member)) {
        step.emit_hook(leave(member.clone()));
    }
}
