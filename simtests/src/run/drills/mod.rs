//! Carries out a [`Drill`] on a converged cluster. The oracles (the simulator's invariant checks) run at each step. A
//! drill adds only the checks that depend on the operator's intent.

mod broken;
mod callback_outage;
mod names;
mod outages;
mod restarts;

use std::time::Duration;

use process_hub_core::config::Partition;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::quorum::grants;
use process_hub_core::request::{StartOutcome, Status};

use super::join::NEW_CHILD;
use super::trial::TRIAL_TIMEOUT;
use super::{PROBE_INTERVAL, Run};
use crate::base::random::{Random, Stream};
use crate::base::{HostId, micros};
use crate::oracles::seen::Seen;
use crate::plan::drill::Drill;

impl Run {
    /// The run's drill, unless it no longer fits the cluster after the faults.
    pub(super) fn fitting_drill(&self, survivors: &[HostId]) -> Option<Drill> {
        let fewest = if self.setup.drill == Some(Drill::CallbackOutage) { 2 } else { 3 };
        let is_whole =
            survivors.len() == self.world.hosts.len() && survivors.len() >= fewest && self.world.can_rejoin(survivors);
        let serves = survivors
            .iter()
            .all(|host| self.world.hub(*host).is_some_and(|hub| !hub.is_locked()));
        let fits = |drill: &Drill| drill.fits(self.world.hub_in_effect(), &self.bounds(), self.setup.disks);
        self.setup
            .drill
            .filter(|drill| is_whole && serves && fits(drill) && !self.is_over())
    }

    pub(super) fn drill(&mut self, drill: Drill, survivors: &[HostId]) {
        self.world.count(drill.counter_name());
        let random = &mut Random::new(self.setup.seed, Stream::DrillSteps);

        // From here on each disk holds its node's latest state, as with the real driver on a healthy machine.
        self.world.disks_lag = false;
        self.world.notify_oracles(&Seen::Healed { survivors });
        self.wait_until_idle(survivors);
        self.start_some_children(survivors, random);

        let mut hosts = survivors.to_vec();
        random.shuffle(&mut hosts);
        let declared = self.declared_at(survivors[0]);

        // Each drill updates `hosts` to the hosts that must converge afterwards.
        let done = match drill {
            Drill::ShortCuts => self.cut_briefly(&hosts, random),
            Drill::Outage => self.lose_network(&hosts, random),
            Drill::Visitor => self.receive_visitor(&mut hosts, random),
            Drill::Rename => self.rename(&mut hosts, random),
            Drill::Shrink => self.retire_nodes(&mut hosts, random),
            Drill::Evictions => self.evict(&hosts, random),
            Drill::KillAndRestart => self.kill_and_restart(&hosts, random),
            Drill::Cookie => self.roll_with_other_cookie(&hosts, random),
            Drill::Setting => self.set_and_restart(&hosts, random),
            Drill::DrainAndReboot => self.drain_and_reboot(&hosts, random),
            Drill::Broken => self.break_children(&hosts, random),
            Drill::CallbackOutage => self.fail_callbacks(&hosts, random),
            Drill::Survivors => self.reset_to_survivors(&mut hosts, random),
        };

        if done.is_none() {
            return;
        }

        hosts.sort_unstable();
        self.check_recovery(&hosts, random);
        let left = self.declared_at(hosts[0]);
        // The outage of callbacks has judged which children may end.
        let lost = declared.iter().find(|id| !left.contains(id) && drill != Drill::CallbackOutage);
        self.report_check(hosts[0], "a drill", lost.map(|id| format!("child {id} is no longer declared")));
    }

    /// Starts a few children, because the random callers may have stopped all the others.
    fn start_some_children(&mut self, survivors: &[HostId], random: &mut Random) {
        for _ in 0..random.between(2, 6) {
            self.trial_starts += 1;
            let start = self.start_request(NEW_CHILD + self.trial_starts, survivors[0], survivors, TRIAL_TIMEOUT);
            self.expect_reply(
                survivors[0],
                "a start",
                start,
                |reply| matches!(reply, Reply::Start(Ok(StartOutcome::Done(result))) if result.status == Status::Ok),
            );
        }
        self.advance(PROBE_INTERVAL);
    }

    fn declared_at(&self, host: HostId) -> Vec<ChildId> {
        let rows = self.world.hub(host).into_iter().flat_map(|hub| hub.registry().iter());
        rows.filter(|(_, row)| row.spec.is_some()).map(|(id, _)| id.clone()).collect()
    }

    /// `None` once the run has failed. The steps of a drill return this, so that `?` skips the rest.
    pub(super) fn ok_so_far(&self) -> Option<()> {
        (!self.is_over()).then_some(())
    }

    /// Reports the outcome of a check to the oracles. `problem` describes the problem, or is `None` if the check
    /// passed.
    pub(super) fn report_check(
        &mut self,
        host: HostId,
        description: &'static str,
        problem: Option<String>,
    ) -> Option<()> {
        self.ok_so_far()?;
        self.world
            .notify_oracles(&Seen::TrialRequest { host, description, problem: problem.as_deref() });
        self.ok_so_far()
    }

    /// Lets `span` microseconds pass, while the oracles check their time limits.
    pub(super) fn advance(&mut self, span: u64) -> Option<()> {
        self.advance_until(span, |_| false)
    }

    /// Like [`Self::advance`], but ends as soon as `is_done`.
    pub(super) fn advance_until(&mut self, span: u64, is_done: impl Fn(&Run) -> bool) -> Option<()> {
        let until = self.world.now + span;
        while self.world.now < until && !is_done(self) && !self.is_over() {
            self.run_until((self.world.now + PROBE_INTERVAL).min(until));
            self.world.notify_oracles(&Seen::Probe);
        }
        self.ok_so_far()
    }

    /// Waits until all `hosts` are ready, have the same view of the members, and have nothing left to do.
    fn await_ready(&mut self, hosts: &[HostId], description: &'static str) -> Option<()> {
        let busy = |run: &Run| {
            let rests = |host: &HostId| {
                let hub = run.world.hub(*host);
                hub.is_some_and(|hub| hub.readiness().is_ok() && hub.is_settled() && hub.view().len() == hosts.len())
            };
            hosts.iter().copied().find(|host| !rests(host))
        };
        self.advance_until(self.converges_within(hosts), |run| busy(run).is_none())?;

        let problem = busy(self).map(|host| {
            let state = self.world.hub(host).map(|hub| (hub.readiness(), hub.view()));
            format!("n{} is not ready, or not at rest: {state:?}", host + 1)
        });
        self.report_check(hosts[0], description, problem)
    }

    /// Has a node leave, and waits until its process has ended.
    fn leave(&mut self, host: HostId, deadline: Duration) -> Option<()> {
        self.world.request(host, Request::Leave { deadline });
        self.await_exit(host, micros(deadline))
    }

    fn await_exit(&mut self, host: HostId, deadline: u64) -> Option<()> {
        let within = deadline + self.bounds().stop + self.bounds().slack;
        self.advance_until(within, |run| !run.world.is_up(host))?;
        self.report_check(host, "a leave", self.world.is_up(host).then(|| "the node is still there".to_owned()))
    }

    /// Ends a node's process, by either a graceful leave or a crash.
    fn leave_or_crash(&mut self, host: HostId, random: &mut Random) -> Option<()> {
        if random.coin() {
            return self.leave(host, Duration::from_secs(5));
        }
        self.world.crash(host, random.chance(250_000));
        self.ok_so_far()
    }

    /// Restarts the first of `hosts`, and waits until all are ready.
    fn restart_one(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        self.leave_or_crash(hosts[0], random)?;
        self.advance(random.log_between(1_000, 3_000_000))?;
        self.world.boot(hosts[0], false);
        self.await_ready(hosts, "a restart")
    }

    /// Whether the quorum's size depends on the number of known nodes.
    fn tracks_size(&self) -> bool {
        matches!(self.world.hub_in_effect().partition, Partition::MajorityQuorum { track_max_size: true, .. })
    }

    /// How many nodes the hub needs in order to serve when it has known `names` different nodes, assuming that no
    /// operator resets the cluster size.
    fn quorum_for(&self, names: usize) -> usize {
        let size = u32::try_from(if self.tracks_size() { names } else { self.setup.nodes }).unwrap_or(u32::MAX);
        grants(&self.world.hub_in_effect().partition, size).map_or(1, |needed| needed as usize)
    }
}
