//! The drill in which an operator rolls a bad release out, guided by readiness alone, and takes it back. It checks
//! guarantee 21a through calls and readiness: while a node remains that can take a state, the state is not lost, and
//! some node is ready.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::NotReady;
use process_hub_core::config::Migration;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::request::{StartOutcome, Status, Target};
use process_hub_core::spec::{ChildSpec, Restart};

use crate::base::names::child_id;
use crate::base::random::Random;
use crate::base::{HostId, SECOND, micros};
use crate::run::Run;
use crate::run::join::NEW_CHILD;
use crate::run::trial::{FIRST_OPERATION, TRIAL_TIMEOUT};
use crate::world::bad_release::Release;

const DESCRIPTION: &str = "a bad release";
/// How long the operator gives a node to leave, and how long a node may refuse before the rollout halts.
const LEAVE_DEADLINE: Duration = Duration::from_secs(15);
const PROBE_TIMEOUT: u64 = 4 * SECOND;

/// A state that waits for a taker under cold swap must outlive a node's start and its trial.
const MIN_STATE_TTL: Duration = Duration::from_secs(5);
/// When the last ready node begins to leave, the others must hear of that before one of them steps in.
const TIME_TO_STEP_IN: u64 = 3 * SECOND;

const SORTS: [(Release, &str); 4] = [
    (Release::LacksKinds, "release_lacks_kinds"),
    (Release::OtherType, "release_has_other_type"),
    (Release::WritesNewType, "release_writes_new_type"),
    (Release::CannotServe, "release_cannot_serve"),
];

/// The operator's knowledge.
struct Rollout {
    hosts: Vec<HostId>,
    /// The hosts that have served since before the drill, and were not asked to leave.
    untouched: Vec<HostId>,
    /// The last count that each judged child has replied with, and the time of that call.
    counts: BTreeMap<ChildId, (u64, u64)>,
}

impl Run {
    pub(super) fn roll_out_bad_release(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        if self.world.has_lasting_steering {
            self.end_steering(hosts);
        }
        self.settle(hosts)?;

        let hub = self.world.hub(hosts[0])?;
        let migration = &hub.config().migration;
        let drops_states_early =
            matches!(migration, Migration::ColdSwap { state_ttl, .. } if *state_ttl < MIN_STATE_TTL);
        if self.quorum_for(hosts.len()) >= hosts.len() || hub.steering().paused || drops_states_early {
            return self.ok_so_far();
        }
        let is_free = |spec: &ChildSpec| spec.restart == Restart::Permanent && spec.requires.is_empty();
        let free = hub
            .registry()
            .iter()
            .filter(|(_, row)| row.spec.as_deref().is_some_and(is_free));
        let rollout = &mut Rollout {
            hosts: hosts.to_vec(),
            untouched: hosts.to_vec(),
            counts: free.map(|(id, _)| (id.clone(), (0, 0))).collect(),
        };

        // A node with alter handlers announces no kinds.
        let sorts = if self.world.has_alter_handlers { &SORTS[1..] } else { &SORTS };
        let (bad, counter) = random.pick(sorts)?;
        self.world.count(counter);
        self.world.releases.deployed = Some(Release::Old);
        self.call_all(rollout, &[])?;

        let mut changed = self.roll_forward(rollout, bad, random)?;
        if let Some(old) = random.pick(&rollout.untouched)
            && random.coin()
        {
            self.world.count("old_node_restarts_beside_bad_release");
            self.replace(rollout, old, Release::Old, false, random)?;
        }

        random.shuffle(&mut changed);
        for host in changed {
            self.replace(rollout, host, Release::Old, false, random)?;
        }
        self.await_ready(hosts, "a release that is taken back")
    }

    /// Replaces one node after the other, until one stays or is not ready. Returns the hosts with the bad release.
    fn roll_forward(&mut self, rollout: &mut Rollout, bad: Release, random: &mut Random) -> Option<Vec<HostId>> {
        let mut changed = Vec::new();
        for host in rollout.hosts.clone() {
            // Without the guard, the last node with the kinds would go, and no child could answer.
            let is_guarded = bad == Release::LacksKinds || random.coin();
            if !self.replace(rollout, host, bad, is_guarded, random)? {
                self.world.count("rollout_halted_by_leave");
                break;
            }

            changed.push(host);
            if !self.is_ready(host) {
                self.world.count("rollout_halted_by_readiness");
                break;
            }

            // Later nodes may also fail on the states of the bad release, which say nothing about themselves.
            let is_first = changed.len() == 1 && !rollout.untouched.is_empty();
            let hides_failures = is_first && self.world.failed_states(host).count() > 1;
            self.report_check(
                host,
                DESCRIPTION,
                hides_failures.then(|| "it fails on states, and is ready".to_owned()),
            )?;
        }

        Some(changed)
    }

    /// Restarts a host with a release, and checks all states. Returns false if the guard has kept the node.
    fn replace(
        &mut self,
        rollout: &mut Rollout,
        host: HostId,
        release: Release,
        is_guarded: bool,
        random: &mut Random,
    ) -> Option<bool> {
        rollout.untouched.retain(|other| *other != host);
        let doomed = self.doomed_children(rollout, host);
        let deadline = LEAVE_DEADLINE;
        let leave = if is_guarded {
            Request::TryLeave { hub: None, deadline, guards_last_copies: true }
        } else {
            Request::Leave { deadline }
        };

        let leave = self.world.request(host, leave);
        let within = micros(deadline) + self.bounds().stop + self.bounds().slack;
        self.watch_until(rollout, within, |run| run.world.replies.contains_key(&(host, leave)))?;
        if let Some(Reply::Stayed(_)) = self.world.replies.remove(&(host, leave)) {
            self.call_all(rollout, &[])?;
            return Some(false);
        }
        self.await_exit(host, micros(deadline))?;

        self.world.releases.deployed = Some(release);
        self.world.boot(host, false);
        let pause = random.log_between(1_000, SECOND);
        self.watch_until(rollout, pause, |_| false)?;
        self.start_more(rollout, host, random)?;

        let is_judged = |run: &Run| {
            let readiness = run.world.hub(host).map(process_hub_core::Hub::readiness);
            matches!(readiness, Some(Ok(()) | Err(NotReady::UndecodableStates)))
        };
        self.watch_until(rollout, self.converges_within(&rollout.hosts), is_judged)?;
        self.report_check(host, DESCRIPTION, (!is_judged(self)).then(|| "it comes to no verdict".to_owned()))?;

        let timeout = random.log_between(1_000, PROBE_TIMEOUT);
        self.watch_until(rollout, timeout, |run| run.is_ready(host))?;
        self.call_all(rollout, &doomed)?;
        Some(true)
    }

    /// The children of a host whose states no other node can take.
    fn doomed_children(&self, rollout: &Rollout, host: HostId) -> Vec<ChildId> {
        let writer = self.world.release_of(host);
        let takes = |other: &HostId| *other != host && self.world.release_of(*other).takes(writer);
        if rollout.hosts.iter().any(takes) {
            return Vec::new();
        }

        // A state of this host may be on its way to another node, or back.
        let is_elsewhere = |id: &ChildId| self.serving(id).iter().any(|other| *other != host);
        rollout.counts.keys().filter(|id| !is_elsewhere(id)).cloned().collect()
    }

    /// Starts children while a node joins. A start may fail only if no node has the kind.
    fn start_more(&mut self, rollout: &mut Rollout, joining: HostId, random: &mut Random) -> Option<()> {
        let by = rollout.hosts.iter().copied().find(|host| *host != joining)?;
        for _ in 0..random.below(3) {
            self.trial_starts += 1;
            let child = NEW_CHILD + self.trial_starts;
            let start = self.start_request(child, by, &rollout.hosts, TRIAL_TIMEOUT);
            let start = self.world.request(by, start);

            let reply = self.await_reply(rollout, by, start)?;
            let is_up = matches!(&reply, Reply::Start(Ok(StartOutcome::Done(result))) if result.status == Status::Ok);
            self.report_check(by, DESCRIPTION, (!is_up).then(|| format!("a start is answered with {reply:?}")))?;
            rollout.counts.insert(child_id(child), (0, 0));
        }

        Some(())
    }

    /// Calls each child, which must go on from its last count unless it is `doomed`.
    fn call_all(&mut self, rollout: &mut Rollout, doomed: &[ChildId]) -> Option<()> {
        let by = rollout.hosts[0];
        let knows_all = |run: &Run| {
            let declared = run.declared_at(by);
            rollout.counts.keys().all(|id| declared.contains(id))
        };
        self.watch_until(rollout, PROBE_TIMEOUT, knows_all)?;

        let called_at = self.world.now;
        let mut calls = Vec::new();
        for id in rollout.counts.keys() {
            self.trial_starts += 1;
            let payload = Bytes::copy_from_slice(&(FIRST_OPERATION + self.trial_starts as u64).to_le_bytes());
            let hub = self.world.hub_id().clone();
            let call = Request::Call { hub, to: Target::Child(id.clone()), payload, timeout: TRIAL_TIMEOUT };
            calls.push((id.clone(), self.world.request(by, call)));
        }

        for (id, call) in calls {
            let reply = self.await_reply(rollout, by, call)?;
            let Reply::Call(Ok(bytes)) = &reply else {
                return self.report_check(by, DESCRIPTION, Some(format!("a call to {id} is answered with {reply:?}")));
            };

            let count = bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
            let (before, since) = rollout.counts.insert(id.clone(), (count, called_at))?;
            let is_lost = count <= before;
            self.world
                .count(if is_lost { "state_lost_in_rollout" } else { "state_kept_in_rollout" });

            let may_be_lost = doomed.contains(&id) || self.was_lost_by_serving(&id, since);
            let problem = (is_lost && !may_be_lost).then(|| format!("{id} has lost a state that a node could take"));
            self.report_check(by, DESCRIPTION, problem)?;
        }

        Some(())
    }

    /// Whether a node on which the child could not begin to serve has reported the loss of its state.
    pub(super) fn was_lost_by_serving(&self, child: &ChildId, since: u64) -> bool {
        self.world.hooks.iter().any(|(at, host, event)| {
            let is_loss = |id: &ChildId, reason: &str| id == child && reason == "told to fail";
            let is_counted = matches!(event, HookEvent::MigrationFailed { id, reason, .. } if is_loss(id, reason));
            *at >= since && is_counted && self.had_second_failing_node(*host)
        })
    }

    /// Whether the bad release has reached a further node, so that a state may have failed twice in a row.
    fn had_second_failing_node(&self, host: HostId) -> bool {
        self.world.hosts_that_had(Release::CannotServe).any(|other| other != host)
    }

    fn await_reply(&mut self, rollout: &Rollout, host: HostId, request: RequestId) -> Option<Reply> {
        let key = (host, request);
        self.watch_until(rollout, micros(TRIAL_TIMEOUT) + SECOND, |run| run.world.replies.contains_key(&key))?;

        let reply = self.world.replies.remove(&key);
        self.report_check(host, DESCRIPTION, reply.is_none().then(|| "a request is not answered".to_owned()))?;
        reply
    }

    fn is_ready(&self, host: HostId) -> bool {
        self.world.hub(host).is_some_and(|hub| hub.readiness().is_ok())
    }

    /// Lets time pass until `is_done`, and probes the nodes' readiness meanwhile.
    fn watch_until(&mut self, rollout: &Rollout, span: u64, is_done: impl Fn(&Run) -> bool) -> Option<()> {
        let unready_veteran = |run: &Run| rollout.untouched.iter().copied().find(|host| !run.is_ready(*host));
        let is_any_ready = |run: &Run| rollout.hosts.iter().any(|host| run.is_ready(*host));

        let end = self.world.now + span;
        loop {
            let left = end.saturating_sub(self.world.now);
            self.advance_until(left, |run| is_done(run) || unready_veteran(run).is_some() || !is_any_ready(run))?;
            let must_step_in = unready_veteran(self).is_none() && !is_any_ready(self);
            if must_step_in {
                self.advance_until(TIME_TO_STEP_IN, is_any_ready)?;
            }

            let problem = match unready_veteran(self) {
                Some(host) => Some(format!("n{} has served all along, and is not ready", host + 1)),
                None => (!is_any_ready(self)).then(|| "no node is ready".to_owned()),
            };
            self.report_check(rollout.hosts[0], DESCRIPTION, problem)?;
            if !must_step_in {
                return Some(());
            }
        }
    }
}
