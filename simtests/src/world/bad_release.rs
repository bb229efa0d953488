//! Simulates a release that lacks the children's kinds, has another type of state, or cannot serve with a state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_core::ExitReason;
use process_hub_core::config::HubOptions;
use process_hub_core::driver::{Belongings, ChildEvent, Trial};
use process_hub_core::id::ChildId;

use super::World;
use super::context::context;
use super::event::ProcessId;
use crate::base::HostId;
use crate::oracles::payload::SimState;

/// The program of one incarnation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Release {
    #[default]
    Old,
    LacksKinds,
    /// Writes a new type of state, and reads only that.
    OtherType,
    /// Writes a new type of state, and reads both.
    WritesNewType,
    /// Fails whenever a successor begins to serve.
    CannotServe,
}

impl Release {
    fn writes_new_type(self) -> bool {
        matches!(self, Self::OtherType | Self::WritesNewType)
    }

    fn reads(self, writer: Self) -> bool {
        self == Self::WritesNewType || self.writes_new_type() == writer.writes_new_type()
    }

    /// Whether a child can go on in this release from a state of the release `writer`.
    pub(crate) fn takes(self, writer: Self) -> bool {
        self.reads(writer) && !matches!(self, Self::LacksKinds | Self::CannotServe)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// The release of each process that boots from now on. The drivers report their trials once this is set.
    pub(crate) deployed: Option<Release>,
    installed: BTreeMap<ProcessId, Release>,
    /// The snapshots of the successors that cannot serve, by process and sequence number.
    doomed: BTreeMap<(ProcessId, u64), (Bytes, Belongings)>,
    /// The children on whose states each process has failed.
    failed: BTreeMap<ProcessId, BTreeSet<ChildId>>,
}

impl World {
    fn process_id(&self, host: HostId) -> ProcessId {
        (host, self.hosts[host].incarnation)
    }

    pub(crate) fn release_of(&self, host: HostId) -> Release {
        self.releases.installed.get(&self.process_id(host)).copied().unwrap_or_default()
    }

    pub(crate) fn hosts_that_had(&self, release: Release) -> impl Iterator<Item = HostId> {
        let installed = self.releases.installed.iter();
        installed.filter(move |(_, its)| **its == release).map(|((host, _), _)| *host)
    }

    /// The children on whose states a host's latest process has failed.
    pub(crate) fn failed_states(&self, host: HostId) -> impl Iterator<Item = &ChildId> {
        self.releases.failed.get(&self.process_id(host)).into_iter().flatten()
    }

    pub(super) fn install_deployed_release(&mut self, host: HostId, options: &mut HubOptions) {
        let Some(release) = self.releases.deployed else { return };
        self.releases.installed.insert(self.process_id(host), release);
        options.reports_trials = true;
        if release == Release::LacksKinds {
            options.kinds = Some(BTreeSet::new());
        }
    }

    /// Keeps the snapshot of a successor that will fail, as the typed driver does.
    pub(super) fn keep_snapshot(&mut self, host: HostId, sequence: u64, state: &Bytes, belongings: &Belongings) {
        if self.release_of(host) == Release::CannotServe {
            let instance = (self.process_id(host), sequence);
            self.releases.doomed.insert(instance, (state.clone(), belongings.clone()));
        }
    }

    /// Reports the trial of a handed state. Returns whether the successor has decoded the state.
    pub(super) fn try_state(&mut self, host: HostId, sequence: u64, state: SimState) -> bool {
        if self.releases.deployed.is_none() {
            return true;
        }

        let (writer_host, incarnation, _) = state.source;
        let writer = self.releases.installed.get(&(writer_host, incarnation)).copied();
        let release = self.release_of(host);
        let is_decoded = release.reads(writer.unwrap_or_default());
        let trial = if !is_decoded {
            self.count("state_undecodable");
            self.note_failed_state(host, sequence);
            Trial::Undecodable { reason: "a field is missing".into() }
        } else if release == Release::CannotServe {
            Trial::Pending
        } else {
            Trial::Passed
        };

        self.send_child_event(host, sequence, ChildEvent::StateTried { trial });
        is_decoded
    }

    /// Lets a successor that cannot serve begin its tries. Returns whether the instance is such a successor.
    pub(super) fn begin_to_fail(&mut self, host: HostId, sequence: u64) -> bool {
        let is_doomed = self.releases.doomed.contains_key(&(self.process_id(host), sequence));
        if is_doomed {
            self.hosts[host].children.try_to_serve(context!(self), sequence);
        }
        is_doomed
    }

    /// Ends a successor after its last try, and returns its snapshot to the node.
    pub(super) fn give_up_serving(&mut self, host: HostId, sequence: u64) {
        let Some((state, belongings)) = self.releases.doomed.remove(&(self.process_id(host), sequence)) else { return };
        self.count("successor_cannot_serve");
        self.note_failed_state(host, sequence);

        let trial = Trial::CannotServe { reason: "told to fail".into(), state, belongings: Some(belongings.into()) };
        self.send_child_event(host, sequence, ChildEvent::StateTried { trial });
        if let Some(ended) = self.hosts[host]
            .children
            .exit(sequence, ExitReason::Error("told to fail".into()))
        {
            self.pass_on(host, sequence, ended);
        }
    }

    fn note_failed_state(&mut self, host: HostId, sequence: u64) {
        let child = self.observer.truth.instance(host, sequence).map(|it| it.id.clone());
        self.releases.failed.entry(self.process_id(host)).or_default().extend(child);
    }
}
