//! Get-or-start (guarantee 23 in `docs/internals/guarantees.md`): invariants ONCE and GOT of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, Kind, Pid, RequestId};
use process_hub_core::request::GetOrStartOutcome;
use process_hub_core::spec::ChildSpec;

use super::ledger::{self, IncarnationKey, Start};
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// Invariant ONCE: a get-or-start does not declare a child again if its node knows of an earlier start that is still in
/// force. Nor do two get-or-starts both declare a child, unless their nodes did not see each other as members at some
/// point.
#[derive(Debug, Default)]
pub(super) struct DeclaredOnce {
    /// For each child, the versions that any registry has listed.
    listed_versions: BTreeMap<ChildId, BTreeSet<u64>>,
    /// For each start that a get-or-start declared, keyed by its version: when the declaring node's registry first
    /// listed it.
    declared: BTreeMap<u64, u64>,
    /// For each pair of node incarnations: since when the first has continuously seen the second as a member, and
    /// whether the first was ready before then.
    in_view_since: BTreeMap<(IncarnationKey, IncarnationKey), (u64, bool)>,
    /// The nodes that have become ready.
    ready_nodes: BTreeSet<IncarnationKey>,
}

impl DeclaredOnce {
    fn on_view(&mut self, host: HostId, truth: &Truth) {
        let here = &truth.hosts[host];
        let incarnation = (host, here.incarnation);
        let view: Vec<IncarnationKey> = here
            .view
            .iter()
            .filter_map(|member| truth.members.get(member).copied())
            .collect();
        self.in_view_since
            .retain(|(one, other), _| one.0 != host || *one == incarnation && view.contains(other));

        for other in view {
            self.in_view_since
                .entry((incarnation, other))
                .or_insert((truth.now, self.ready_nodes.contains(&incarnation)));
        }

        if !truth.is_down_or_joining(host) {
            self.ready_nodes.insert(incarnation);
        }
    }

    /// Whether node `second` must know of a start that node `first` declared at time `at`. It must if the two have seen
    /// each other as members since then, or since `second` joined.
    fn must_know(&self, first: IncarnationKey, second: IncarnationKey, at: u64, truth: &Truth) -> bool {
        let is_there = truth.hosts[first.0].member.is_some() && truth.hosts[first.0].incarnation == first.1;
        let (Some(there), Some(back)) =
            (self.in_view_since.get(&(first, second)), self.in_view_since.get(&(second, first)))
        else {
            return false;
        };
        is_there && (there.0 < at && back.0 < at || !back.1)
    }

    fn judge(&self, incarnation: IncarnationKey, id: &ChildId, version: u64, truth: &Truth, verdict: &mut Verdict<'_>) {
        verdict.count_check();
        for other in self
            .listed_versions
            .get(id)
            .into_iter()
            .flatten()
            .filter(|other| **other != version)
        {
            let Some(start) = truth.ledger.starts.get(other) else { continue };
            let text = match self.declared.get(other) {
                Some(at)
                    if is_in_force(start)
                        && (start.declared_by == incarnation
                            || self.must_know(start.declared_by, incarnation, *at, truth)) =>
                {
                    let since = [(start.declared_by, incarnation), (incarnation, start.declared_by)]
                        .map(|pair| self.in_view_since.get(&pair));
                    format!(
                        "which n{} declared at {at} us; in each other's view since {since:?}",
                        start.declared_by.0 + 1
                    )
                }
                _ if start.is_wanted() && start.listed_by.contains(&incarnation) => {
                    "which this node has shown".to_owned()
                }
                _ => continue,
            };
            verdict.fails(Some(incarnation.0), Some(id), format!("start {version} is declared beside {other}, {text}"));
        }
    }
}

/// Whether this start is certainly still in force, because no node can have stopped it.
fn is_in_force(start: &Start) -> bool {
    !start.maybe_stopped && !start.stopped
}

impl Oracle for DeclaredOnce {
    fn id(&self) -> &'static str {
        "ONCE"
    }

    fn wants(&self) -> u32 {
        kind::ROW | kind::VIEW
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::View { host, .. } => self.on_view(host, truth),
            Seen::Row { host, id, lookup, .. } => {
                let Some(version) = lookup.and_then(|row| row.spec.as_deref()).map(ledger::version) else { return };
                let incarnation = (host, truth.hosts[host].incarnation);
                if self.listed_versions.get(id).is_some_and(|shown| shown.contains(&version)) {
                    return;
                }

                self.listed_versions.entry(id.clone()).or_default().insert(version);
                let start = truth.ledger.starts.get(&version);
                if ledger::is_from_get_or_start(version) && start.is_some_and(|start| start.declared_by == incarnation)
                {
                    self.judge(incarnation, id, version, truth, verdict);
                    self.declared.insert(version, truth.now);
                }
            }
            _ => {}
        }
    }
}

/// GOT: a get-or-start reports success only if the child ran. After the reply `Started`, an instance has run from the
/// caller's own spec. After `Found`, the caller's node lists an instance that has run with the caller's kind.
#[derive(Debug, Default)]
pub(super) struct SuccessMeansRan {
    open_requests: BTreeMap<(HostId, RequestId), ChildSpec>,
    /// The kind of each instance.
    kinds: BTreeMap<Pid, Kind>,
    /// The starts made by get-or-start requests, identified by version, of which an instance has served.
    served_versions: BTreeSet<u64>,
    /// The instances that each host's registry lists.
    listed: BTreeMap<(HostId, ChildId), Vec<Pid>>,
    /// The `Found` replies to check at the end of this step. They may rely on a registry change that the oracles see
    /// only after the step's effects.
    pending_found_replies: Vec<(HostId, ChildSpec)>,
}

impl SuccessMeansRan {
    fn is_listed(&self, host: HostId, spec: &ChildSpec, truth: &Truth) -> bool {
        let has_run = |pid: &Pid| truth.pids.get(pid).is_some_and(|key| truth.instances[key].up_at.is_some());
        let mut listed = self.listed.get(&(host, spec.id.clone())).into_iter().flatten();
        listed.any(|pid| has_run(pid) && self.kinds.get(pid) == Some(&spec.kind))
    }
}

impl Oracle for SuccessMeansRan {
    fn id(&self) -> &'static str {
        "GOT"
    }

    fn wants(&self) -> u32 {
        kind::REQUEST | kind::REPLY | kind::CHILD_EFFECT | kind::SERVING | kind::ROW | kind::STEP | kind::DIED
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Input { host, input: Input::Request { id, request: Request::GetOrStart { spec, .. } } } => {
                self.open_requests.insert((host, *id), spec.clone());
            }
            Seen::Effect { effect: Effect::Start { spec, pid, .. }, .. } => {
                self.kinds.insert(pid.clone(), spec.kind.clone());
            }
            Seen::Serving { host, sequence } => {
                let version = truth.instance(host, sequence).map(|instance| instance.version);
                self.served_versions
                    .extend(version.filter(|version| ledger::is_from_get_or_start(*version)));
            }
            Seen::Row { host, id, lookup, .. } => {
                let pids = lookup
                    .into_iter()
                    .flat_map(|row| &row.placements)
                    .map(|place| place.pid.clone());
                self.listed.insert((host, id.clone()), pids.collect());
            }
            Seen::Effect { host, effect: Effect::Reply { id, reply: Reply::GetOrStart(outcome) } } => {
                let Some(spec) = self.open_requests.remove(&(host, *id)) else { return };
                match outcome {
                    Ok(GetOrStartOutcome::Started) => {
                        let ran = self.served_versions.range(ledger::attempt_versions(&spec)).next().is_some();
                        verdict.check(ran, host, &spec.id, || format!("request {} has started nothing that ran", id.0));
                    }
                    Ok(_) if self.is_listed(host, &spec, truth) => verdict.count_check(),
                    Ok(_) => self.pending_found_replies.push((host, spec)),
                    Err(_) => {}
                }
            }
            Seen::Step { .. } => {
                while let Some((host, spec)) = self.pending_found_replies.pop() {
                    verdict.check(self.is_listed(host, &spec, truth), host, &spec.id, || {
                        let listed = self.listed.get(&(host, spec.id.clone()));
                        format!("it is found, and none of {listed:?} has run with the kind {}", spec.kind)
                    });
                }
            }
            Seen::Died { host } => self.listed.retain(|(other, _), _| *other != host),
            _ => {}
        }
    }
}
