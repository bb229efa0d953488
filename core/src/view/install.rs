//! Installs, marks and completes views (rules V1 to V3 in `docs/placement.md`). A member *marks* a view by announcing
//! that it has installed it, after publishing all its claims (records of its instances). A view is *complete* once all
//! members have marked it.

use alloc::vec::Vec;

use crate::driver::Effect;
use crate::hook::{HookEvent, TopologyChange};
use crate::hub::work::Job;
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::peers::peer::Peer;
use crate::protocol::Phase;
use crate::registry::Key;
use crate::view::{LAST_EPOCH, Marked, Members, Seat};

impl Hub {
    /// Installs and announces a new view if the members have changed, or if rebalancing was paused or resumed. Repeats
    /// as long as the new view locks or unlocks the hub.
    pub(crate) fn refresh_view(&mut self, step: &mut Step<'_>) {
        while self.install_view(step) && self.apply_verdict(step) {}
    }

    /// Re-evaluates the quorum, and refreshes the view if the hub locks or unlocks. Called first in each step, and
    /// whenever anything that the quorum depends on has changed.
    pub(crate) fn review(&mut self, step: &mut Step<'_>) {
        if self.apply_verdict(step) {
            self.refresh_view(step);
        }
    }

    /// Installs a new view if the members have changed, or if rebalancing was paused or resumed. Returns whether it
    /// installed one.
    fn install_view(&mut self, step: &mut Step<'_>) -> bool {
        let mut members = Members::new();
        let mut new = 0;
        for peer @ Peer { member, .. } in self.peers.values().filter(|peer| peer.takes_part()) {
            let Some(phase) = peer.phase() else { continue };
            if self.quorum.has_room_for(topology!(self), &member.node, new) {
                new += usize::from(!self.quorum.names().contains(&member.node));
                let seat = Seat { boot: member.boot, phase, attributes: peer.attributes().clone() };
                members.insert(member.node.clone(), seat);
            }
        }
        let mine = Seat { boot: self.me.boot, phase: self.phase, attributes: self.attributes.clone() };
        members.insert(self.me.node.clone(), mine);
        if members == *self.view.members() && *self.placement.pause() == self.view.pause {
            self.follow_epoch(step);
            self.greet_admitted(step);
            return false;
        }
        let owners = |members: &Members| -> Vec<Member> {
            let owning = members.iter().filter(|(_, seat)| seat.owns());
            owning.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect()
        };
        let (before, after) = (owners(self.view.members()), owners(&members));
        let came: Vec<Member> = after.iter().filter(|member| !before.contains(member)).cloned().collect();
        let went: Vec<Member> = before.iter().filter(|member| !after.contains(member)).cloned().collect();
        self.announce_change(step, &came, &went);
        let lost = self.lost_without(&members);
        let is_unseated =
            |node: &&NodeId| !members.contains_key(*node) && self.peers.get(*node).is_some_and(Peer::takes_part);
        let unseated: Vec<NodeId> = self.view.members().keys().filter(is_unseated).cloned().collect();
        // Call `doubt_stops` before the view changes, while the view still shows which of these members may own
        // children.
        unseated.iter().for_each(|node| self.requests.doubt_stops(topology!(self), node));
        let ring = self.view.ring().clone();
        let is_new = |node: &NodeId| !self.view.members().contains_key(node);
        let acted = |node: &NodeId| self.peers.get(node).is_some_and(Peer::has_acted);
        let meets = members.keys().any(|node| is_new(node) && acted(node));
        self.view.pause.clone_from(self.placement.pause());
        self.view.install(members, step.now + self.barrier());
        self.view.meet(self.marked());
        if meets {
            reached!(SidesMeet);
            self.view.doubt(step.now + self.barrier());
        }
        if self.acts_alone() {
            // Autonomous nodes act on the new placement at once, without waiting for all members to install the view.
            let ranges = self.view.moved_since(&ring, &self.registry.children(self.config.few()));
            self.work.add_ranges(ranges, Job::Reconcile);
        }
        step.installed = true;
        self.note_members(step, &lost);
        // The quorum has given these members' places to other nodes. Their updates are now dropped, so without a reset
        // their rows (records of instances) would stay in the registry for ever.
        unseated.iter().for_each(|node| self.reset_peer(step.now, node));
        self.view.came.extend(came);
        self.view.went.extend(went);
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        self.begin_to_mark(step);
        self.requests.recount();
        self.greet_admitted(step);
        true
    }

    /// Adopts a higher epoch (view number) if another member has announced the same set of members under that epoch.
    pub(crate) fn follow_epoch(&mut self, step: &mut Step<'_>) {
        let epoch = self.marked().this.min(LAST_EPOCH);
        if epoch > self.view.epoch() {
            reached!(EpochFollowed);
            self.renew_view(step, epoch);
        }
    }

    /// Installs the same members under a higher epoch.
    pub(crate) fn renew_view(&mut self, step: &mut Step<'_>, epoch: u64) {
        self.view.follow(epoch, step.now + self.barrier());
        self.begin_to_mark(step);
    }

    /// Makes the view incomplete again, so that this node waits for all members to announce that they have installed
    /// it. The timeout for that wait restarts, unless the view was incomplete already.
    pub(crate) fn reopen_view(&mut self, step: &Step<'_>) {
        self.view.reopen(step.now + self.barrier());
    }

    /// The highest epochs (view numbers) that other members have announced, for this set of members and for any set.
    fn marked(&self) -> Marked {
        let (mut marked, view) = (Marked { this: 0, any: 0 }, self.view.hash());
        for mark in self.peers.values().filter_map(|peer| peer.inb.installed) {
            marked.any = marked.any.max(mark.number);
            marked.this = marked.this.max(if mark.view == view { mark.number } else { 0 });
        }
        marked
    }

    /// Cancels the grants (placement orders) of the previous view. Then begins to publish this node's claims on
    /// children, which must all precede its announcement of the new view.
    fn begin_to_mark(&mut self, step: &mut Step<'_>) {
        for (key, may_have_started) in self.placement.grants.end() {
            self.work.wait(&key);
            if may_have_started {
                reached!(ViewEndsGrantToRun);
                self.view.leave_behind(&key);
            }
        }
        self.quorum.unmark();
        self.view.claiming = Some(0);
        self.placement.unreadable.announce_again();
        self.claim_starting(step);
    }

    /// Sends a hello to newly admitted members whose batches of updates this node has dropped, so that they send those
    /// batches again.
    fn greet_admitted(&mut self, step: &mut Step<'_>) {
        let admitted = |peer: &&Peer| peer.missed && self.quorum.has_room_for(topology!(self), &peer.member.node, 0);
        let nodes: Vec<NodeId> = self.peers.values().filter(admitted).map(|peer| peer.member.node.clone()).collect();
        for node in nodes {
            self.send_hello(step, &node, false);
        }
    }

    /// How long a member may take to announce that it has installed a view. With leases this includes the fence (the
    /// wait for a lost node's lease to expire), which may have to pass first.
    pub(super) fn barrier(&self) -> core::time::Duration {
        self.config.barrier_timeout + self.quorum.fence()
    }

    /// The members of the installed view that are missing from `members` and were not leaving.
    fn lost_without(&self, members: &Members) -> Vec<Member> {
        let view = self.view.members().iter();
        let lost = view.filter(|(node, seat)| !members.contains_key(*node) && seat.phase != Phase::Leaving);
        lost.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect()
    }

    fn announce_change(&mut self, step: &mut Step<'_>, came: &[Member], went: &[Member]) {
        for node in came {
            step.hook(HookEvent::PreNodeJoin { node: node.clone() });
        }
        for node in went {
            step.hook(HookEvent::PreNodeLeave { node: node.clone() });
        }
        for (event, nodes) in [(TopologyChange::NodeUp, came), (TopologyChange::NodeDown, went)] {
            if !nodes.is_empty() {
                let nodes = names(nodes);
                step.hook(HookEvent::PreRedistribution { event, nodes });
            }
        }
    }

    /// Publishes the claims (registry entries) of starting instances, a slice at a time, and then marks the view. The
    /// mark announces that this node has installed the view, and has published all its claims.
    fn claim_starting(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.view.claiming else { return };
        if self.announce_unreadable_slice() {
            return;
        }
        let starting = self.supervisor.starting_after(from).take(self.config.slice());
        let starting: Vec<(u64, Key)> = starting.map(|(sequence, key)| (sequence, key.clone())).collect();
        self.view.claiming = starting.last().filter(|_| starting.len() == self.config.slice()).map(|(last, _)| *last);
        reached!(ClaimsInSlices, if self.view.claiming.is_some());
        for (_, key) in starting {
            self.publish_once(&key);
        }
        if self.view.claiming.is_none() {
            self.mark_view(step);
        }
    }

    /// Whether claims (registry entries) of starting instances remain to be published, and the outbox has room for
    /// them.
    pub(crate) fn has_claims_to_publish(&self) -> bool {
        self.view.claiming.is_some() && !self.outbox.is_full()
    }

    pub(crate) fn continue_claiming(&mut self, step: &mut Step<'_>) {
        if !step.installed && self.has_claims_to_publish() {
            self.claim_starting(step);
        }
    }

    /// Completes the view once every member has announced that it installed it, and queues the children that the view
    /// may move.
    pub(crate) fn complete_view(&mut self, step: &mut Step<'_>) {
        let all_have = || self.view.claiming.is_none() && self.silent().next().is_none();
        if !self.view.is_complete()
            && all_have()
            && !self.presence.may_have_cofounder(&self.peers)
            && self.confirms_view(step)
        {
            self.presence.end_founding();
            let ranges = self.view.completed(&self.registry.children(self.config.few()));
            self.note_complete_view();
            let waiting = self.work.take_waiting().into_iter().chain(self.work.take_staying());
            self.work.add_ranges(ranges.into_iter().chain(waiting), Job::Reconcile);
            if self.config.redundancy.is_several() && self.requests.awaits_starts() {
                // Check every child again: a start request that waits for all copies may need fewer of them in this
                // view.
                self.work.reconcile_all();
            }
        }
        if self.view.is_complete()
            && self.work.is_empty()
            && self.is_redistributing()
            && !self.placement.grants.are_expected()
        {
            self.announce_redistributed(step);
        }
    }

    /// Whether the current redistribution is due to owners that joined or to owners that left; `None` if none is in
    /// progress.
    pub(crate) fn topology_change(&self) -> Option<TopologyChange> {
        let change = if self.view.came.is_empty() { TopologyChange::NodeDown } else { TopologyChange::NodeUp };
        self.is_redistributing().then_some(change)
    }

    /// Whether owners have come or gone, and the hooks that end the redistribution have yet to run.
    pub(crate) fn is_redistributing(&self) -> bool {
        !(self.view.came.is_empty() && self.view.went.is_empty())
    }

    fn announce_redistributed(&mut self, step: &mut Step<'_>) {
        let (came, went) = (core::mem::take(&mut self.view.came), core::mem::take(&mut self.view.went));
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

    /// Handles a member that has dropped this node or restarted its stream of updates, and so may have acted in views
    /// that this node never saw. Until the member announces the view again, this node loses its right to start children
    /// in an incomplete view ("continuity", rule H4 in `docs/placement.md`).
    pub(crate) fn doubt_view(&mut self, step: &Step<'_>, member: &NodeId) {
        if self.view.members().contains_key(member) {
            self.view.doubt(step.now + self.barrier());
        }
    }

    /// The members that have not announced that they installed this view, or that follow other settings.
    pub(crate) fn silent(&self) -> impl Iterator<Item = &NodeId> {
        let agrees = |peer: &Peer| peer.mark_of(&self.view).is_some() && self.has_my_settings(peer);
        let installed = move |node: &NodeId| self.peers.get(node).is_some_and(agrees);
        self.view.members().keys().filter(move |node| **node != self.me.node && !installed(node))
    }
}

fn names(members: &[Member]) -> Vec<NodeId> {
    members.iter().map(|member| member.node.clone()).collect()
}
