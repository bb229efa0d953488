//! Trials: one more operation or fault on a converged cluster. Nothing else is wrong, so the checks can be strict.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::config::{Distribution, Partition, Synchronization};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::request::{StartOutcome, Status, StopOptions, StopOutcome, Target};
use process_hub_core::spec::Role;
use process_hub_core::steering::Steer;

use super::join::NEW_CHILD;
use super::{PROBE_INTERVAL, Run};
use crate::base::names::{child_id, node_name};
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::oracles::seen::Seen;
use crate::world::World;
use crate::world::act::PERMANENT_CUT_COUNTER;

/// A trial numbers its calls from this value on. The random callers' numbers never get this high.
pub(super) const FIRST_OPERATION: u64 = u64::MAX / 2;
/// How often a child refuses to snapshot or adopt a state, in millionths. It applies in a quarter of the trials.
const STATE_REFUSAL_RATE: u32 = 300_000;
/// One seed in this many has a trial, because a trial takes a third as long as a run.
const TRIAL_ONE_IN: u64 = 4;
/// One further seed in this many has the trial with shards, which few of their clusters allow.
const SHARDS_ONE_IN: u64 = TRIAL_ONE_IN;
/// How long the last node without a disk dials absent nodes that do not answer, before it leaves.
const SUCCESSOR_SEARCH_TIME: u64 = 3 * SECOND;
/// The timeout of a trial's requests, and the deadline of its leaves.
pub(super) const TRIAL_TIMEOUT: Duration = Duration::from_secs(60);

impl Run {
    /// Runs one trial, drawn from the seed, on a converged cluster.
    pub(super) fn trial(&mut self, survivors: &[HostId]) {
        if self.world.counts.contains_key(PERMANENT_CUT_COUNTER) {
            return self.check_relayed_requests(survivors);
        }
        if self.setup.seed % TRIAL_ONE_IN == 1 && self.world.may_have_other_settings() {
            return self.change_setting(survivors);
        }

        let is_balanced = matches!(self.world.hub_in_effect().distribution, Distribution::CentralizedLoadBalancer(_));
        let drawn = self
            .setup
            .seed
            .is_multiple_of(if is_balanced { TRIAL_ONE_IN / 2 } else { TRIAL_ONE_IN });
        let is_by_ring = self.world.hub_in_effect().distribution == Distribution::ConsistentHashing;
        let has_shards = is_by_ring && self.setup.seed % SHARDS_ONE_IN == SHARDS_ONE_IN - 1;

        // Under a quorum, run a trial only if all nodes are present: after losing nodes for good, the quorum may not
        // survive another loss.
        let spare = self.bounds().lease == 0 || (0..self.setup.nodes).all(|host| survivors.contains(&host));
        if !(drawn || has_shards) || !spare || survivors.len() < 2 || self.is_over() {
            return;
        }

        if self.world.has_lasting_steering {
            // Undo any drain or cordon that is left from when the cluster had a single node. The trial may remove the
            // only other node.
            self.end_steering(survivors);
        }

        self.wait_until_idle(survivors);
        let mut random = Random::new(self.setup.seed, Stream::Trial);
        self.world.notify_oracles(&Seen::Healed { survivors });
        if has_shards {
            return self.spread_shards(survivors, &mut random);
        }

        self.check_requests(survivors, &mut random);
        self.move_some(survivors, &mut random);
        if random.chance(250_000) {
            self.world.child_faults.state_refused = STATE_REFUSAL_RATE;
            self.world.child_faults.adopt_refused = STATE_REFUSAL_RATE;
        }

        match random.below(6) {
            _ if self.is_over() => {}
            _ if is_balanced && random.coin() => self.lose_leader(survivors, &mut random),
            _ if !self.quorum_admits_newcomer() && random.chance(250_000) => {
                self.reject_newcomer(survivors, &mut random)
            }
            0 => _ = self.shut_down(survivors, &mut random),
            1 => self.crash_migration_target(survivors, &mut random),
            2 => self.steer_nodes_rapidly(survivors, &mut random),
            3 => self.lose_while_paused(survivors, &mut random),
            4 => self.roll_out(survivors, &mut random),
            _ => self.restart_all(survivors, &mut random),
        }
    }

    /// Waits until the cluster is idle, as a trial requires. A node that has just joined may not have a complete view
    /// of the members yet. Also, a node that was switched off while joining is in no hub's view, so its loss may not
    /// have been detected yet.
    pub(super) fn wait_until_idle(&mut self, survivors: &[HostId]) {
        let until = self.world.now + self.converges_within(survivors);
        let is_busy = |world: &World| {
            survivors
                .iter()
                .any(|host| world.hub(*host).is_some_and(|hub| !hub.is_settled()))
        };

        while (self.world.counts_departed_member(survivors) || is_busy(&self.world))
            && self.world.now < until
            && !self.is_over()
        {
            self.run_until(self.world.now + PROBE_INTERVAL);
        }
    }

    /// Checks that the cluster converges again and then answers requests promptly.
    pub(super) fn check_recovery(&mut self, survivors: &[HostId], random: &mut Random) {
        self.agree(survivors);
        if !self.is_over() {
            self.world.notify_oracles(&Seen::Healed { survivors });
            self.check_requests(survivors, random);
        }
    }

    pub(super) fn agree(&mut self, survivors: &[HostId]) {
        self.world.notify_oracles(&Seen::Healed { survivors });
        let bound = self.converges_within(survivors);
        self.converge(survivors, bound);
    }

    /// Starts, calls and stops a child through a random host, then has all hosts get or start it. Each request must
    /// succeed promptly.
    pub(super) fn check_requests(&mut self, survivors: &[HostId], random: &mut Random) {
        let Some(host) = random.pick(survivors) else { return };
        self.trial_starts += 1;

        let hub = self.world.hub_id().clone();
        let child = NEW_CHILD + self.trial_starts;
        let timeout = TRIAL_TIMEOUT;
        let id = child_id(child);

        let start = self.start_request(child, host, survivors, timeout);
        self.expect_reply(
            host,
            "a start",
            start,
            |reply| matches!(reply, Reply::Start(Ok(StartOutcome::Done(result))) if result.status == Status::Ok),
        );

        let payload = bytes::Bytes::copy_from_slice(&(FIRST_OPERATION + self.trial_starts as u64).to_le_bytes());
        let call = Request::Call { hub, to: Target::Child(id.clone()), payload, timeout };
        self.expect_reply(host, "a call", call, |reply| matches!(reply, Reply::Call(Ok(_))));
        self.stop_promptly(host, id);
        self.race_get_or_starts(survivors, host, child);
    }

    /// Stops a child through `host`. The request must succeed promptly.
    pub(super) fn stop_promptly(&mut self, host: HostId, id: ChildId) {
        let options = StopOptions { timeout: TRIAL_TIMEOUT, ..StopOptions::default() };
        let stop = Request::Stop { hub: self.world.hub_id().clone(), ids: vec![id], options };
        self.expect_reply(
            host,
            "a stop",
            stop,
            |reply| matches!(reply, Reply::Stop(Ok(StopOutcome::Done(result))) if result.status == Status::Ok),
        );
    }

    /// Sends a request to `host`. The reply must satisfy `good`, and arrive within the time that a request may take in
    /// an idle cluster.
    pub(super) fn expect_reply(
        &mut self,
        host: HostId,
        description: &'static str,
        request: Request,
        good: impl Fn(&Reply) -> bool,
    ) {
        // Allow an extra second for a move under a custom synchronization strategy. Such a strategy may omit a
        // broadcast, which is then sent again, and this can happen on each of the three nodes involved in a move.
        let is_custom = matches!(self.world.hub_in_effect().synchronization, Synchronization::Custom(_));
        let is_move = matches!(request, Request::Steer { act: Steer::Migrate { .. }, .. });
        let within = self.bounds().answers + if is_custom && is_move { SECOND } else { 0 };
        self.world.keep_replies = true;

        let id = self.world.request(host, request);
        self.expect_within(host, description, within, |run| {
            (!run.world.replies.contains_key(&(host, id))).then(|| "it is not answered".to_owned())
        });

        if let Some(reply) = self.world.replies.remove(&(host, id)).filter(|reply| !good(reply)) {
            self.world.notify_oracles(&Seen::TrialRequest {
                host,
                description,
                problem: Some(&format!("answered with {reply:?}")),
            });
        }
    }

    /// Waits up to `within` microseconds for `problem` to return `None`, and reports the outcome to the oracles.
    pub(super) fn expect_within(
        &mut self,
        host: HostId,
        description: &'static str,
        within: u64,
        problem: impl Fn(&Run) -> Option<String>,
    ) {
        let until = self.world.now + within;
        while problem(self).is_some() && self.world.now < until && !self.is_over() {
            self.run_until((self.world.now + 1_000).min(until));
        }

        if !self.is_over() {
            let problem = problem(self).map(|problem| format!("{problem} after {within} us"));
            self.world
                .notify_oracles(&Seen::TrialRequest { host, description, problem: problem.as_deref() });
        }
    }

    /// Has all nodes leave almost at once, some of them cordoned. No node remains to take over children, so none should
    /// wait for a handover. Returns whether all were cordoned.
    fn shut_down(&mut self, survivors: &[HostId], random: &mut Random) -> bool {
        self.world.count("trial_shutdown");
        let cordoned: Vec<_> = survivors.iter().copied().filter(|_| random.chance(250_000)).collect();
        for host in &cordoned {
            self.world.steer(*host, Steer::Cordon);
        }

        let mut order = survivors.to_vec();
        random.shuffle(&mut order);

        let gap = random.log_between(1, 10_000);
        for host in order {
            self.world.request(host, Request::Leave { deadline: TRIAL_TIMEOUT });
            self.run_until(self.world.now + random.between(0, gap));
        }

        let seeks_heir = !self.setup.disks && survivors.len() < self.world.hosts.len();
        let within =
            self.bounds().leaves * survivors.len() as u64 / 2 + if seeks_heir { SUCCESSOR_SEARCH_TIME } else { 0 };
        self.expect_within(survivors[0], "a shutdown of all", within, |run| {
            let left = survivors.iter().filter(|host| run.world.is_up(**host)).count();
            (left > 0).then(|| format!("{left} are still there"))
        });
        cordoned == survivors
    }

    /// Shuts all nodes down and starts them again, as an orchestrator does.
    fn restart_all(&mut self, survivors: &[HostId], random: &mut Random) {
        let all_are_cordoned = self.shut_down(survivors, random);
        if self.is_over() {
            return;
        }

        self.world.count("trial_restart_of_all");
        for host in survivors {
            self.run_until(self.world.now + random.log_between(1, SECOND));
            self.world.boot(*host, false);
        }

        // Cordons are saved on disk and survive the restart, and a new child cannot start while all nodes are cordoned.
        if all_are_cordoned {
            self.world.steer(survivors[0], Steer::Uncordon);
        }
        if self.world.can_meet(survivors) {
            self.check_recovery(survivors, random);
        }
    }

    /// Restarts the nodes one by one, each as soon as the previous one reports ready. No declared child may be lost,
    /// however few nodes there are.
    fn roll_out(&mut self, survivors: &[HostId], random: &mut Random) {
        if !self.world.can_rejoin(survivors) {
            return;
        }

        self.world.count("trial_roll_out");
        let declared = |run: &Run| -> BTreeSet<ChildId> {
            let hub = survivors.first().and_then(|host| run.world.hub(*host));
            let rows = hub.into_iter().flat_map(|hub| hub.registry().iter());
            rows.filter(|(_, row)| row.spec.is_some()).map(|(id, _)| id.clone()).collect()
        };

        let before = declared(self);
        let mut order = survivors.to_vec();
        random.shuffle(&mut order);

        let setting = random.coin().then(|| random.below(5) as u8);
        let deadline = u64::try_from(TRIAL_TIMEOUT.as_micros()).unwrap_or(u64::MAX);
        self.world.roll_out(&order, deadline, setting);

        let within = (self.bounds().leaves + self.converges_within(survivors)) * survivors.len() as u64;
        self.expect_within(survivors[0], "a rolling restart", within, |run| {
            run.world.operator.is_rolling_out().then(|| "not all are back".to_owned())
        });

        if self.is_over() {
            return;
        }

        self.check_recovery(survivors, random);
        let lost: Vec<_> = before.difference(&declared(self)).map(ToString::to_string).collect();
        let problem = (!lost.is_empty()).then(|| format!("{} are no longer declared", lost.join(", ")));
        if !self.is_over() {
            self.world.notify_oracles(&Seen::TrialRequest {
                host: survivors[0],
                description: "a rolling restart",
                problem: problem.as_deref(),
            });
        }
    }

    /// Some of the children that are declared, in random order.
    pub(super) fn some_children(&self, at: HostId, most: u64, random: &mut Random) -> Vec<ChildId> {
        let Some(hub) = self.world.hub(at) else { return Vec::new() };
        let declared = hub.registry().iter().filter(|(_, row)| row.spec.is_some());
        let mut ids: Vec<_> = declared.map(|(id, _)| id.clone()).collect();
        random.shuffle(&mut ids);
        ids.truncate(random.between(1, most) as usize);
        ids
    }

    fn migrate(&mut self, by: HostId, ids: Vec<ChildId>, to: HostId) {
        for id in ids {
            self.world
                .steer(by, Steer::Migrate { id, to: node_name(to), timeout: Duration::from_secs(5) });
        }
    }

    /// Migrates children to a node that crashes at that moment and later restarts.
    fn crash_migration_target(&mut self, survivors: &[HostId], random: &mut Random) {
        self.world.count("trial_lost_target");
        let (Some(target), Some(by)) = (random.pick(survivors), random.pick(survivors)) else { return };

        let ids = self.some_children(by, 4, random);
        self.migrate(by, ids, target);
        self.run_until(self.world.now + random.log_between(1, SECOND));
        self.world.crash(target, random.coin());
        self.run_until(self.world.now + random.log_between(1, 20 * SECOND));
        self.world.boot(target, false);
        self.check_recovery(survivors, random);
    }

    /// Crashes the load balancer's leader while children wait for a node. The next leader must assign them without a
    /// further membership change.
    fn lose_leader(&mut self, survivors: &[HostId], random: &mut Random) {
        let leader = self
            .world
            .hub(survivors[0])
            .and_then(|hub| self.world.host_named(hub.leader()?));
        let Some(leader) = leader else { return };

        let stay: Vec<_> = survivors.iter().copied().filter(|host| *host != leader).collect();
        // The remaining nodes must still have a quorum, if one is needed.
        let serves = match self.world.hub_in_effect().partition {
            Partition::Divergence => true,
            _ => self.bounds().quorum > 0 && stay.len() >= self.bounds().quorum.max(survivors.len() / 2 + 1),
        };
        if !serves {
            return;
        }

        self.world.count("trial_lost_leader");
        for _ in 0..random.between(1, 4) {
            let Some(by) = random.pick(&stay) else { return };
            self.trial_starts += 1;
            let start = self.start_request(NEW_CHILD + self.trial_starts, by, survivors, TRIAL_TIMEOUT);
            self.world.request(by, start);
            self.run_until(self.world.now + random.log_between(1, 2_000));
        }

        self.world.crash(leader, random.coin());
        self.agree(&stay);
        if self.is_over() {
            return;
        }

        self.world.boot(leader, false);
        self.check_recovery(survivors, random);
    }

    /// Cordons nodes, drains them and changes their weights in quick succession. The cluster must converge while these
    /// commands are still in effect.
    fn steer_nodes_rapidly(&mut self, survivors: &[HostId], random: &mut Random) {
        self.world.count("trial_operators");
        for _ in 0..random.between(2, 8) {
            let Some(host) = random.pick(survivors) else { return };
            let act = match random.below(6) {
                0 | 1 => Steer::Cordon,
                2 | 3 => Steer::Drain { deadline: Duration::from_secs(5) },
                4 => Steer::Undrain,
                _ => Steer::Weight(u32::try_from(random.below(4)).unwrap_or(1)),
            };
            self.world.steer(host, act);
            self.run_until(self.world.now + random.log_between(1, SECOND));
        }
        self.agree(survivors);
    }

    /// Migrates children and crashes a node while rebalancing is paused. Every child must still run.
    fn lose_while_paused(&mut self, survivors: &[HostId], random: &mut Random) {
        self.world.count("trial_paused");
        let Some(lost) = random.pick(survivors) else { return };
        let stay: Vec<_> = survivors.iter().copied().filter(|host| *host != lost).collect();
        let Some(by) = random.pick(&stay) else { return };

        self.world.steer(by, Steer::Pause);
        for _ in 0..random.between(0, 3) {
            self.run_until(self.world.now + random.log_between(1, SECOND));
            let ids = self.some_children(by, 4, random);
            let to = random.pick(survivors).unwrap_or(by);
            self.migrate(by, ids, to);
        }

        self.run_until(self.world.now + random.log_between(1, 2 * SECOND));
        self.world.crash(lost, random.coin());
        self.world.notify_oracles(&Seen::Healed { survivors: &stay });

        let within = self.converges_within(&stay);
        self.expect_within(by, "a rescue in a pause", within, |run| {
            run.describe_unserved_child(&stay).filter(|_| !run.is_locked(&stay))
        });
        self.world.steer(by, Steer::Resume);
        self.world.boot(lost, false);
        self.check_recovery(survivors, random);
    }

    fn is_locked(&self, survivors: &[HostId]) -> bool {
        survivors
            .iter()
            .any(|host| self.world.hub(*host).is_some_and(process_hub_core::Hub::is_locked))
    }

    /// Describes a declared child that has an owner but no serving copy, or no active copy although the hub requires
    /// one. Returns `None` if there is no such child.
    fn describe_unserved_child(&self, survivors: &[HostId]) -> Option<String> {
        let hub = survivors.first().and_then(|host| self.world.hub(*host))?;
        let truth = &self.world.observer.truth;
        let leads = |id: &ChildId| {
            let live = truth.live(id).iter().map(|key| &truth.instances[key]);
            live.filter(|copy| copy.serves())
                .any(|copy| copy.role == Role::Active || !truth.bounds.one_active)
        };

        let mut wanted = hub
            .registry()
            .iter()
            .filter(|(id, row)| row.spec.is_some() && !hub.owners(id).is_empty());
        wanted
            .find(|(id, _)| !leads(id))
            .map(|(id, _)| format!("child {id} is not served"))
    }

    /// Boots a new node although the quorum admits no more. Its rejection must not disturb the cluster.
    fn reject_newcomer(&mut self, survivors: &[HostId], random: &mut Random) {
        self.world.count("trial_refused_newcomer");
        let newcomer = self.world.add_host(survivors);
        self.world.boot(newcomer, false);

        for _ in 0..random.between(1, 3) {
            self.run_until(self.world.now + random.log_between(1, 2 * SECOND));
            self.check_requests(survivors, random);
        }

        self.run_until(self.world.now + PROBE_INTERVAL);
        self.world.crash(newcomer, random.coin());
        self.check_recovery(survivors, random);
    }
}
