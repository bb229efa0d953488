//! Quorums and fencing tokens: invariants OUTRANK and LOCKED of `simtests/README.md`.

use std::collections::BTreeMap;

use process_hub_core::driver::Effect;
use process_hub_core::id::{ChildId, Token};
use process_hub_core::spec::Role;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// OUTRANK: under every strategy, a copy that is started, promoted or ordered to serve has a higher token than any that
/// its node knows.
#[derive(Debug, Default)]
pub(super) struct TokenOrder {
    /// For each host and child, the highest token that the host's registry has listed for a copy on another node.
    highest_tokens: BTreeMap<(HostId, ChildId), Token>,
}

/// Whether `token` is later than `before` in both ways of comparing: with `<`, as a Rust program would, and by the two
/// numbers `lineage` and `counter` alone, as a database would.
fn is_later(token: &Token, before: &Token) -> bool {
    let numbers = |token: &Token| (token.lineage, token.counter);
    before < token && numbers(before) < numbers(token)
}

impl Oracle for TokenOrder {
    fn id(&self) -> &'static str {
        "OUTRANK"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::ROW | kind::BOOTED
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let (host, id, token, done) = match *seen {
            Seen::Booted { host, .. } => return self.highest_tokens.retain(|(other, _), _| *other != host),
            Seen::Row { host, id, lookup: Some(row), .. } => {
                let me = truth.hosts[host].member.as_ref().map(|member| &member.node);
                let others = row.placements.iter().filter(|other| Some(&other.pid.node) != me);
                let Some(highest) = others.map(|other| &other.token).max() else { return };
                let known = self.highest_tokens.entry((host, id.clone())).or_insert_with(|| highest.clone());
                if *known < *highest {
                    *known = highest.clone();
                }
                return;
            }
            Seen::Effect { host, effect: Effect::SetRole { id, role: Role::Active, token, .. } }
                if truth.bounds.one_active =>
            {
                (host, id, token, "promoted")
            }
            // Check only the first order: a copy that resumes after a failed move may keep its token.
            Seen::Effect { host, effect: Effect::BeginServing { id, sequence, token, .. } }
                if truth.instance(host, *sequence).is_some_and(|instance| instance.up_at.is_none()) =>
            {
                (host, id, token, "asked to begin serving")
            }
            // Skip a start whose spec went through the `child_data_alter` hook handlers: its token was issued before
            // they ran.
            Seen::Effect { host, effect: Effect::Start { spec, pid, token, .. } }
                if !truth
                    .altering
                    .contains_key(&(host, truth.hosts[host].incarnation, pid.sequence)) =>
            {
                (host, &spec.id, token, "started")
            }
            _ => return,
        };

        let known = self.highest_tokens.get(&(host, id.clone()));
        let later = known.is_none_or(|known| is_later(token, known));
        verdict.check(later, host, id, || format!("it is {done} with token {token}, and {known:?} was known"));
    }
}

/// LOCKED: a node that does not see a quorum of members starts nothing, even in the step in which it loses the quorum.
/// A hub that is locked by an expired lease or a custom partition rule starts nothing and stops its children.
#[derive(Debug, Default)]
pub(super) struct NoStartWhenLocked {
    /// For each host whose hub is locked, when the lock began. A pause of the host's process restarts this time.
    locked_since: BTreeMap<HostId, u64>,
}

impl NoStartWhenLocked {
    fn judge_locked(&mut self, truth: &Truth, verdict: &mut Verdict<'_>) {
        for (host, here) in (0..).zip(&truth.hosts) {
            if here.locked && !here.stalled && here.member.is_some() {
                self.locked_since.entry(host).or_insert(truth.now);
            } else {
                self.locked_since.remove(&host);
            }
        }

        if self.locked_since.is_empty() {
            return;
        }

        for key in truth.live.values().flatten() {
            let Some(since) = self.locked_since.get(&key.0) else { continue };
            let instance = &truth.instances[key];
            let lasts = truth.now - instance.ordered_at.max(*since);
            if lasts > truth.bounds.stop + truth.bounds.slack {
                verdict.check(instance.stop_reason.is_some(), key.0, &instance.id, || {
                    format!("{} goes on although the hub is locked for {lasts} us", instance.pid)
                });
            }
        }
    }
}

impl Oracle for NoStartWhenLocked {
    fn id(&self) -> &'static str {
        "LOCKED"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::PROBE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if matches!(seen, Seen::Probe) {
            return self.judge_locked(truth, verdict);
        }

        let Seen::Effect { host, effect: Effect::Start { spec, pid, .. } } = *seen else { return };
        let view = truth.hosts[host].view.len();
        let needed = truth.bounds.quorum;
        if needed > 0 {
            verdict.check(view >= needed, host, &spec.id, || format!("{pid} is started with {view} of {needed}"));
        }

        if truth.hosts[host].locked {
            verdict.fails(Some(host), Some(&spec.id), format!("{pid} is started, and the hub is locked"));
        }
    }
}
