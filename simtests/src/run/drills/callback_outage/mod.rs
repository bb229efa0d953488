//! The drill in which the children's callbacks fail, panic or hang, while operators go on with their work. A bad release
//! is such an outage on the new nodes. This file has the operators' acts, and `promises` what the operators may expect.

mod promises;

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Migration, Redundancy};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::steering::Steer;

use self::promises::Promises;
use crate::base::names::{child_id, hub_id, node_name, other_kind};
use crate::base::random::Random;
use crate::base::{HostId, MILLISECOND, SECOND, micros, percent};
use crate::plan::generator::Outage;
use crate::run::Run;
use crate::run::join::NEW_CHILD;
use crate::run::trial::TRIAL_TIMEOUT;
use crate::world::callback_outage::{Callback, CallbackOutage, Cause, Failure, Scope};

/// A node that has been ready for so long is no longer new.
const NEW_FOR: u64 = 61 * SECOND;
/// How long an operator waits for a new node at most, before the roll halts.
const PROBE_TIMEOUT: u64 = 20 * SECOND;

/// The operators' actions during the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scene {
    Join,
    Leave,
    Drain,
    Roll,
    /// The whole network fails, so that all nodes lose their quorum.
    Lock,
    BadRelease,
}

impl Scene {
    fn counter_name(self) -> &'static str {
        match self {
            Self::Join => "outage_meets_join",
            Self::Leave => "outage_meets_leave",
            Self::Drain => "outage_meets_drain",
            Self::Roll => "outage_meets_roll",
            Self::Lock => "outage_meets_lock",
            Self::BadRelease => "bad_release",
        }
    }
}

impl Run {
    pub(super) fn fail_callbacks(&mut self, hosts: &[HostId], random: &mut Random) -> Option<()> {
        if self.world.has_lasting_steering {
            self.end_steering(hosts);
        }

        let started = self.start_two_kinds(hosts, random);
        self.settle(hosts)?;
        let promises = &mut Promises::new(self, hosts, started)?;
        self.call_all(promises)?;

        let scene = self.draw_scene(hosts, random)?;
        self.world.count(scene.counter_name());
        if random.chance(percent(20)) {
            self.watch(promises, NEW_FOR)?;
        }
        if scene == Scene::Join {
            self.leave_in_outage(promises, hosts[0], false, TRIAL_TIMEOUT)?;
            self.watch(promises, random.log_between(MILLISECOND, 3 * SECOND))?;
        }

        let outage = self.draw_outage(scene, promises, random)?;
        let until = outage.until;
        self.about += &format!(" [{scene:?} {outage}]");
        self.world.begin_callback_outage(outage);
        match scene {
            Scene::Join => self.join_in_outage(promises, hosts[0], random)?,
            Scene::Leave => self.leave_and_return(promises, hosts[0], random)?,
            Scene::Drain => self.drain_in_outage(promises, hosts[0], random)?,
            Scene::Roll => _ = self.roll_in_outage(promises, random)?,
            Scene::Lock => self.lock_in_outage(promises, random)?,
            Scene::BadRelease => self.roll_forward_and_back(promises, random)?,
        }

        if scene != Scene::BadRelease {
            self.watch(promises, until.saturating_sub(self.world.now))?;
        }
        // A child that cannot stay where it is gets a pin if its owner lacks the kind. So does a replica whose arguments
        // its owner cannot read.
        let leaves_pins = |outage: &CallbackOutage| {
            outage.cause == Cause::LacksKinds || outage.rejects_specs() && !self.has_stand_ins()
        };
        promises.has_pins |= self.world.ongoing_outage().is_some_and(leaves_pins);

        self.world.end_callback_outage();
        self.world.undo_steering(hosts);
        self.check_no_trace(promises)
    }

    /// Starts enough children that several of each kind move with any node, and often many more than may move at once.
    fn start_two_kinds(&mut self, hosts: &[HostId], random: &mut Random) -> BTreeSet<ChildId> {
        let count = random.log_between(4, 40);
        (0..count)
            .map(|_| self.start_child_of_any_kind(hosts[0], hosts, random))
            .collect()
    }

    fn start_child_of_any_kind(&mut self, by: HostId, hosts: &[HostId], random: &mut Random) -> ChildId {
        self.trial_starts += 1;
        let child = NEW_CHILD + self.trial_starts;
        let mut start = self.start_request(child, by, hosts, TRIAL_TIMEOUT);
        if let Request::Start { children, .. } = &mut start
            && random.chance(percent(30))
        {
            children[0].kind = other_kind();
        }

        self.world.request(by, start);
        child_id(child)
    }

    fn draw_scene(&self, hosts: &[HostId], random: &mut Random) -> Option<Scene> {
        let can_spare_node = self.quorum_for(hosts.len()) < hosts.len();
        // The nodes return one by one. States survive a lock only if the first nodes wait for the others.
        let waits_for_all = self.world.hub_in_effect().recovery_grace >= HubConfig::new(hub_id()).recovery_grace;
        let keeps_states = self.bounds().quorum > 0 && self.bounds().all_hand_over && waits_for_all;
        let scenes = [
            (Scene::Join, 3, can_spare_node),
            (Scene::Leave, 4, can_spare_node),
            (Scene::Drain, 2, true),
            (Scene::Roll, 2, can_spare_node),
            (Scene::Lock, 8, keeps_states),
            (Scene::BadRelease, 4, can_spare_node),
        ];

        let fitting = scenes.into_iter().filter(|(.., fits)| *fits);
        random.weighted(fitting.map(|(scene, weight, _)| (scene, weight)))
    }

    fn draw_outage(&mut self, scene: Scene, promises: &Promises, random: &mut Random) -> Option<CallbackOutage> {
        let cause = self.draw_cause(scene, random)?;
        let mut spared = match random.below(5) {
            0 => promises.children_of(&other_kind()).cloned().collect(),
            1 => promises.children().filter(|_| random.coin()).cloned().collect(),
            _ => BTreeSet::new(),
        };
        if cause == Cause::LacksKinds {
            spared.clear();
        }

        if scene == Scene::BadRelease {
            let from = self.world.now;
            return Some(CallbackOutage { cause, scope: Scope::NewRelease, spared, from, until: u64::MAX });
        }

        // Most outages come from a database that all nodes share.
        let mut hosts = promises.hosts.clone();
        if random.chance(percent(40)) {
            random.shuffle(&mut hosts);
            hosts.truncate(1 + random.below(hosts.len() - 1));
        }

        // An outage that begins a little late strikes moves that are under way.
        let delay = if random.chance(percent(25)) {
            random.log_between(100, SECOND)
        } else {
            0
        };
        let from = self.world.now + delay;
        let span = if random.chance(percent(15)) {
            random.between(60 * SECOND, 300 * SECOND)
        } else {
            random.log_between(SECOND, 60 * SECOND)
        };
        Some(CallbackOutage { cause, scope: Scope::Hosts(hosts), spared, from, until: from + span })
    }

    fn draw_cause(&mut self, scene: Scene, random: &mut Random) -> Option<Cause> {
        let all = [Callback::Start, Callback::AcceptHandover, Callback::BeginServing];
        let first = random.weighted(all.into_iter().zip([2, 1, 3]))?;
        let callbacks = Vec::from_iter(all.into_iter().filter(|other| *other == first || random.chance(percent(15))));

        let hang = Failure::Hang { succeeds: random.coin() };
        let failure = random.weighted([(Failure::Error, 3), (Failure::Panic, 1), (hang, 2)].into_iter())?;
        if scene != Scene::BadRelease {
            return Some(Cause::Callbacks(callbacks, failure));
        }

        // A node with alter handlers announces no kinds.
        let announces_kinds = !self.world.has_alter_handlers;
        let causes = [
            ((Cause::Callbacks(callbacks, failure), "release_fails"), 4),
            ((Cause::UnreadableArguments, "release_has_other_arguments"), 1),
            ((Cause::OtherType, "release_has_other_type"), 1),
            ((Cause::WritesNewType, "release_writes_new_type"), 1),
            ((Cause::LacksKinds, "release_lacks_kinds"), u64::from(announces_kinds)),
        ];
        let (cause, counter) = random.weighted(causes.into_iter())?;
        self.world.count(counter);
        Some(cause)
    }

    /// Boots a node beside children that stay where they are unless the node takes them.
    fn join_in_outage(&mut self, promises: &mut Promises, host: HostId, random: &mut Random) -> Option<()> {
        let since = self.world.now;
        self.world.boot(host, false);
        self.watch(promises, random.log_between(MILLISECOND, 5 * SECOND))?;
        self.start_more(promises, host, random);
        self.call_unaffected(promises)?;

        // A bad release is watched for a while only.
        let left = self.world.ongoing_outage().map_or(0, |outage| outage.until - self.world.now);
        let is_endless = left > 300 * SECOND;
        self.watch(promises, if is_endless { random.log_between(SECOND, 70 * SECOND) } else { left })?;
        self.check_few_tries(promises, host, since)
    }

    fn leave_and_return(&mut self, promises: &mut Promises, host: HostId, random: &mut Random) -> Option<()> {
        // Slow callbacks and large states limit how many children can move before the deadline.
        if random.chance(percent(40)) {
            self.world.count("leave_with_slow_callbacks");
            self.world.child_faults.serving_time = random.between(SECOND / 2, 3 * SECOND);
        }
        if random.chance(percent(25)) {
            self.world.count("leave_with_large_states");
            self.world.child_faults.state_len = 300_000;
        }
        let has_left = self.leave_at_random(promises, host, random)?;

        self.world.child_faults.state_len = 0;
        let serving_time = std::mem::take(&mut self.world.child_faults.serving_time);
        self.watch(promises, serving_time)?;

        if has_left {
            self.watch(promises, random.log_between(MILLISECOND, 20 * SECOND))?;
            self.world.boot(host, false);
        }
        self.call_unaffected(promises)
    }

    fn drain_in_outage(&mut self, promises: &mut Promises, host: HostId, random: &mut Random) -> Option<()> {
        let deadline = random.millis(1_000, 60_000);
        self.world.steer(host, Steer::Drain { deadline });
        self.watch(promises, random.log_between(MILLISECOND, 5 * SECOND))?;
        self.call_unaffected(promises)
    }

    /// Restarts one node after the other, until one stays or is not ready. Returns the hosts that have restarted.
    fn roll_in_outage(&mut self, promises: &mut Promises, random: &mut Random) -> Option<Vec<HostId>> {
        let mut restarted = Vec::new();
        for host in promises.hosts.clone() {
            if !self.leave_at_random(promises, host, random)? {
                self.world.count("roll_halted_by_leave");
                break;
            }

            restarted.push(host);
            if self.world.callbacks.deploys_new_release && restarted.len() == 1 {
                self.join_in_outage(promises, host, random)?;
            } else {
                self.world.boot(host, false);
            }

            self.watch_until(promises, PROBE_TIMEOUT, |run| run.is_ready(host))?;
            if !self.is_ready(host) {
                self.world.count("roll_halted_by_readiness");
                break;
            }
        }

        Some(restarted)
    }

    fn roll_forward_and_back(&mut self, promises: &mut Promises, random: &mut Random) -> Option<()> {
        self.world.callbacks.deploys_new_release = true;
        let mut restarted = self.roll_in_outage(promises, random)?;
        self.world.callbacks.deploys_new_release = false;

        let old = promises.hosts.iter().copied().find(|host| !restarted.contains(host));
        random.shuffle(&mut restarted);
        if let Some(old) = old
            && random.chance(percent(30))
        {
            self.world.count("old_node_restarts_beside_bad_release");
            restarted.insert(0, old);
        }

        for host in restarted {
            self.await_members(promises)?;
            self.leave_in_outage(promises, host, false, Duration::from_secs(30))?;
            self.world.boot(host, false);
        }
        self.await_members(promises)
    }

    /// Cuts all links for longer than a lease, at rest or while children move.
    fn lock_in_outage(&mut self, promises: &mut Promises, random: &mut Random) -> Option<()> {
        if random.coin() {
            let to = node_name(promises.hosts[0]);
            for id in self.some_children(promises.hosts[1], 8, random) {
                let act = Steer::Migrate { id, to: to.clone(), timeout: TRIAL_TIMEOUT };
                self.world.steer(promises.hosts[1], act);
            }
            promises.has_pins = true;
            self.run_until(self.world.now + random.log_between(100, SECOND));
        }

        let from = self.world.now;
        let until = from + micros(self.world.hub_in_effect().lease) + random.log_between(SECOND, 20 * SECOND);
        let cut = Outage { host: promises.hosts[0], from, until, longest_stall: 0 };
        let acts = cut.cut_all_links_at_once(&self.world);
        self.play_acts(acts)?;

        promises.forget_readiness();
        self.advance_until(self.bounds().unlocks, |run| promises.hosts.iter().all(|host| run.has_joined(*host)))
    }

    fn leave_at_random(&mut self, promises: &mut Promises, host: HostId, random: &mut Random) -> Option<bool> {
        // Without the guard, the last node that can run a kind would go, and no child could answer.
        let lacks_kinds = |outage: &CallbackOutage| outage.cause == Cause::LacksKinds;
        let is_guarded = self.world.ongoing_outage().is_some_and(lacks_kinds) || random.coin();
        self.leave_in_outage(promises, host, is_guarded, random.millis(5_000, 60_000))
    }

    /// Has a node leave, and judges its account. Returns false if the guard has kept the node.
    fn leave_in_outage(
        &mut self,
        promises: &mut Promises,
        host: HostId,
        is_guarded: bool,
        deadline: Duration,
    ) -> Option<bool> {
        let request = if is_guarded {
            Request::TryLeave { hub: None, deadline, guards_last_copies: true }
        } else {
            Request::Leave { deadline }
        };

        let since = self.world.now;
        let mut stranded = self.children_without_taker(promises, host, since, micros(deadline));
        let has_service = is_guarded && deadline.as_millis().is_multiple_of(2);
        if has_service {
            self.world.open_service(host);
        }

        let leave = (host, self.world.request(host, request));
        if has_service {
            self.watch_until(promises, micros(deadline) / 4, |run| run.world.replies.contains_key(&leave))?;
            // The node's clock may be slow, and the service's end must not shorten the leave.
            let spent = Duration::from_micros((self.world.now - since) / 100 * 99);
            self.world.end_service(host, deadline.saturating_sub(spent));
        }

        let within = micros(deadline) + self.bounds().stop + self.bounds().slack;
        self.watch_until(promises, within, |run| run.world.replies.contains_key(&leave))?;
        if let Some(Reply::Stayed(_)) = self.world.replies.remove(&leave) {
            return Some(false);
        }

        self.await_exit(host, 0)?;

        // A state may have reached the leaver meanwhile, and have got another type there.
        stranded.extend(self.children_without_taker(promises, host, since, micros(deadline)));
        self.check_account(promises, host, &stranded)?;
        Some(true)
    }

    /// Starts children while a node joins.
    fn start_more(&mut self, promises: &mut Promises, joining: HostId, random: &mut Random) {
        let Some(by) = promises.hosts.iter().copied().find(|host| *host != joining) else { return };
        for _ in 0..random.below(3) {
            let child = self.start_child_of_any_kind(by, &promises.hosts, random);
            promises.started.insert(child);
        }
    }

    /// Waits until all nodes have joined, whether or not they are ready.
    fn await_members(&mut self, promises: &mut Promises) -> Option<()> {
        let hosts = promises.hosts.clone();
        self.watch_until(promises, self.converges_within(&hosts), |run| hosts.iter().all(|host| run.has_joined(*host)))
    }

    /// Whether the hub's strategies let a child stay or go elsewhere when a move fails.
    fn has_stand_ins(&self) -> bool {
        let hub = self.world.hub_in_effect();
        let swaps = matches!(hub.migration, Migration::ColdSwap { .. } | Migration::HotSwap { .. });
        swaps && hub.redundancy == Redundancy::Singularity && !self.bounds().guided
    }
}
