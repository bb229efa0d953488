//! Partition tolerance: decides whether this part of the cluster may serve. This module has the quorum rules, the
//! cluster history that they depend on, the fencing tokens, and the leases that keep the decision safe when nodes
//! disagree about the membership.
//!
//! `membership/changes/` carries its decisions to the view and the disk, and `coordinator/lock.rs` to the instances.

mod exchange;
mod lease;
mod leavers;
mod lock;
pub(crate) mod margin;
mod memory;
mod promises;
mod rounds;
mod shrink;
mod startup;
mod switch;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;
mod verdict;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

pub(crate) use exchange::{MergeOutcome, QuorumEpochOrder};
pub(crate) use lease::LeaseAnswer;
use lease::{Lease, LeaseTimes, RoundPurpose, ViewConfirmation};
pub(crate) use lock::LockChange;
use memory::QuorumMemory;
pub(crate) use promises::Promises;
pub(crate) use rounds::RoundOutcome;
pub use verdict::{Count, Verdict, grants, majority, most_names, verdict};

use crate::config::{HubConfig, Partition};
use crate::id::{Member, NodeId};
use crate::time::{Time, earlier};
use crate::util::sabotage::InjectedDefect;
use crate::wire::protocol::{Known, Mark, Standing};

/// The state of a hub's quorum at one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Quorum {
    partition: Partition,
    memory: QuorumMemory,
    lease: Lease,
    /// How many members of the view count towards the quorum, including this node if it counts.
    connected_count: u32,
    /// The memory's epoch, and the quorum's size, when `connected_count` was set.
    counted_under: (u32, Option<u32>),
    /// Whether the user's custom partition rule allows serving with the members of the current view.
    custom_verdict: Verdict,
    /// The hub is locked: no child may run on this node.
    locked: bool,
    /// How many nodes a new hub needs, until they have been up.
    startup_nodes: Option<u32>,
    highest_token: u64,
    progress: Progress,
    /// Whether this node counts towards a quorum. After a restart it first waits until any leases that it granted
    /// before, and no longer remembers, have expired.
    standing: Standing,
    /// When the wait after a restart ends.
    restart_wait_until: Time,
    /// This node's mark, once it is sent.
    own_mark: Option<Mark>,
    /// When this node may announce that it has installed the current view. Set while it waits out a lease that it
    /// granted to a node outside the view.
    mark_at: Option<Time>,
    /// Until when this node's vote does not help to confirm the view that it has marked. Set while it waits out a lease
    /// that an earlier incarnation granted to a node outside the view.
    abstains_until: Option<Time>,
    leavers: leavers::Leavers,
    /// The ballot in the fencing tokens that this node issues: the part of a token that grows with each confirmed view.
    ballot: u64,
    /// The lineage (the most significant part) of the fencing tokens that this node issues.
    lineage: u32,
    /// Whether an operator's reset has arrived. If so, this node may count again after a restart without first reading
    /// the cluster's history from a quorum.
    reset_by_operator: bool,
    /// The epoch of the last reset that an operator made on this node, and the peers that were joining then. The reset
    /// is sent to those peers again, in case they missed it.
    last_size_reset: Option<(u32, Vec<Member>)>,
    /// A newcomer that makes the cluster larger votes only once this many members, a quorum of the smaller cluster,
    /// know its name. Otherwise two newcomers and one member could outvote members that know of neither.
    witnesses_needed: Option<u32>,
    /// Tracks which of this node's promises to other members, such as granted leases, are saved on its disk.
    promise_writes: promises::PromiseWrites,
    defect: InjectedDefect,
}

impl Quorum {
    pub(crate) fn new(config: &HubConfig, now: Time) -> Self {
        let partition = config.partition.clone();
        let times = LeaseTimes::new(config.lease, config.stop_timeout, config.pause_bound, config.clock_drift_ppm);
        let times = times.inject_short_fence(config);
        let size = switch::initial_size(&partition);
        let confirmed = match &partition {
            Partition::StaticQuorum { startup_confirm, .. } => *startup_confirm,
            Partition::MajorityQuorum { .. } => true,
            _ => false,
        };
        let waits = confirmed && !config.first_start;
        Self {
            partition,
            highest_token: 0,
            memory: QuorumMemory::new(size),
            lease: Lease::new(times),
            connected_count: 0,
            counted_under: (0, None),
            custom_verdict: Verdict::Held,
            locked: confirmed,
            startup_nodes: None,
            progress: Progress::TooFewMembers,
            standing: if waits { Standing::Waiting } else { Standing::Counted },
            restart_wait_until: now + times.fence,
            own_mark: None,
            mark_at: None,
            abstains_until: None,
            leavers: leavers::Leavers::default(),
            ballot: 0,
            lineage: 0,
            reset_by_operator: false,
            last_size_reset: None,
            witnesses_needed: None,
            promise_writes: promises::PromiseWrites::default(),
            defect: InjectedDefect::of(config),
        }
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.locked
    }

    /// How many members of the view count towards the quorum.
    pub(crate) fn connected_count(&self) -> u32 {
        self.connected_count
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing
    }

    pub(crate) fn known(&self) -> Known {
        self.memory.known()
    }

    pub(crate) fn names(&self) -> &BTreeSet<NodeId> {
        self.memory.names()
    }

    /// How many of the allowed node names are in use by members or promised to newcomers.
    pub(crate) fn places_taken(&self) -> usize {
        self.memory.places_taken()
    }

    /// The members that were lost and have not come back, sorted by name.
    pub(crate) fn lost_members(&self) -> Vec<Member> {
        self.memory.lost_members()
    }

    pub(crate) fn leased_until(&self) -> Option<Time> {
        self.lease.until()
    }

    /// Whether this node is leaving, and has released its lease for good.
    pub(crate) fn has_released_lease(&self) -> bool {
        self.lease.is_released()
    }

    /// How long a member may have to wait for a lost node's lease to expire.
    pub(crate) fn fence_duration(&self) -> Duration {
        self.votes_needed().map_or(Duration::ZERO, |_| self.lease.times().fence)
    }

    /// The cluster's size: at least the number of known names, even if an operator has set less.
    pub(crate) fn size(&self) -> u32 {
        self.memory
            .known()
            .size
            .max(u32::try_from(self.memory.names().len()).unwrap_or(u32::MAX))
    }

    /// How many members must grant a lease before this node holds it. `None` if the hub's partition rule uses no
    /// leases.
    pub(crate) fn votes_needed(&self) -> Option<u32> {
        if sabotaged!(self.defect, HalfAQuorum) {
            return grants(&self.partition, self.size()).map(|grants| grants.div_ceil(2));
        }
        grants(&self.partition, self.size())
    }

    /// Whether this node needs a lease to serve. A static quorum without `startup_confirm` needs one only after the
    /// quorum was first held; the other rules with leases need one from the start.
    pub(crate) fn is_leased(&self) -> bool {
        self.votes_needed().is_some() && (!self.admits_without_promise() || self.progress == Progress::HeldQuorum)
    }

    /// How long a lost member counts against the quorum.
    fn loss_window(&self) -> Duration {
        match &self.partition {
            Partition::DynamicQuorum { threshold_time, .. } => *threshold_time,
            _ => Duration::ZERO,
        }
    }

    /// Whether the members of the current view hold the quorum under the hub's partition rule.
    pub(crate) fn verdict(&self, now: Time) -> Verdict {
        let lost = match &self.partition {
            Partition::Custom(_) => return self.custom_verdict,
            Partition::DynamicQuorum { .. } => self.memory.loss_count(now),
            _ => 0,
        };
        if sabotaged!(self.defect, HalfAQuorum)
            && self.votes_needed().is_some_and(|needed| self.connected_count >= needed)
        {
            return Verdict::Held;
        }

        verdict(&self.partition, Count { connected: self.connected_count, lost, size: self.size() })
    }

    /// Whether this node may serve.
    fn may_serve(&self, now: Time) -> bool {
        if self.awaits_startup() {
            return false;
        }

        let enough = self.votes_needed().is_some_and(|needed| self.connected_count >= needed);
        let begins = match self.progress {
            Progress::TooFewMembers => true,
            // A node that had enough members and lost them is no longer starting up, even without a first lease.
            Progress::EnoughMembers => enough,
            Progress::HeldQuorum => false,
        };

        // A newcomer's name may arrive, and raise the size of the quorum, before the newcomer enters the view. Until it
        // enters, the lease alone decides whether this node may serve. A locked node gets no such grace, and neither
        // does a new epoch, which changes the size for other reasons.
        let (epoch, needed) = self.counted_under;
        let awaits_newcomer = !self.locked
            && epoch == self.memory.known().epoch
            && needed.is_some_and(|needed| self.connected_count >= needed);
        (self.admits_without_promise() && begins)
            || self.lease.is_released()
            || ((self.verdict(now) == Verdict::Held || (self.tracks_max_size() && awaits_newcomer))
                && (!self.is_leased() || (self.standing == Standing::Counted && self.lease.is_held(now))))
    }

    /// Whether `name` may be a member, if `beside` other new names are admitted together with it.
    pub(crate) fn has_place_for(&self, name: &NodeId, beside: usize) -> bool {
        if self.memory.names().contains(name) {
            return true;
        }

        match self.name_limit() {
            None => true,
            Some(most) if self.memory.names().len() + beside < most => true,
            // Only a side that holds the quorum may grow the cluster.
            Some(_) => self.tracks_max_size() && !self.locked,
        }
    }

    /// Whether `to` has a place among the allowed names, or is promised one now. `behind` other newcomers have
    /// priority. Without promises, members could admit different newcomers and together exceed the limit.
    fn try_promise_place(&mut self, to: &Member, round: u64, behind: usize) -> bool {
        match self.name_limit().filter(|_| !self.tracks_max_size()) {
            Some(most) => self.memory.try_promise_place(to, round, most, behind),
            None => true,
        }
    }

    /// Whether the number of names is limited, and all places are taken or promised.
    fn is_full(&self) -> bool {
        !self.tracks_max_size() && self.name_limit().is_some_and(|most| self.memory.places_taken() >= most)
    }

    /// Whether `nodes` is at least the number of names that the rule allows. True if the rule has no limit.
    pub(crate) fn is_whole_cluster(&self, nodes: usize) -> bool {
        self.name_limit().is_none_or(|most| nodes >= most)
    }

    fn name_limit(&self) -> Option<usize> {
        most_names(&self.partition, self.memory.known().size).map(|most| most as usize)
    }

    /// The maximum number of node names that this node accepts when it merges another node's record of the cluster.
    fn max_merged_names(&self) -> usize {
        match &self.partition {
            Partition::MajorityQuorum { track_max_size: true, .. } => crate::config::limits::MEMBERS,
            _ => self.name_limit().unwrap_or(crate::config::limits::MEMBERS),
        }
    }

    /// Records how many members of the view count towards the quorum.
    fn set_connected(&mut self, connected: u32) {
        self.connected_count = connected;
        self.counted_under = (self.memory.known().epoch, self.votes_needed());
        if self.votes_needed().is_some_and(|needed| connected >= needed) {
            self.progress = self.progress.max(Progress::EnoughMembers);
        }
    }

    /// Records a member that has entered the view, and grows the cluster size if the rule tracks it.
    fn admit(&mut self, name: &NodeId) {
        self.memory.admit(name);
        if self.tracks_max_size() {
            self.memory
                .raise_cluster_size(u32::try_from(self.memory.names().len()).unwrap_or(u32::MAX));
        }
    }

    fn tracks_max_size(&self) -> bool {
        matches!(self.partition, Partition::MajorityQuorum { track_max_size: true, .. })
    }

    /// Whether members admit a newcomer without a quorum first promising it a place among the limited number of node
    /// names.
    fn admits_without_promise(&self) -> bool {
        matches!(self.partition, Partition::StaticQuorum { startup_confirm: false, .. })
    }

    /// Whether a node name counts only after a quorum has accepted it. That is so if the rule uses leases, and a
    /// restarted node must recover the cluster's history before it counts.
    fn admits_by_quorum(&self) -> bool {
        self.votes_needed().is_some() && !self.admits_without_promise()
    }

    /// Whether the limit on node names is already reached without `me`. This node must then not advertise itself as a
    /// member.
    fn is_surplus(&self, me: &NodeId) -> bool {
        let is_full = self.name_limit().is_some_and(|most| self.memory.names().len() >= most);
        is_full && !self.tracks_max_size() && !self.memory.names().contains(me)
    }

    /// Whether, and how, a restarted node that has waited out its old leases may count towards the quorum again. Either
    /// a quorum must have answered it, or all possible nodes must be present and have finished waiting too. A newcomer
    /// cannot stand in for an absent node, which may be part of a quorum elsewhere. `before_me` are the peers whose
    /// names sort before this node's.
    fn possible_recovery(&self, me: &NodeId, before_me: &[&NodeId]) -> Option<Recovery> {
        let count = |standing| {
            self.lease
                .answers()
                .values()
                .filter(|answer| answer.standing == standing)
                .count()
        };

        let counted = count(Standing::Counted);
        let waited = count(Standing::Waited);
        if counted >= self.votes_needed()? as usize {
            return Some(Recovery::FromQuorum);
        }

        if self.reset_by_operator {
            // The number of node names is limited. Free places go to newcomers in order of name, so that several do not
            // all take the last place.
            let names = self.memory.names();
            let new = before_me.iter().filter(|node| !names.contains(**node)).count();
            let has_place = match &self.partition {
                Partition::StaticQuorum { .. } => names.contains(me) || names.len() + new < self.name_limit()?,
                _ => true,
            };
            return has_place.then_some(Recovery::AllPresent);
        }

        let is_missing = |name: &NodeId| name != me && !self.lease.answers().contains_key(name);
        let most = self.name_limit()?;
        let all = counted + waited + 1 >= most && !self.memory.names().iter().any(is_missing);
        // If there are too many nodes, those whose names sort first count. A `Waiting` answer also rules this node out,
        // since it may mean that its place was promised to another node.
        let has_place = self.tracks_max_size() || (before_me.len() < most && count(Standing::Waiting) == 0);
        (all && has_place).then_some(Recovery::AllPresent)
    }

    /// Whether this node sends rounds of lease requests: to get a lease if it `takes_part` in the hub, or to recover
    /// the cluster's history after a restart.
    fn runs_rounds(&self, takes_part: bool) -> bool {
        let may_ask = match self.standing {
            Standing::Counted => takes_part,
            Standing::Waited => true,
            Standing::Waiting => false,
        };
        may_ask && self.votes_needed().is_some() && !self.lease.is_released()
    }

    /// Whether this node has restarted with its disk, and asks for no lease before it has a view to confirm. It could
    /// start nothing sooner, and if it crashed again, the members would have to wait out a lease that it never used.
    fn defers_first_round(&self) -> bool {
        self.restored_ballot().is_some() && self.standing == Standing::Counted && self.locked && self.lease.round() == 0
    }

    /// The next deadline: the end of the wait after a restart, the expiry of a recorded loss, a lease timer, or the end
    /// of a fence.
    pub(crate) fn deadline(&self, takes_part: bool) -> Option<Time> {
        let waits = (self.standing == Standing::Waiting).then_some(self.restart_wait_until);
        let ages = self.memory.loss_expires_at().filter(|_| !self.loss_window().is_zero());
        let lease = self
            .votes_needed()
            .and_then(|_| self.lease.deadline(self.runs_rounds(takes_part) && !self.defers_first_round()));
        earlier(earlier(waits, ages), earlier(lease, earlier(self.mark_at, self.abstains_until)))
    }
}

/// The furthest that this incarnation has come towards a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Progress {
    TooFewMembers,
    /// A view has had enough members, but they have granted no lease yet.
    EnoughMembers,
    HeldQuorum,
}

/// How a restarted node came to count towards the quorum again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Recovery {
    /// The node has read the cluster's history from a quorum.
    FromQuorum,
    /// All nodes that the cluster can have are present, and the leases that they granted before restarting have
    /// expired. The latest fencing tokens may be unknown.
    AllPresent,
}
