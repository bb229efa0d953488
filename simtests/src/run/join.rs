//! Checks that after any faults, a child can be started and a new node can join: invariant USABLE of
//! `simtests/README.md`.

use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::{Distribution, Partition};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::request::{StartOptions, StartOutcome, Status};

use super::{PROBE_INTERVAL, Run};
use crate::base::HostId;
use crate::base::names::{child_id, node_name};
use crate::oracles::seen::Seen;
use crate::world::act::{Declared, Restarts};

/// The number of the child that this check starts. The random callers never use it.
pub(super) const NEW_CHILD: usize = 1_000;

impl Run {
    /// The time within which the cluster must converge, in microseconds, given the current number of declared children.
    pub(super) fn converges_within(&self, survivors: &[HostId]) -> u64 {
        let declared = survivors
            .iter()
            .filter_map(|host| self.world.hub(*host))
            .map(|hub| hub.registry().len());
        // Allow for ten more children: while a stop is in progress, some children may be missing from the registries
        // and reappear later.
        self.bounds().convergence_time(declared.max().unwrap_or(0) + 10)
    }

    /// Configures all nodes of `survivors` with the same shared settings, and waits until those settings are in effect.
    pub(super) fn align_wishes(&mut self, survivors: &[HostId]) {
        if !self.world.may_have_other_settings() {
            return;
        }

        let before = self.world.hub_in_effect().shared_fields();
        self.world.notify_oracles(&Seen::Healed { survivors });
        self.world.align_wishes(survivors[0]);
        if self.world.hub_in_effect().shared_fields() != before {
            self.agree(survivors);
        }
    }

    /// Starts a child on a node of `survivors`, adds a brand-new node, and checks that both succeed. Returns the hosts
    /// that serve afterwards: none if a host of `survivors` is locked.
    pub(super) fn join(&mut self, survivors: Vec<HostId>) -> Vec<HostId> {
        let Some(first) = survivors.first().copied() else { return survivors };
        let serves = |host: &HostId| self.world.hub(*host).is_some_and(|hub| !hub.is_locked());
        if self.is_over() || !survivors.iter().all(serves) {
            return Vec::new();
        }
        if !self.quorum_admits_newcomer() {
            return survivors;
        }

        // Notify the oracles that the quiet period is over.
        self.world.notify_oracles(&Seen::Healed { survivors: &survivors });
        let bound = self.converges_within(&survivors);
        let request = self.start_new_child(first, &survivors, Duration::from_micros(bound));
        self.run_until(self.world.now + PROBE_INTERVAL);

        let newcomer = self.world.add_host(&survivors);
        let all = [survivors, vec![newcomer]].concat();
        self.world.notify_oracles(&Seen::Healed { survivors: &all });
        self.world.boot(newcomer, false);

        let until = self.world.now + bound + PROBE_INTERVAL;
        let mut problem = Some(String::new());
        while problem.is_some() && self.world.now < until && !self.is_over() {
            self.run_until(self.world.now + PROBE_INTERVAL);
            self.world.notify_oracles(&Seen::Probe);
            problem = self.start_problem(first, request);
            if problem.is_none() && !self.has_converged(&all) {
                problem = Some("not all agree with a new node".to_owned());
            }
        }

        if !self.is_over() {
            self.world
                .notify_oracles(&Seen::Joined { host: newcomer, problem: problem.as_deref() });
        }

        all
    }

    fn start_new_child(&mut self, at: HostId, survivors: &[HostId], timeout: Duration) -> RequestId {
        self.world.keep_replies = true;
        let start = self.start_request(NEW_CHILD, at, survivors, timeout);
        self.world.request(at, start)
    }

    /// Builds the request that host `at` uses to start a child which the random callers never use.
    pub(super) fn start_request(&self, child: usize, at: HostId, survivors: &[HostId], timeout: Duration) -> Request {
        let guided = self.world.config.hub.distribution == Distribution::Guided;
        let copies = self.world.hub(at).map_or(1, Hub::copies);
        let others = (0..).filter(|host| !survivors.contains(host));
        let nodes = survivors.iter().copied().chain(others).take(copies).map(node_name).collect();
        let child_mapping = guided.then(|| [(child_id(child), nodes)].into_iter().collect());
        let options = StartOptions { timeout, child_mapping, ..StartOptions::default() };
        let version = u64::MAX - (child - NEW_CHILD) as u64;
        let declared = Declared { child, version, restart: Restarts::Permanent, tagged: false };
        Request::Start { hub: self.world.hub_id().clone(), children: vec![declared.spec()], options }
    }

    /// Describes the problem if a start has failed or has no answer yet.
    fn start_problem(&self, host: HostId, request: RequestId) -> Option<String> {
        match self.world.replies.get(&(host, request)) {
            None => Some("the start of a child is not answered".to_owned()),
            Some(Reply::Start(Ok(StartOutcome::Done(result)))) if result.status == Status::Ok => None,
            Some(other) => Some(format!("the start of a child is answered with {other:?}")),
        }
    }

    /// Whether the quorum rule allows one more node to join. The number of node names is limited, because with more
    /// names two parts of the cluster could both have a quorum.
    pub(super) fn quorum_admits_newcomer(&self) -> bool {
        let names = self.setup.nodes + 1;
        match self.world.hub_in_effect().partition {
            Partition::StaticQuorum { .. } => names < 2 * self.bounds().quorum,
            Partition::MajorityQuorum { initial_cluster_size, track_max_size: false } => {
                names <= initial_cluster_size as usize
            }
            _ => true,
        }
    }
}
