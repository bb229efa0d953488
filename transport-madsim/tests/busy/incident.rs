//! The scenario of an outage: the operator goes on with joins, leaves, drains and rolls, and then awaits the recovery.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join, join_all, join3, select};
use process_hub::{Hub, NotReady};
use process_hub_madsim::note;

use super::operator::{CLIENTS, Operator, POLL_INTERVAL};
use super::outage::{OutageAct, OutagePlan, Step, node_name};
use super::plan::{Dice, HUBS};
use crate::busy_checks::{Outage, Probe, Readiness, Verb};

/// A roll stops the next node once the last one has been ready for this long.
const MIN_READY: Duration = Duration::from_secs(5);
/// A roll halts at a node that needs longer than this.
const ROLL_TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than a lease and a takeover.
const LOCK: Duration = Duration::from_secs(12);
/// The first majority after a lock waits this long for the other nodes.
const RECOVERY_GRACE: Duration = Duration::from_secs(10);

impl Operator<'_> {
    pub(super) async fn live_through(&self, outage: &OutagePlan) {
        if !outage.is_bad_release {
            self.record.lock().struck = outage.machines.iter().copied().map(node_name).collect();
        }

        let incident = async {
            let mut dice = Dice(self.plan.dice.0.rotate_left(7));
            let spare = self.prepare(outage, &mut dice).await;
            self.endure(outage, spare, &mut dice).await;
            self.await_recovery().await;
        };
        select(pin!(incident), pin!(self.probe_for_ever())).await;
    }

    /// Gives each child a state. Returns the machine that has left, to join during the outage.
    async fn prepare(&self, outage: &OutagePlan, dice: &mut Dice) -> Option<usize> {
        self.start_children().await;
        let client = self.client(0);
        for child in 0..self.plan.children.len() {
            let pid = client.hub_of(child).unwrap().child(&self.plan.children[child].id).pid();
            self.record.lock().history.children[child].home = pid.unwrap().node.to_string();
            client.send(Verb::Call, child, 0, dice).await;
        }

        // A client may start this child during the outage.
        if dice.one_in(2) {
            client.stop_child(self.plan.children.len() - 1).await;
        }
        self.cluster
            .sleep(Duration::from_secs(if outage.has_old_nodes { 65 } else { 2 }))
            .await;

        let (_, first) = outage.acts[0];
        if !matches!(first, OutageAct::Join | OutageAct::Roll) {
            return None;
        }

        let spare = dice.below(self.plan.nodes);
        self.try_close(&[spare]);
        self.leave(spare, true, dice).await;
        self.cluster.sleep(Duration::from_secs(1)).await;
        Some(spare)
    }

    async fn endure(&self, outage: &OutagePlan, spare: Option<usize>, dice: &mut Dice) {
        self.record.lock().is_busy = true;
        self.record.lock().strikes_arguments = outage.steps.contains(&Step::Arguments);
        self.record.lock().history.outage = Some(Outage { span: self.record.since_now(), calm_since: Duration::MAX });
        note("The outage begins.");

        let clients = self.cluster.workload(CLIENTS as u64, async |number| self.episode(number).await);
        let act = async |(delay, act), mut dice: Dice| {
            self.cluster.sleep(delay).await;
            join(self.send_jobs(dice.fork()), self.act_in_outage(outage, act, spare, &mut dice)).await;
        };
        let acts = join_all(outage.acts.iter().map(|it| act(*it, dice.fork())));

        let lasts = async {
            // These jobs meet the children that are still waiting.
            self.cluster.sleep(outage.length - Duration::from_secs(1)).await;
            let end = async {
                self.cluster.sleep(Duration::from_secs(1)).await;
                if !outage.is_bad_release {
                    self.end_outage();
                }
            };
            join(self.send_jobs(Dice(!self.plan.dice.0)), end).await;
        };
        join3(clients, acts, lasts).await;

        if outage.is_bad_release {
            self.roll_back(dice).await;
            self.end_outage();
        }
        self.record.lock().is_busy = false;
    }

    fn end_outage(&self) {
        note("The outage ends.");
        let now = self.record.now();
        self.record.lock().history.outage.as_mut().unwrap().span.to = now;
    }

    async fn act_in_outage(&self, outage: &OutagePlan, act: OutageAct, spare: Option<usize>, dice: &mut Dice) {
        let machine = match act {
            OutageAct::Lock => return self.during(|it| &mut it.partitions, self.lock_all_nodes()).await,
            OutageAct::Join | OutageAct::Roll => spare.unwrap(),
            // The operator's own requests go through the first node.
            OutageAct::Retire => self.close(1 + dice.below(self.plan.nodes - 1)).await,
            _ => self.close(dice.below(self.plan.nodes)).await,
        };
        note(format_args!("The operator begins {act:?}, at {}.", node_name(machine)));

        match act {
            OutageAct::Roll => return self.roll(machine, outage, dice).await,
            OutageAct::Drain => return self.drain_for_a_while(machine, dice).await,
            OutageAct::Retire => return self.leave(machine, true, dice).await,
            OutageAct::Restart | OutageAct::Leave => self.leave(machine, true, dice).await,
            _ => {}
        }

        if act == OutageAct::Leave {
            self.cluster.sleep(outage.length).await;
        }
        self.cluster.sleep(dice.millis(&[10, 300, 2_000])).await;
        self.boot(machine, outage.is_bad_release).await;
    }

    async fn close(&self, machine: usize) -> usize {
        while !self.try_close(&[machine]) {
            self.cluster.sleep(POLL_INTERVAL).await;
        }
        machine
    }

    /// Starts a process on a closed machine, and opens that once the node is a member. The node may stay unready.
    async fn boot(&self, machine: usize, is_bad_release: bool) {
        if is_bad_release {
            self.record.lock().struck.insert(node_name(machine));
        }

        let joining = async {
            self.cluster.restart(machine);
            let is_member = |hub: &Hub| readiness(hub) != Readiness::Absent && hub.members().len() > 1;
            let has_joined = || {
                let hubs = self.cluster.node(machine).hubs();
                !hubs.is_empty() && hubs.iter().all(is_member)
            };
            self.cluster.until("the node has joined", has_joined).await;
        };
        self.during(|it| &mut it.acts, joining).await;
        self.closed.borrow_mut().remove(&machine);
    }

    async fn drain_for_a_while(&self, machine: usize, dice: &mut Dice) {
        let client = self.client(machine);
        let child = dice.below(self.plan.children.len());
        let drain = async {
            client.drain(child).await;
            self.cluster.sleep(dice.millis(&[0, 0, 20_000])).await;
        };
        self.during(|it| &mut it.acts, self.while_drained(&client, child, drain)).await;
        self.closed.borrow_mut().remove(&machine);
    }

    /// Replaces the nodes in turn, steered by readiness alone unless the roll is forced. The machine `first` has left already.
    async fn roll(&self, first: usize, outage: &OutagePlan, dice: &mut Dice) {
        for machine in (first..self.plan.nodes).chain(0..first) {
            if machine != first {
                self.close(machine).await;
                self.leave(machine, true, dice).await;
            }

            self.boot(machine, outage.is_bad_release).await;
            if outage.forces_roll {
                self.cluster.sleep(dice.millis(&[0, 1_000, 6_000])).await;
            } else if !self.becomes_ready(machine).await {
                return note("The roll halts.");
            }
        }
    }

    async fn becomes_ready(&self, machine: usize) -> bool {
        let began = self.record.now();
        let mut ready_since = began;
        while self.record.now() < began + ROLL_TIMEOUT {
            self.cluster.sleep(POLL_INTERVAL).await;
            if !self.is_ready(machine) {
                ready_since = self.record.now();
            } else if self.record.now() >= ready_since + MIN_READY {
                return true;
            }
        }
        false
    }

    fn is_ready(&self, machine: usize) -> bool {
        self.cluster.node(machine).hubs().iter().all(|hub| hub.readiness().is_ok())
    }

    async fn roll_back(&self, dice: &mut Dice) {
        for machine in 0..self.plan.nodes {
            if self.record.lock().struck.remove(&node_name(machine)) {
                note(format_args!("The operator rolls {} back.", node_name(machine)));
                self.close(machine).await;
                self.leave(machine, true, dice).await;
                self.boot(machine, false).await;
            }
        }
    }

    async fn lock_all_nodes(&self) {
        for machine in 0..self.plan.nodes {
            self.cluster.isolate(&[machine]);
        }
        self.cluster.sleep(LOCK).await;
        for machine in 0..self.plan.nodes {
            self.cluster.rejoin(&[machine]);
        }

        let is_whole = |hub: &Hub| !hub.is_locked() && hub.members().len() == self.plan.nodes;
        let has_quorum = |machine| self.cluster.node(machine).hubs().iter().all(is_whole);
        self.cluster
            .until("the quorum is back", || (0..self.plan.nodes).all(has_quorum))
            .await;
        self.cluster.sleep(RECOVERY_GRACE).await;
    }

    /// Waits until no trace of the outage is left, or the time for that is up. The checks judge which it was.
    async fn await_recovery(&self) {
        let idle_since = self.record.now();
        let is_at_work = || {
            let callbacks = &self.record.lock().history.callbacks;
            callbacks.iter().any(|it| it.span.from <= idle_since && it.span.is_open())
        };
        self.cluster.until("the long callbacks are over", || !is_at_work()).await;

        let calm_since = self.record.now();
        self.record.lock().history.outage.as_mut().unwrap().calm_since = calm_since;
        let deadline = self.record.lock().history.outage.as_ref().unwrap().recovery_deadline();

        while !self.has_recovered() && self.record.now() <= deadline {
            self.cluster.sleep(POLL_INTERVAL * 5).await;
        }
        self.await_silence().await;
    }

    fn has_recovered(&self) -> bool {
        let client = self.client(0);
        let is_home = |child: usize| {
            let hub = client.hub_of(child).unwrap();
            let handle = hub.child(&self.plan.children[child].id);
            let home = self.record.lock().history.children[child].home.clone();
            let is_declared = handle.lookup().is_some_and(|it| it.spec.is_some());
            let has_home = self.open_machines().into_iter().any(|machine| node_name(machine) == home);
            !is_declared || !has_home || handle.pid().is_some_and(|pid| pid.node.as_str() == home)
        };
        self.open_machines().into_iter().all(|machine| self.is_ready(machine))
            && (0..self.plan.children.len()).all(is_home)
    }

    /// Records each change of readiness, as a load balancer sees it.
    async fn probe_for_ever(&self) {
        loop {
            for machine in 0..self.plan.nodes {
                let handle = self.cluster.node(machine);
                let node = self.record.node(handle.member());
                for (hub, name) in HUBS.iter().enumerate().take(self.plan.hubs.len()) {
                    let result = handle.get_hub(&name.parse().unwrap());
                    let readiness = result.as_ref().map_or(Readiness::Absent, readiness);

                    let at = self.record.now();
                    let probes = &mut self.record.lock().history.nodes[node].probes;
                    if probes
                        .iter()
                        .rfind(|it| it.hub == hub)
                        .is_none_or(|it| it.readiness != readiness)
                    {
                        probes.push(Probe { at, hub, readiness });
                    }
                }
            }
            self.cluster.sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) fn readiness(hub: &Hub) -> Readiness {
    match hub.readiness().map_err(NotReady::code) {
        Ok(()) => Readiness::Ready,
        Err("trying_states" | "cannot_start" | "cannot_serve" | "undecodable_states") => Readiness::Unproven,
        Err(_) => Readiness::Absent,
    }
}
