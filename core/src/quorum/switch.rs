//! Changes the partition strategy, or the durations of its leases, in a running hub.
//!
//! During a switch between two rules that use leases, only one side of a partition serves at any time: the node names
//! are kept, both quorums are majorities of those names, and a member grants leases only under its own rule. After a
//! switch from a rule without leases, the same guarantee holds once all members have confirmed a view under the new
//! rule.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::{Count, Progress, Quorum, Verdict, grants, most_names, verdict};
use crate::config::{HubConfig, Partition};
use crate::id::{Member, NodeId};
use crate::membership::peers::Topology;
use crate::membership::peers::peer::Peer;
use crate::steering::Hindrance;
use crate::time::Time;
use crate::wire::protocol::{Phase, Standing, WireMemory};

impl Quorum {
    /// The reason why the hub cannot switch to `partition`, if any: the present members would lack a quorum, or would
    /// exceed the rule's limit on node names.
    pub(crate) fn switch_hindrance(&self, topology: &Topology, partition: &Partition) -> Option<Hindrance> {
        if *partition == self.partition {
            return None;
        }

        let staying = topology.view.members().iter().filter(|(_, seat)| seat.phase == Phase::Ready);
        let staying: Vec<Member> = staying
            .map(|(node, seat)| Member { node: node.clone(), boot: seat.boot })
            .collect();
        let count = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
        let mut names = self.names_that_stay(topology);

        // Count the joining nodes too: if the present rule has room for one, the next rule must also have room for it.
        let joins = |peer: &&Peer| peer.phase() == Some(Phase::Joining) && self.has_place_for(&peer.member.node, 0);
        names.extend(topology.peers.values().filter(joins).map(|peer| peer.member.node.clone()));

        let members = count(staying.len());
        let names = count(names.len());
        let size = match partition {
            Partition::MajorityQuorum { initial_cluster_size, track_max_size: true } => {
                names.max(*initial_cluster_size)
            }
            partition => initial_size(partition),
        };

        if let Some(most) = most_names(partition, size).filter(|most| names > *most) {
            return Some(Hindrance::TooManyNames { names, most });
        }

        let holds = match partition {
            Partition::Custom(rule) => rule.holds(&staying, &[]),
            _ => verdict(partition, Count { connected: members, lost: 0, size }) == Verdict::Held,
        };
        (!holds).then(|| Hindrance::NoQuorum { members, needed: grants(partition, size) })
    }

    /// The names to carry over to the next rule. With leases these include absent nodes, which may be part of a quorum
    /// under the current rule.
    fn names_that_stay(&self, topology: &Topology) -> BTreeSet<NodeId> {
        if self.votes_needed().is_some() {
            return self.memory.places().cloned().collect();
        }

        topology
            .view
            .members()
            .iter()
            .filter(|(_, seat)| seat.counts_for_quorum())
            .map(|(node, _)| node.clone())
            .collect()
    }

    /// Switches to the partition rule in `config`. The node that makes the change begins a new epoch of the
    /// `QuorumMemory`, which discards the old rule's cluster size. The other nodes adopt the epoch and names from
    /// `theirs`.
    pub(crate) fn switch_rule(
        &mut self,
        now: Time,
        topology: &Topology,
        config: &HubConfig,
        theirs: Option<&WireMemory>,
    ) {
        let (epoch, names) = match theirs {
            Some(theirs) => (theirs.known.epoch, theirs.names.iter().cloned().collect()),
            None => (self.known().epoch.saturating_add(1), self.names_that_stay(topology)),
        };
        let takes_part = topology.phase != Phase::Joining && topology.has_taken_part();
        let only_times = self.partition == config.partition;
        // Promises from the disk hold under any times, as in `attach_disk`. A node that dropped its promises would need
        // a quorum of the others, which a small or degraded cluster lacks.
        let counts_by_disk = self.restored_ballot().is_some() && self.standing == Standing::Counted;
        self.switch(config, now, takes_part);

        if only_times {
            if counts_by_disk {
                self.standing = Standing::Counted;
            }
            return;
        }

        self.memory.begin_quorum_epoch(epoch, initial_size(&self.partition));
        let most = self.max_merged_names();
        self.memory.merge_names(epoch, &names, most);
        if self.tracks_max_size() {
            self.memory.raise_cluster_size(self.size());
        }
    }

    fn switch(&mut self, config: &HubConfig, now: Time, takes_part: bool) {
        let fresh = Self::new(config, now);
        let was_leased = self.is_leased();
        self.partition = fresh.partition;
        self.custom_verdict = fresh.custom_verdict;
        self.witnesses_needed = None;
        self.lease.switch_times(fresh.lease.times(), now);

        if !takes_part {
            // The node runs nothing, and an earlier incarnation may have granted leases. Treat it as newly started
            // under this rule.
            self.standing = fresh.standing;
            self.restart_wait_until = fresh.restart_wait_until;
            self.locked = fresh.locked || self.awaits_startup();
            self.progress = Progress::TooFewMembers;
        }

        if self.votes_needed().is_none() {
            self.lease.end_all();
        } else if takes_part {
            // A running hub is not starting up, so even an unconfirmed quorum applies at once.
            self.progress = Progress::HeldQuorum;
            // A node that had a lease keeps its end, and a locked node must ask: another side may serve.
            if !was_leased && !self.locked {
                self.lease.take_without_round(now);
            }
        }
    }

    /// Records a grant to a member of the view that has switched to this node's rule. The member may have taken its
    /// first lease without asking, and this node must wait that lease out like any other.
    pub(crate) fn note_member_switched(&mut self, member: &Member, now: Time) {
        if self.votes_needed().is_some() {
            self.lease.grant(member, 0, now);
        }
    }
}

/// The cluster size that a node assumes before it has met any member.
pub(super) fn initial_size(partition: &Partition) -> u32 {
    match partition {
        Partition::MajorityQuorum { initial_cluster_size, .. } => *initial_cluster_size,
        _ => 0,
    }
}
