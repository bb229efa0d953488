//! Checks on starting instances: invariants S1, S7 and PID of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Packet, Request};
use process_hub_core::id::{ChildId, Member, Pid, Token};
use process_hub_core::internals::{Batch, HubMessage, Message, WireDot};

use super::ledger;
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;

/// S1: a node never runs two instances of one child.
#[derive(Debug)]
pub(super) struct OnePerNode;

impl Oracle for OnePerNode {
    fn id(&self) -> &'static str {
        "S1"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Effect { host, effect: Effect::Start { spec, pid, .. } } = *seen else { return };
        let other = truth.live(&spec.id).iter().find(|key| key.0 == host && key.2 != pid.sequence);
        verdict.check(other.is_none(), host, &spec.id, || format!("{pid} is started while {other:?} lives here"));
    }
}

/// S7: once a node knows that a particular start of a child was stopped, it never runs or declares that start again.
/// This also holds after the node restarts and restores its saved state.
#[derive(Debug, Default)]
pub(super) struct NoResurrection {
    /// For each host, the starts that its registry shows and those that it knows to be stopped.
    hosts: BTreeMap<usize, Known>,
    /// The starts that each host knew to be stopped when its current save began. `saved` holds the same for the host's
    /// last complete save, and `backups` for the copy of its disk.
    saving: BTreeMap<usize, BTreeSet<u64>>,
    saved: BTreeMap<usize, BTreeSet<u64>>,
    backups: BTreeMap<usize, BTreeSet<u64>>,
    names: Names,
}

#[derive(Debug, Default)]
struct Known {
    shown: BTreeMap<ChildId, u64>,
    gone: BTreeSet<u64>,
    /// Starts whose stop this host has acknowledged.
    told: BTreeSet<u64>,
    /// The stopped starts in each batch that this host has received but not yet acknowledged. The key is the batch's
    /// sender, epoch and number.
    came: BTreeMap<(Member, u32, u64), Vec<u64>>,
}

/// Maps between a start's version (its unique number in the simulation) and its name on the wire (the declaring member
/// and a counter).
#[derive(Debug, Default)]
struct Names {
    versions: BTreeMap<(Member, u64), u64>,
    names: BTreeMap<u64, (Member, u64)>,
    /// Starts that were declared again under another name on the wire. A stop of the old name no longer applies to
    /// them.
    renamed: BTreeSet<u64>,
}

impl Names {
    fn learn(&mut self, batch: &Batch) {
        for start in &batch.starts {
            let (Some(name), version) = (name(batch, start.dot), ledger::version(&start.spec)) else { continue };
            if self.names.entry(version).or_insert_with(|| name.clone()) != &name {
                self.renamed.insert(version);
            }
            self.versions.insert(name, version);
        }
    }

    fn stopped(&self, batch: &Batch) -> Vec<u64> {
        let dots = batch.stops.iter().flat_map(|stop| &stop.dots);
        dots.filter_map(|dot| self.versions.get(&name(batch, *dot)?).copied()).collect()
    }
}

fn name(batch: &Batch, dot: WireDot) -> Option<(Member, u64)> {
    Some((batch.origins.get(usize::from(dot.origin))?.clone(), dot.counter))
}

impl NoResurrection {
    /// Records that `host` knows of the stops in the batches that it has acknowledged, even if it has not yet received
    /// the starts that they remove.
    fn acknowledged(&mut self, host: usize, to: &Member, epoch: u32, number: u64) {
        let Some(known) = self.hosts.get_mut(&host) else { return };
        let (from, upto) = ((to.clone(), epoch, 0), (to.clone(), epoch, number));
        let heard: Vec<_> = known.came.range(from..=upto).map(|(batch, _)| batch.clone()).collect();
        for batch in heard {
            let stopped = known.came.remove(&batch).unwrap_or_default();
            known.told.extend(stopped);
        }
    }

    fn judge(&self, host: usize, id: &ChildId, version: u64, does: &str, truth: &Truth, verdict: &mut Verdict<'_>) {
        let life = (host, truth.hosts[host].lives);
        let renamed = self.names.renamed.contains(&version);
        let told = |known: &Known| known.gone.contains(&version) || known.told.contains(&version) && !renamed;
        let gone = self.hosts.get(&host).is_some_and(told);
        let start = truth.ledger.starts.get(&version);
        let stopped = start.is_some_and(|start| start.stopped.iter().any(|stop| stop.by == life && !stop.late));
        if start.is_some_and(|start| start.maybe_stopped) {
            verdict.checked();
        }
        if gone || stopped {
            verdict.fails(Some(host), Some(id), format!("it knew that start {version} was stopped, and {does} it"));
        }
    }
}

impl Oracle for NoResurrection {
    fn id(&self) -> &'static str {
        "S7"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::SENT | kind::ROW | kind::BOOTED | kind::REQUEST | kind::MESSAGE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } => {
                self.hosts.insert(host, Known::default());
            }
            Seen::Saving { host } => {
                let gone = self.hosts.get(&host).map(|known| known.gone.clone()).unwrap_or_default();
                self.saving.insert(host, gone);
            }
            Seen::Saved { host } => {
                let gone = self.saving.remove(&host).unwrap_or_default();
                self.saved.insert(host, gone);
            }
            Seen::BackedUp { host } => {
                drop(self.backups.insert(host, self.saved.get(&host).cloned().unwrap_or_default()))
            }
            Seen::BackupRestored { host } => {
                drop(self.saved.insert(host, self.backups.remove(&host).unwrap_or_default()))
            }
            // Once the last part of the save is restored, the host must again know of all stops that it had saved.
            Seen::Input { host, input: Input::Request { request: Request::Restore { part, .. }, .. } }
                if part.is_last() =>
            {
                let saved = self.saved.get(&host).cloned().unwrap_or_default();
                self.hosts.entry(host).or_default().gone.extend(saved);
            }
            Seen::Input { host, input: Input::Message { from, message: Packet(Message::Hub { body, .. }) } } => {
                let HubMessage::Batch { epoch, number, batch } = body else { return };
                if batch.stops.is_empty() {
                    return;
                }
                let stopped = self.names.stopped(batch);
                self.hosts.entry(host).or_default().came.insert((from.clone(), *epoch, *number), stopped);
            }
            Seen::Effect { host, effect: Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } } => {
                match body {
                    HubMessage::Batch { batch, .. } => self.names.learn(batch),
                    HubMessage::BatchAck { epoch, number, .. } => self.acknowledged(host, to, *epoch, *number),
                    _ => {}
                }
            }
            Seen::Effect { host, effect: Effect::Start { spec, .. } } => {
                self.judge(host, &spec.id, ledger::version(spec), "runs", truth, verdict);
            }
            Seen::Row { host, id, lookup, .. } => {
                let version = lookup.and_then(|row| row.spec.as_deref()).map(ledger::version);
                let known = self.hosts.entry(host).or_default();
                match version {
                    Some(version) => {
                        let before = known.shown.insert(id.clone(), version);
                        if before != Some(version) {
                            self.judge(host, id, version, "declares", truth, verdict);
                        }
                    }
                    None => {
                        if let Some(before) = known.shown.remove(id) {
                            verdict.checked();
                            known.gone.insert(before);
                        }
                    }
                }
            }
            _ => {}
        }
    }
}

/// PID: no pid and no token is ever used for two instances.
#[derive(Debug, Default)]
pub(super) struct Unique {
    pids: BTreeSet<Pid>,
    tokens: BTreeMap<Token, Pid>,
}

impl Oracle for Unique {
    fn id(&self) -> &'static str {
        "PID"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let (host, spec, pid, token) = match *seen {
            Seen::Effect { host, effect: Effect::Start { spec, pid, token, .. } } => (host, spec, pid, token),
            Seen::Effect { host, effect: Effect::SetRole { id, sequence, token, .. } } => {
                let Some(instance) = truth.instance(host, *sequence) else { return };
                let holder = self.tokens.entry(token.clone()).or_insert_with(|| instance.pid.clone());
                if *holder != instance.pid {
                    verdict.fails(Some(host), Some(id), format!("token {token} of {holder} is used twice"));
                }
                return;
            }
            _ => return,
        };
        verdict.check(self.pids.insert(pid.clone()), host, &spec.id, || format!("pid {pid} is used twice"));
        if self.tokens.insert(token.clone(), pid.clone()).is_some() {
            verdict.fails(Some(host), Some(&spec.id), format!("token {token} is used twice"));
        }
    }
}
