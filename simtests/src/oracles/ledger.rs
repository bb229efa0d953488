//! Tracks the starts and stops that clients requested, and which node incarnations may know of each start.
//!
//! Every simulated start carries a unique number in its arguments, its *version*. The version links instances, registry
//! entries and acknowledgements to their start. A get-or-start has a range of versions, one for each attempt, and its
//! starts are recorded here when a node declares them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use process_hub_core::ExitReason;
use process_hub_core::driver::{ChildEvent, Effect, Input, Packet, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::internals::{HubMessage, Message, WireEntry};
use process_hub_core::request::{ChildFailure, GetOrStartOutcome, OnFailure, StartOutcome, StopOutcome};
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;

use super::seen::Seen;
use super::truth::Truth;
use crate::base::HostId;
use crate::base::names::node_name;

/// The child arguments that carry `version`, the unique number of a start.
#[must_use]
pub(crate) fn args(version: u64) -> Bytes {
    Bytes::copy_from_slice(&version.to_le_bytes())
}

/// Reads the version (the start's unique number) from a spec's arguments; zero if there is none.
#[must_use]
pub(crate) fn version(spec: &ChildSpec) -> u64 {
    spec.args.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The range of versions (unique start numbers) reserved for get-or-start requests. Each request has `ATTEMPTS` of
/// them.
const OF_GETTERS: Range<u64> = 1 << 56..1 << 57;
const ATTEMPTS: u64 = 1_000_000;

/// The child arguments for the get-or-start with this number: its first version, and the suffix `+attempt`. The suffix
/// makes the core increment the version after each attempt to start the child.
#[must_use]
pub(crate) fn getter_args(number: u64) -> Vec<u8> {
    [(OF_GETTERS.start + number * ATTEMPTS).to_le_bytes(), *b"+attempt"].concat()
}

/// Whether this version belongs to a get-or-start.
#[must_use]
pub(crate) fn is_of_getter(version: u64) -> bool {
    OF_GETTERS.contains(&version)
}

/// The versions (unique start numbers) that a get-or-start with this spec may use, one for each attempt.
#[must_use]
pub(crate) fn attempts(spec: &ChildSpec) -> Range<u64> {
    version(spec)..version(spec) + ATTEMPTS
}

/// A host and the number of one of its incarnations.
pub(crate) type LifeKey = (HostId, u32);

/// The outcome of one start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Start {
    /// The child to start.
    pub(crate) id: Option<ChildId>,
    /// The node incarnation that received the request or, for a get-or-start, declared the child.
    pub(crate) by: LifeKey,
    /// Set only for a get-or-start: the time, the number of node deaths so far, and the number of members that the node
    /// saw when it declared the child.
    pub(crate) declared: Option<(u64, u32, usize)>,
    /// The start was refused, so it must never run.
    pub(crate) refused: bool,
    /// The start was accepted.
    pub(crate) accepted: bool,
    /// Set if an awaited start succeeded: the time of the reply, the number of node deaths so far, and the number of
    /// members that the node saw.
    pub(crate) acked: Option<(u64, u32, usize)>,
    /// The start may no longer be in force: a node that may have known of it stopped the child, or the start may have
    /// been abandoned.
    pub(crate) maybe_stopped: bool,
    /// The stops whose node certainly knew of this start, and which therefore remove it.
    pub(crate) stopped: Vec<Stop>,
    /// When the start's batch was rolled back.
    pub(crate) rolled_back: Option<u64>,
    /// The node incarnations whose registry has ever shown this start as declared.
    pub(crate) holders: Vec<LifeKey>,
    /// An operator has asked to forget the only node that knew of the start.
    pub(crate) given_up: bool,
}

impl Start {
    /// Whether the start was accepted and cannot have been stopped.
    #[must_use]
    pub(crate) fn is_wanted(&self) -> bool {
        self.accepted && !self.refused && !self.maybe_stopped && self.stopped.is_empty() && self.rolled_back.is_none()
    }
}

/// A stop whose node knew of a given start, and which therefore removes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// The node incarnation that accepted the stop.
    pub(crate) by: LifeKey,
    /// Set if the stop was confirmed: the time of the reply, the number of node deaths so far, and the number of
    /// members that the node saw.
    pub(crate) acked: Option<(u64, u32, usize)>,
    /// The stop timed out, so even the accepting node may not have applied it yet.
    pub(crate) late: bool,
}

#[derive(Clone, Debug)]
struct OpenStart {
    versions: Vec<(ChildId, u64)>,
    silent: bool,
}

#[derive(Clone, Debug)]
struct OpenStop {
    /// The children to stop, each with the version (the number of its start) that the node's registry listed.
    ids: Vec<(ChildId, Option<u64>)>,
}

#[derive(Clone, Debug, Default)]
struct LifeLedger {
    /// Stops requested while the node was joining. It applies them once it knows the declared children.
    early_stops: BTreeSet<ChildId>,
    known: BTreeMap<ChildId, Vec<u64>>,
    shown: BTreeMap<ChildId, u64>,
    starts: BTreeMap<RequestId, OpenStart>,
    stops: BTreeMap<RequestId, OpenStop>,
    getters: BTreeMap<RequestId, ChildSpec>,
}

/// All starts and stops.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Every start, keyed by its version (its unique number).
    pub(crate) starts: BTreeMap<u64, Start>,
    /// The number of node deaths so far.
    pub(crate) deaths: u32,
    /// The versions (unique numbers) of the starts that the latest reply to a start request acknowledged.
    pub(crate) just_acked: Vec<u64>,
    hosts: Vec<LifeLedger>,
    /// For each host that an operator has asked to forget, its latest incarnation at that time.
    forgotten: BTreeMap<HostId, u32>,
}

impl Ledger {
    pub(crate) fn new(hosts: usize) -> Self {
        Self { hosts: vec![LifeLedger::default(); hosts], ..Self::default() }
    }

    pub(crate) fn add_host(&mut self) {
        self.hosts.push(LifeLedger::default());
    }

    /// The version (unique number) of the start of child `id` that the host's registry currently lists.
    #[must_use]
    pub(crate) fn shown(&self, host: HostId, id: &ChildId) -> Option<u64> {
        self.hosts[host].shown.get(id).copied()
    }

    /// Whether an operator has asked to forget this incarnation, or a later one.
    pub(crate) fn is_forgotten(&self, (host, life): LifeKey) -> bool {
        self.forgotten.get(&host).is_some_and(|last| life <= *last)
    }

    /// Whether the host's current incarnation declared or received this start.
    #[must_use]
    pub(crate) fn knows(&self, host: HostId, id: &ChildId, version: u64) -> bool {
        self.hosts[host].known.get(id).is_some_and(|known| known.contains(&version))
    }

    /// Whether the host has an unanswered get-or-start request for this child.
    #[must_use]
    pub(crate) fn has_getter(&self, host: HostId, id: &ChildId) -> bool {
        self.hosts[host].getters.values().any(|spec| spec.id == *id)
    }

    /// The host's latest unanswered get-or-start request for this child.
    #[must_use]
    pub(crate) fn last_getter(&self, host: HostId, id: &ChildId) -> Option<RequestId> {
        self.hosts[host].getters.iter().rfind(|(_, spec)| spec.id == *id).map(|(request, _)| *request)
    }

    /// Whether `one` and `other` are different starts, of which at least one has a stop that is not confirmed yet.
    /// Their copies may then run at the same time: a caller that must avoid this waits for the reply to the stop.
    #[must_use]
    pub(crate) fn stop_under_way(&self, one: u64, other: u64) -> bool {
        let stops = |version: &u64| {
            let start = self.starts.get(version).filter(|start| start.maybe_stopped);
            start.is_some_and(|start| start.stopped.iter().all(|stop| stop.acked.is_none()))
        };
        one != other && [one, other].iter().any(stops)
    }

    fn learn(&mut self, host: HostId, id: &ChildId, version: u64) {
        let ledger = &mut self.hosts[host];
        let known = ledger.known.entry(id.clone()).or_default();
        if known.contains(&version) {
            return;
        }
        known.push(version);
        let being_stopped = ledger.early_stops.contains(id)
            || ledger.stops.values().any(|stop| stop.ids.iter().any(|(other, _)| other == id));
        if being_stopped && let Some(start) = self.starts.get_mut(&version) {
            start.maybe_stopped = true;
        }
    }

    fn observe_all(&mut self, host: HostId, id: &ChildId) {
        for version in self.hosts[host].known.get(id).into_iter().flatten() {
            if let Some(start) = self.starts.get_mut(version) {
                start.maybe_stopped = true;
            }
        }
    }
}

pub(crate) fn see(truth: &mut Truth, seen: &Seen<'_>) {
    match *seen {
        Seen::Booted { host, .. } => truth.ledger.hosts[host] = LifeLedger::default(),
        Seen::Died { host } => {
            let ledger = &mut truth.ledger;
            ledger.deaths += 1;
            let lost = std::mem::take(&mut ledger.hosts[host]);
            // Mark the dead node's unanswered starts as possibly stopped: it may have abandoned them and died before
            // reporting that.
            for (_, version) in lost.starts.values().flat_map(|open| &open.versions) {
                if let Some(start) = ledger.starts.get_mut(version) {
                    start.maybe_stopped = true;
                }
            }
        }
        Seen::Input { host, input } => input_seen(truth, host, input),
        Seen::Observed { host, id, starts } => {
            if truth.joins(host) {
                return;
            }
            let Some(open) = truth.ledger.hosts[host].stops.get_mut(&id) else { return };
            for (child, version) in starts {
                if !open.ids.contains(&(child.clone(), Some(*version))) {
                    open.ids.push((child.clone(), Some(*version)));
                }
            }
        }
        Seen::Effect { host, effect: Effect::Reply { id, reply } } => reply_seen(truth, host, *id, reply),
        Seen::Effect { host, effect: Effect::Send { message: Packet(message), .. } } => {
            entries(message).iter().for_each(|entry| note_getter(truth, host, &entry.spec));
        }
        Seen::Row { host, id, lookup, .. } => {
            if let Some(spec) = lookup.and_then(|lookup| lookup.spec.as_ref()) {
                note_getter(truth, host, spec);
            }
            let life = (host, truth.hosts[host].lives);
            let ledger = &mut truth.ledger;
            match lookup.and_then(|lookup| lookup.spec.as_ref()) {
                Some(spec) => {
                    let version = version(spec);
                    ledger.hosts[host].shown.insert(id.clone(), version);
                    ledger.learn(host, id, version);
                    if let Some(start) = ledger.starts.get_mut(&version)
                        && !start.holders.contains(&life)
                    {
                        start.holders.push(life);
                    }
                }
                None => {
                    ledger.hosts[host].shown.remove(id);
                }
            }
        }
        _ => {}
    }
}

/// Records a start made by a get-or-start request. The first node that lists the start in its registry, or sends it to
/// another node, is taken to have declared it.
fn note_getter(truth: &mut Truth, host: HostId, spec: &ChildSpec) {
    let version = version(spec);
    if !is_of_getter(version) || truth.ledger.starts.contains_key(&version) {
        return;
    }
    let (by, declared) = ((host, truth.hosts[host].lives), Some(stamp(truth, host)));
    truth.ledger.starts.insert(version, Start { id: Some(spec.id.clone()), by, declared, ..Start::default() });
    truth.ledger.learn(host, &spec.id, version);
}

/// Records that the last attempt of a get-or-start to start the child has succeeded.
fn getter_started(truth: &mut Truth, spec: &ChildSpec) {
    let Some((&version, _)) = truth.ledger.starts.range(attempts(spec)).next_back() else { return };
    let Some(start) = truth.ledger.starts.get_mut(&version) else { return };
    start.accepted = true;
    // The declaring node acknowledged the start at some unknown time after declaring it. So record the acknowledgement
    // only if the node's member list has not changed since the declaration; otherwise its members at that time are
    // unknown.
    let starter = &truth.hosts[start.by.0];
    let is_there = starter.member.is_some() && starter.lives == start.by.1;
    start.acked = start.declared.filter(|(at, ..)| is_there && starter.view_since < *at);
    truth.ledger.just_acked.extend(start.acked.map(|_| version));
}

fn input_seen(truth: &mut Truth, host: HostId, input: &Input) {
    let by = (host, truth.hosts[host].lives);
    let joins = truth.joins(host);
    if !joins {
        truth.ledger.hosts[host].early_stops.clear();
    }
    match input {
        Input::Request { id, request: Request::Start { children, options, .. } } => {
            let ledger = &mut truth.ledger;
            let versions: Vec<_> = children.iter().map(|spec| (spec.id.clone(), version(spec))).collect();
            for (id, version) in &versions {
                let start = Start { id: Some(id.clone()), by, ..Start::default() };
                ledger.starts.insert(*version, start);
                ledger.learn(host, id, *version);
            }
            // A start that is not awaited may be rolled back without notice.
            let silent = !options.wait && options.on_failure == OnFailure::Rollback;
            ledger.hosts[host].starts.insert(*id, OpenStart { versions, silent });
        }
        Input::Request { id, request: Request::GetOrStart { spec, .. } } => {
            truth.ledger.hosts[host].getters.insert(*id, spec.clone());
        }
        Input::Request { id, request: Request::Stop { ids, .. } } => {
            let ledger = &mut truth.ledger;
            ids.iter().for_each(|id| ledger.observe_all(host, id));
            if joins {
                ledger.hosts[host].early_stops.extend(ids.iter().cloned());
            }
            let ids = ids.iter().map(|id| (id.clone(), ledger.shown(host, id).filter(|_| !joins))).collect();
            ledger.hosts[host].stops.insert(*id, OpenStop { ids });
        }
        Input::Request { request: Request::Steer { act: Steer::Forget { node }, .. }, .. } => {
            let gone = (0..).zip(&truth.hosts).find(|(host, _)| node_name(*host) == *node);
            let Some((host, gone)) = gone else { return };
            truth.ledger.forgotten.insert(host, gone.lives);
            for start in truth.ledger.starts.values_mut().filter(|start| !start.holders.is_empty()) {
                start.given_up |= start.holders.iter().all(|life| life.0 == host);
            }
        }
        Input::Request { request: Request::Restore { part, .. }, .. } => part.children().for_each(|spec| {
            truth.ledger.learn(host, &spec.id, version(spec));
        }),
        Input::Message { message: Packet(message), .. } => entries(message).iter().for_each(|entry| {
            truth.ledger.learn(host, &entry.spec.id, version(&entry.spec));
        }),
        Input::Child { sequence, event: ChildEvent::Exited { reason }, .. } => {
            ended(truth, host, *sequence, reason, by);
        }
        Input::Child { sequence, event: ChildEvent::StartFailed { .. }, .. } => {
            // The requesting node may abandon a failed start, unless it has already acknowledged it.
            let version = truth.instance(host, *sequence).map(|instance| instance.version);
            if let Some(start) = version.and_then(|version| truth.ledger.starts.get_mut(&version)) {
                start.maybe_stopped |= start.acked.is_none();
            }
        }
        _ => {}
    }
}

/// If the child's restart rule forbids a restart after this exit, records the exit as a stop on the instance's node.
fn ended(truth: &mut Truth, host: HostId, sequence: u64, reason: &ExitReason, by: LifeKey) {
    let Some(instance) = truth.instance(host, sequence) else { return };
    if !instance.ends_its_child(reason) {
        return;
    }
    // An instance that is frozen for a handover passes its state to a successor. Its exit ends the child only if that
    // state is refused.
    let goes_on = instance.frozen;
    let (id, version, asked) = (instance.id.clone(), instance.version, instance.is_being_ended());
    truth.ledger.observe_all(host, &id);
    if !asked && let Some(start) = truth.ledger.starts.get_mut(&version) {
        start.maybe_stopped = true;
        if !goes_on {
            start.stopped.push(Stop { by, acked: None, late: false });
        }
    }
}

fn entries(message: &Message) -> &[WireEntry] {
    let (Message::Hub { body, .. } | Message::Relayed { body, .. }) = message else { return &[] };
    match body {
        HubMessage::Batch { batch, .. } | HubMessage::Rumor { batch, .. } => &batch.starts,
        HubMessage::Listing { entries, .. } => entries,
        _ => &[],
    }
}

/// The time, the number of node deaths so far, and the number of members that the host sees.
fn stamp(truth: &Truth, host: HostId) -> (u64, u32, usize) {
    // Leave out the deaths that the host has not noticed yet. Its reply may rely on those members, so their deaths
    // count as happening after the reply.
    let unnoticed = truth.hosts[host].view.iter().filter(|member| truth.has_died(member)).count();
    let deaths = truth.ledger.deaths.saturating_sub(u32::try_from(unnoticed).unwrap_or(u32::MAX));
    (truth.now, deaths, truth.hosts[host].view.len())
}

fn reply_seen(truth: &mut Truth, host: HostId, id: RequestId, reply: &Reply) {
    let (by, stamp) = ((host, truth.hosts[host].lives), stamp(truth, host));
    match reply {
        Reply::GetOrStart(outcome) => {
            truth.ledger.just_acked.clear();
            let spec = truth.ledger.hosts[host].getters.remove(&id);
            if let (Some(spec), Ok(GetOrStartOutcome::Started)) = (spec, outcome) {
                getter_started(truth, &spec);
            }
        }
        Reply::Start(outcome) => {
            truth.ledger.just_acked.clear();
            let Some(open) = truth.ledger.hosts[host].starts.remove(&id) else { return };
            for (child, version) in &open.versions {
                let Some(start) = truth.ledger.starts.get_mut(version) else { continue };
                match outcome {
                    Err(_) => start.refused = true,
                    Ok(StartOutcome::Initiated) => {
                        start.accepted = true;
                        start.maybe_stopped |= open.silent;
                    }
                    Ok(StartOutcome::Done(result)) => {
                        start.accepted = true;
                        if result.rollback {
                            start.rolled_back = Some(stamp.0);
                            start.maybe_stopped = true;
                        }
                        let failure = result.errors.iter().find(|failure| failure.id == *child);
                        match failure.map(|failure| &failure.reason) {
                            Some(ChildFailure::AlreadyStarted) => start.refused = true,
                            Some(_) => start.maybe_stopped = true,
                            None => {
                                start.acked = Some(stamp);
                                truth.ledger.just_acked.push(*version);
                            }
                        }
                    }
                }
            }
        }
        Reply::Stop(outcome) => {
            let Some(open) = truth.ledger.hosts[host].stops.remove(&id) else { return };
            for (child, version) in &open.ids {
                let mut late = false;
                let acked = match outcome {
                    Err(_) => continue,
                    Ok(StopOutcome::Initiated) => None,
                    Ok(StopOutcome::Done(result)) => {
                        let failure = result.errors.iter().find(|failure| failure.id == *child);
                        if failure.is_some_and(|failure| failure.reason == ChildFailure::NotFound) {
                            continue;
                        }
                        late = failure.is_some_and(|failure| failure.reason == ChildFailure::Timeout);
                        result.stopped.iter().any(|(id, _)| id == child).then_some(stamp)
                    }
                };
                if let Some(start) = version.and_then(|version| truth.ledger.starts.get_mut(&version)) {
                    start.stopped.push(Stop { by, acked, late });
                }
            }
        }
        _ => {}
    }
}
