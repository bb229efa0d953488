//! The promises to callers and operators during an outage of callbacks, and afterwards: guarantee 21a. The checks read
//! replies, readiness, the accounts of leaves, and where instances run.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_core::Hub;
use process_hub_core::config::Distribution;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::hashing::{Ring, stable_hash};
use process_hub_core::id::{ChildId, Kind};
use process_hub_core::request::Target;
use process_hub_core::spec::Restart;
use process_hub_core::status::NotReady;
use process_hub_core::wire::PROTOCOL;

use super::NEW_FOR;
use crate::base::names::node_name;
use crate::base::{HostId, SECOND, micros};
use crate::run::trial::{FIRST_OPERATION, TRIAL_TIMEOUT};
use crate::run::{PROBE_INTERVAL, Run};
use crate::world::callback_outage::{Callback, Cause};

const GOES_ON: &str = "a child whose move fails";
const KEEPS_STATE: &str = "a state in an outage";
const READY_BY_PROOF: &str = "readiness in an outage";
const NO_TRACE: &str = "the end of an outage";

/// How long a node's readiness may lag behind the facts, since the nodes must hear of each other.
const READINESS_LAG: u64 = 4 * SECOND;
/// How long a callback runs before a node can tell that the callback hangs.
const SLOW_CALLBACK: u64 = 5 * SECOND;
/// How long a leave may take to find a taker that works, beside the time for the moves themselves.
const TIME_TO_FIND_TAKER: u64 = 8 * SECOND;
/// How long the transfers of a leaver's states may take.
const TIME_TO_DEPOSIT: u64 = 2 * SECOND;
/// How long an outage may leave traces, beside the time for the moves themselves.
const TIME_TO_RECOVER: u64 = 60 * SECOND;
/// The tries of a kind that a back-off allows at first. Later it allows one in `LONG_BACK_OFF`.
const EARLY_TRIES: u64 = 10;
const LONG_BACK_OFF: u64 = 20 * SECOND;

/// The facts that the callers and operators know.
pub(super) struct Promises {
    pub(super) hosts: Vec<HostId>,
    /// The children that the drill has started. None of those is pinned, unless `has_pins`.
    pub(super) started: BTreeSet<ChildId>,
    pub(super) has_pins: bool,
    /// The children that have served before the outage.
    children: BTreeMap<ChildId, Child>,
    /// The ring of all hosts, under consistent hashing of single copies.
    ring: Option<Ring>,
    /// How many more states may turn out to be lost, by the accounts of the leaves so far.
    accounted_losses: u64,
    probes: BTreeMap<HostId, Probes>,
    /// Since when no node has been ready.
    unready_since: Option<u64>,
}

struct Child {
    kind: Kind,
    /// The count in its last reply.
    count: u64,
    /// Whether a node has left while no other node could take this child.
    was_stranded: bool,
}

/// The results of the probes of one process.
#[derive(Default)]
struct Probes {
    incarnation: u32,
    /// When the process was first probed. All processes from before the drill count as equally old.
    first_at: u64,
    ready_since: Option<u64>,
    /// Whether the process has been ready for a minute.
    is_established: bool,
    /// The kinds of which a child has served there.
    proven: BTreeSet<Kind>,
    /// Since when the process has been ready against the evidence.
    falsely_ready_since: Option<u64>,
}

/// A reason why a node must not be ready.
struct Evidence {
    text: String,
    /// How long the node may take to notice.
    lag: u64,
}

impl Promises {
    pub(super) fn new(run: &Run, hosts: &[HostId], started: BTreeSet<ChildId>) -> Option<Self> {
        let hub = run.world.hub(hosts[0])?;
        let mut children = BTreeMap::new();
        for (id, row) in hub.registry().iter() {
            // Without handover, a child that is not restarted ends with a failed start.
            let survives = |restart| restart == Restart::Permanent || run.bounds().all_hand_over;
            if let Some(spec) = row.spec.filter(|spec| survives(spec.restart) && !row.placements.is_empty()) {
                children.insert(id.clone(), Child { kind: spec.kind.clone(), count: 0, was_stranded: false });
            }
        }

        let is_by_ring = hub.config().distribution == Distribution::ConsistentHashing && run.has_stand_ins();
        Some(Self {
            hosts: hosts.to_vec(),
            started,
            has_pins: false,
            children,
            ring: is_by_ring.then(|| Ring::new(hosts.iter().map(|host| (node_name(*host), 1)))),
            accounted_losses: 0,
            probes: BTreeMap::new(),
            unready_since: None,
        })
    }

    pub(super) fn children(&self) -> impl Iterator<Item = &ChildId> {
        self.children.keys()
    }

    pub(super) fn children_of(&self, kind: &Kind) -> impl Iterator<Item = &ChildId> {
        let of_kind = self.children.iter().filter(move |(_, child)| child.kind == *kind);
        of_kind.map(|(id, _)| id)
    }

    /// Begins the probes again, after a time in which no node had to be ready.
    pub(super) fn forget_readiness(&mut self) {
        self.unready_since = None;
        for probes in self.probes.values_mut() {
            probes.ready_since = None;
        }
    }

    /// Whether the ring puts a child on this host, if the ring alone decides about that child.
    fn belongs_on(&self, id: &ChildId, host: HostId) -> Option<bool> {
        if self.has_pins || !self.started.contains(id) {
            return None;
        }

        let ring = self.ring.as_ref()?;
        Some(ring.owner(stable_hash(id.as_str().as_bytes())) == Some(&node_name(host)))
    }
}

/// Whether a node is unready only for the sake of the children that move to it.
fn lacks_proof(hub: &Hub) -> bool {
    matches!(
        hub.readiness(),
        Err(NotReady::TryingStates | NotReady::CannotStart | NotReady::CannotServe | NotReady::UndecodableStates)
    )
}

impl Run {
    pub(super) fn is_ready(&self, host: HostId) -> bool {
        self.world.hub(host).is_some_and(|hub| hub.readiness().is_ok())
    }

    pub(super) fn has_joined(&self, host: HostId) -> bool {
        self.is_ready(host) || self.world.hub(host).is_some_and(lacks_proof)
    }

    /// Calls each child, which must go on from its last count.
    pub(super) fn call_all(&mut self, promises: &mut Promises) -> Option<()> {
        let all = promises.children().cloned().collect();
        self.call(promises, all, KEEPS_STATE)
    }

    /// A child whose move fails goes on where it was. So calls the children that can still come up there.
    pub(super) fn call_unaffected(&mut self, promises: &mut Promises) -> Option<()> {
        if !self.has_stand_ins() {
            return self.ok_so_far();
        }
        let Some(outage) = self.world.ongoing_outage() else {
            return self.ok_so_far();
        };

        // Under hot swap the old instance serves until its successor has started, and then needs only to resume.
        let is_hot = self.bounds().hot;
        let is_never_frozen = is_hot && !outage.affects(Callback::AcceptHandover);
        let needs_no_callback = is_never_frozen && !outage.affects(Callback::BeginServing);
        // No timeout ends a callback that hangs, so its child may be silent meanwhile.
        if outage.hangs() && !needs_no_callback {
            return self.ok_so_far();
        }

        let goes_on = |id: &&ChildId| {
            let host = self.world.last_host_of(id);
            !promises.children[*id].was_stranded
                && host.is_some_and(|host| needs_no_callback || !self.world.is_struck(host, id))
        };
        let unaffected = promises.children().filter(goes_on).cloned().collect();
        self.call(promises, unaffected, GOES_ON)
    }

    fn call(&mut self, promises: &mut Promises, ids: Vec<ChildId>, description: &'static str) -> Option<()> {
        let Some(by) = promises.hosts.iter().copied().rfind(|host| self.has_joined(*host)) else {
            return self.ok_so_far();
        };

        let mut calls = Vec::new();
        for id in ids {
            self.trial_starts += 1;
            let payload = Bytes::copy_from_slice(&(FIRST_OPERATION + self.trial_starts as u64).to_le_bytes());
            let hub = self.world.hub_id().clone();
            let call = Request::Call { hub, to: Target::Child(id.clone()), payload, timeout: TRIAL_TIMEOUT };
            calls.push((id, (by, self.world.request(by, call))));
        }

        let are_answered = |run: &Run| calls.iter().all(|(_, call)| run.world.replies.contains_key(call));
        self.watch_until(promises, micros(TRIAL_TIMEOUT) + SECOND, are_answered)?;
        for (id, call) in &calls {
            match self.world.replies.remove(call) {
                Some(Reply::Call(Ok(reply))) => self.check_state(promises, by, id, Some(&reply))?,
                // A child that is not restarted ends if it fails to start without its state.
                _ if !self.declared_at(by).contains(id) => self.check_state(promises, by, id, None)?,
                reply => self.report_check(by, description, Some(format!("a call to {id} gets {reply:?}")))?,
            }
        }

        Some(())
    }

    /// A state is lost only with a node that has left without a taker, and only if that node's account says so.
    fn check_state(&mut self, promises: &mut Promises, by: HostId, id: &ChildId, reply: Option<&[u8]>) -> Option<()> {
        let child = promises.children.get_mut(id)?;
        let count = reply
            .and_then(<[u8]>::first_chunk)
            .map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let before = std::mem::replace(&mut child.count, count);
        let is_judged = reply.is_none() || self.bounds().all_hand_over;
        if !is_judged {
            return Some(());
        }
        if count > before {
            self.world.count("state_kept_in_outage");
            return self.report_check(by, KEEPS_STATE, None);
        }

        self.world.count("state_lost_with_account");
        let problem = if !child.was_stranded {
            Some(format!("{id} has lost its state, although no leave has lost a state without a taker"))
        } else if promises.accounted_losses == 0 {
            Some(format!("{id} has lost its state, and no account of a leave says so"))
        } else {
            promises.accounted_losses -= 1;
            None
        };
        self.report_check(by, KEEPS_STATE, problem)
    }

    /// Whether a leave must save every state, however long the callbacks of successors fail or hang. Its last two
    /// thirds must allow for a callback that is killed, and for the transfers.
    fn saves_all_states(&self, hosts: &[HostId], deadline: u64) -> bool {
        let bounds = self.bounds();
        let has_time = deadline * 2 / 3 >= bounds.stop + 2 * bounds.answers + TIME_TO_DEPOSIT;
        has_time && bounds.all_hand_over && hosts.iter().all(|host| self.world.protocol(*host) == PROTOCOL)
    }

    /// The children whose states may not reach another node before the deadline of a leave.
    pub(super) fn children_without_taker(
        &self,
        promises: &Promises,
        leaver: HostId,
        since: u64,
        deadline: u64,
    ) -> BTreeSet<ChildId> {
        if self.saves_all_states(&promises.hosts, deadline) {
            return BTreeSet::new();
        }

        let turns = promises.children.len() as u64 / self.bounds().at_a_time;
        let needed = self.bounds().leaves + turns * self.bounds().turn;
        let outage = self.world.callbacks.outage.as_ref();
        // A leave keeps the last third of its time for the ends of its children.
        let last_chance = (since + deadline * 2 / 3).saturating_sub(needed + TIME_TO_FIND_TAKER);
        let is_short = last_chance < since || self.world.child_faults.serving_time > 0;
        if !is_short && outage.is_none_or(|outage| outage.until <= last_chance) && self.has_stand_ins() {
            return BTreeSet::new();
        }

        // A leave cannot know that a callback will hang on the taker that it tries first.
        let is_unlucky = is_short || !self.has_stand_ins() || outage.is_some_and(|outage| outage.hangs());
        let has_taker = |id: &ChildId| {
            let others = promises.hosts.iter().filter(|host| **host != leaver && self.has_joined(**host));
            !is_unlucky && others.into_iter().any(|host| !self.world.is_struck(*host, id))
        };
        promises.children().filter(|id| !has_taker(id)).cloned().collect()
    }

    /// A leave finds a taker for each state that has one.
    pub(super) fn check_account(
        &mut self,
        promises: &mut Promises,
        host: HostId,
        stranded: &BTreeSet<ChildId>,
    ) -> Option<()> {
        let account = self.world.callbacks.accounts.remove(&host).unwrap_or_default();
        let lost = account.states();
        promises.accounted_losses += lost;

        let late = promises.started.iter().filter(|id| !promises.children.contains_key(*id));
        let most = (stranded.len() + late.count()) as u64;
        for id in stranded {
            // A successor that has accepted a state keeps that state when its sender has gone.
            promises.children.get_mut(id)?.was_stranded |= lost > 0 && !self.world.hangs_with_state(id);
        }

        let problem = (lost > most).then(|| format!("its leave loses {lost} states, and only {most} had no taker"));
        self.report_check(host, KEEPS_STATE, problem)?;

        // A child that no other node could even start is expected to return with this node.
        let outage = self.world.callbacks.outage.as_ref();
        let has_takers = self.has_stand_ins() && outage.is_none_or(|outage| !outage.rejects_specs());
        let is_falsely_clean = lost > 0 && has_takers && !account.is_failure();
        self.report_check(host, KEEPS_STATE, is_falsely_clean.then(|| format!("its leave is clean with {account}")))
    }

    /// After the first failure, one child of a kind at a time tries a node that has joined, with a back-off.
    pub(super) fn check_few_tries(&mut self, promises: &Promises, host: HostId, since: u64) -> Option<()> {
        let kinds: BTreeSet<&Kind> = promises.children.values().map(|child| &child.kind).collect();
        for kind in kinds {
            // Each success lets all children of the kind try again.
            let all_fail = promises.children_of(kind).all(|id| self.world.is_struck(host, id));
            if !all_fail || !self.has_stand_ins() {
                continue;
            }

            let is_of_kind = |id: &ChildId| promises.children.get(id).is_some_and(|child| child.kind == *kind);
            let failed = || self.world.failed_moves(host).filter(|(id, _)| is_of_kind(id));
            let retries = failed().map(|(_, count)| count - 1).sum::<u64>();
            let span = self.world.now - since;
            let most = EARLY_TRIES + span / LONG_BACK_OFF;
            let problem =
                (retries > most).then(|| format!("children of {kind} try it again {retries} times in {span} us"));
            self.report_check(host, GOES_ON, problem)?;
        }

        Some(())
    }

    /// Soon after the outage all nodes are ready, and all children serve where they belong, with their states.
    pub(super) fn check_no_trace(&mut self, promises: &mut Promises) -> Option<()> {
        let turns = promises.children.len() as u64 / self.bounds().at_a_time;
        let within = TIME_TO_RECOVER + self.bounds().leaves + turns * self.bounds().turn;
        let until = self.world.now + within;
        while self.trace_of_outage(promises).is_some() && self.world.now < until {
            self.watch(promises, 5 * PROBE_INTERVAL)?;
        }

        let problem = self.trace_of_outage(promises).map(|trace| format!("{trace} after {within} us"));
        self.report_check(promises.hosts[0], NO_TRACE, problem)?;
        self.call_all(promises)
    }

    fn trace_of_outage(&self, promises: &Promises) -> Option<String> {
        if let Some(host) = promises.hosts.iter().find(|host| !self.is_ready(**host)) {
            return Some(format!("{} is {:?}", node_name(*host), self.world.hub(*host).map(Hub::readiness)));
        }

        if let Some(host) = promises.hosts.iter().find(|host| self.refuses_children(**host)) {
            return Some(format!("{} refuses children", node_name(*host)));
        }

        let is_misplaced = |id: &&ChildId| {
            let hosts = self.serving(id);
            hosts.is_empty() || hosts.iter().any(|host| promises.belongs_on(id, *host) == Some(false))
        };
        // A start that fails in the outage is undone.
        let declared = self.declared_at(promises.hosts[0]);
        let id = promises.started.iter().filter(|id| declared.contains(id)).find(is_misplaced)?;
        let nodes: Vec<_> = self.serving(id).into_iter().map(node_name).collect();
        Some(format!("{id} serves on {nodes:?}"))
    }

    /// Lets time pass, and probes the nodes' readiness meanwhile.
    pub(super) fn watch(&mut self, promises: &mut Promises, span: u64) -> Option<()> {
        self.watch_until(promises, span, |_| false)
    }

    /// Like [`Self::watch`], but ends as soon as `is_done`.
    pub(super) fn watch_until(
        &mut self,
        promises: &mut Promises,
        span: u64,
        is_done: impl Fn(&Run) -> bool,
    ) -> Option<()> {
        let until = self.world.now + span;
        while self.world.now < until && !is_done(self) {
            self.advance(PROBE_INTERVAL.min(until - self.world.now))?;
            for host in promises.hosts.clone() {
                self.probe(promises, host)?;
            }
            self.check_some_node_is_ready(promises)?;
        }

        self.ok_so_far()
    }

    fn check_some_node_is_ready(&mut self, promises: &mut Promises) -> Option<()> {
        let hubs = || promises.hosts.iter().filter_map(|host| self.world.hub(*host));
        if hubs().any(|hub| hub.readiness().is_ok()) || !hubs().any(lacks_proof) {
            promises.unready_since = None;
            return Some(());
        }

        let since = *promises.unready_since.get_or_insert(self.world.now);
        let problem = (since + READINESS_LAG < self.world.now).then(|| "no node is ready".to_owned());
        self.report_check(promises.hosts[0], READY_BY_PROOF, problem)
    }

    /// A node that has been ready for a minute stays ready, and a new node is ready only by proof.
    fn probe(&mut self, promises: &mut Promises, host: HostId) -> Option<()> {
        let now = self.world.now;
        let Some(hub) = self.world.hub(host) else { return Some(()) };
        let is_ready = hub.readiness().is_ok();
        let is_doubted = lacks_proof(hub);

        let incarnation = self.world.hosts[host].incarnation;
        let mut probes = promises.probes.remove(&host).unwrap_or_default();
        if probes.incarnation != incarnation {
            probes = Probes { incarnation, first_at: now, ..Probes::default() };
        }

        probes.ready_since = is_ready.then(|| probes.ready_since.unwrap_or(now));
        probes.is_established |= probes.ready_since.is_some_and(|since| since + NEW_FOR <= now);
        for (id, child) in &promises.children {
            if !probes.proven.contains(&child.kind) && self.world.last_host_of(id) == Some(host) {
                probes.proven.insert(child.kind.clone());
            }
        }

        let evidence = is_ready.then(|| self.evidence_against(promises, host, &probes)).flatten();
        let lag = evidence.as_ref().map_or(0, |evidence| evidence.lag);
        probes.falsely_ready_since = evidence.is_some().then(|| probes.falsely_ready_since.unwrap_or(now));
        let problem = if probes.is_established && is_doubted {
            Some(format!("it has been ready for a minute, and is now {:?}", hub.readiness()))
        } else if probes.falsely_ready_since.is_some_and(|since| since + lag < now) {
            evidence.map(|evidence| evidence.text)
        } else {
            None
        };

        if is_doubted {
            self.world.count("node_lacks_proof");
        }
        promises.probes.insert(host, probes);
        if problem.is_some() {
            self.report_check(host, READY_BY_PROOF, problem)?;
        }
        Some(())
    }

    /// The reason why a new node must not be ready, if there is one.
    fn evidence_against(&self, promises: &Promises, host: HostId, probes: &Probes) -> Option<Evidence> {
        // An unknown kind is no evidence.
        let outage = self.world.ongoing_outage().filter(|outage| outage.cause != Cause::LacksKinds)?;
        let is_older = |(other, its): (&HostId, &Probes)| its.first_at < probes.first_at && self.is_ready(*other);
        let is_new = probes.ready_since.is_some_and(|since| self.world.now < since + NEW_FOR / 2);
        if !is_new || probes.first_at < outage.from || !promises.probes.iter().any(is_older) {
            return None;
        }

        // No child is even tried on a node that cannot read its arguments.
        let has_failed = |id: &ChildId| {
            outage.cause == Cause::UnreadableArguments || self.world.failed_moves(host).any(|(other, _)| other == id)
        };
        let mut failed: BTreeMap<&Kind, Vec<&ChildId>> = BTreeMap::new();
        for (id, child) in &promises.children {
            let is_due = promises.belongs_on(id, host) == Some(true) && self.world.last_host_of(id).is_some();
            if is_due && self.world.is_struck(host, id) && has_failed(id) {
                failed.entry(&child.kind).or_default().push(id);
            }
        }

        let unproven = failed.iter().find(|(kind, _)| !probes.proven.contains(**kind));
        // A node that serves a kind need not answer for the failures that another node shares.
        let is_shared = |id: &&ChildId| promises.hosts.iter().any(|it| *it != host && self.world.is_struck(*it, id));
        let has_own_failures = |ids: &[&ChildId]| ids.len() > 1 && !ids.iter().any(is_shared);
        let (_, ids) = unproven.or_else(|| failed.iter().find(|(_, ids)| has_own_failures(ids)))?;

        // Without a proof the node has no reason to be ready. With one, it must first see that the callbacks hang.
        let lag = READINESS_LAG + if unproven.is_none() && outage.hangs() { SLOW_CALLBACK } else { 0 };
        Some(Evidence { text: format!("it is ready, although {ids:?} cannot move to it"), lag })
    }
}
