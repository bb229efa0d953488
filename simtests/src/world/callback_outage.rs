//! Simulates an outage of the children's callbacks, as when their database is away. A bad release is an outage on the
//! new nodes that never ends.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use process_hub_core::config::HubOptions;
use process_hub_core::driver::ExitReason;
use process_hub_core::id::ChildId;
use process_hub_core::status::LeaveAccount;

use super::World;
use super::context::context;
use super::contract::Faults;
use super::event::{ChildStep, ProcessId};
use crate::base::HostId;
use crate::base::names::{counter_kind, other_kind};

/// A callback that an instance must pass before it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Callback {
    Start,
    AcceptHandover,
    BeginServing,
}

/// How a callback fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Error,
    Panic,
    /// The callback returns when the outage ends.
    Hang {
        succeeds: bool,
    },
}

/// The fault on the nodes of an outage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Callbacks(Vec<Callback>, Failure),
    LacksKinds,
    UnreadableArguments,
    /// The release writes a new type of state, and reads only that.
    OtherType,
    /// The release writes a new type of state, and reads both.
    WritesNewType,
}

/// The nodes of an outage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Hosts(Vec<HostId>),
    /// The processes that boot with the new release.
    NewRelease,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CallbackOutage {
    pub(crate) cause: Cause,
    pub(crate) scope: Scope,
    /// The children that the outage does not affect.
    pub(crate) spared: BTreeSet<ChildId>,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl CallbackOutage {
    fn failure(&self) -> Failure {
        match self.cause {
            Cause::Callbacks(_, failure) => failure,
            _ => Failure::Error,
        }
    }

    pub(crate) fn hangs(&self) -> bool {
        matches!(self.failure(), Failure::Hang { .. })
    }

    /// Whether the nodes know beforehand that they cannot start the children.
    pub(crate) fn rejects_specs(&self) -> bool {
        matches!(self.cause, Cause::LacksKinds | Cause::UnreadableArguments)
    }

    /// Whether this callback is among those that fail.
    pub(crate) fn affects(&self, callback: Callback) -> bool {
        match &self.cause {
            Cause::Callbacks(callbacks, _) => callbacks.contains(&callback),
            Cause::LacksKinds | Cause::UnreadableArguments => callback == Callback::Start,
            Cause::OtherType | Cause::WritesNewType => callback == Callback::AcceptHandover,
        }
    }
}

impl fmt::Display for CallbackOutage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, scope, spared, from, until } = self;
        write!(f, "{cause:?} on {scope:?} from {from} until {until}, sparing {} children", spared.len())
    }
}

/// A run's outage, and what the outage has done.
#[derive(Debug, Default)]
pub(crate) struct Callbacks {
    pub(crate) outage: Option<CallbackOutage>,
    /// Whether the processes that boot from now on have the new release.
    pub(crate) deploys_new_release: bool,
    new_processes: BTreeSet<ProcessId>,
    /// The process on which each child has last served.
    last_served_on: BTreeMap<ChildId, ProcessId>,
    /// For each process, how often each child has failed there that had last served elsewhere.
    failed_moves: BTreeMap<ProcessId, BTreeMap<ChildId, u64>>,
    /// The step with which each hanging callback returns, by its instance's process and sequence number.
    hanging: BTreeMap<(ProcessId, u64), ChildStep>,
    /// The children whose arguments a process has reported as unreadable.
    reported_unreadable: BTreeSet<(ProcessId, ChildId)>,
    /// The account of each host's last leave.
    pub(crate) accounts: BTreeMap<HostId, LeaveAccount>,
}

impl World {
    pub(crate) fn process_id(&self, host: HostId) -> ProcessId {
        (host, self.hosts[host].incarnation)
    }

    pub(crate) fn begin_callback_outage(&mut self, outage: CallbackOutage) {
        self.allow_faults(Faults::Remembered);
        self.note_trouble(outage.until.saturating_sub(self.now));
        self.callbacks.outage = Some(outage);
    }

    pub(crate) fn end_callback_outage(&mut self) {
        if let Some(outage) = &mut self.callbacks.outage {
            outage.until = outage.until.min(self.now);
        }
        self.observer.truth.troubled_until = self.now;
    }

    /// Whether a child cannot come up on a host while the outage lasts.
    pub(crate) fn is_struck(&self, host: HostId, child: &ChildId) -> bool {
        let Some(outage) = &self.callbacks.outage else { return false };
        let is_new = |process: &ProcessId| self.callbacks.new_processes.contains(process);
        let is_in_scope = match &outage.scope {
            Scope::Hosts(hosts) => hosts.contains(&host),
            Scope::NewRelease => is_new(&self.process_id(host)),
        };

        let has_new_type = self.callbacks.last_served_on.get(child).is_some_and(is_new);
        let fails = match outage.cause {
            Cause::OtherType => is_in_scope != has_new_type,
            Cause::WritesNewType => !is_in_scope && has_new_type,
            _ => is_in_scope,
        };
        fails && !outage.spared.contains(child)
    }

    /// The outage, while it lasts.
    pub(crate) fn ongoing_outage(&self) -> Option<&CallbackOutage> {
        let outage = self.callbacks.outage.as_ref()?;
        (outage.from..outage.until).contains(&self.now).then_some(outage)
    }

    /// The host on which a child has last served, unless that process has ended.
    pub(crate) fn last_host_of(&self, child: &ChildId) -> Option<HostId> {
        let process = *self.callbacks.last_served_on.get(child)?;
        (self.is_up(process.0) && self.process_id(process.0) == process).then_some(process.0)
    }

    /// How often each child has failed to move to a host's latest process.
    pub(crate) fn failed_moves(&self, host: HostId) -> impl Iterator<Item = (&ChildId, u64)> {
        let moves = self.callbacks.failed_moves.get(&self.process_id(host)).into_iter().flatten();
        moves.map(|(child, count)| (child, *count))
    }

    /// Whether a running instance has accepted the child's state, and hangs in `begin_serving`.
    pub(crate) fn hangs_with_state(&self, child: &ChildId) -> bool {
        let truth = &self.observer.truth;
        truth.live(child).iter().any(|key| {
            let (host, incarnation, sequence) = *key;
            let step = self.callbacks.hanging.get(&((host, incarnation), sequence));
            step == Some(&ChildStep::ServingBegun) && !truth.instances[key].is_being_ended()
        })
    }

    pub(super) fn note_serving(&mut self, host: HostId, sequence: u64) {
        let Some(instance) = self.observer.truth.instance(host, sequence) else { return };
        self.callbacks.last_served_on.insert(instance.id.clone(), self.process_id(host));
    }

    pub(super) fn install_deployed_release(&mut self, host: HostId, options: &mut HubOptions) {
        if !self.callbacks.deploys_new_release {
            return;
        }
        let Some(outage) = self.callbacks.outage.as_ref() else {
            return;
        };

        // A node tells unreadable arguments from an unknown kind only if its driver names the kinds.
        options.kinds = match outage.cause {
            Cause::LacksKinds => Some(BTreeSet::new()),
            Cause::UnreadableArguments => Some([counter_kind(), other_kind()].into()),
            _ => None,
        };
        self.callbacks.new_processes.insert(self.process_id(host));
    }

    /// Whether a host's release cannot read a child's arguments, and has yet to report that.
    pub(super) fn finds_unreadable(&mut self, host: HostId, child: &ChildId) -> bool {
        let has_other_arguments = self.ongoing_outage().is_some_and(|it| it.cause == Cause::UnreadableArguments);
        if !has_other_arguments || !self.is_struck(host, child) {
            return false;
        }

        let row = self.hub(host).and_then(|hub| hub.registry().lookup(child));
        let report = (self.process_id(host), child.clone());
        row.is_some_and(|row| row.spec.is_some()) && self.callbacks.reported_unreadable.insert(report)
    }

    /// Lets the outage strike a callback that is about to return. Returns false if the callback succeeds.
    pub(super) fn strike_callback(&mut self, host: HostId, sequence: u64, step: ChildStep) -> bool {
        let Some(outage) = &self.callbacks.outage else { return false };
        let until = outage.until;
        let failure = outage.failure();
        let instance = (self.process_id(host), sequence);

        if self.callbacks.hanging.get(&instance) == Some(&step) {
            self.callbacks.hanging.remove(&instance);
            if step != ChildStep::ServingBegun {
                self.hosts[host].children.end_callback(context!(self), sequence);
            }

            let fails = failure == Failure::Hang { succeeds: false };
            return fails && self.fail_callback(host, sequence, step, Failure::Error);
        }

        let returning = self.hosts[host].children.returning_callbacks(sequence, step);
        let is_affected = |callback: &&Callback| self.ongoing_outage().is_some_and(|it| it.affects(**callback));
        let Some(&callback) = returning.iter().find(is_affected) else { return false };
        let child = self.observer.truth.instance(host, sequence).map(|it| it.id.clone());
        let Some(child) = child.filter(|child| self.is_struck(host, child)) else { return false };

        if self
            .callbacks
            .last_served_on
            .get(&child)
            .is_some_and(|last| *last != instance.0)
        {
            let failed_moves = self.callbacks.failed_moves.entry(instance.0).or_default();
            *failed_moves.entry(child).or_default() += 1;
        }
        self.count(match callback {
            Callback::Start => "outage_strikes_start",
            Callback::AcceptHandover => "outage_strikes_accept",
            Callback::BeginServing => "outage_strikes_begin_serving",
        });

        if let Failure::Hang { .. } = failure {
            self.callbacks.hanging.insert(instance, step);
            self.hosts[host].children.hang(context!(self), sequence, step, until);
            return true;
        }
        self.fail_callback(host, sequence, step, failure)
    }

    /// Returns false if the step is outdated.
    fn fail_callback(&mut self, host: HostId, sequence: u64, step: ChildStep, failure: Failure) -> bool {
        let children = &mut self.hosts[host].children;
        let outcome = match (step, failure) {
            _ if children.returning_callbacks(sequence, step).is_empty() => None,
            (ChildStep::Up, _) => children.fail_start(sequence),
            (_, Failure::Panic) => children.exit(sequence, ExitReason::Error("told to fail".into())),
            (ChildStep::StateAdopted, _) => children.refuse_state(sequence),
            _ => children.return_from_beginning(context!(self), sequence, false),
        };

        outcome.map(|outcome| self.pass_on(host, sequence, outcome)).is_some()
    }
}
