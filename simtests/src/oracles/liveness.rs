//! Checks that apply once the faults have ended: invariants FINISHED, QUIET, USABLE and MEMORY of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Packet};
use process_hub_core::internals::{HubMessage, Message};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// FINISHED: after the faults, no move or request is left unfinished, and each hub's list of its instances is true.
#[derive(Debug)]
pub(super) struct NothingOpen;

impl Oracle for NothingOpen {
    fn id(&self) -> &'static str {
        "FINISHED"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) {
            return;
        }

        for (host, census) in &truth.census {
            verdict.count_check();
            if !census.settled {
                verdict.fails(Some(*host), None, "it is not settled");
            }

            if census.open_requests > 0 {
                verdict.fails(Some(*host), None, format!("{} requests are open", census.open_requests));
            }
            if census.moves > 0 {
                verdict.fails(Some(*host), None, format!("{} moves are under way", census.moves));
            }

            let real = truth.live.iter().flat_map(|(id, keys)| keys.iter().map(move |key| (id, key)));
            let real: BTreeSet<_> = real
                .filter(|(_, key)| key.0 == *host)
                .map(|(id, key)| (id.clone(), key.2))
                .collect();
            let reported: BTreeSet<_> = census.local_instances.iter().cloned().collect();
            if real != reported {
                let odd: Vec<_> = real.symmetric_difference(&reported).take(5).collect();
                verdict.fails(Some(*host), None, format!("its own list of instances is wrong in {odd:?}"));
            }
        }
    }
}

/// QUIET: after convergence, nodes send only failure-detection probes, keep-alives, lease renewals and the periodic
/// comparisons of their registries.
#[derive(Debug, Default)]
pub(super) struct QuietWhenConverged {
    since: Option<u64>,
    sent: BTreeMap<HostId, u64>,
    changes: BTreeMap<HostId, u64>,
}

impl Oracle for QuietWhenConverged {
    fn id(&self) -> &'static str {
        "QUIET"
    }

    fn wants(&self) -> u32 {
        kind::SENT | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Healed { .. } => *self = Self::default(),
            Seen::Converged => self.since = Some(truth.now),
            Seen::Effect { host, effect: Effect::Send { message: Packet(message), .. } } if self.since.is_some() => {
                *self.sent.entry(host).or_default() += 1;
                if let Message::Hub { body: HubMessage::Batch { batch, .. }, .. } = message
                    && !(batch.starts.is_empty() && batch.stops.is_empty() && batch.rows.is_empty())
                {
                    *self.changes.entry(host).or_default() += 1;
                }
            }
            Seen::Finished => {
                let Some(since) = self.since else { return };
                let span = truth.now - since;
                let bounds = &truth.bounds;
                let others = truth.hosts.len() as u64 - 1;
                let each = |period: u64| span / period.max(1) + 1;
                // Allow two messages for each lease renewal: one request and one grant.
                let leases = if bounds.lease > 0 { 2 * each(bounds.lease) } else { 0 };

                // Per probe period, allow a probe, its acknowledgement and one indirect probe each way. Per other node,
                // allow the keep-alives, and a request and its answer for each comparison of registries.
                let bound = 6 * each(bounds.probe)
                    + others * (2 * each(bounds.keepalive) + 4 * each(bounds.sync) + leases)
                    + 64;
                for host in &truth.survivors {
                    verdict.count_check();
                    let sent = self.sent.get(host).copied().unwrap_or(0);
                    if sent > bound {
                        verdict.fails(Some(*host), None, format!("{sent} messages in {span} us, {bound} are allowed"));
                    }

                    let changes = self.changes.get(host).copied().unwrap_or(0);
                    if changes > 0 {
                        verdict.fails(Some(*host), None, format!("{changes} batches of changes after convergence"));
                    }
                }
            }
            _ => {}
        }
    }
}

/// USABLE: after any faults, a new node can join and a child can be started.
#[derive(Debug)]
pub(super) struct NewNodeJoins;

impl Oracle for NewNodeJoins {
    fn id(&self) -> &'static str {
        "USABLE"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, _: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Joined { host, problem } = *seen else { return };
        verdict.count_check();
        if let Some(problem) = problem {
            verdict.fails(Some(host), None, problem);
        }
    }
}

/// PROMPT: a healthy cluster carries out every request at once.
#[derive(Debug)]
pub(super) struct PromptReplies;

impl Oracle for PromptReplies {
    fn id(&self) -> &'static str {
        "PROMPT"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, _: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::TrialRequest { host, description, problem } = *seen else { return };
        verdict.count_check();
        if let Some(problem) = problem {
            verdict.fails(Some(host), None, format!("{description}: {problem}"));
        }
    }
}

/// MEMORY: a node's memory grows with nodes and live children, not with history.
#[derive(Debug)]
pub(super) struct BoundedMemory;

/// The limits on the size of a hub's `Debug` output, which measures its memory use. They are in bytes: per host, per
/// node incarnation, per child, and as a fixed base.
const BYTES_PER_HOST: usize = 8_192;
const BYTES_PER_INCARNATION: usize = 1_024;
const BYTES_PER_CHILD: usize = 2_048;
const BASE_BYTES: usize = 65_536;
/// The bytes of `Debug` output allowed per tombstone, for at most `MAX_TOMBSTONES` tombstones.
const BYTES_PER_TOMBSTONE: usize = 512;
const MAX_TOMBSTONES: usize = 4_096;
/// The same for the ends of instances, which a node keeps for watches that move.
const BYTES_PER_END: usize = 128;
const MAX_ENDS: usize = 8_192;

impl Oracle for BoundedMemory {
    fn id(&self) -> &'static str {
        "MEMORY"
    }

    fn wants(&self) -> u32 {
        kind::CENSUS
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Census { host, census } = *seen else { return };
        let Some(size) = census.state_bytes else { return };
        let incarnations: u32 = truth.hosts.iter().map(|host| host.incarnation).sum();
        let bound = BASE_BYTES
            + BYTES_PER_HOST * truth.hosts.len()
            + BYTES_PER_INCARNATION * incarnations as usize
            + BYTES_PER_CHILD * census.rows.len()
            + BYTES_PER_TOMBSTONE * truth.ledger.starts.len().min(MAX_TOMBSTONES)
            + BYTES_PER_END * truth.instances.len().min(MAX_ENDS);
        verdict.count_check();

        if size > bound {
            let text = format!("{size} bytes of state with {} children, {bound} are allowed", census.rows.len());
            verdict.fails(Some(host), None, text);
        }
    }
}
