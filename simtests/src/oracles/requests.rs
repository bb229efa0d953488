//! Replies to requests: invariants ANSWERED and HONEST of `simtests/README.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::request::{StartOutcome, StartResult, Status, StopOutcome, StopResult};

use process_hub_core::steering::Steer;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::stops::ConfirmedStops;
use super::truth::Truth;
use crate::base::HostId;

/// ANSWERED: each request is answered exactly once, by its deadline.
#[derive(Debug, Default)]
pub(super) struct AnsweredOnce {
    open: BTreeMap<(HostId, RequestId), Deadline>,
    /// For each host, the total time of its past stalls, and the start of the current stall.
    stall_times: BTreeMap<HostId, (u64, Option<u64>)>,
}

#[derive(Debug)]
struct Deadline {
    at: u64,
    /// The deadline that applies instead of `at` if the hub loses its quorum meanwhile, since starts and stops then
    /// wait for the quorum to return.
    if_locked: u64,
    stalled: u64,
    is_reported: bool,
}

/// How long the answer to an operator's command may wait for the disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

fn has_lasting_effect(act: &Steer) -> bool {
    !matches!(act, Steer::Migrate { .. } | Steer::Forget { .. })
}

fn deadline(request: &Request) -> Duration {
    match request {
        Request::Start { options, .. } if options.wait => options.timeout,
        Request::Stop { options, .. } if options.wait => options.timeout,
        Request::Call { timeout, .. } | Request::GetOrStart { timeout, .. } => *timeout,
        Request::Leave { deadline } | Request::LeaveHub { deadline, .. } | Request::TryLeave { deadline, .. } => {
            *deadline
        }
        Request::Steer { act: Steer::Migrate { timeout, .. }, .. } | Request::ChangeMetadata { timeout, .. } => {
            *timeout
        }
        Request::Steer { act: Steer::Drain { deadline }, .. } => *deadline,
        // A monitor has no deadline, so this span outlasts every run. The check `MONITORS` says when it is answered.
        Request::Monitor { .. } | Request::Watch { .. } => Duration::from_secs(1 << 32),
        Request::Send { options, .. } => options.timeout,
        // A cast waits a while for its child to come up.
        Request::Cast { .. } => Duration::from_secs(5),
        _ => Duration::ZERO,
    }
}

pub(super) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

impl AnsweredOnce {
    fn check_overdue(&mut self, truth: &Truth, verdict: &mut Verdict<'_>) {
        let of_locked = self.open.iter_mut().filter(|((host, _), _)| truth.hosts[*host].locked);
        for (_, due) in of_locked {
            due.at = due.at.max(due.if_locked);
        }

        for ((host, id), due) in self.open.iter_mut().filter(|(_, due)| !due.is_reported && due.at < truth.now) {
            let (total, since) = self.stall_times.get(host).copied().unwrap_or_default();
            let stalled = total - due.stalled;
            if since.is_none() && due.at + stalled + truth.bounds.slack < truth.now {
                due.is_reported = true;
                verdict.fails(Some(*host), None, format!("request {} has no answer after its deadline", id.0));
            }
        }
    }
}

impl Oracle for AnsweredOnce {
    fn id(&self) -> &'static str {
        "ANSWERED"
    }

    fn wants(&self) -> u32 {
        kind::REQUEST | kind::OTHER_INPUT | kind::REPLY | kind::DIED | kind::FAULT | kind::PROBE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Input { host, input: Input::Request { id, request } } => {
                let stalled = self.stall_times.get(&host).map_or(0, |stalled| stalled.0);
                let waits = truth.is_down_or_joining(host) || truth.send_window.is_some();
                let deadline = match request {
                    // Even a start or stop that is not awaited may take its full timeout here: it waits until the node
                    // has joined, and until the limit on unacknowledged data (the send window) lets it be sent.
                    Request::Start { options, .. } if waits => options.timeout,
                    Request::Stop { options, .. } if waits => options.timeout,
                    // A command with a lasting effect is answered once it is saved, or when the wait for the disk times
                    // out.
                    Request::Steer { act, .. } if truth.saves_states && has_lasting_effect(act) => {
                        deadline(request) + DISK_TIMEOUT
                    }
                    request => deadline(request),
                };

                let locked_timeout = match request {
                    Request::Start { options, .. } => options.timeout,
                    Request::Stop { options, .. } => options.timeout,
                    _ => deadline,
                };
                let [at, locked] = [deadline, locked_timeout].map(|span| truth.now + micros(span));
                self.open
                    .insert((host, *id), Deadline { at, if_locked: locked, stalled, is_reported: false });
            }
            // The simulator cancels only get-or-starts and monitors, which are then answered at once.
            Seen::Input { host, input: Input::Cancel { id, .. } } => {
                if let Some(due) = self.open.get_mut(&(host, *id)) {
                    due.at = truth.now;
                    due.if_locked = truth.now;
                }
            }
            Seen::Effect { host, effect: Effect::Reply { id, .. } } => {
                verdict.count_check();
                if self.open.remove(&(host, *id)).is_none() {
                    verdict.fails(Some(host), None, format!("request {} is answered again, or was never asked", id.0));
                }
            }
            Seen::Died { host } => {
                self.open.retain(|(other, _), _| *other != host);
                self.stall_times.remove(&host);
            }
            Seen::Stalled { host, on } => {
                let entry = self.stall_times.entry(host).or_default();
                match (on, entry.1) {
                    (true, None) => entry.1 = Some(truth.now),
                    (false, Some(since)) => *entry = (entry.0 + truth.now - since, None),
                    _ => {}
                }
            }
            Seen::Probe => self.check_overdue(truth, verdict),
            _ => {}
        }
    }
}

/// HONEST: replies are truthful. The instances in the reply to a start did run, and a confirmed stop has ended the
/// instance.
#[derive(Debug, Default)]
pub(super) struct TruthfulReplies {
    starts: BTreeMap<(HostId, RequestId), (u64, BTreeMap<ChildId, u64>)>,
    stops: BTreeMap<(HostId, RequestId), (u64, BTreeMap<ChildId, u64>)>,
    confirmed: ConfirmedStops,
}

impl TruthfulReplies {
    fn check_start_reply(
        &self,
        key: (HostId, RequestId),
        result: &StartResult,
        truth: &Truth,
        verdict: &mut Verdict<'_>,
    ) {
        let Some((asked, versions)) = self.starts.get(&key) else { return };
        for (id, pids) in &result.started {
            for pid in pids {
                let instance = truth.pids.get(pid).and_then(|key| truth.instances.get(key));
                let lived = instance.is_some_and(|instance| {
                    instance.id == *id && instance.up_at.is_some() && instance.gone_at.is_none_or(|gone| gone >= *asked)
                });
                verdict.check(lived, key.0, id, || format!("{pid} is reported as started and did not live meanwhile"));

                let ours = instance.is_some_and(|instance| versions.get(id) == Some(&instance.version));
                verdict.check(ours, key.0, id, || format!("{pid} is reported as started and runs another start"));
            }

            if pids.is_empty() {
                verdict.fails(Some(key.0), Some(id), "it is reported as started, and nowhere");
            }
        }

        if (result.status == Status::Ok) != result.errors.is_empty() {
            verdict.fails(Some(key.0), None, format!("status {:?} with {:?}", result.status, result.errors));
        }

        for id in versions.keys() {
            let started = result.started.iter().filter(|(other, _)| other == id).count();
            let failed = result.errors.iter().filter(|failure| failure.id == *id).count();
            if started + failed == 0 {
                verdict.fails(Some(key.0), Some(id), "the result says nothing of it");
            }
        }
    }

    fn check_stop_reply(
        &self,
        key: (HostId, RequestId),
        result: &StopResult,
        truth: &Truth,
        verdict: &mut Verdict<'_>,
    ) {
        let Some((asked, versions)) = self.stops.get(&key) else { return };
        for (id, nodes) in &result.stopped {
            for node in nodes {
                let left = truth.live(id).iter().find(|other| {
                    let instance = &truth.instances[*other];
                    instance.pid.node == *node
                        && versions.get(id) == Some(&instance.version)
                        && instance.ordered_at < *asked
                        && instance.serves()
                });

                verdict
                    .check(left.is_none(), key.0, id, || format!("{node} confirmed the end of {left:?}, which serves"));
            }
        }
    }
}

impl Oracle for TruthfulReplies {
    fn id(&self) -> &'static str {
        "HONEST"
    }

    fn wants(&self) -> u32 {
        kind::REQUEST | kind::REPLY | kind::CHILD_EFFECT | kind::ROW | kind::DIED
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        self.confirmed.see(seen, truth, verdict);
        match *seen {
            Seen::Input { host, input: Input::Request { id, request } } => match request {
                Request::Start { children, .. } => {
                    let versions = children.iter().map(|spec| (spec.id.clone(), super::ledger::version(spec)));
                    self.starts.insert((host, *id), (truth.now, versions.collect()));
                }
                Request::Stop { ids, .. } => {
                    let shown = |id: &ChildId| Some((id.clone(), truth.ledger.listed_version(host, id)?));
                    self.stops
                        .insert((host, *id), (truth.now, ids.iter().filter_map(shown).collect()));
                }
                _ => {}
            },
            Seen::Effect { host, effect: Effect::Reply { id, reply } } => {
                let key = (host, *id);
                match reply {
                    Reply::Start(Ok(StartOutcome::Done(result))) => self.check_start_reply(key, result, truth, verdict),
                    Reply::Stop(Ok(StopOutcome::Done(result))) => self.check_stop_reply(key, result, truth, verdict),
                    _ => {}
                }

                self.starts.remove(&key);
                self.stops.remove(&key);
            }
            _ => {}
        }
    }
}
