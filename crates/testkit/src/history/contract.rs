//! Reports a hub's faults and settings to [`process_hub_history::checks::contract`], which selects the checks that judge it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_history::checks::contract::{Faults, MIN_PLANNED_TIMEOUT, Memory, Premises};
use process_hub_typed::core::config::Model;
use process_hub_typed::{Distribution, HubConfig, Migration, Partition, Redundancy, Synchronization};

/// A fault that concerns all hubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClusterFault {
    /// Packets are lost or held back.
    Disturbance,
    /// A disk is missing, wiped or full.
    DiskLoss,
    ClockJump,
    /// One more machine is about to boot.
    Join,
    Pause(usize),
    Resume(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeStatus {
    Empty,
    Unready,
    /// The hashes of the node's view and of its declared children.
    Ready(u64, u64),
    Leaving,
}

#[derive(Default)]
pub(super) struct Contract {
    /// The settings of the first node that has opened the hub.
    config: Option<HubConfig>,
    level: Faults,
    statuses: Vec<NodeStatus>,
    /// Whether all nodes have been ready with one registry, and none has gone since.
    is_converged: bool,
    /// The machines on which an operator may have refused children.
    cordoned: BTreeSet<usize>,
    paused_since: BTreeMap<usize, Duration>,
    longest_pause: Duration,
    lacks_a_disk: bool,
    /// Whether the quorum's rule has changed, or its state may be lost.
    is_quorum_void: bool,
    /// Whether a caller or a child has given a message a cause to fail.
    pub(super) may_fail_messages: bool,
}

impl Contract {
    pub(super) fn new(size: usize) -> Self {
        Self { statuses: vec![NodeStatus::Empty; size], ..Self::default() }
    }

    pub(super) fn record_fault(&mut self, act: ClusterFault, now: Duration) {
        match act {
            ClusterFault::Disturbance => self.record_disturbance(),
            ClusterFault::DiskLoss => self.lacks_a_disk = true,
            ClusterFault::ClockJump => self.weaken_to(Faults::Any),
            ClusterFault::Join => {
                self.statuses.push(NodeStatus::Empty);
                self.is_converged = false;
            }
            ClusterFault::Pause(machine) => {
                self.paused_since.insert(machine, now);
                self.record_disturbance();
            }
            ClusterFault::Resume(machine) => {
                self.longest_pause = self.longest_pause(now);
                self.paused_since.remove(&machine);
            }
        }
    }

    /// The network, an operator or a child keeps the hub from moving children promptly.
    pub(super) fn record_disturbance(&mut self) {
        // A leaver that is cut off takes its last changes with it.
        self.weaken_to(if self.statuses.contains(&NodeStatus::Leaving) {
            Faults::Unforgotten
        } else {
            Faults::Remembered
        });
    }

    /// An operator changes the shared settings, resets the quorum, or forgets a node.
    pub(super) fn record_override(&mut self) {
        self.level = Faults::Any;
        self.is_quorum_void = true;
    }

    pub(super) fn hub_opened(&mut self, machine: usize, config: &HubConfig) {
        self.statuses[machine] = NodeStatus::Unready;
        if self.config.get_or_insert_with(|| config.clone()).shared_fields() != config.shared_fields() {
            self.record_override();
        }
    }

    /// Takes the hashes of a node's view and declared children, if the node is ready.
    pub(super) fn observe_node_hashes(&mut self, machine: usize, hashes: Option<(u64, u64)>) {
        if let status @ (NodeStatus::Unready | NodeStatus::Ready(..)) = &mut self.statuses[machine] {
            *status = hashes.map_or(NodeStatus::Unready, |(view, declared)| NodeStatus::Ready(view, declared));
            self.is_converged =
                self.is_converged || hashes.is_some() && self.statuses.iter().all(|it| *it == self.statuses[machine]);
        }
    }

    pub(super) fn size(&self) -> usize {
        self.statuses.len()
    }

    pub(super) fn is_converged(&self) -> bool {
        self.is_converged
    }

    pub(super) fn is_ready(&self, machine: usize) -> bool {
        matches!(self.statuses[machine], NodeStatus::Ready(..))
    }

    /// An operator may keep children off this machine.
    pub(super) fn record_cordon(&mut self, machine: usize) {
        self.cordoned.insert(machine);
        self.weaken_if_no_target();
    }

    pub(super) fn record_leave(&mut self, machine: usize, deadline: Duration) {
        self.remove_node(machine, NodeStatus::Leaving);
        if deadline < MIN_PLANNED_TIMEOUT {
            self.record_disturbance();
        }
    }

    pub(super) fn node_ended(&mut self, machine: usize, has_crashed: bool, now: Duration) {
        if has_crashed && self.statuses[machine] != NodeStatus::Empty {
            self.weaken_to(Faults::Crashes);
        }
        self.record_fault(ClusterFault::Resume(machine), now);
        self.remove_node(machine, NodeStatus::Empty);
    }

    fn remove_node(&mut self, machine: usize, next: NodeStatus) {
        if self.statuses[machine] == NodeStatus::Empty
            || std::mem::replace(&mut self.statuses[machine], next) == NodeStatus::Leaving
        {
            return;
        }

        let staying = (0..self.statuses.len()).filter(|other| self.is_ready(*other)).count();
        // Only in a whole and healthy cluster do the others know all that the node knew.
        let is_shared = std::mem::take(&mut self.is_converged) && self.level <= Faults::Crashes && staying > 0;
        let memory = if is_shared { Memory::Shared } else { Memory::Lost };
        let (unlocking_count, _) = self.quorum_guarantees();
        self.weaken_to(Faults::of_node_loss(memory, staying, unlocking_count));
        self.is_quorum_void |= staying == 0 && self.lacks_a_disk;
        self.weaken_if_no_target();
    }

    fn weaken_if_no_target(&mut self) {
        if !(0..self.statuses.len()).any(|machine| self.is_ready(machine) && !self.cordoned.contains(&machine)) {
            self.weaken_to(Faults::Remembered);
        }
    }

    fn weaken_to(&mut self, level: Faults) {
        self.level = self.level.max(level);
    }

    fn longest_pause(&self, now: Duration) -> Duration {
        self.paused_since
            .values()
            .map(|since| now.saturating_sub(*since))
            .fold(self.longest_pause, Duration::max)
    }

    /// How many nodes certainly keep the hub unlocked, and whether two sides can never both serve.
    fn quorum_guarantees(&self) -> (usize, bool) {
        let size = self.statuses.len();
        match self.config.as_ref().map(|config| &config.partition) {
            Some(Partition::Divergence) => (0, false),
            Some(&Partition::StaticQuorum { quorum_size, startup_confirm }) => {
                (quorum_size as usize, startup_confirm && 2 * quorum_size as usize > size)
            }
            Some(&Partition::MajorityQuorum { initial_cluster_size: initial, .. }) => {
                (size.max(initial as usize) / 2 + 1, initial as usize >= size)
            }
            _ => (size, false),
        }
    }

    /// The premises that have held until now. `None` until a node has opened the hub.
    pub(super) fn premises(&self, now: Duration) -> Option<Premises> {
        let config = self.config.as_ref()?;
        let is_alone = config.redundancy == Redundancy::Singularity;
        let has_one_active = is_alone
            || !matches!(config.redundancy, Redundancy::Custom(_)) && config.redundancy.model() == Model::ActivePassive;
        let is_cold = matches!(config.migration, Migration::ColdSwap { .. });
        let hands_over = is_alone && config.migration.hands_over();

        let usual = if is_cold { Migration::cold_swap() } else { Migration::hot_swap() };
        let mut premises = Premises::new(self.level);
        let (_, is_exclusive) = self.quorum_guarantees();
        premises.has_quorum = is_exclusive && !self.is_quorum_void;
        premises.has_long_pauses = self.longest_pause(now) >= config.pause_bound;

        // Nothing is known about a user's custom strategy.
        premises.may_delay_children = matches!(config.distribution, Distribution::Guided | Distribution::Custom(_))
            || matches!(config.synchronization, Synchronization::Custom(_))
            || matches!(config.partition, Partition::Custom(_));
        premises.has_replicas = !is_alone;
        premises.has_active_replicas = !has_one_active;
        premises.moves_overlap = !is_cold && !hands_over;
        premises.moves_are_cold = is_cold;
        premises.some_hand_over = hands_over;
        premises.all_hand_over = hands_over;

        // Other timeouts than the defaults may be too short for a move.
        premises.moves_may_time_out = config.migration.clone().with_handover() != usual;
        premises.may_fail_messages = self.may_fail_messages;
        Some(premises)
    }
}

#[cfg(test)]
mod tests {
    use process_hub_history::checks::Check::{self, *};
    use process_hub_typed::HubId;

    use super::*;

    /// The checks that are off two seconds after `acts` on three nodes, other than those of casts.
    fn disabled_checks(partition: &str, acts: fn(&mut Contract)) -> Vec<Check> {
        let mut contract = Contract::new(3);
        let mut config = HubConfig::new(HubId::new("hub").unwrap());
        config.set("partition", partition).unwrap();

        for machine in 0..3 {
            contract.hub_opened(machine, &config);
            contract.observe_node_hashes(machine, Some((1, 1)));
        }
        acts(&mut contract);

        let kept = contract.premises(Duration::from_secs(2)).unwrap().checks();
        Check::ALL
            .iter()
            .copied()
            .filter(|check| !kept.contains(check) && ![Counted, Mailbox, Ordered].contains(check))
            .collect()
    }

    #[test]
    fn a_fault_disables_only_the_checks_whose_premise_it_breaks() {
        assert_eq!(disabled_checks("majority:3", |it| it.record_leave(0, MIN_PLANNED_TIMEOUT)), []);
        assert_eq!(disabled_checks("majority:3", |it| it.node_ended(0, true, Duration::ZERO)), [Served]);
        assert_eq!(disabled_checks("majority:3", Contract::record_disturbance), [Moved, Served]);
        assert_eq!(
            disabled_checks("majority:3", |it| (0..3).for_each(|machine| it.record_cordon(machine))),
            [Moved, Served]
        );

        let two_crashes = |it: &mut Contract| (0..2).for_each(|machine| it.node_ended(machine, true, Duration::ZERO));
        assert_eq!(disabled_checks("majority:3", two_crashes), [Survives, Stopped, Moved, Served]);

        let pause = |it: &mut Contract| it.record_fault(ClusterFault::Pause(0), Duration::ZERO);
        assert_eq!(disabled_checks("majority:3", pause), [Stopped, Single, Cold, Fresh, Moved, Served]);
        assert_eq!(
            disabled_checks("divergence", Contract::record_disturbance),
            [Stopped, Single, Cold, Tokens, Fresh, Moved, Served]
        );
    }
}
