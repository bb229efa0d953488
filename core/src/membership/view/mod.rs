//! The view: the set of members on which a hub bases its decisions. It determines each child's owners and its home (the
//! member that decides where the child runs), and is complete once all members have installed it.

mod barrier;
mod install;
mod mark_hold;
mod shards;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write as _;

use smallvec::SmallVec;

use self::barrier::Barrier;
pub(crate) use self::barrier::delays_marks;
pub(crate) use self::install::eligible_members;
pub(crate) use self::mark_hold::JoinStage;
use self::mark_hold::MarkDebouncer;
use self::shards::Shards;
use crate::config::{Distribution, HubConfig, Redundancy};
use crate::hashing::{Ring, Subject, moved_owners, stable_hash};
use crate::id::{Boot, Member, NodeId};
use crate::registry::Key;
use crate::spec::Labels;
use crate::strategy::Candidate;
use crate::time::Time;
use crate::util::few::collect_few;
use crate::util::sabotage::InjectedDefect;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Attributes, Mark, Pause, Phase};

/// The highest epochs that other members have marked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HighestMarkedEpochs {
    /// The highest epoch that another member has announced for the installed set of members.
    pub(crate) same_members: u64,
    /// The highest epoch that another member has announced for any set of members.
    pub(crate) any_members: u64,
}

/// The highest epoch. The cap keeps a forged epoch from making the numbers wrap around.
pub(crate) const MAX_EPOCH: u64 = u64::MAX / 2;

/// The members of a view, by name. A view has one incarnation of each name.
pub(crate) type Members = SmallMap<NodeId, ViewMember>;

/// One member's entry in a view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ViewMember {
    pub(crate) boot: Boot,
    pub(crate) phase: Phase,
    pub(crate) attributes: Attributes,
}

impl ViewMember {
    /// Whether the member can own children.
    pub(crate) fn can_own(&self) -> bool {
        self.phase == Phase::Ready && !self.attributes.draining
    }

    /// Whether a distribution may choose the member. A pin can also name a member of weight 0.
    pub(crate) fn has_share(&self) -> bool {
        self.can_own() && self.attributes.weight > 0
    }

    /// Whether the member counts towards a quorum: it is ready, or was before it began to leave.
    pub(crate) fn counts_for_quorum(&self) -> bool {
        self.phase == Phase::Ready || (self.phase == Phase::Leaving && self.attributes.seniority > 0)
    }
}

/// A summary of the hub's children. It determines how to search for the children that a view change may move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ChildSummary {
    /// Some children are pinned to nodes or require labels, so the hash ring alone does not determine their owners.
    PinnedOrLabelled,
    /// The hashes of all children, which are so few that checking each is cheaper than comparing two rings.
    Few(Vec<u64>),
    Many,
}

/// The nodes that a child belongs to, in order of preference.
pub(crate) type Owners<'a> = SmallVec<&'a NodeId, 4>;

/// The installed view, and the state that determines whether this node may act on it.
///
/// A child's *home* is the member that decides where it runs. Homes decide once every member has published all its
/// claims on children and then announced the same view: the view is then *complete* on this node. Until then a node
/// starts only the children whose home it has been since the last complete view. That right is called *continuity*
/// (rule H4 in `docs/internals/placement.md`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct View {
    me: NodeId,
    distribution: Distribution,
    redundancy: Redundancy,
    members: Members,
    /// The members that can own children, for a custom distribution; else empty.
    candidates: Vec<Candidate>,
    hash: u64,
    /// A hash of only the members' names and incarnations.
    roster: u64,
    /// The last pause or resume of rebalancing. Each of them creates a new view, and so cancels all pending placement
    /// orders at once.
    pause: Option<Pause>,
    /// The number of the view, which grows with each view that this node marks. Members agree on one epoch for the same
    /// set of members, so that announcements of an earlier view of that set never count again.
    epoch: u64,
    /// How many views have taken over the epoch of a view whose mark was held.
    merged_view_count: u64,
    debouncer: MarkDebouncer,
    /// The hash ring of the members that can own children. They have points on it only under consistent hashing.
    ring: Ring,
    /// The last ring that got a table of its points.
    last_tabulated_ring: Ring,
    shards: Shards,
    /// This node's index among the ring's nodes, if it can own children.
    own_ring_index: Option<usize>,
    complete: bool,
    /// The hash rings of the last complete view and of each view installed since, including the current view.
    ring_history: Vec<Ring>,
    /// Whether `ring_history` begins with a complete view, and has the ring of every view installed after it.
    has_full_history: bool,
    /// A member may have acted in views that this node never saw, so this node starts no child until the view is
    /// complete again.
    is_continuity_broken: bool,
    /// Children that may be running although the registry does not show it. The set is cleared when the view is
    /// complete.
    possibly_running: BTreeSet<Key>,
    barrier: Barrier,
    /// Set while this node publishes its starting instances before it announces the view: those with a sequence above
    /// this value are still unpublished.
    claim_cursor: Option<u64>,
    /// The owners that have joined since the last redistribution ended. `departed_owners` has those that have left.
    joined_owners: Vec<Member>,
    departed_owners: Vec<Member>,
    defect: InjectedDefect,
    /// For the defect `MissLeader`: the last change of members has removed the leader.
    leaderless: bool,
    /// For the defect `RingInJoinOrder`: the owners, in the order in which they joined.
    join_order: Vec<NodeId>,
}

/// The maximum number of rings in `ring_history`. If it overflows, this node starts no child until a view is complete.
const MAX_RING_HISTORY: usize = 8;

impl View {
    pub(crate) fn new(me: NodeId, config: &HubConfig) -> Self {
        let ring = Ring::default();
        Self {
            me,
            distribution: config.distribution.clone(),
            redundancy: config.redundancy.clone(),
            members: Members::new(),
            candidates: Vec::new(),
            hash: 0,
            roster: 0,
            pause: None,
            epoch: 0,
            merged_view_count: 0,
            debouncer: MarkDebouncer::default(),
            ring_history: Vec::new(),
            ring,
            last_tabulated_ring: Ring::default(),
            shards: Shards::default(),
            own_ring_index: None,
            complete: false,
            has_full_history: false,
            is_continuity_broken: false,
            possibly_running: BTreeSet::new(),
            barrier: Barrier::until(Time::ZERO),
            claim_cursor: None,
            joined_owners: Vec::new(),
            departed_owners: Vec::new(),
            defect: InjectedDefect::of(config),
            leaderless: false,
            join_order: Vec::new(),
        }
    }

    /// Switches to the strategies of `config`. The caller then installs a view. When that view is complete, the
    /// placement of every child is checked again.
    pub(crate) fn switch_strategies(&mut self, config: &HubConfig) {
        self.distribution = config.distribution.clone();
        self.redundancy = config.redundancy.clone();
        self.candidates.clear();
        self.clear_history();
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// The hash and epoch of the view. A grant uses them to identify its view.
    pub(crate) fn id(&self) -> (u64, u64) {
        (self.hash, self.epoch)
    }

    /// The epoch under which the view was installed. Epochs start at 1.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// A local number that grows with each installed view, even if the epoch does not.
    pub(crate) fn serial(&self) -> u64 {
        self.epoch + self.merged_view_count
    }

    /// Adopts the epoch that other members have announced for the same set of members, or takes one above all announced
    /// epochs (rule V1 in `docs/internals/placement.md`). Call it before this node announces the view.
    pub(crate) fn choose_epoch(&mut self, marked: HighestMarkedEpochs) {
        let epoch = if marked.same_members >= self.epoch {
            marked.same_members
        } else {
            self.epoch.max(marked.any_members.saturating_add(1))
        };
        self.epoch = epoch.min(MAX_EPOCH);
    }

    /// Installs the same set of members under a higher epoch. The view is incomplete until all members have announced
    /// that epoch.
    pub(crate) fn follow_epoch(&mut self, epoch: u64, deadline: Time) {
        invariant!(epoch > self.epoch, "[epochs] a view is installed again under an old epoch");
        self.epoch = epoch.min(MAX_EPOCH);
        self.complete = false;
        self.barrier = Barrier::until(deadline);
    }

    pub(crate) fn mark(&self, ballot: u64) -> Mark {
        Mark { view: self.hash, roster: self.roster, number: self.epoch, ballot }
    }

    /// Whether `mark` is for this view's members and epoch.
    pub(crate) fn is_marked_by(&self, mark: Mark) -> bool {
        (mark.view, mark.number) == (self.hash, self.epoch)
    }

    /// Makes the view incomplete, with a new `deadline`. A view that is incomplete already keeps its deadline.
    pub(crate) fn reopen(&mut self, deadline: Time) {
        if core::mem::take(&mut self.complete) {
            self.barrier = Barrier::until(deadline);
        }
    }

    /// Makes the view incomplete, and keeps this node from starting any child until it is complete again.
    pub(crate) fn break_continuity(&mut self, deadline: Time) {
        // The member's earlier mark no longer shows that all its claims are known.
        self.complete = false;
        self.is_continuity_broken = true;
        self.barrier = Barrier::until(deadline);
    }

    pub(crate) fn is_continuity_broken(&self) -> bool {
        self.is_continuity_broken
    }

    /// Keeps this node from starting a child before the view is complete, even if this node has been responsible for
    /// placing it throughout. Called if a lost member had an instance of the child, or an order to start it was pending
    /// as the view changed.
    pub(crate) fn note_possibly_running(&mut self, key: &Key) {
        if !self.complete {
            self.possibly_running.insert(key.clone());
        }
    }

    pub(crate) fn is_possibly_running(&self, key: &Key) -> bool {
        !self.complete && self.possibly_running.contains(key)
    }

    /// Forgets the earlier views. This node then starts no child until a view is complete, and checks the placement of
    /// every child in that view.
    pub(crate) fn clear_history(&mut self) {
        self.complete = false;
        self.has_full_history = false;
        self.ring_history.clear();
    }

    pub(crate) fn has_member(&self, member: &Member) -> bool {
        self.members.get(&member.node).is_some_and(|seat| seat.boot == member.boot)
    }

    /// Whether `node` may not start a copy of the child because it is cordoned. An explicit assignment of the child to
    /// that node overrides the cordon.
    pub(crate) fn is_cordoned_for(&self, node: &NodeId, subject: &Subject<'_>) -> bool {
        if sabotaged!(self.defect, IgnoreCordon) {
            return false;
        }
        self.distribution == Distribution::ConsistentHashing
            && self.members.get(node).is_some_and(|seat| seat.attributes.cordoned)
            && !subject.assigned.is_some_and(|assigned| assigned.nodes.contains(node))
    }

    /// Whether an owner's copy will not start: the owner is cordoned, and no other node can replace it.
    pub(crate) fn is_blocked_by_cordon(&self, node: &NodeId, subject: &Subject<'_>, owners: &Owners<'_>) -> bool {
        self.is_cordoned_for(node, subject) && self.eligible_owners(subject).iter().all(|taker| owners.contains(taker))
    }

    pub(crate) fn is_leaving(&self, node: &NodeId) -> bool {
        self.members.get(node).is_some_and(|seat| seat.phase == Phase::Leaving)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.complete
    }

    /// When members that have not announced this view are dropped from it; `None` once all have announced it.
    pub(crate) fn deadline(&self) -> Option<Time> {
        (!self.complete).then_some(self.barrier.deadline)
    }

    /// Installs a view of these members, under an epoch that this node has not marked. The view is not complete yet.
    pub(crate) fn install(&mut self, members: Members, deadline: Time) {
        let before = self.ring.clone();
        // Only consistent hashing needs points on the ring. They are costly to compute, so other distributions get
        // none.
        let by_ring = self.distribution == Distribution::ConsistentHashing || sabotaged!(self.defect, IgnoreMapping);
        let owners = members.iter().filter(|(_, seat)| seat.can_own());
        let ring =
            Ring::computed(owners.map(|(node, seat)| (node.clone(), if by_ring { seat.attributes.weight } else { 0 })));
        if ring != before {
            self.ring = ring;
        }

        if sabotaged!(self.defect, MissLeader) {
            self.leaderless = self.leader().is_some_and(|leader| !members.contains_key(leader));
        }

        if sabotaged!(self.defect, RingInJoinOrder) {
            self.join_order.retain(|node| self.ring.weight(node).is_some());
            self.join_order
                .extend(self.ring.nodes().iter().filter(|node| !before.nodes().contains(node)).cloned());
        }

        if matches!(self.distribution, Distribution::Custom(_)) {
            self.candidates = members.iter().filter(|(_, seat)| seat.has_share()).map(candidate).collect();
        }
        self.shards.spread(&self.ring, &members);
        self.hash = hash_of(&members, self.pause.as_ref());
        self.roster = roster_of(&members);

        if self.is_mark_held() {
            self.merged_view_count += 1;
        } else {
            self.epoch = (self.epoch + 1).min(MAX_EPOCH);
        }

        self.members = members;
        self.own_ring_index = self.ring.nodes().binary_search(&self.me).ok();
        self.complete = false;
        self.barrier = Barrier::until(deadline);

        if before != self.ring {
            self.ring_history.push(self.ring.clone());
        }
        if self.ring_history.len() > MAX_RING_HISTORY {
            self.ring_history.clear();
            self.has_full_history = false;
        }
    }

    /// The hash ring of the installed view.
    pub(crate) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The hash ranges whose owners may differ between `before` and the installed ring.
    pub(crate) fn ranges_moved_since(&self, before: &Ring, children: &ChildSummary) -> Vec<(u64, u64)> {
        let was = self.copies_on(before);
        let is = self.wanted_copy_count();
        match children {
            // A ring is empty (it has no owners, or the distribution does not use it), so any child's home may have
            // changed.
            _ if self.ring.owner(0).is_none() || before.owner(0).is_none() => alloc::vec![(0, u64::MAX)],
            ChildSummary::PinnedOrLabelled => alloc::vec![(0, u64::MAX)],
            ChildSummary::Few(hashes) => {
                let moved = |hash: &&u64| !before.owners(**hash, was).eq(self.ring.owners(**hash, is));
                hashes.iter().filter(moved).map(|hash| (*hash, *hash)).collect()
            }
            ChildSummary::Many => moved_owners(before, was, &self.ring, is),
        }
    }

    /// Completes the view. Returns the hash ranges of children whose owners may have changed since the last complete
    /// view.
    pub(crate) fn set_complete(&mut self, children: &ChildSummary) -> Vec<(u64, u64)> {
        self.complete = true;
        self.debouncer.note_view_complete();
        self.barrier = Barrier::until(self.barrier.deadline);
        self.is_continuity_broken = false;
        self.possibly_running.clear();

        let ranges = match self.ring_history.first() {
            Some(last) if self.has_full_history => self.ranges_moved_since(last, children),
            _ => alloc::vec![(0, u64::MAX)],
        };
        self.ring_history.clear();
        self.ring_history.push(self.ring.clone());
        self.has_full_history = true;
        ranges
    }

    /// How many copies of a child should run, provided that enough members can own it.
    pub(crate) fn wanted_copy_count(&self) -> usize {
        self.copies_on(&self.ring)
    }

    fn copies_on(&self, ring: &Ring) -> usize {
        self.redundancy.copies(ring.nodes().len())
    }

    /// The nodes that a child belongs to, in order of preference. Empty while no member can own it.
    pub(crate) fn owners(&self, subject: &Subject<'_>) -> Owners<'_> {
        if sabotaged!(self.defect, RingInJoinOrder) && subject.assigned.is_none() {
            let at = usize::try_from(subject.hash >> 8).unwrap_or(0) % self.join_order.len().max(1);
            return self
                .join_order
                .iter()
                .cycle()
                .skip(at)
                .take(self.wanted_copy_count().min(self.join_order.len()))
                .collect();
        }

        let copies = self.wanted_copy_count();
        if sabotaged!(self.defect, IgnoreMapping) {
            return self.ring_owners(subject, copies);
        }

        let Some(assigned) = subject.assigned else { return self.owners_by_distribution(subject, copies) };
        let mut owners = self.owners_among(&assigned.nodes, subject.required_labels(), copies);
        if owners.len() < copies {
            // The distribution fills in for pinned nodes that are missing.
            for node in self.owners_by_distribution(subject, self.members.len()) {
                if owners.len() < copies && !owners.contains(&node) {
                    owners.push(node);
                }
            }
        }

        owners
    }

    /// The owners that the distribution chooses for a child, ignoring any nodes that the child is pinned to.
    fn owners_by_distribution(&self, subject: &Subject<'_>, copies: usize) -> Owners<'_> {
        match &self.distribution {
            Distribution::ConsistentHashing => self.ring_owners(subject, copies),
            // A strategy may rely on having a member to choose.
            Distribution::Custom(_) if self.candidates.is_empty() => Owners::new(),
            Distribution::Custom(strategy) => {
                let copies = copies.min(self.candidates.len());
                let nodes = subject.spec.map(|spec| strategy.owners(spec, &self.candidates, copies));
                self.owners_among(&nodes.unwrap_or_default(), subject.required_labels(), copies)
            }
            // These distributions place a child only by pinning it to nodes.
            Distribution::Guided | Distribution::CentralizedLoadBalancer(_) => Owners::new(),
        }
    }

    /// The owners that a custom distribution chooses from the members that `admits` accepts.
    pub(crate) fn custom_owners_among(&self, subject: &Subject<'_>, admits: impl Fn(&NodeId) -> bool) -> Owners<'_> {
        let (Distribution::Custom(strategy), Some(spec)) = (&self.distribution, subject.spec) else {
            return Owners::new();
        };
        let candidates: Vec<Candidate> = self.candidates.iter().filter(|it| admits(&it.node)).cloned().collect();
        if candidates.is_empty() {
            return Owners::new();
        }

        let nodes = strategy.owners(spec, &candidates, self.wanted_copy_count().min(candidates.len()));
        self.owners_among(&nodes, subject.required_labels(), candidates.len())
    }

    /// The first `copies` distinct entries of `nodes` that can own a child and have the required labels.
    fn owners_among(&self, nodes: &[NodeId], requires: Option<&Labels>, copies: usize) -> Owners<'_> {
        let mut owners = Owners::new();
        for node in nodes {
            if owners.len() == copies {
                break;
            }

            let Some((node, seat)) = self.members.get_key_value(node) else { continue };
            if seat.can_own()
                && requires.is_none_or(|labels| seat.attributes.labels.cover(labels))
                && !owners.contains(&node)
            {
                owners.push(node);
            }
        }

        owners
    }

    fn ring_owners(&self, subject: &Subject<'_>, copies: usize) -> Owners<'_> {
        let Some(requires) = subject.required_labels() else {
            return collect_few(self.ring.owners(subject.hash, copies));
        };
        let has = |node: &&NodeId| {
            self.members
                .get(*node)
                .is_some_and(|seat| seat.attributes.labels.cover(requires))
        };

        let first = self.shards.diverted_to(subject);
        let others = self
            .ring
            .owners(subject.hash, usize::MAX)
            .filter(has)
            .filter(|node| Some(*node) != first);
        first.into_iter().chain(others).take(copies).collect()
    }

    /// The first of a child's owners, if any member can own it.
    pub(crate) fn owner(&self, subject: &Subject<'_>) -> Option<&NodeId> {
        self.owners(subject).first().copied()
    }

    /// The members that can accept this child, have a weight and are not cordoned, in the ring's order of preference.
    pub(crate) fn eligible_owners(&self, subject: &Subject<'_>) -> Owners<'_> {
        let takes = |node: &&NodeId| {
            let fits = |labels| self.members[*node].attributes.labels.cover(labels);
            self.members
                .get(*node)
                .is_some_and(|seat| seat.has_share() && !seat.attributes.cordoned)
                && subject.required_labels().is_none_or(fits)
        };

        match self.distribution {
            Distribution::ConsistentHashing => self.ring.owners(subject.hash, usize::MAX).filter(takes).collect(),
            _ => self.members.keys().filter(takes).collect(),
        }
    }

    /// Whether `node` could own this child if the child were pinned to it.
    pub(crate) fn can_own(&self, node: &NodeId, subject: &Subject<'_>) -> bool {
        !self
            .owners_among(core::slice::from_ref(node), subject.required_labels(), 1)
            .is_empty()
    }

    /// The first ready member by name, which takes the steps that shrink a quorum.
    pub(crate) fn first_ready(&self) -> Option<&NodeId> {
        self.members
            .iter()
            .find(|(_, seat)| seat.phase == Phase::Ready)
            .map(|(node, _)| node)
    }

    /// The most senior of the members that can own children.
    pub(crate) fn leader(&self) -> Option<&NodeId> {
        if sabotaged!(self.defect, MissLeader) && self.leaderless {
            return None;
        }

        let owning = self.members.iter().filter(|(_, seat)| seat.can_own());
        owning
            .min_by_key(|(node, seat)| (seat.attributes.seniority, *node))
            .map(|(node, _)| node)
    }

    /// Whether the ring alone determines a child's owners.
    fn is_placed_by_ring(&self, subject: &Subject<'_>) -> bool {
        self.distribution == Distribution::ConsistentHashing
            && subject.assigned.is_none()
            && subject.required_labels().is_none()
    }

    /// Whether a child belongs to this node, among others or alone.
    pub(crate) fn is_owner(&self, subject: &Subject<'_>) -> bool {
        if sabotaged!(self.defect, RingInJoinOrder) {
            return self.owners(subject).contains(&&self.me);
        }
        let Some(mine) = self.own_ring_index else { return false };
        if !self.is_placed_by_ring(subject) {
            return self.owners(subject).contains(&&self.me);
        }

        match self.wanted_copy_count() {
            1 => self.ring.owner_index(subject.hash) == Some(mine),
            copies => self.ring.owners(subject.hash, copies).any(|node| *node == self.me),
        }
    }

    /// The member that decides where a child runs (rule H1 in `docs/internals/placement.md`). With a hash ring that is the
    /// child's first owner, which can therefore start the child without asking another node.
    pub(crate) fn home(&self, hash: u64) -> Option<&NodeId> {
        let first = match self.distribution {
            // The leader places all children, so that a single node weighs the members' loads.
            Distribution::CentralizedLoadBalancer(_) => self.leader(),
            _ => self.ring.owner(hash),
        };
        let owning = self.ring.nodes();
        let by_remainder = || {
            let at = hash.checked_rem(owning.len() as u64)?;
            owning.get(usize::try_from(at).ok()?)
        };
        first.or_else(by_remainder).or_else(|| self.members.keys().next())
    }

    pub(crate) fn is_home(&self, hash: u64) -> bool {
        self.home(hash) == Some(&self.me)
    }

    /// Whether this node is a child's home, or was its home by the ring of the last complete view.
    pub(crate) fn is_or_was_home(&self, hash: u64) -> bool {
        self.is_home(hash)
            || !self.complete && self.ring_history.first().is_some_and(|ring| ring.owner(hash) == Some(&self.me))
    }

    /// Whether this node was a child's home in the last complete view and in every view since.
    pub(crate) fn was_home_all_along(&self, hash: u64) -> bool {
        self.has_full_history
            && !self.is_continuity_broken
            && self.ring_history.iter().all(|ring| ring.owner(hash) == Some(&self.me))
    }

    /// The ranges that `node` is the first owner of in the last ring with a table.
    pub(crate) fn arcs_of(&self, node: &NodeId) -> Vec<(u64, u64)> {
        self.last_tabulated_ring.arcs(node)
    }
}

/// A member as custom strategies see it.
pub(crate) fn candidate((node, seat): (&NodeId, &ViewMember)) -> Candidate {
    let Attributes { weight, labels, .. } = &seat.attributes;
    Candidate { node: node.clone(), weight: *weight, labels: labels.clone() }
}

fn roster_of(members: &Members) -> u64 {
    let hashes = members
        .iter()
        .map(|(node, seat)| stable_hash(node.as_str().as_bytes()) ^ seat.boot.0);
    hashes.fold(0, u64::wrapping_add)
}

/// A hash of the members and of the last pause or resume of rebalancing, which identifies a view. Collisions are
/// negligible.
fn hash_of(members: &Members, pause: Option<&Pause>) -> u64 {
    let mut text = String::new();
    for (node, seat) in members {
        let ViewMember { boot, attributes, .. } = seat;
        // Writing to a String cannot fail.
        let _ = write!(text, "{}:{node}/{boot}/{}", node.as_str().len(), seat.phase as u8);

        // Include the version, so that announcements of an old view do not count when attributes change and then change
        // back.
        let _ = write!(text, "/{}/{}/{}", attributes.version, attributes.weight, attributes.seniority);
        let _ = write!(text, "/{}/{}", u8::from(attributes.cordoned), attributes.term);

        for label in attributes.labels.iter() {
            let _ = write!(text, "/{}:{label}", label.len());
        }
        text.push(';');
    }

    if let Some(Pause { version, by, paused }) = pause {
        let _ = write!(text, "{version}/{by}/{}", u8::from(*paused));
    }

    stable_hash(text.as_bytes())
}

#[cfg(test)]
mod tests;
