//! The members and the epoch of the next view, and the hooks around it (rules V1 to V3 and V5 in `docs/internals/placement.md`). A
//! member *marks* a view by announcing that it has installed it, after publishing all its claims (records of its
//! instances). A view is *complete* once all members have marked it.

use alloc::vec::Vec;

use crate::config::HubConfig;
use crate::coordinator::Step;
use crate::hook::{HookEvent, TopologyChange};
use crate::id::{Member, NodeId};
use crate::peers::peer::Peer;
use crate::peers::{Peers, Topology};
use crate::protocol::{Pause, Phase};
use crate::quorum::Quorum;
use crate::settings::Settings;
use crate::time::Time;
use crate::view::barrier::Barrier;
use crate::view::merge::{Pace, Tenure};
use crate::view::{LAST_EPOCH, Marked, Members, Seat, View};

/// The members that a view would have now: this node, and the peers that take part and that the quorum admits.
pub(crate) fn seats(topology: &Topology<'_>, quorum: &Quorum) -> Members {
    let mut members = Members::new();
    let mut new = 0;
    for peer @ Peer { member, .. } in topology.peers.values().filter(|peer| peer.takes_part()) {
        let Some(phase) = peer.phase() else { continue };
        if quorum.has_room_for(topology, &member.node, new) {
            new += usize::from(!quorum.names().contains(&member.node));
            let seat = Seat { boot: member.boot, phase, attributes: peer.attributes().clone() };
            members.insert(member.node.clone(), seat);
        }
    }
    let mine = Seat { boot: topology.me.boot, phase: topology.phase, attributes: topology.attributes.clone() };
    members.insert(topology.me.node.clone(), mine);
    members
}

impl View {
    pub(crate) fn is_of(&self, members: &Members, pause: &Option<Pause>) -> bool {
        self.members == *members && self.pause == *pause
    }

    /// Records which protocols the nodes speak. The next view spreads its shards by them.
    pub(crate) fn note_protocols(&mut self, max_protocol: u16, peers: &Peers) {
        self.shards.note_protocols(&self.me, max_protocol, peers);
    }

    /// Installs the next view, under the epoch that the peers have marked for it or under a new one. If this node holds
    /// its mark, [`View::release`] chooses the epoch.
    pub(crate) fn replace(
        &mut self,
        (now, deadline): (Time, Time),
        config: &HubConfig,
        peers: &Peers,
        members: Members,
        pause: &Option<Pause>,
        tenure: Tenure,
    ) {
        let is_new = |node: &NodeId| !self.members().contains_key(node);
        let acted = |node: &NodeId| peers.get(node).is_some_and(Peer::has_acted);
        let meets = members.keys().any(|node| is_new(node) && acted(node));
        self.pause.clone_from(pause);
        let (before, was_held) = (self.epoch, self.is_held());
        let nodes = (peers.expected(now) + 1).max(self.members.len());
        let pace = config.large_size(nodes).map(|nodes| Pace::new(nodes, peers.lag(now), config.barrier_timeout));
        let gone: Vec<NodeId> = self.members.keys().filter(|node| !members.contains_key(*node)).cloned().collect();
        self.install(members, deadline);
        self.merger.change(now, pace, tenure, &gone);
        if self.is_held() {
            self.review_hold(peers);
        } else {
            self.meet(self.marked(peers));
        }
        invariant!(self.epoch > before || was_held || before == LAST_EPOCH, "[epochs] a new view has an old epoch");
        if meets {
            reached!(SidesMeet);
            self.doubt(deadline);
        }
    }

    /// Gives the ring a table of its points, if the table pays.
    pub(crate) fn tabulate(&mut self, has_many_children: bool) {
        if self.ring.needs_table(has_many_children) {
            self.tabulated = self.ring.tabulated_from(&self.tabulated);
            for ring in self.since.iter_mut().chain([&mut self.ring]).filter(|ring| **ring == self.tabulated) {
                ring.clone_from(&self.tabulated);
            }
        }
    }

    /// Whether this node holds its mark back, because it expects another change.
    pub(crate) fn is_held(&self) -> bool {
        self.merger.holds()
    }

    pub(crate) fn held_until(&self) -> Option<Time> {
        self.merger.deadline()
    }

    /// Makes a held mark due at once if half of the members have marked this view under any epoch: they wait for it.
    pub(crate) fn review_hold(&mut self, peers: &Peers) {
        let marks = || peers.values().filter_map(|peer| peer.channel.inbound().installed);
        if self.is_held() && 2 * marks().filter(|mark| mark.view == self.hash).count() >= self.members.len() {
            self.merger.hurry();
        }
    }

    /// Ends the hold, and chooses the epoch to mark.
    pub(crate) fn release(&mut self, peers: &Peers, deadline: Time) {
        self.merger.release();
        self.meet(self.marked(peers));
        self.barrier = Barrier::until(deadline);
    }

    /// A higher epoch under which a peer has marked the same members.
    pub(crate) fn epoch_to_follow(&self, peers: &Peers) -> Option<u64> {
        Some(self.marked(peers).this.min(LAST_EPOCH)).filter(|epoch| *epoch > self.epoch)
    }

    /// The highest epochs (view numbers) that other members have announced, for this set of members and for any set.
    pub(crate) fn marked(&self, peers: &Peers) -> Marked {
        let (mut marked, view) = (Marked { this: 0, any: 0 }, self.hash());
        for mark in peers.values().filter_map(|peer| peer.channel.inbound().installed) {
            marked.any = marked.any.max(mark.number);
            marked.this = marked.this.max(if mark.view == view { mark.number } else { 0 });
        }
        marked
    }

    pub(crate) fn claiming(&self) -> Option<u64> {
        self.claiming
    }

    pub(crate) fn set_claiming(&mut self, after: Option<u64>) {
        self.claiming = after;
    }

    /// The members that have not announced that they installed this view, or that follow other settings.
    pub(crate) fn silent(&self, peers: &Peers, settings: &Settings) -> impl Iterator<Item = &NodeId> {
        let agrees = |peer: &Peer| peer.mark_of(self).is_some() && settings.has_my_settings(peer);
        let installed = move |node: &NodeId| peers.get(node).is_some_and(agrees);
        self.members().keys().filter(move |node| **node != self.me && !installed(node))
    }

    /// The members of the installed view that are missing from `members` and were not leaving.
    pub(crate) fn lost_without(&self, members: &Members) -> Vec<Member> {
        let view = self.members().iter();
        let lost = view.filter(|(node, seat)| !members.contains_key(*node) && seat.phase != Phase::Leaving);
        lost.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect()
    }

    /// Reports the owners that come or go with `members`, which begins a redistribution.
    pub(crate) fn announce_change(&mut self, step: &mut Step<'_>, members: &Members) {
        let owners = |members: &Members| -> Vec<Member> {
            let owning = members.iter().filter(|(_, seat)| seat.owns());
            owning.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect()
        };
        let (before, after) = (owners(self.members()), owners(members));
        let came: Vec<Member> = after.iter().filter(|member| !before.contains(member)).cloned().collect();
        let went: Vec<Member> = before.iter().filter(|member| !after.contains(member)).cloned().collect();

        for node in &came {
            step.hook(HookEvent::PreNodeJoin { node: node.clone() });
        }
        for node in &went {
            step.hook(HookEvent::PreNodeLeave { node: node.clone() });
        }
        for (event, nodes) in [(TopologyChange::NodeUp, &came), (TopologyChange::NodeDown, &went)] {
            if !nodes.is_empty() {
                let nodes = names(nodes);
                step.hook(HookEvent::PreRedistribution { event, nodes });
            }
        }
        self.came.extend(came);
        self.went.extend(went);
    }

    /// Whether the current redistribution is due to owners that joined or to owners that left; `None` if none is in
    /// progress.
    pub(crate) fn topology_change(&self) -> Option<TopologyChange> {
        let change = if self.came.is_empty() { TopologyChange::NodeDown } else { TopologyChange::NodeUp };
        self.is_redistributing().then_some(change)
    }

    /// Whether owners have come or gone, and the hooks that end the redistribution have yet to run.
    pub(crate) fn is_redistributing(&self) -> bool {
        !(self.came.is_empty() && self.went.is_empty())
    }

    pub(crate) fn announce_redistributed(&mut self, step: &mut Step<'_>) {
        let (came, went) = (core::mem::take(&mut self.came), core::mem::take(&mut self.went));
        for (event, nodes) in [(TopologyChange::NodeUp, &came), (TopologyChange::NodeDown, &went)] {
            if !nodes.is_empty() {
                step.hook(HookEvent::PostRedistribution { event, nodes: names(nodes) });
            }
        }
        for node in came {
            step.hook(HookEvent::PostNodeJoin { node });
        }
        for node in went {
            step.hook(HookEvent::PostNodeLeave { node });
        }
    }
}

fn names(members: &[Member]) -> Vec<NodeId> {
    members.iter().map(|member| member.node.clone()).collect()
}
