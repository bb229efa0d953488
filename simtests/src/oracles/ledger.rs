//! Tracks the starts and stops that clients requested, and which node incarnations may know of each start.
//!
//! Every simulated start carries a unique number in its arguments, its *version*. The version links instances, registry
//! entries and acknowledgements to their start. A get-or-start has a range of versions, one for each attempt, and its
//! starts are recorded here when a node declares them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Input, Packet, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::internals::{HubMessage, Message, WireEntry};
use process_hub_core::request::{ChildFailure, Failure, GetOrStartOutcome, OnFailure, StartOutcome, StopOutcome};
use process_hub_core::spec::ChildSpec;

use super::seen::Seen;
use super::truth::Truth;
use crate::base::HostId;

/// The child arguments that carry `version`, the unique number of a start.
#[must_use]
pub(crate) fn args_with_version(version: u64) -> Bytes {
    Bytes::copy_from_slice(&version.to_le_bytes())
}

/// Reads the version from a spec's arguments; zero if there is none.
#[must_use]
pub(crate) fn version(spec: &ChildSpec) -> u64 {
    spec.args.first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The range of versions reserved for get-or-start requests. Each request has `VERSIONS_PER_REQUEST` of them.
const GET_OR_START_VERSIONS: Range<u64> = 1 << 56..1 << 57;
const VERSIONS_PER_REQUEST: u64 = 1_000_000;

/// The child arguments for the get-or-start with this number: its first version, and the suffix `+attempt`. The suffix
/// makes the core increment the version after each attempt to start the child.
#[must_use]
pub(crate) fn get_or_start_args(number: u64) -> Vec<u8> {
    [(GET_OR_START_VERSIONS.start + number * VERSIONS_PER_REQUEST).to_le_bytes(), *b"+attempt"].concat()
}

/// Whether this version belongs to a get-or-start.
#[must_use]
pub(crate) fn is_from_get_or_start(version: u64) -> bool {
    GET_OR_START_VERSIONS.contains(&version)
}

/// The versions that a get-or-start with this spec may use, one for each attempt.
#[must_use]
pub(crate) fn attempt_versions(spec: &ChildSpec) -> Range<u64> {
    version(spec)..version(spec) + VERSIONS_PER_REQUEST
}

/// A host and the number of one of its incarnations.
pub(crate) type IncarnationKey = (HostId, u32);

/// The outcome of one start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Start {
    /// The child to start.
    pub(crate) id: Option<ChildId>,
    /// The node incarnation that received the request or, for a get-or-start, declared the child.
    pub(crate) declared_by: IncarnationKey,
    /// The start was refused, so it must never run.
    pub(crate) refused: bool,
    /// The start was accepted.
    accepted: bool,
    /// An awaited start has succeeded.
    pub(crate) has_succeeded: bool,
    /// The start may no longer be in force: a node that may have known of it stopped the child, or the start may have
    /// been abandoned.
    pub(crate) maybe_stopped: bool,
    /// A node that certainly knew of this start has stopped the child.
    pub(crate) stopped: bool,
    /// The node incarnations whose registry has ever shown this start as declared.
    pub(crate) listed_by: Vec<IncarnationKey>,
}

impl Start {
    /// Whether the start was accepted and cannot have been stopped.
    #[must_use]
    pub(crate) fn is_wanted(&self) -> bool {
        self.accepted && !self.refused && !self.maybe_stopped && !self.stopped
    }
}

#[derive(Clone, Debug)]
struct OpenStart {
    versions: Vec<(ChildId, u64)>,
    may_roll_back_silently: bool,
}

#[derive(Clone, Debug)]
struct OpenStop {
    /// The children to stop, each with the version that the node's registry listed.
    ids: Vec<(ChildId, Option<u64>)>,
}

#[derive(Clone, Debug, Default)]
struct IncarnationLedger {
    /// Stops requested while the node was joining. It applies them once it knows the declared children.
    early_stops: BTreeSet<ChildId>,
    known: BTreeMap<ChildId, Vec<u64>>,
    listed: BTreeMap<ChildId, u64>,
    starts: BTreeMap<RequestId, OpenStart>,
    stops: BTreeMap<RequestId, OpenStop>,
    get_or_starts: BTreeMap<RequestId, ChildSpec>,
}

/// All starts and stops.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Every start, keyed by its version.
    pub(crate) starts: BTreeMap<u64, Start>,
    hosts: Vec<IncarnationLedger>,
}

impl Ledger {
    pub(crate) fn new(hosts: usize) -> Self {
        Self { hosts: vec![IncarnationLedger::default(); hosts], ..Self::default() }
    }

    pub(crate) fn add_host(&mut self) {
        self.hosts.push(IncarnationLedger::default());
    }

    /// The version of the start of child `id` that the host's registry currently lists.
    #[must_use]
    pub(crate) fn listed_version(&self, host: HostId, id: &ChildId) -> Option<u64> {
        self.hosts[host].listed.get(id).copied()
    }

    /// Whether the host has an unanswered get-or-start request for this child.
    #[must_use]
    pub(crate) fn has_get_or_start(&self, host: HostId, id: &ChildId) -> bool {
        self.hosts[host].get_or_starts.values().any(|spec| spec.id == *id)
    }

    /// The host's latest unanswered get-or-start request for this child.
    #[must_use]
    pub(crate) fn last_get_or_start(&self, host: HostId, id: &ChildId) -> Option<RequestId> {
        self.hosts[host]
            .get_or_starts
            .iter()
            .rfind(|(_, spec)| spec.id == *id)
            .map(|(request, _)| *request)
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
        Seen::Booted { host, .. } => truth.ledger.hosts[host] = IncarnationLedger::default(),
        Seen::Died { host } => {
            let ledger = &mut truth.ledger;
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
        Seen::StopObserved { host, id, starts } => {
            if truth.is_down_or_joining(host) {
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
            for entry in entries(message) {
                note_get_or_start(truth, host, &entry.spec);
            }
        }
        Seen::Row { host, id, lookup, .. } => {
            if let Some(spec) = lookup.and_then(|lookup| lookup.spec.as_ref()) {
                note_get_or_start(truth, host, spec);
            }

            let incarnation = (host, truth.hosts[host].incarnation);
            let ledger = &mut truth.ledger;
            match lookup.and_then(|lookup| lookup.spec.as_ref()) {
                Some(spec) => {
                    let version = version(spec);
                    ledger.hosts[host].listed.insert(id.clone(), version);
                    ledger.learn(host, id, version);

                    if let Some(start) = ledger.starts.get_mut(&version)
                        && !start.listed_by.contains(&incarnation)
                    {
                        start.listed_by.push(incarnation);
                    }
                }
                None => {
                    ledger.hosts[host].listed.remove(id);
                }
            }
        }
        _ => {}
    }
}

/// Records a start made by a get-or-start request. The first node that lists the start in its registry, or sends it to
/// another node, is taken to have declared it.
fn note_get_or_start(truth: &mut Truth, host: HostId, spec: &ChildSpec) {
    let version = version(spec);
    if !is_from_get_or_start(version) || truth.ledger.starts.contains_key(&version) {
        return;
    }

    let by = (host, truth.hosts[host].incarnation);
    truth
        .ledger
        .starts
        .insert(version, Start { id: Some(spec.id.clone()), declared_by: by, ..Start::default() });
    truth.ledger.learn(host, &spec.id, version);
}

fn input_seen(truth: &mut Truth, host: HostId, input: &Input) {
    let by = (host, truth.hosts[host].incarnation);
    let joins = truth.is_down_or_joining(host);
    if !joins {
        truth.ledger.hosts[host].early_stops.clear();
    }

    match input {
        Input::Request { id, request: Request::Start { children, options, .. } } => {
            let ledger = &mut truth.ledger;
            let versions: Vec<_> = children.iter().map(|spec| (spec.id.clone(), version(spec))).collect();
            for (id, version) in &versions {
                let start = Start { id: Some(id.clone()), declared_by: by, ..Start::default() };
                ledger.starts.insert(*version, start);
                ledger.learn(host, id, *version);
            }

            // A start that is not awaited may be rolled back without notice.
            let may_roll_back_silently = !options.wait && options.on_failure == OnFailure::Rollback;
            ledger.hosts[host]
                .starts
                .insert(*id, OpenStart { versions, may_roll_back_silently });
        }
        Input::Request { id, request: Request::GetOrStart { spec, .. } } => {
            truth.ledger.hosts[host].get_or_starts.insert(*id, spec.clone());
        }
        Input::Request { id, request: Request::Stop { ids, .. } } => {
            let ledger = &mut truth.ledger;
            for id in ids {
                ledger.observe_all(host, id);
            }
            if joins {
                ledger.hosts[host].early_stops.extend(ids.iter().cloned());
            }

            let ids = ids
                .iter()
                .map(|id| (id.clone(), ledger.listed_version(host, id).filter(|_| !joins)))
                .collect();
            ledger.hosts[host].stops.insert(*id, OpenStop { ids });
        }
        Input::Request { request: Request::Restore { part, .. }, .. } => {
            for spec in part.children() {
                truth.ledger.learn(host, &spec.id, version(spec));
            }
        }
        Input::Message { message: Packet(message), .. } => {
            for entry in entries(message) {
                truth.ledger.learn(host, &entry.spec.id, version(&entry.spec));
            }
        }
        Input::Child { sequence, event: ChildEvent::Exited { reason }, .. } => {
            note_child_exit(truth, host, *sequence, reason);
        }
        Input::Child { sequence, event: ChildEvent::Idle, .. } => {
            if let Some(id) = truth.instance(host, *sequence).map(|instance| instance.id.clone()) {
                truth.ledger.observe_all(host, &id);
            }
        }
        Input::Child { sequence, event: ChildEvent::StartFailed { .. }, .. } => {
            // The requesting node may abandon a failed start, unless it has already acknowledged it.
            let version = truth.instance(host, *sequence).map(|instance| instance.version);
            if let Some(start) = version.and_then(|version| truth.ledger.starts.get_mut(&version)) {
                start.maybe_stopped |= !start.has_succeeded;
            }
        }
        _ => {}
    }
}

/// If the child's restart rule forbids a restart after this exit, records the exit as a stop on the instance's node.
fn note_child_exit(truth: &mut Truth, host: HostId, sequence: u64, reason: &ExitReason) {
    let Some(instance) = truth.instance(host, sequence) else { return };
    if !instance.ends_its_child(reason) {
        return;
    }

    // An instance that is frozen for a handover passes its state to a successor. Its exit ends the child only if that
    // state is refused.
    let goes_on = instance.frozen;
    let id = instance.id.clone();
    let version = instance.version;
    let asked = instance.is_being_ended();
    truth.ledger.observe_all(host, &id);

    if !asked && let Some(start) = truth.ledger.starts.get_mut(&version) {
        start.maybe_stopped = true;
        start.stopped |= !goes_on;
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

fn reply_seen(truth: &mut Truth, host: HostId, id: RequestId, reply: &Reply) {
    match reply {
        Reply::GetOrStart(outcome) => {
            let spec = truth.ledger.hosts[host].get_or_starts.remove(&id);
            if let (Some(spec), Ok(GetOrStartOutcome::Started)) = (spec, outcome)
                && let Some((_, start)) = truth.ledger.starts.range_mut(attempt_versions(&spec)).next_back()
            {
                start.accepted = true;
                start.has_succeeded = true;
            }
        }
        Reply::Start(outcome) => {
            let Some(open) = truth.ledger.hosts[host].starts.remove(&id) else { return };
            for (child, version) in &open.versions {
                let Some(start) = truth.ledger.starts.get_mut(version) else { continue };
                match outcome {
                    Err(_) => start.refused = true,
                    Ok(StartOutcome::Initiated) => {
                        start.accepted = true;
                        start.maybe_stopped |= open.may_roll_back_silently;
                    }
                    Ok(StartOutcome::Done(result)) => {
                        start.accepted = true;
                        start.maybe_stopped |= result.rollback;

                        let failure = result.errors.iter().find(|failure| failure.id == *child);
                        match failure.map(|failure| &failure.reason) {
                            Some(ChildFailure::AlreadyStarted) => start.refused = true,
                            Some(_) => start.maybe_stopped = true,
                            None => start.has_succeeded = true,
                        }
                    }
                }
            }
        }
        Reply::Stop(outcome) => {
            let Some(open) = truth.ledger.hosts[host].stops.remove(&id) else { return };
            for (child, version) in &open.ids {
                let is_missing = |failure: &Failure| failure.id == *child && failure.reason == ChildFailure::NotFound;
                let is_carried_out = match outcome {
                    Ok(StopOutcome::Done(result)) => !result.errors.iter().any(is_missing),
                    outcome => outcome.is_ok(),
                };
                if let Some(start) = version.and_then(|version| truth.ledger.starts.get_mut(&version)) {
                    start.stopped |= is_carried_out;
                }
            }
        }
        _ => {}
    }
}
