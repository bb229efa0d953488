//! The scenario: clients send jobs, while an operator moves the children and restarts their nodes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use process_hub::__private::leaving::leave_without_signals;
use process_hub::{Child as _, NodeHandle, NodeOptions};
use process_hub_madsim::{Cluster, note};
use process_hub_testkit::__private::Throttle;

use super::child::{Keeper, with_kind};
use super::incident::readiness;
use super::plan::{Act, Dice, Finale, Plan};
use super::record::Record;
use super::requests::Sender;
use crate::busy_checks::{Child, History, Leave, Losses, Readiness, Span, Verb};

/// The clients that send at other times than those of the acts.
pub(super) const CLIENTS: usize = 4;
/// Longer than any timer or task, and than the delivery of an event or a report. A subscriber that has moved asks a
/// publisher that is gone for 5 s, before it gets its gap.
const SILENCE: Duration = Duration::from_millis(5_500);
/// How long the operator waits for a new node to prove itself.
const PROOF_AWAITED: Duration = Duration::from_secs(90);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Operator<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) plan: &'a Arc<Plan>,
    pub(super) record: Arc<Record>,
    /// The machines that an act closes to children. One always stays open.
    pub(super) closed: RefCell<BTreeSet<usize>>,
}

pub(super) async fn run(cluster: &Cluster, plan: &Arc<Plan>) -> History {
    let operator = Operator { cluster, plan, record: cluster.shared(), closed: RefCell::default() };
    match &plan.outage {
        Some(outage) => operator.live_through(outage).await,
        None => operator.do_acts().await,
    }
    operator.record.lock().history.rested_at = operator.record.now();

    if plan.finale == Finale::None {
        for machine in operator.open_machines() {
            let node = cluster.node(machine);
            let number = operator.record.node(node.member());
            let counted = metrics(&node).await;
            operator.record.lock().history.nodes[number].counted = counted;
        }
    } else {
        operator.stop_all_nodes().await;
    }

    operator.record.lock().history.clone()
}

/// The losses that a node has counted.
async fn metrics(node: &NodeHandle) -> Losses {
    let stats = node.stats();
    let hubs = node.checkup().await.map(|checkup| checkup.hubs).unwrap_or_default();
    let states = hubs.iter().map(|hub| hub.lost_states).sum();
    Losses {
        states,
        casts: stats.casts_dropped,
        callbacks: stats.callbacks_killed,
        tasks: stats.tasks_cut_off,
    }
}

impl Operator<'_> {
    async fn do_acts(&self) {
        self.start_children().await;

        self.record.lock().is_busy = true;
        if self.plan.begins_with_partition {
            self.during(|it| &mut it.partitions, self.partition()).await;
        }

        let episodes = (self.plan.acts.len() + CLIENTS) as u64;
        self.cluster.workload(episodes, async |number| self.episode(number).await).await;

        self.record.lock().is_busy = false;
        self.await_silence().await;
    }

    pub(super) fn client(&self, machine: usize) -> Sender {
        let node = self.cluster.node(machine);
        Sender {
            plan: self.plan.clone(),
            record: self.record.clone(),
            node,
            child: None,
            waiter: None,
            reader: None,
        }
    }

    /// A client on a node that no act concerns at present.
    fn any_client(&self, dice: &mut Dice) -> Sender {
        self.client(dice.pick(&self.open_machines()))
    }

    pub(super) fn open_machines(&self) -> Vec<usize> {
        (0..self.plan.nodes).filter(|it| !self.closed.borrow().contains(it)).collect()
    }

    pub(super) async fn start_children(&self) {
        let usual_capacity = NodeOptions::new("any".parse().unwrap(), "any:1").mailbox_capacity;
        for (number, child) in self.plan.children.iter().enumerate() {
            let (capacity, idle_timeout) = with_kind!(child.kind, K => (K::MAILBOX_CAPACITY, K::IDLE_TIMEOUT));
            let has_grace = self.plan.hubs[child.hub].migration.hands_over();
            let row = Child {
                name: child.id.to_string(),
                hub: child.hub,
                kind: with_kind!(child.kind, K => K::KIND),
                home: String::new(),
                hands_over: self.plan.hands_over(number),
                grace: if has_grace { Keeper::REPLY_GRACE } else { Duration::ZERO },
                mailbox_capacity: capacity.map_or(usual_capacity, |it| it as usize),
                idle_timeout,
            };
            self.record.add(|it| &mut it.children, row);
        }
        self.record.lock().history.is_paced = self.plan.crowd.is_some();

        self.await_whole_cluster().await;
        let client = self.client(0);
        join_all((0..self.plan.children.len()).map(|child| client.get_or_start(child))).await;

        if let Some(bandwidth) = self.plan.bandwidth {
            self.cluster.throttle(bandwidth);
            self.record.lock().history.bandwidth = Some(bandwidth);
        }
    }

    async fn await_whole_cluster(&self) {
        let is_ready = |machine| {
            let hubs = self.cluster.node(machine).hubs();
            let is_whole = |hub: &process_hub::Hub| hub.readiness().is_ok() && hub.members().len() == self.plan.nodes;
            hubs.len() == self.plan.hubs.len() && hubs.iter().all(is_whole)
        };
        self.cluster
            .until("all nodes are ready", || (0..self.plan.nodes).all(is_ready))
            .await;
    }

    pub(super) async fn await_silence(&self) {
        let began = self.record.now();
        let is_silent = || {
            let history = &self.record.lock().history;
            let callbacks = history.callbacks.iter().map(|it| it.span.to);
            let requests = history.requests.iter().map(|it| it.span.to);
            let last = callbacks.chain(requests).fold(began, Duration::max);

            // A node may back off for a while, between two attempts to move a child or to pass its mailbox on.
            let is_pending = |child| {
                let instances = history.instances.iter().filter(|it| it.child == child && it.lifetime.is_open());
                let is_declared = self
                    .client(0)
                    .hub_of(child)
                    .and_then(|hub| hub.child(&self.plan.children[child].id).lookup()?.spec);
                let serving = Vec::from_iter(instances.map(|it| it.serves_since.is_some()));
                is_declared.is_some() && serving != [true]
            };
            last.saturating_add(SILENCE) <= self.record.now() && !(0..self.plan.children.len()).any(is_pending)
        };

        let deadline = began + Duration::from_secs(120);
        while !is_silent() {
            assert!(self.record.now() < deadline, "the children do not come to rest within two minutes");
            self.cluster.sleep(POLL_INTERVAL * 3).await;
        }
    }

    /// A client sends some jobs. In most episodes, an act begins while the children work on those.
    pub(super) async fn episode(&self, number: u64) {
        let mut dice = Dice(self.plan.dice.0 ^ !number).fork();
        let act = self.plan.acts.get(self.position_of(number));
        let Some(&act) = act else { return self.send_jobs(dice).await };

        let machine = dice.below(self.plan.nodes);
        let machines = match act {
            Act::Restart | Act::Drain | Act::DrainFromWithin => vec![machine],
            Act::Migrate | Act::AbortMove | Act::Blip => Vec::new(),
        };
        while !self.try_close(&machines) {
            self.cluster.sleep(POLL_INTERVAL).await;
        }

        let jobs = self.send_jobs(dice.fork());
        let act = async {
            self.cluster.sleep(dice.millis(&[0, 20, 300, 1_500])).await;
            note(format_args!("The operator begins {act:?}, at n{}.", machine + 1));
            self.act(act, machine, &mut dice).await;
            self.closed.borrow_mut().retain(|it| !machines.contains(it));
        };
        join(jobs, act).await;
    }

    /// Shuffles acts and clients, since the episodes begin in the order of their numbers.
    fn position_of(&self, number: u64) -> usize {
        let mut order = Vec::from_iter(0..self.plan.acts.len() + CLIENTS);
        order.sort_by_key(|it| Dice(self.plan.dice.0 ^ *it as u64).roll());
        order[number as usize]
    }

    pub(super) fn try_close(&self, machines: &[usize]) -> bool {
        let mut closed = self.closed.borrow_mut();
        let is_free = machines.iter().all(|it| !closed.contains(it));
        let leaves_taker = closed.len() + machines.len() < self.plan.nodes;
        if is_free && leaves_taker {
            closed.extend(machines);
        }
        is_free && leaves_taker
    }

    pub(super) async fn send_jobs(&self, mut dice: Dice) {
        let send_to = async |child, mut dice: Dice| {
            let client = self.any_client(&mut dice);
            if dice.one_in(2) {
                client.get_or_start(child).await;
            }

            // A client that awaits each of many calls would make the run long.
            let count = 1 + dice.below(self.plan.burst);
            let cast = dice.pick(&[Verb::ConfirmedCast, Verb::ConfirmedCast, Verb::PlainCast]);
            let deadline = self.record.now() + Duration::from_secs(8);
            for left in (0..count).rev().take_while(|_| self.record.now() < deadline) {
                let verb = if left == 0 && dice.one_in(2) { Verb::Call } else { cast };
                client
                    .send(verb, child, if left < 2 { self.plan.hops } else { 0 }, &mut dice)
                    .await;
            }
        };

        let children = self.plan.children.len();
        join_all((0..2).map(|_| send_to(dice.below(children), dice.fork()))).await;
    }

    async fn act(&self, act: Act, machine: usize, dice: &mut Dice) {
        let child = dice.below(self.plan.children.len());
        match act {
            Act::Restart => {
                self.leave(machine, true, dice).await;
                self.cluster.sleep(dice.millis(&[10, 300, 2_000])).await;
                self.during(|it| &mut it.acts, self.join(machine)).await;
            }
            Act::Drain | Act::DrainFromWithin => {
                self.during(|it| &mut it.acts, self.drain(act, machine, child)).await;
            }
            Act::Migrate => {
                for _ in 0..=dice.below(3) {
                    self.any_client(dice).migrate(child, dice).await;
                }
            }
            Act::AbortMove => {
                self.record.lock().refusing.insert(child);
                self.any_client(dice).migrate(child, dice).await;
            }
            Act::Blip => {
                self.during(|it| &mut it.delays, self.cut(machine, dice.millis(&[50, 300])))
                    .await
            }
        }
    }

    pub(super) async fn during(&self, table: fn(&mut History) -> &mut Vec<Span>, act: impl Future<Output = ()>) {
        let row = self.record.add(table, self.record.since_now());
        act.await;
        table(&mut self.record.lock().history)[row].to = self.record.now();
    }

    /// Runs the procedure that follows SIGTERM, and ends the process.
    pub(super) async fn leave(&self, machine: usize, has_taker: bool, dice: &mut Dice) {
        let node = self.cluster.node(machine);
        let number = self.record.node(node.member());
        let timeout = dice.millis(&self.plan.leave_millis);
        let counted_before = metrics(&node).await;

        let from = self.record.now();
        let left = leave_without_signals(&node, timeout).await;
        let span = Span { from, to: self.record.now() };
        note(format_args!("n{} has left: {left:?}.", machine + 1));

        let counted = metrics(&node).await;
        let lost = node.leave_account().unwrap();
        let account = Losses {
            states: lost.states(),
            casts: lost.casts(),
            callbacks: lost.callbacks(),
            tasks: lost.tasks(),
        };
        let leave = Leave { span, timeout, has_taker, has_succeeded: left.is_ok(), counted_before, account };
        self.record.lock().history.nodes[number].counted = counted;
        self.record.lock().history.nodes[number].leave = Some(leave);

        // A real machine still sends the bytes that its process has written, but a killed one does not.
        self.cluster.sleep(Duration::from_millis(30)).await;
        self.cluster.kill(machine);
    }

    async fn join(&self, machine: usize) {
        self.cluster.restart(machine);

        // Successors that keep failing leave the node without proof, for as long as the children are busy.
        let deadline = self.record.now() + PROOF_AWAITED;
        let has_joined = |hub: &process_hub::Hub| match readiness(hub) {
            Readiness::Ready => true,
            Readiness::Unproven => self.record.now() > deadline,
            Readiness::Absent => false,
        };
        let is_ready = || {
            let hubs = self.cluster.node(machine).hubs();
            !hubs.is_empty() && hubs.iter().all(|hub| has_joined(hub) && hub.members().len() > 1)
        };
        self.cluster.until("the node has joined", is_ready).await;
    }

    async fn drain(&self, act: Act, machine: usize, child: usize) {
        let client = self.client(machine);
        let node = self.record.node(client.node.member());
        if act == Act::Drain {
            self.while_drained(&client, child, client.drain(child)).await;
        } else {
            self.record.lock().may_drain.insert(node);
            let order = async {
                client.order_drain(child).await;
                self.record.lock().may_drain.remove(&node);
            };
            self.while_drained(&client, child, order).await;
        }
    }

    /// Records `drain` for the client's node, and then opens that node again in the hub of `child`.
    pub(super) async fn while_drained(&self, client: &Sender, child: usize, drain: impl Future<Output = ()>) {
        let node = self.record.node(client.node.member());
        let from = self.record.now();
        drain.await;

        _ = client.hub_of(child).unwrap().operator().undrain().await;
        let span = Span { from, to: self.record.now() };
        self.record.lock().history.nodes[node].drains.push(span);
    }

    async fn cut(&self, machine: usize, span: Duration) {
        self.cluster.isolate(&[machine]);
        self.cluster.sleep(span).await;
        self.cluster.rejoin(&[machine]);
    }

    /// Both sides run the children meanwhile. The partition is over once one instance of each remains.
    async fn partition(&self) {
        let mut dice = self.plan.dice;
        let jobs = self.send_jobs(dice.fork());
        join(jobs, self.cut(dice.below(self.plan.nodes), dice.millis(&[3_000, 7_000]))).await;

        self.record.lock().is_busy = false;
        self.await_whole_cluster().await;
        self.await_silence().await;
        self.record.lock().is_busy = true;
    }

    async fn stop_all_nodes(&self) {
        let mut dice = Dice(!self.plan.dice.0);
        self.record.lock().is_busy = true;

        let jobs = self.send_jobs(dice.fork());
        let leaves = async {
            self.cluster.sleep(dice.millis(&[20, 300])).await;
            let nodes = self.plan.nodes;
            if self.plan.finale == Finale::NodesLeaveInTurn {
                for machine in 0..nodes {
                    self.leave(machine, machine + 1 < nodes, &mut dice).await;
                }
            } else {
                let leave = async |machine, mut dice| self.leave(machine, false, &mut dice).await;
                join_all((0..nodes).map(|machine| leave(machine, dice.fork()))).await;
            }
        };

        join(jobs, leaves).await;
        self.cluster.sleep(POLL_INTERVAL).await;
    }
}
