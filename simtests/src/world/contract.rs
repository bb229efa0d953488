//! Reports a run's faults and settings to [`process_hub_history::checks::contract`], which selects the checks that judge it.
//!
//! A run keeps the strongest contract that its acts so far allow. A drawn run also *signs* a contract, and the world
//! then refuses every act that would break the signed one. So a shrunk run keeps the premises too.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::Hub;
use process_hub_core::config::{Migration, Partition};
use process_hub_core::status::Phase;
use process_hub_history::checks::Check;
pub use process_hub_history::checks::contract::Faults;
use process_hub_history::checks::contract::{MIN_PLANNED_TIMEOUT, Memory, Premises};
use serde::{Deserialize, Serialize};

use super::World;
use super::act::{Act, Operation};
use crate::base::{HostId, SECOND, micros};
use crate::oracles::bounds::Bounds;
use crate::oracles::history::History;

/// The shortest timeout or deadline that a drawn run gives a planned act, in microseconds. Traces depend on it.
pub(crate) const MIN_DRAWN_TIMEOUT: u64 = 5 * SECOND;

/// The premises of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contract {
    /// The faults that may occur.
    pub faults: Faults,
    /// Whether the hub keeps its quorum rule, and some node or disk always remembers the quorum's state.
    pub quorum: bool,
}

impl Contract {
    const STRONGEST: Self = Self { faults: Faults::Planned, quorum: true };

    /// The checks whose premises this contract keeps, on `nodes` nodes with the settings that `bounds` describes.
    /// `premises` has the facts about the run's mail.
    fn checks(self, bounds: &Bounds, nodes: usize, mut premises: Premises) -> Vec<Check> {
        premises.faults = self.faults;
        premises.has_quorum = self.quorum && 2 * bounds.quorum > nodes;
        premises.has_long_pauses = bounds.tokens && !bounds.mutex;

        // A guided child waits for its nodes, but runs no more copies than any other.
        premises.moves_may_time_out = bounds.guided;
        premises.has_replicas = bounds.copies > 0;
        premises.has_active_replicas = premises.has_replicas && !bounds.one_active;
        premises.moves_overlap = bounds.overlaps;
        premises.moves_are_cold = bounds.cold;
        premises.some_hand_over = bounds.hands_over;
        premises.all_hand_over = bounds.all_hand_over;
        premises.checks()
    }

    /// The strongest contract that allows whatever either one allows.
    fn or(self, other: Self) -> Self {
        Self { quorum: self.quorum && other.quorum, ..self.with(other.faults) }
    }

    fn with(self, faults: Faults) -> Self {
        Self { faults: self.faults.max(faults), ..self }
    }
}

/// The contract, and the facts that decide whether an act keeps it.
#[derive(Debug)]
pub(crate) struct ContractState {
    pub(crate) contract: Contract,
    /// The contract that the world enforces until the heal.
    signed: Option<Contract>,
    /// The incarnations that have ended or begun to leave since the cluster was last whole.
    losses: BTreeSet<(HostId, u32)>,
    /// The hosts that have served without a second member since then.
    loners: BTreeSet<HostId>,
    /// Whether the conditions of guarantee 8 still hold. They allow the loss of any one node, also during a cut.
    changes_survive: bool,
    /// The checks that the contract turns on.
    pub(super) checks: Vec<Check>,
    /// The run's first settings, and its first number of nodes.
    pub(super) bounds: Bounds,
    nodes: usize,
    /// Whether all nodes have been ready with one registry, and none has come or gone since.
    pub(super) is_whole: bool,
    has_formed: bool,
    /// The host that left or crashed while the cluster was whole. The others know all that it knew.
    expendable_host: Option<HostId>,
    /// The hosts that counted when the cluster was last whole, each with its rule. A host is removed when it loses the
    /// quorum's state, is forgotten or follows another rule.
    pub(super) voters: BTreeMap<HostId, Partition>,
    /// The number of voters that this rule needs.
    pub(super) quorum: usize,
}

impl ContractState {
    pub(super) fn new(signed: Option<Contract>, bounds: Bounds, nodes: usize) -> Self {
        let contract = signed.unwrap_or(Contract { faults: Faults::Remembered, quorum: true });
        let contract = Contract { faults: contract.faults.min(Faults::Remembered), ..contract };
        let checks = contract.checks(&bounds, nodes, Premises::default());
        Self {
            contract,
            signed,
            losses: BTreeSet::new(),
            loners: BTreeSet::new(),
            changes_survive: true,
            checks,
            bounds,
            nodes,
            is_whole: false,
            has_formed: false,
            expendable_host: None,
            voters: BTreeMap::new(),
            quorum: 0,
        }
    }
}

impl World {
    /// Sets the contract, before the first act. Without one the run is a script.
    pub(crate) fn set_contract(&mut self, contract: Option<Contract>) {
        self.contract_state = ContractState::new(contract, self.config.bounds, self.hosts.len());
        self.select_checks();
        self.observer.history = History::new(self.contract_state.checks.clone());
        if !self.is_healthy() {
            self.observer.history.checker.link_broke();
        }
    }

    /// Whether the network has been healthy throughout.
    pub(super) fn is_healthy(&self) -> bool {
        self.contract_state.contract.faults <= Faults::Crashes
    }

    /// Turns the checks of messages on for the messages from now on, whatever faults the run has had. The cluster must
    /// be at rest, and only planned acts may follow until [`Self::end_calm_span`].
    pub(crate) fn begin_calm_span(&mut self) {
        let hub = self.hub_in_effect();
        let mut premises = self.mail_premises();
        premises.may_fail_messages = hub.window.is_some();
        premises.may_delay_children = !matches!(hub.migration, Migration::ColdSwap { .. } | Migration::HotSwap { .. });

        let checks = Contract::STRONGEST.checks(&self.bounds_of(hub), self.hosts.len(), premises);
        self.observer.history.checker.begin_calm_span(&checks);
    }

    pub(crate) fn end_calm_span(&mut self) {
        self.select_checks();
    }

    fn mail_premises(&self) -> Premises {
        let mut premises = Premises::default();
        premises.accounts_for_casts = true;
        process_hub_history::__private::show_all_risks(&mut premises);
        premises.reports_room = self.mail.setup.reports_room || self.mailbox_capacity == usize::MAX;
        premises.may_fail_messages = self.mail.may_fail;
        premises
    }

    fn checks_under(&self, contract: Contract, bounds: &Bounds) -> Vec<Check> {
        let mut checks = contract.checks(bounds, self.contract_state.nodes, self.mail_premises());
        if contract.faults == Faults::Unforgotten && self.contract_state.changes_survive {
            checks.push(Check::Survives);
        }

        checks
    }

    fn select_checks(&mut self) {
        self.contract_state.checks = self.checks_under(self.contract_state.contract, &self.contract_state.bounds);
        self.observer.history.checker.keep_only(&self.contract_state.checks);
    }

    /// Callers have given a message a cause to fail, such as a full mailbox.
    pub(super) fn note_message_may_fail(&mut self) {
        self.mail.may_fail = true;
        self.contract_state.checks.retain(|check| *check != Check::Served);

        // The other checks of a calm span stay on.
        let others = Vec::from_iter(Check::ALL.iter().copied().filter(|check| *check != Check::Served));
        self.observer.history.checker.keep_only(&others);
    }

    /// Whether the act may happen now. After the heal every run is a script.
    pub(crate) fn admits_act(&self, act: &Act) -> bool {
        matches!(act, Act::Heal { .. })
            || self
                .contract_state
                .signed
                .is_none_or(|signed| signed.or(self.contract_after(act)) == signed)
    }

    /// Takes note of an act that is about to happen.
    pub(super) fn note_act(&mut self, act: &Act) {
        self.contract_state.signed.take_if(|_| matches!(act, Act::Heal { .. }));
        let mut needed = self.contract_after(act);
        // The steps of an admitted act, such as the leaves of a rolling restart, keep the signed contract too.
        if let Some(signed) = self.contract_state.signed {
            needed = Contract { faults: needed.faults.min(signed.faults), quorum: needed.quorum || signed.quorum };
        }
        self.lower(needed, needed.faults <= Faults::Remembered || self.loses_one_node_at_most(act));

        match *act {
            Act::Crash { host, .. } | Act::Leave { host, .. } | Act::RestoreBackup { host } if self.is_up(host) => {
                if std::mem::take(&mut self.contract_state.is_whole) {
                    self.contract_state.expendable_host = Some(host);
                }
                self.contract_state.losses.insert((host, self.hosts[host].incarnation));
                self.forget_unsaved_votes(host);
            }
            Act::Reconfigure => {
                if let Some((later, _)) = self.config.reconfigured.as_deref() {
                    // A saved vote holds only under its own rule.
                    self.contract_state.voters.retain(|_, rule| *rule == later.partition);
                    for host in self.running_hosts() {
                        self.forget_unsaved_votes(host);
                    }
                }
            }
            Act::Disconnect { .. } => self.observer.history.checker.link_broke(),
            _ => {}
        }

        if let Act::RestoreBackup { host } | Act::Forget { gone: host, .. } = act {
            self.contract_state.voters.remove(host);
        }
    }

    fn forget_unsaved_votes(&mut self, host: HostId) {
        let truth = &self.observer.truth;
        // A disk that its last incarnation has not written is taken for a backup.
        let is_written = self.hosts[host].disk.has_own_state() && !truth.is_down_or_joining(host);
        if !is_written || !truth.has_disks {
            self.contract_state.voters.remove(&host);
        }
    }

    /// Lowers the contract for a fault that is no act.
    pub(super) fn allow_faults(&mut self, faults: Faults) {
        self.lower(Contract::STRONGEST.with(faults), true);
    }

    fn lower(&mut self, needed: Contract, changes_survive: bool) {
        let state = &mut self.contract_state;
        let after = (state.contract.or(needed), state.changes_survive && changes_survive);
        if (state.contract, state.changes_survive) != after {
            (state.contract, state.changes_survive) = after;
            self.select_checks();
        }

        if needed.faults > Faults::Crashes {
            self.observer.history.checker.link_broke();
        }
    }

    /// Whether a second member still knows each acknowledged change after this act.
    fn loses_one_node_at_most(&self, act: &Act) -> bool {
        let ContractState { losses, loners, has_formed, .. } = &self.contract_state;
        match *act {
            Act::Crash { host, .. } | Act::Leave { host, .. } | Act::KillLeaver { host } => {
                let this = (host, self.hosts[host].incarnation);
                *has_formed && !loners.contains(&host) && losses.iter().all(|lost| *lost == this)
            }
            // Each leave of a rolling restart is judged by itself.
            Act::RollOut { .. } | Act::Cut { .. } | Act::Pause { .. } => true,
            _ => false,
        }
    }

    fn note_loner(&mut self, host: HostId) {
        if self.observer.truth.hosts[host].view.len() < 2 && self.hub(host).is_some_and(|hub| !hub.is_locked()) {
            self.contract_state.loners.insert(host);
        }
    }

    /// Lowers the contract if a leaver may take a start or stop with it that `host` has just answered. Guarantee 8
    /// needs a second member, and guarantee 3 a disk that knows the stop if the leaver returns to the nodes that were
    /// away.
    pub(super) fn note_answer(&mut self, host: HostId, is_stop: bool) {
        let truth = &self.observer.truth;
        let members = truth.hosts[host].view.len();
        let is_unsaved = is_stop && truth.saves_states && !truth.has_disks && members < self.hosts.len();
        let is_alone = self.is_leaving(host) && members < 2;
        if (is_alone || self.has_leaver() && is_unsaved) && self.contract_state.contract.faults >= Faults::Remembered {
            self.contract_state.signed = self.contract_state.signed.map(|signed| signed.with(Faults::Unforgotten));
            self.lower(Contract::STRONGEST.with(Faults::Unforgotten), !is_alone);
        }
        self.note_loner(host);
    }

    /// Notices that the cluster is whole.
    pub(super) fn observe_whole_cluster(&mut self) {
        if self.contract_state.is_whole {
            return;
        }

        for host in 0..self.hosts.len() {
            self.note_loner(host);
        }

        let booted: Vec<HostId> = (0..self.hosts.len()).filter(|host| self.hosts[*host].incarnation > 0).collect();
        let Some(first) = booted.first().and_then(|host| self.hub(*host)) else { return };
        let agrees =
            |hub: &Hub| hub.view_hash() == first.view_hash() && hub.registry().digest() == first.registry().digest();
        let is_in = |host: &HostId| self.takes_requests(*host) && self.hub(*host).is_some_and(agrees);
        if booted.len() > 1 && booted.iter().all(is_in) && first.view().len() == booted.len() {
            let voters = booted.into_iter().filter(|host| !self.is_forgotten(*host));
            let voters = voters.map(|host| (host, first.config().partition.clone())).collect();
            let quorum = self.bounds_of(first.config()).quorum;
            self.contract_state.voters = voters;
            self.contract_state.quorum = quorum;
            self.contract_state.is_whole = true;
            self.contract_state.has_formed = true;
            self.contract_state.expendable_host = None;
            self.contract_state.losses.clear();
            self.contract_state.loners.clear();
        }
    }

    pub(crate) fn is_leaving(&self, host: HostId) -> bool {
        self.hosts[host]
            .process
            .as_ref()
            .is_some_and(|process| process.leaving.is_some())
    }

    pub(super) fn takes_requests(&self, host: HostId) -> bool {
        !self.is_leaving(host) && self.hub(host).is_some_and(|hub| hub.readiness().is_ok())
    }

    fn has_leaver(&self) -> bool {
        self.operator.is_rolling_out() || (0..self.hosts.len()).any(|host| self.is_leaving(host))
    }

    fn is_expendable(&self, host: HostId) -> bool {
        self.contract_state.expendable_host == Some(host) && (!self.is_up(host) || self.is_leaving(host))
    }

    /// The strongest contract that allows this act.
    fn contract_after(&self, act: &Act) -> Contract {
        let contract = Contract::STRONGEST;
        let planned_if = |is_planned: bool| {
            contract.with(if is_planned && self.contract_state.has_formed {
                Faults::Planned
            } else {
                Faults::Remembered
            })
        };

        let hosts = 0..self.hosts.len();
        match *act {
            Act::Boot { lower: false, .. } | Act::Save { .. } | Act::Quiet | Act::Uncut { .. } => contract,
            Act::Heal { core: ref survivors, .. } if survivors.len() < hosts.len() => {
                contract.with(Faults::Unforgotten)
            }
            Act::Heal { .. } | Act::Cancel { .. } | Act::Explain { .. } | Act::Plan { .. } => contract,
            Act::Call { host, timeout, .. } => {
                planned_if(self.takes_requests(host) && self.is_planned_timeout(timeout))
            }
            Act::Start { host, .. }
            | Act::GetOrStart { host, .. }
            | Act::Stop { host, .. }
            | Act::Cast { host, .. }
            | Act::Burst { host, .. }
            | Act::Metadata { host, .. }
            | Act::Migrate { host, .. }
            | Act::Labels { host, .. }
            | Act::Operate { host, what: Operation::Pause | Operation::Resume } => {
                planned_if(self.takes_requests(host))
            }
            // Operators empty only one node, so that another can always take the children.
            Act::Drain { host, .. } | Act::Weight { host, .. } | Act::Operate { host, .. } => planned_if(host == 0),
            Act::Leave { host, deadline, .. } | Act::TryLeave { host, deadline, .. } => {
                self.contract_after_leave(host, deadline)
            }
            Act::RollOut { ref order, deadline, .. } => order.first().map_or(contract, |first| {
                let is_idle = self.is_up(*first) && !self.has_leaver() && !self.has_cut();
                self.contract_after_leave(*first, deadline).with(if is_idle {
                    Faults::Planned
                } else {
                    Faults::Unforgotten
                })
            }),
            Act::KillLeaver { host } if !self.is_leaving(host) => contract,
            Act::Crash { host, .. } | Act::KillLeaver { host } => {
                self.contract_after_loss(host, true).with(Faults::Crashes)
            }
            Act::Retype { host } | Act::Upgrade { host, .. } => {
                self.contract_after_loss(host, true).with(Faults::Remembered)
            }
            Act::Skew { host } => {
                Contract { quorum: false, ..self.contract_after_loss(host, true).with(Faults::Remembered) }
            }
            Act::RestoreBackup { host } if self.is_up(host) => {
                self.contract_after_loss(host, false).with(Faults::Remembered)
            }
            Act::RestoreBackup { .. } => Contract { quorum: false, ..contract.with(Faults::Unforgotten) },
            Act::Reconfigure => Contract { quorum: false, ..contract.with(Faults::Unforgotten) },
            Act::Forget { gone, .. } if self.is_expendable(gone) && !self.is_up(gone) => planned_if(false),
            Act::Forget { .. } => contract.with(Faults::Any),
            Act::Wish { ref field, ref value, .. } | Act::Set { ref field, ref value, .. } => {
                let mut hub = self.config.hub.clone();
                let checks = hub
                    .set(field, value)
                    .map(|()| self.checks_under(self.contract_state.contract, &self.bounds_of(&hub)));
                let keeps_all =
                    checks.is_ok_and(|checks| self.contract_state.checks.iter().all(|it| checks.contains(it)));
                let is_planned = ["distribution", "synchronization"].contains(&field.as_str());
                Contract { quorum: keeps_all, ..planned_if(is_planned) }
            }
            Act::Disconnect { .. } => contract.with(Faults::Crashes),
            // A rolling restart goes on during a cut, so all nodes of one side may lose their memory.
            Act::Cut { .. } | Act::Pause { .. } if self.operator.is_rolling_out() => contract.with(Faults::Unforgotten),
            _ => planned_if(false),
        }
    }

    fn is_planned_timeout(&self, timeout: u64) -> bool {
        timeout >= micros(MIN_PLANNED_TIMEOUT) && (self.contract_state.signed.is_none() || timeout >= MIN_DRAWN_TIMEOUT)
    }

    fn has_cut(&self) -> bool {
        let truth = &self.observer.truth;
        let hosts = 0..self.hosts.len();
        hosts
            .clone()
            .any(|one| truth.hosts[one].stalled || hosts.clone().any(|other| truth.is_cut(one, other)))
    }

    fn contract_after_leave(&self, host: HostId, deadline: u64) -> Contract {
        let faults = if self.is_planned_timeout(deadline) {
            Faults::Planned
        } else {
            Faults::Remembered
        };
        self.contract_after_loss(host, false).with(faults)
    }

    /// The contract after the end of a host's process. With `saves`, the process writes its disk to the last.
    fn contract_after_loss(&self, host: HostId, saves: bool) -> Contract {
        let contract = Contract::STRONGEST;
        if !self.is_up(host) {
            return contract;
        }

        let stays = |other: &HostId| {
            *other != host && !self.is_leaving(*other) && self.observer.truth.hosts[*other].phase == Some(Phase::Ready)
        };
        let staying = self.running_hosts().into_iter().filter(stays).count();
        let is_spare = self.is_expendable(host) || self.contract_state.is_whole && !self.operator.is_rolling_out();
        let is_saved = saves && self.observer.truth.has_disks;
        let memory = if is_spare {
            Memory::Shared
        } else if is_saved && !self.operator.is_rolling_out() {
            Memory::Saved
        } else {
            Memory::Lost
        };
        let faults = Faults::of_node_loss(memory, staying, self.contract_state.bounds.quorum);
        Contract { quorum: is_saved || staying > 0, ..contract.with(faults) }
    }
}
