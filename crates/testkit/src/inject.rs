//! Injects the faults of a plan.

use std::sync::Arc;
use std::time::Duration;

use process_hub_typed::__private::leaving::leave_without_signals;
use process_hub_typed::core::steering::SteerError as Why;
use process_hub_typed::{ChildId, Hub, HubId, NodeId, Partition, SteerError};

use crate::client::run_staggered;
use crate::cluster::Cluster;
use crate::faults::{DrawnEvent, Fault, PlannedFault};
use crate::gate::Cause;
use crate::history::ClusterFault;
use crate::log::Event;
use crate::machine::{Machine, Release};
use crate::platform::name;
use crate::store_faults::Move;
use crate::world::lock;

/// How many times the simulated operator tries to undo a drain or a cordon. The attempts are half a second apart.
const UNDO_ATTEMPTS: u32 = 120;

/// How long an operator waits for a move that is to be aborted. The hub retries an aborted move after a second.
const ABORT_POLL_INTERVAL: Duration = Duration::from_millis(250);
const ABORT_POLLS: u32 = 20;

/// Begins and ends every planned fault. Afterwards, if a fault gave some nodes a new version or new settings, rolls
/// that change out to the other nodes.
pub(crate) async fn inject(cluster: &Cluster) {
    let mut all: Vec<_> = cluster.plan.events(cluster.uses_store()).enumerate().collect();
    all.sort_by_key(|(_, (_, fault))| fault.at);

    let kept = all.into_iter().filter(|(_, (event, _))| cluster.plan.keeps_event(*event));
    let faults = kept.map(|(number, (event, fault))| {
        (cluster.began_at(), async move {
            match event {
                DrawnEvent::CallFault(number) => cluster.arm_call_fault(number, fault).await,
                DrawnEvent::Delay(number) => cluster.arm_delay(number, fault).await,
                _ => inject_one(cluster, event, Cause::Fault(number), fault).await,
            }
        })
    });

    run_staggered(&cluster.world, faults.collect()).await;
    complete_rollout(cluster).await;
    lock(&cluster.world.call_faults).disarm();
    lock(&cluster.world.delays).disarm();
}

async fn inject_one(cluster: &Cluster, event: DrawnEvent, cause: Cause, fault: PlannedFault) {
    let (machine, child) = match cluster.wait_for_trigger(cause, fault).await {
        Some(machine) => (machine, None),
        None => match cluster.aim(fault).await {
            Some((machine, child)) => (machine, Some(child)),
            None => (fault.machine, None),
        },
    };
    let fault = fault.moved_to(machine).outlasting(takeover_wait(cluster));

    let has_children = lock(&cluster.world.history).has_children();
    #[cfg(feature = "durable")]
    let has_children = has_children || cluster.world.store.has_children();
    lock(&cluster.world.log).has_tested_children |= has_children;

    Injection { cluster, event, cause, fault, child }.run().await;
}

/// How long the slowest hub waits before it takes over the children of a silent node.
fn takeover_wait(cluster: &Cluster) -> Duration {
    let hubs = (0..cluster.size()).flat_map(|index| cluster.latest_incarnation(index).hubs.to_vec());
    let leased = hubs.filter(|hub| !matches!(hub.config().partition, Partition::Divergence));
    leased
        .map(|hub| hub.config().lease + hub.config().stop_timeout + hub.config().pause_bound)
        .max()
        .unwrap_or_default()
}

/// Applies the test's upgrade or new settings to the remaining nodes, and the store of a move to all. Nodes with different
/// settings might otherwise never share a hub.
async fn complete_rollout(cluster: &Cluster) {
    let any = |has: fn(&Release) -> bool| cluster.machines.iter().any(|machine| has(&lock(&machine.release)));
    let upgraded = any(|it| it.upgraded);
    let reconfigured = any(|it| it.reconfigured);
    for machine in &cluster.machines {
        let has = *lock(&machine.release);
        let lacks = Release {
            upgraded: upgraded && !has.upgraded && machine.software.upgraded_open_hubs.is_some(),
            reconfigured: reconfigured && !has.reconfigured && machine.software.next_settings.is_some(),
            uses_new_store: *lock(&cluster.world.store_faults.moving) == Move::Finished,
        };

        if lacks != Release::default() {
            // As an operator would, give the previously restarted node time to rejoin before restarting the next one.
            cluster.sleep(Duration::from_secs(3)).await;
            redeploy(cluster, machine, lacks).await;
        }
    }
}

async fn redeploy(cluster: &Cluster, machine: &Arc<Machine>, change: Release) {
    // A machine that is down gets the new store too, because the former one takes no more calls.
    lock(&machine.release).uses_new_store |= change.uses_new_store;
    let Some(running) = machine.running_node() else { return };
    let log_fault = |text: &str| {
        cluster
            .world
            .log(machine.index(), Event::Fault(format!("{} {text}.", name(machine.index()))))
    };

    log_fault(match change {
        Release { uses_new_store: true, .. } => "leaves the cluster for the new store",
        Release { upgraded: true, .. } => "leaves the cluster for an upgrade",
        _ => "leaves the cluster for new settings",
    });

    {
        let mut release = lock(&machine.release);
        release.upgraded |= change.upgraded;
        release.reconfigured |= change.reconfigured;
    }

    // The leave returns early if another fault kills the node. That fault also restarts the node.
    let left = leave_without_signals(&running.node, cluster.plan.leave_timeout).await;
    if !running.process.is_killed() {
        if let Err(error) = left {
            log_fault(&format!("exits with a failure: {error}"));
        }

        #[cfg(feature = "durable")]
        cluster.world.store.node_left(&cluster.world, machine.index());
        log_fault("restarts");
        machine.boot();
    }
}

struct Injection<'a> {
    cluster: &'a Cluster,
    event: DrawnEvent,
    cause: Cause,
    fault: PlannedFault,
    /// The child that the fault aims at.
    child: Option<(HubId, ChildId)>,
}

impl Injection<'_> {
    async fn run(self) {
        let Self {
            cluster,
            cause,
            fault: PlannedFault { family, machine: index, peer, detail_seed: choice, .. },
            ..
        } = self;
        let machine = self.machine();
        let node = name(index);
        let other = name(peer);
        let store = &cluster.world.store_faults;

        // The other families count once they have a line in the story.
        let redeploys = matches!(family, Fault::Settings | Fault::Upgrade) && machine.running_node().is_some();
        if redeploys || family.is_host_fault() || matches!(family, Fault::Backup | Fault::Move) {
            self.count();
            lock(&cluster.world.log).note_first_line(self.event);
        }

        match family {
            Fault::Crash | Fault::Restart => self.crash().await,
            Fault::PowerLoss => self.power_loss().await,
            Fault::Partition => {
                let count = 1 + usize::from(choice) % (cluster.size() / 2);
                let side: Vec<_> = (index..index + count).map(|index| index % cluster.size()).collect();
                let names = side.iter().copied().map(name).collect::<Vec<_>>().join(", ");
                self.cut(format!("A partition cuts {names} off from the other nodes"), &cluster.links_around(&side))
                    .await;
            }
            Fault::Cut => {
                self.cut(format!("{node} and {other} cannot reach each other"), &[(index, peer), (peer, index)])
                    .await
            }
            Fault::OneWayCut => {
                self.cut(format!("Nothing that {node} sends reaches {other}"), &[(index, peer)])
                    .await
            }
            Fault::Pause | Fault::Slow if machine.process().is_none() => {}
            Fault::Pause => {
                self.hold_for_duration(format!("{node} is paused"), |on| machine.pause(cause, on))
                    .await
            }
            Fault::Slow => self.slow_down().await,
            Fault::Loss => {
                let links: Vec<_> = cluster
                    .links_around(&[index])
                    .iter()
                    .map(|(from, to)| cluster.world.link(*from, *to))
                    .collect();

                cluster.world.record_fault(ClusterFault::Disturbance);
                for link in &links {
                    link.reset();
                }

                let lossy = |on| links.iter().for_each(|link| _ = link.lossy.set(cause, on));
                self.hold_for_duration(
                    format!("The connections of {node} break, and its new ones lose packets"),
                    lossy,
                )
                .await;
            }
            Fault::LostReplies => {
                self.hold_for_duration("Replies to callers are lost".to_owned(), |on| {
                    _ = cluster.reply_gate.set(cause, on)
                })
                .await;
            }
            Fault::FullDisk => {
                cluster.world.record_fault(ClusterFault::DiskLoss);
                self.hold_for_duration(format!("The disk of {node} is full"), |on| _ = machine.disk.full.set(cause, on))
                    .await
            }
            Fault::FailedCall | Fault::Delay => unreachable!("a child's wait begins this fault"),
            Fault::InstanceFailure => self.fail_instance().await,
            Fault::Deadline => unreachable!("the store begins this fault by itself"),
            #[cfg(feature = "durable")]
            Fault::Backup => cluster.back_up(index).await,
            #[cfg(feature = "durable")]
            Fault::Move => cluster.move_store(index).await,
            #[cfg(not(feature = "durable"))]
            Fault::Backup | Fault::Move => unreachable!("only a hub with durable children has a store"),
            Fault::HostCut | Fault::HostSlow | Fault::HostRestart | Fault::HostVanish | Fault::HostFragments => {
                let hosts = Vec::from_iter(cluster.hosts.iter().filter(|host| host.can_suffer(family)));
                hosts[usize::from(choice) % hosts.len()].inject_fault(cause, self.fault).await;
            }
            Fault::Join => {
                let joiner = &cluster.machines[cluster.world.founders];
                self.log_fault(format!("{} joins the cluster.", name(joiner.index())));
                cluster.world.record_fault(ClusterFault::Join);
                joiner.boot();
            }
            Fault::NodeLoss => {
                self.log_fault(format!("{node} is lost for good."));
                cluster.world.record_fault(ClusterFault::DiskLoss);
                machine.destroy();
            }
            Fault::Clock => self.skew_clock(),
            Fault::Drain | Fault::Cordon | Fault::Migration | Fault::AbortedMove => self.run_operator_command().await,
            Fault::Settings => redeploy(cluster, machine, Release { reconfigured: true, ..Release::default() }).await,
            Fault::Upgrade => redeploy(cluster, machine, Release { upgraded: true, ..Release::default() }).await,
            Fault::StoreDown => {
                self.hold_for_duration("The store is down".to_owned(), |on| _ = store.down.set(cause, on))
                    .await
            }
            Fault::StoreCut => {
                self.hold_for_duration(format!("{node} cannot reach the store"), |on| {
                    _ = store.cut[index].set(cause, on)
                })
                .await
            }
            Fault::StoreSlow => {
                self.hold_for_duration("The store is slow".to_owned(), |on| _ = store.slow.set(cause, on))
                    .await
            }
            Fault::StoreLoss => {
                self.hold_for_duration("The store loses answers, and lands writes late or twice".to_owned(), |on| {
                    _ = store.lossy.set(cause, on)
                })
                .await;
            }
        }
    }

    fn machine(&self) -> &Arc<Machine> {
        &self.cluster.machines[self.fault.machine]
    }

    fn count(&self) {
        lock(&self.cluster.world.log)
            .struck_faults
            .insert(self.event, self.fault.family);
    }

    fn log_fault(&self, text: String) {
        self.count();
        self.cluster.world.log_strike(self.fault.machine, self.event, text);
    }

    fn log_fault_with_span(&self, text: String) {
        self.log_fault(format!("{text} for {:.2} s.", self.fault.duration.as_secs_f64()));
    }

    async fn hold_for_duration(&self, text: String, switch: impl Fn(bool)) {
        self.log_fault_with_span(text);
        switch(true);
        self.cluster.sleep(self.fault.duration).await;
        switch(false);

        let node = name(self.fault.machine);
        self.log_fault(match self.fault.family {
            Fault::Pause => format!("The pause of {node} ends."),
            Fault::Loss => format!("The packet loss at {node} ends."),
            Fault::LostReplies => "The loss of replies ends.".to_owned(),
            Fault::FullDisk => format!("The disk of {node} has room again."),
            Fault::StoreDown | Fault::StoreSlow | Fault::StoreLoss => "That fault of the store ends.".to_owned(),
            Fault::StoreCut => format!("{node} reaches the store again."),
            _ => format!("The cut at {node} heals."),
        });
    }

    async fn cut(&self, text: String, links: &[(usize, usize)]) {
        self.hold_for_duration(text, |on| {
            for (from, to) in links {
                self.cluster.set_cut(self.cause, *from, *to, on);
            }
        })
        .await;
    }

    async fn crash(&self) {
        let machine = self.machine();
        let node = name(self.fault.machine);

        if machine.process().is_none() {
            return;
        }
        if self.fault.family == Fault::Restart {
            self.log_fault(format!("{node} crashes and restarts at once."));
            return machine.boot();
        }

        let wiped = machine.software.has_disks && self.fault.detail_seed.is_multiple_of(4);
        self.log_fault(format!("{node} crashes{}.", if wiped { " and loses its disk" } else { "" }));
        if wiped {
            self.cluster.world.record_fault(ClusterFault::DiskLoss);
            machine.disk.wipe();
        }

        machine.kill();
        self.cluster.sleep(self.fault.duration).await;
        if !machine.is_destroyed() {
            self.log_fault(format!("{node} restarts."));
            machine.boot();
        }
    }

    async fn power_loss(&self) {
        let spared = &self.cluster.machines[self.cluster.plan.spared_machine];
        let saved = self.cluster.running_nodes().iter().flat_map(|it| it.hubs.iter()).all(|hub| {
            spared
                .disk
                .children(hub.id())
                .into_iter()
                .eq(hub.children().lookups().into_keys())
        });

        if !saved || spared.running_node().is_none() {
            return;
        }

        self.log_fault("All nodes lose power.".to_owned());
        let killed: Vec<_> = self.cluster.machines.iter().filter(|machine| machine.kill()).collect();
        self.cluster.sleep(self.fault.duration).await;
        self.log_fault("The nodes restart from their disks.".to_owned());
        killed.into_iter().for_each(Machine::boot);
    }

    async fn slow_down(&self) {
        self.log_fault_with_span(format!("{} is slow", name(self.fault.machine)));
        let end = self.cluster.world.now() + self.fault.duration;
        while self.cluster.world.now() < end {
            for (paused, millis) in [(true, 90), (false, 10)] {
                self.machine().pause(self.cause, paused);
                self.cluster.sleep(Duration::from_millis(millis)).await;
            }
        }
    }

    fn skew_clock(&self) {
        let jump = i64::from(self.fault.detail_seed % 7_200) - 3_600;
        // Use half of the permitted drift, because two clocks may drift in opposite directions.
        let hubs = self.cluster.latest_incarnation(self.fault.machine).hubs;
        let most = (hubs.iter().map(|hub| hub.config().clock_drift_ppm).min().unwrap_or(0) / 2).cast_signed();
        self.cluster.world.record_fault(ClusterFault::ClockJump);

        let drift = if jump % 2 == 0 { most } else { -most };
        self.log_fault(format!(
            "The wall clock of {} jumps {} by {} s, and its clocks drift by {drift} ppm.",
            name(self.fault.machine),
            if jump < 0 { "back" } else { "ahead" },
            jump.abs()
        ));
        lock(&self.machine().clock).skew(self.cluster.world.now(), drift, jump * 1_000);
    }

    async fn fail_instance(&self) {
        let Some(hub) = self.target_hub() else { return };
        let Some(child) = self.target_child(&hub) else { return };
        self.log_fault(format!("{child} is made to fail after its next callback."));

        let doomed = &self.cluster.world.doomed_children;
        let key = (hub.id().clone(), child);
        lock(doomed).insert(key.clone());
        self.cluster.sleep(self.fault.duration).await;

        let is_spared = lock(doomed).remove(&key);
        if is_spared {
            self.log_fault(format!("{} has run no callback, and does not fail.", key.1));
        }
    }

    fn target_child(&self, hub: &Hub) -> Option<ChildId> {
        if let Some((_, child)) = &self.child {
            return Some(child.clone());
        }

        let mut children = hub.children().lookups().into_keys();
        children.nth(usize::from(self.fault.detail_seed) % children.len().max(1))
    }

    /// The hub that an operator's command is for.
    fn target_hub(&self) -> Option<Hub> {
        let mut hubs = self.machine().running_node()?.hubs.to_vec();
        if let Some((id, _)) = &self.child {
            return hubs.into_iter().find(|hub| hub.id() == id);
        }

        let hands_over = |hub: &Hub| hub.config().hands_over();
        if self.fault.family == Fault::AbortedMove && hubs.iter().any(hands_over) {
            hubs.retain(hands_over);
        }
        Some(hubs[usize::from(self.fault.detail_seed >> 8) % hubs.len()].clone())
    }

    /// Undoes a drain or a cordon. On a node with a disk both survive a restart, so this retries until the node is
    /// running again.
    async fn undo_steering(&self) {
        for _ in 0..UNDO_ATTEMPTS {
            let undone = match self.target_hub() {
                Some(hub) if self.fault.family == Fault::Drain => hub.operator().undrain().await.is_ok(),
                Some(hub) => hub.operator().uncordon().await.is_ok(),
                None => false,
            };
            if undone || self.machine().is_destroyed() || !self.machine().software.has_disks {
                return;
            }

            self.cluster.sleep(Duration::from_millis(500)).await;
        }
    }

    /// Injects a fault that is an operator's command, such as a drain. The hub may reject the command because of other
    /// faults; nothing changes then.
    async fn run_operator_command(&self) {
        let Some(hub) = self.target_hub() else { return };
        let node = &hub.member().node;
        let span = self.fault.duration;
        let end = self.cluster.world.sleep(span);
        let has_several = self.cluster.latest_incarnation(self.fault.machine).hubs.len() > 1;
        let place = if has_several {
            format!("{node} in the hub {}", hub.id())
        } else {
            node.to_string()
        };

        match self.fault.family {
            Fault::Drain => {
                self.log_fault_with_span(format!("An operator drains {place}"));
                let refused = matches!(
                    hub.operator().drain(span).await,
                    Err(SteerError::Refused(Why::Draining | Why::NoTargetNodes | Why::Locked(_)))
                );
                if !refused {
                    end.await;
                    self.undo_steering().await;
                }
            }
            Fault::Cordon => {
                self.log_fault_with_span(format!("An operator cordons {place}"));
                let _ = hub.operator().cordon().await;
                end.await;
                self.undo_steering().await;
            }
            _ => {
                let Some(child) = self.target_child(&hub) else { return };
                let here = hub.child(&child).pid().is_some_and(|pid| pid.node == *node);
                let to = if here {
                    self.cluster.hub(self.fault.peer).member().node.clone()
                } else {
                    node.clone()
                };

                self.log_fault(format!("An operator moves {child} to {to}."));
                if self.fault.family == Fault::AbortedMove {
                    return self.abort_move(&hub, &child, &to).await;
                }

                let _ = hub.operator().migrate(&child, &to, span).await;
            }
        }
    }

    /// Begins a move, and loses its snapshot. A retry would soon replace the resumed instance and hide its mistakes, so
    /// the operator usually sends the child back.
    async fn abort_move(&self, hub: &Hub, child: &ChildId, to: &NodeId) {
        let Some(from) = hub.child(child).pid() else { return };
        let doom = |is_doomed| {
            let mut history = lock(&self.cluster.world.history);
            history
                .hub_history(hub.id())
                .is_some_and(|it| it.doom_snapshot(child, is_doomed))
        };

        doom(true);
        let moved = hub.operator().migrate(child, to, ABORT_POLL_INTERVAL).await;
        let polls = if matches!(moved, Err(SteerError::Refused(Why::Timeout { .. }))) {
            ABORT_POLLS
        } else {
            0
        };

        for _ in 0..polls {
            if !doom(false) {
                if !self.fault.duration.as_millis().is_multiple_of(4) {
                    self.log_fault(format!("The operator calls the move of {child} off."));
                    let _ = hub.operator().migrate(child, &from.node, ABORT_POLL_INTERVAL).await;
                }
                return;
            }

            doom(true);
            self.cluster.sleep(ABORT_POLL_INTERVAL).await;
        }
        doom(false);
    }
}
