//! Passes a node's state to the oracles (the simulator's checks) after each step and before each stop request.

use process_hub_core::id::{ChildId, NodeId, RequestId};
use process_hub_core::status::Phase;

use super::World;
use super::context::context;
use super::moment::{Joining, Moment};
use crate::base::HostId;
use crate::oracles::ledger;
use crate::oracles::seen::Seen;

/// How long a mishap, such as a late message or a child that is going to fail, may take to have a visible effect, in
/// microseconds.
pub(super) const MAX_EFFECT_DELAY: u64 = 20_000_000;

impl World {
    /// Notifies the oracles that something other than a cut, a stall or a crash is wrong for `span` microseconds.
    pub(super) fn note_trouble(&mut self, span: u64) {
        let until = &mut self.observer.truth.troubled_until;
        *until = (*until).max(self.now.saturating_add(span));
    }

    /// Notifies the oracles if a random fault has been drawn since the last call.
    pub(super) fn note_quirk(&mut self) {
        if self.dice.take_new_quirk() {
            self.note_trouble(MAX_EFFECT_DELAY);
        }
    }

    /// Shows the oracles whether all hubs have settled. Only the quorum checks need this.
    pub(super) fn observe_rest(&mut self) {
        let rests = |host: HostId| self.hub(host).is_none_or(process_hub_core::Hub::is_settled);
        self.observer.truth.at_rest = self.config.bounds.quorum > 0 && (0..self.hosts.len()).all(rests);
    }

    /// If a host's view has changed, passes it to the oracles, since the step's effects are based on it. Returns
    /// whether it has changed.
    pub(super) fn observe_view(&mut self, host: HostId) -> bool {
        let Some(process) = self.hosts[host].process.as_mut() else { return false };
        let Some(hub) = process.node.hub(&self.config.hub.id) else { return false };

        let hash = hub.view_hash();
        let phase = hub.phase();
        let known = self.observer.truth.hosts[host].member.as_ref();
        let viewed = hash != process.view_hash || process.phase != Some(phase) || known != Some(process.node.member());
        process.view_hash = hash;
        process.phase = Some(phase);

        let size = hub.cluster_size();
        let locked = hub.is_locked();
        self.observer.truth.hosts[host].locked = locked;

        let is_resized = std::mem::replace(&mut process.cluster_size, size) != size;
        self.observe_settings(host, viewed);
        if self.want_moments && phase == Phase::Joining {
            self.moments
                .extend(self.joining_phase(host).map(|joining| (host, Moment::Joining(joining))));
        }

        if is_resized {
            self.observer.see(self.now, &Seen::Size { host, size });
        }

        let Some(process) = self.hosts[host].process.as_ref() else { return false };
        if let Some(hub) = process.node.hub(&self.config.hub.id).filter(|_| viewed) {
            let config = hub.config();
            let ppm = self.hosts[host].clock.ppm();
            self.observer.see(self.now, &Seen::Configured { host, config, ppm });

            let view = hub.view();
            self.contract_state.is_whole &= view == self.observer.truth.hosts[host].view;

            let member = process.node.member();
            for caller in view.iter().filter(|it| !self.observer.truth.hosts[host].view.contains(it)) {
                self.detours.repeat_call(context!(self), (host, process.number), caller);
            }

            let seen = Seen::View { host, member, view: &view, hash, phase };
            self.observer.see(self.now, &seen);
            if self.want_moments {
                self.moments.push((host, Moment::View));
            }
            self.check_protocols(host);
        }

        viewed
    }

    /// The phase of joining that a host is in.
    pub(super) fn joining_phase(&self, host: HostId) -> Option<Joining> {
        Joining::of(self.hub(host)?, (0..self.hosts.len()).any(|other| self.open_link(host, other).is_some()))
    }

    /// Shows the oracles a lease that a step has renewed, and a view that it has confirmed.
    pub(super) fn observe_lease(&mut self, host: HostId) {
        let Some((lease, ballot)) = self.hub(host).map(|hub| (hub.leased_until(), hub.epoch())) else { return };
        let this = &mut self.hosts[host];
        let Some(process) = this.process.as_mut() else { return };
        if let Some(until) = lease
            && process.lease != lease
        {
            process.lease = lease;
            self.observer
                .see(self.now, &Seen::Leased { host, until: this.clock.true_time_of(until) });
        }

        let before = std::mem::replace(&mut process.ballot, ballot);
        if let Some(ballot) = ballot.filter(|now| before.is_some_and(|before| before != *now)) {
            self.observer.see(self.now, &Seen::Confirmed { host, ballot });
        }
    }

    /// Shows the oracles which starts of these children a node knows when it receives a stop request.
    pub(super) fn observe_starts(&mut self, host: HostId, id: RequestId, ids: &[ChildId]) {
        let Some(hub) = self.hub(host) else { return };
        let of = |id: &ChildId| -> Vec<_> {
            hub.registry()
                .declared(id)
                .map(|spec| (id.clone(), ledger::version(spec)))
                .collect()
        };

        let starts: Vec<_> = ids.iter().flat_map(of).collect();
        self.observer.see(self.now, &Seen::StopObserved { host, id, starts: &starts });
    }

    /// Has the hub's registry check its counters, and reports the result to the oracles.
    pub(crate) fn audit_registry(&mut self, host: HostId) {
        let Some(audited) = self.hub(host).map(|hub| hub.registry().audit()) else { return };
        let seen = Seen::Audited { host, mismatch: audited.as_ref().err().map(String::as_str) };
        self.observer.see(self.now, &seen);
    }

    /// Shows the oracles the registry rows that a step changed, or all rows if the view changed.
    pub(super) fn observe_rows(&mut self, host: HostId, viewed: bool, mut changed: Vec<ChildId>) {
        let Some(process) = self.hosts[host].process.as_ref() else { return };
        let Some(hub) = process.node.hub(&self.config.hub.id) else { return };

        if viewed {
            let rows: Vec<_> = hub.registry().iter().map(|(id, row)| (id.clone(), row)).collect();
            for (id, row) in &rows {
                let owners: Vec<NodeId> = hub.owners(id).into_iter().cloned().collect();
                let seen = Seen::Row { host, id, lookup: Some(row), owners: &owners };
                self.observer.see(self.now, &seen);
            }
        }

        changed.sort_unstable();
        changed.dedup();
        for id in &changed {
            let row = hub.registry().lookup(id);
            let owners: Vec<NodeId> = hub.owners(id).into_iter().cloned().collect();
            let seen = Seen::Row { host, id, lookup: row.as_ref(), owners: &owners };
            self.observer.see(self.now, &seen);
        }
    }
}
