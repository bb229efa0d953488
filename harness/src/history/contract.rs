//! The strongest contract that a run has kept for a hub, and so the checks whose premises hold. The contracts are those
//! of `docs/reference/guarantees.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use driver::core::config::Model;
use driver::{Distribution, HubConfig, Migration, Partition, Redundancy, Synchronization};
use process_hub_checks::Check;

/// The shortest timeout of a call, and the shortest deadline of a leave, that counts as planned.
pub(super) const AMPLE: Duration = Duration::from_secs(4);

/// A fault that concerns all hubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Act {
    /// Packets are lost or held back.
    Disturbance,
    /// A disk is missing, wiped or full.
    DiskLoss,
    ClockJump,
    Pause(usize),
    Resume(usize),
}

/// Each level allows the faults of the levels before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    #[default]
    Planned,
    Crashes,
    Remembered,
    Unforgotten,
    Any,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seat {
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
    level: Level,
    seats: Vec<Seat>,
    /// Whether all nodes have been ready with one registry, and none has gone since.
    is_whole: bool,
    /// The machines on which an operator may have refused children.
    closed: BTreeSet<usize>,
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
        Self { seats: vec![Seat::Empty; size], ..Self::default() }
    }

    pub(super) fn act(&mut self, act: Act, now: Duration) {
        match act {
            Act::Disturbance => self.disturb(),
            Act::DiskLoss => self.lacks_a_disk = true,
            Act::ClockJump => self.lower(Level::Any),
            Act::Pause(machine) => {
                self.paused_since.insert(machine, now);
                self.disturb();
            }
            Act::Resume(machine) => {
                self.longest_pause = self.longest_pause(now);
                self.paused_since.remove(&machine);
            }
        }
    }

    /// The network, an operator or a child keeps the hub from moving children promptly.
    pub(super) fn disturb(&mut self) {
        // A leaver that is cut off takes its last changes with it.
        self.lower(if self.seats.contains(&Seat::Leaving) { Level::Unforgotten } else { Level::Remembered });
    }

    /// An operator changes the shared settings, resets the quorum, or forgets a node.
    pub(super) fn overrule(&mut self) {
        (self.level, self.is_quorum_void) = (Level::Any, true);
    }

    pub(super) fn open(&mut self, machine: usize, config: &HubConfig) {
        self.seats[machine] = Seat::Unready;
        if self.config.get_or_insert_with(|| config.clone()).shared_fields() != config.shared_fields() {
            self.overrule();
        }
    }

    /// Takes the hashes of a node's view and declared children, if the node is ready.
    pub(super) fn observe(&mut self, machine: usize, hashes: Option<(u64, u64)>) {
        if let seat @ (Seat::Unready | Seat::Ready(..)) = &mut self.seats[machine] {
            *seat = hashes.map_or(Seat::Unready, |(view, declared)| Seat::Ready(view, declared));
            self.is_whole = self.is_whole || hashes.is_some() && self.seats.iter().all(|it| *it == self.seats[machine]);
        }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.is_whole
    }

    pub(super) fn is_ready(&self, machine: usize) -> bool {
        matches!(self.seats[machine], Seat::Ready(..))
    }

    /// An operator may keep children off this machine.
    pub(super) fn close(&mut self, machine: usize) {
        self.closed.insert(machine);
        self.need_a_taker();
    }

    pub(super) fn leave(&mut self, machine: usize, deadline: Duration) {
        self.lose(machine, Seat::Leaving);
        if deadline < AMPLE {
            self.disturb();
        }
    }

    pub(super) fn end(&mut self, machine: usize, has_crashed: bool, now: Duration) {
        if has_crashed && self.seats[machine] != Seat::Empty {
            self.lower(Level::Crashes);
        }
        self.act(Act::Resume(machine), now);
        self.lose(machine, Seat::Empty);
    }

    fn lose(&mut self, machine: usize, next: Seat) {
        if self.seats[machine] == Seat::Empty || std::mem::replace(&mut self.seats[machine], next) == Seat::Leaving {
            return;
        }
        let staying = (0..self.seats.len()).filter(|other| self.is_ready(*other)).count();
        // Only in a whole and healthy cluster do the others know all that the node knew.
        if !std::mem::take(&mut self.is_whole) || self.level > Level::Crashes || staying == 0 {
            self.lower(Level::Unforgotten);
        } else if staying < self.quorum().0.max(2) {
            self.lower(Level::Remembered);
        }
        self.is_quorum_void |= staying == 0 && self.lacks_a_disk;
        self.need_a_taker();
    }

    fn need_a_taker(&mut self) {
        if !(0..self.seats.len()).any(|machine| self.is_ready(machine) && !self.closed.contains(&machine)) {
            self.lower(Level::Remembered);
        }
    }

    fn lower(&mut self, level: Level) {
        self.level = self.level.max(level);
    }

    fn longest_pause(&self, now: Duration) -> Duration {
        self.paused_since.values().map(|since| now.saturating_sub(*since)).fold(self.longest_pause, Duration::max)
    }

    /// How many nodes certainly keep the hub unlocked, and whether two sides can never both serve.
    fn quorum(&self) -> (usize, bool) {
        let size = self.seats.len();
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

    /// The checks whose premises have held until now.
    pub(super) fn checks(&self, now: Duration) -> Vec<Check> {
        let Some(config) = &self.config else { return Check::ALWAYS.to_vec() };
        let is_healthy = self.level <= Level::Crashes
            && !matches!(config.distribution, Distribution::Guided | Distribution::Custom(_))
            && !matches!(config.synchronization, Synchronization::Custom(_))
            && !matches!(config.partition, Partition::Custom(_));
        let is_alone = config.redundancy == Redundancy::Singularity;
        let has_one_active = is_alone
            || !matches!(config.redundancy, Redundancy::Custom(_)) && config.redundancy.model() == Model::ActivePassive;
        let has_tokens = self.quorum().1 && !self.is_quorum_void && has_one_active;
        let has_quorum = has_tokens && self.longest_pause(now) < config.pause_bound;
        let is_cold = matches!(config.migration, Migration::ColdSwap { .. });
        let hands_over = is_alone && config.migration.hands_over();
        let is_single = (is_healthy || has_quorum) && has_one_active && (is_cold || hands_over);
        // Other timeouts than the defaults may be too short for a move.
        let usual = if is_cold { Migration::cold_swap() } else { Migration::hot_swap() };
        let has_time = is_healthy && config.migration.clone().with_handover() == usual.with_handover();
        let holds = |check: &Check| match check {
            Check::Listed => self.level <= Level::Unforgotten,
            Check::Survives => self.level <= Level::Remembered,
            Check::Stopped => is_healthy || has_quorum && self.level <= Level::Remembered,
            Check::Single => is_single,
            Check::Cold => is_single && is_alone && is_cold,
            Check::Fresh => is_single && hands_over,
            Check::Tokens => has_tokens,
            Check::Moved => has_time && hands_over,
            Check::Served => has_time && self.level == Level::Planned && !self.may_fail_messages,
            other => Check::ALWAYS.contains(other),
        };
        Check::ALL.iter().copied().filter(holds).collect()
    }
}

#[cfg(test)]
mod tests {
    use Check::*;
    use driver::HubId;

    use super::*;

    /// The checks that are off two seconds after `acts` on three nodes.
    fn lost(partition: &str, acts: fn(&mut Contract)) -> Vec<Check> {
        let (mut contract, mut config) = (Contract::new(3), HubConfig::new(HubId::new("hub").unwrap()));
        config.set("partition", partition).unwrap();
        config.migration = Migration::cold_swap().with_handover();
        for machine in 0..3 {
            contract.open(machine, &config);
            contract.observe(machine, Some((1, 1)));
        }
        acts(&mut contract);
        let kept = contract.checks(Duration::from_secs(2));
        Check::ALL.iter().copied().filter(|check| !kept.contains(check)).collect()
    }

    #[test]
    fn each_act_ends_only_the_checks_whose_premise_it_breaks() {
        assert_eq!(lost("majority:3", |it| it.leave(0, AMPLE)), []);
        assert_eq!(lost("majority:3", |it| it.end(0, true, Duration::ZERO)), [Served]);
        assert_eq!(lost("majority:3", Contract::disturb), [Moved, Served]);
        assert_eq!(lost("majority:3", |it| (0..3).for_each(|machine| it.close(machine))), [Moved, Served]);
        let two_crashes = |it: &mut Contract| (0..2).for_each(|machine| it.end(machine, true, Duration::ZERO));
        assert_eq!(lost("majority:3", two_crashes), [Survives, Stopped, Moved, Served]);
        let pause = |it: &mut Contract| it.act(Act::Pause(0), Duration::ZERO);
        assert_eq!(lost("majority:3", pause), [Stopped, Single, Cold, Fresh, Moved, Served]);
        assert_eq!(lost("divergence", Contract::disturb), [Stopped, Single, Cold, Tokens, Fresh, Moved, Served]);
    }
}
