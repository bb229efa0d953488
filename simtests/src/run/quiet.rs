//! Quiet phases: the world is frozen with its faults, and each part of the cluster must come to rest. So progress is
//! judged before a heal or a restart can hide that a node is stuck.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::request::Target;
use process_hub_core::spec::Role;

use super::{DecisionSource, PROBE_INTERVAL, Run};
use crate::base::{HostId, SECOND, micros};

/// How often the parts are judged, in microseconds, and how many times in a row they must be at rest.
const POLL_INTERVAL: u64 = 5 * PROBE_INTERVAL;
const IDLE_POLLS: u32 = 3;

/// The longest stall, leave or loss of a name server that may be under way when the phase begins, in microseconds.
pub(super) const MAX_ONGOING_FAULT: u64 = 30 * SECOND;

/// The calls of quiet phases are numbered from here on, by their time.
const FIRST_OPERATION: u64 = u64::MAX / 4;
const TIMEOUT: Duration = Duration::from_secs(5);

impl Run {
    /// Runs a quiet phase, and postpones the remaining faults and requests by its length.
    pub(super) fn quiet_phase(&mut self) {
        let began = self.world.now;
        self.world.begin_quiet_phase();
        for hosts in self.await_rest() {
            self.call_a_child(&hosts);
        }
        self.world.end_quiet_phase();
        self.probed_at = self.world.now;

        if let DecisionSource::Drawn(generator) = &mut self.source
            && !self.world.healed
        {
            let span = self.world.now - began;
            generator.postpone(span);
            self.setup.faults_until += span;
        }
    }

    /// Returns the hosts that serve in each part.
    fn await_rest(&mut self) -> Vec<Vec<HostId>> {
        let until = self.world.now + MAX_ONGOING_FAULT + self.converges_within(&self.world.running_hosts());
        // A slow link has recovered only once its slow frames have arrived, because later frames wait behind them.
        let recovered = self.world.net.last_arrival();
        let mut at_rest = 0;
        while !self.world.connected_parts().is_empty() && self.advance(POLL_INTERVAL).is_some() {
            let parts = self.world.connected_parts();
            let has_recovered = self.world.now >= recovered && !self.world.has_congested_link();
            match parts.iter().map(|part| self.world.judge_part(part)).collect() {
                Ok(serving) if at_rest + 1 >= IDLE_POLLS && has_recovered => return serving,
                Ok(_) => at_rest += 1,
                Err(violation) if self.world.now >= until + self.world.time_to_count_casts(&violation) => {
                    self.world.observer.report(violation);
                    break;
                }
                Err(_) => at_rest = 0,
            }
        }

        Vec::new()
    }

    /// Calls one of the children that run among `hosts`, which must answer.
    fn call_a_child(&mut self, hosts: &[HostId]) -> Option<()> {
        let host = *hosts.last()?;
        let now = self.world.now;
        let rows = self.world.hub(host)?.registry().iter();
        let running = rows.filter(|(_, row)| row.placements.iter().any(|copy| copy.role == Role::Active));
        let running: Vec<_> = running.map(|(id, _)| id.clone()).collect();
        let to = Target::Child(running.get((now / PROBE_INTERVAL) as usize % running.len().max(1))?.clone());
        let payload = bytes::Bytes::copy_from_slice(&(FIRST_OPERATION + now).to_le_bytes());
        let kept = std::mem::replace(&mut self.world.keep_replies, true);
        let id = self
            .world
            .request(host, Request::Call { hub: self.world.hub_id().clone(), to, payload, timeout: TIMEOUT });

        self.advance(PROBE_INTERVAL)?;
        self.advance_until(micros(TIMEOUT), |run| run.world.replies.contains_key(&(host, id)))?;
        self.world.keep_replies = kept;

        let reply = self.world.replies.remove(&(host, id));
        let problem = (!matches!(reply, Some(Reply::Call(Ok(_))))).then(|| format!("answered with {reply:?}"));
        self.report_check(host, "a call in a quiet phase", problem)
    }
}
