//! Quorums and fencing tokens: invariants S4, S5, S6 and L5 of `simtests/README.md`.

use std::collections::BTreeMap;

use process_hub_core::driver::Effect;
use process_hub_core::id::{ChildId, Token};
use process_hub_core::spec::Role;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::{Instance, Key, Truth};
use crate::base::HostId;

/// S4: two nodes that do not see each other as members never both serve a child. With several copies, only the active
/// one counts. Migration modes in which the old and new copy both serve are exempt: a partition during a move leaves
/// both serving until a lease expires.
#[derive(Debug, Default)]
pub(super) struct Mutex {
    /// Children of which two copies serve.
    twice: Vec<ChildId>,
}

impl Mutex {
    /// Whether an instance counts as serving once it is up: it is the only copy, or the active one.
    fn counts(instance: &Instance, truth: &Truth) -> bool {
        truth.bounds.copies == 0 || instance.role == Role::Active
    }

    /// Returns whether more than one copy of the child serves, and the first pair of serving hosts that do not see each
    /// other as members.
    fn apart(id: &ChildId, truth: &Truth) -> (bool, Option<(HostId, HostId)>) {
        let serves = |instance: &Instance| instance.serves() && Self::counts(instance, truth);
        let serve = |key: &&Key| truth.instances.get(key).is_some_and(serves);
        let serving: Vec<HostId> = truth.live(id).iter().filter(serve).map(|key| key.0).collect();
        let sees = |one: HostId, other: HostId| {
            let member = truth.hosts[other].member.as_ref();
            member.is_some_and(|member| truth.hosts[one].view.contains(member))
        };
        let pairs =
            serving.iter().enumerate().flat_map(|(at, one)| serving[at + 1..].iter().map(|other| (*one, *other)));
        let apart = pairs.clone().find(|(one, other)| !sees(*one, *other) || !sees(*other, *one));
        (serving.len() > 1, apart)
    }

    fn judge(id: &ChildId, truth: &Truth, verdict: &mut Verdict<'_>) -> bool {
        let (twice, apart) = Self::apart(id, truth);
        if let Some((one, other)) = apart {
            let text = format!("n{} and n{} both serve it and are not in each other's view", one + 1, other + 1);
            verdict.fails(Some(one), Some(id), text);
        }
        twice && apart.is_none()
    }
}

impl Oracle for Mutex {
    fn id(&self) -> &'static str {
        "S4"
    }

    fn wants(&self) -> u32 {
        kind::SERVING | kind::VIEW | kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !truth.bounds.mutex || truth.bounds.overlaps {
            return;
        }
        match *seen {
            Seen::Serving { host, sequence }
            | Seen::Effect { host, effect: &Effect::SetRole { sequence, role: Role::Active, .. } } => {
                let Some(instance) = truth.instance(host, sequence) else { return };
                if !Self::counts(instance, truth) {
                    return;
                }
                verdict.checked();
                if Self::judge(&instance.id, truth, verdict) {
                    self.twice.push(instance.id.clone());
                }
            }
            Seen::View { .. } => self.twice.retain(|id| Self::judge(id, truth, verdict)),
            _ => {}
        }
    }
}

/// S5: under a quorum, a child's fencing tokens only grow, as long as a node or disk remembers them. An external
/// resource that tracks the highest token never has to reject the serving copy, except after a stall longer than
/// `pause_bound` or during a move in which both copies serve.
///
/// Under every strategy, a copy that is started, promoted or ordered to serve has a higher token than any that its node
/// knows.
#[derive(Debug, Default)]
pub(super) struct TokenOrder {
    /// For each host and child, the highest token that the host's registry has listed for a copy on another node.
    known: BTreeMap<(HostId, ChildId), Token>,
    handed: BTreeMap<ChildId, Token>,
    shown: BTreeMap<ChildId, Token>,
}

/// Whether `token` is later than `before` in both ways of comparing: with `<`, as a Rust program would, and by the two
/// numbers `lineage` and `counter` alone, as a database would.
fn is_later(token: &Token, before: &Token) -> bool {
    let numbers = |token: &Token| (token.lineage, token.counter);
    before < token && numbers(before) < numbers(token)
}

impl TokenOrder {
    fn handed(&mut self, host: HostId, id: &ChildId, token: &Token, verdict: &mut Verdict<'_>) {
        let before = self.handed.insert(id.clone(), token.clone());
        let grows = before.as_ref().is_none_or(|before| is_later(token, before));
        let before = before.map(|before| before.to_string()).unwrap_or_default();
        verdict.check(grows, host, id, || format!("token {token} is handed out after {before}"));
    }

    /// Models an instance presenting its token to an external resource, which rejects tokens older than the highest
    /// that it has seen.
    fn shows(&mut self, host: HostId, sequence: u64, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Some(instance) = truth.instance(host, sequence) else { return };
        if truth.bounds.copies > 0 && instance.role != Role::Active {
            return;
        }
        let token = &instance.token;
        let shown = self.shown.entry(instance.id.clone()).or_insert_with(|| token.clone());
        let is_taken = shown == token || is_later(token, shown);
        verdict.check(is_taken, host, &instance.id, || {
            format!("it shows token {token} to a resource that has seen {shown}")
        });
        if is_taken {
            *shown = token.clone();
        }
    }

    /// Tracks the tokens that a host knows from other nodes, and checks that it issues only higher ones.
    fn chain(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let (host, id, token, done) = match *seen {
            Seen::Booted { host, .. } => return self.known.retain(|(other, _), _| *other != host),
            Seen::Row { host, id, lookup: Some(row), .. } => {
                let me = truth.hosts[host].member.as_ref().map(|member| &member.node);
                let others = row.placements.iter().filter(|other| Some(&other.pid.node) != me);
                let Some(highest) = others.map(|other| &other.token).max() else { return };
                let known = self.known.entry((host, id.clone())).or_insert_with(|| highest.clone());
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
            // Check only the first `Serve`: a copy that resumes after a failed move may keep its token.
            Seen::Effect { host, effect: Effect::Serve { id, sequence, token, .. } }
                if truth.instance(host, *sequence).is_some_and(|instance| instance.up.is_none()) =>
            {
                (host, id, token, "told to serve")
            }
            // Skip a start whose spec went through the `child_data_alter` hook handlers: its token was issued before
            // they ran.
            Seen::Effect { host, effect: Effect::Start { spec, pid, token, .. } }
                if !truth.claimed.contains_key(&(host, truth.hosts[host].lives, pid.sequence)) =>
            {
                (host, &spec.id, token, "started")
            }
            _ => return,
        };
        let known = self.known.get(&(host, id.clone()));
        let later = known.is_none_or(|known| is_later(token, known));
        verdict.check(later, host, id, || format!("it is {done} with token {token}, and {known:?} was known"));
    }
}

impl Oracle for TokenOrder {
    fn id(&self) -> &'static str {
        "S5"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::APPLIED | kind::SERVING | kind::DIED | kind::ROW | kind::BOOTED
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if truth.insider.is_none() {
            self.chain(seen, truth, verdict);
        }
        if !truth.bounds.tokens {
            // The current settings do not guarantee token order, so forget the tokens seen. A later change of settings
            // may guarantee it, but only from that point on.
            self.handed.clear();
            self.shown.clear();
            return;
        }
        match *seen {
            // No node or disk remembers the earlier tokens, so they may start over.
            Seen::Died { .. } if truth.all_have_forgotten() => *self = Self::default(),
            Seen::Effect { host, effect: Effect::Start { spec, token, standby: false, .. } }
                if truth.bounds.copies == 0 =>
            {
                self.handed(host, &spec.id, token, verdict);
            }
            // A standby's token counts once the standby serves. Until then its predecessor may restart with a later
            // token, and then aborts it.
            Seen::Effect { host, effect: Effect::Serve { id, sequence, token, .. } }
                if truth.bounds.copies == 0 && truth.instance(host, *sequence).is_some_and(|it| it.up.is_none()) =>
            {
                self.handed(host, id, token, verdict);
            }
            // Passive copies have tokens in any order, but a promoted copy gets a higher one. A repeated promotion with
            // the same token is allowed.
            Seen::Effect { host, effect: Effect::SetRole { id, role: Role::Active, token, .. } }
                if self.handed.get(id) != Some(token) =>
            {
                self.handed(host, id, token, verdict);
            }
            // Check the token for each applied message, and also when a copy begins to serve: a child that uses fencing
            // tokens writes to the external resource at both times.
            Seen::Applied { host, sequence, .. } | Seen::Serving { host, sequence }
                if truth.bounds.mutex && !truth.bounds.overlaps =>
            {
                self.shows(host, sequence, truth, verdict);
            }
            _ => {}
        }
    }
}

/// S6: a node that does not see a quorum of members starts nothing, even in the step in which it loses the quorum. A
/// hub that is locked (barred from serving) by an expired lease or a custom partition rule starts nothing and stops its
/// children.
#[derive(Debug, Default)]
pub(super) struct NoStartWhenLocked {
    /// For each host whose hub is locked, when the lock began. A pause of the host's process restarts this time.
    locked: BTreeMap<HostId, u64>,
}

impl NoStartWhenLocked {
    fn judge_locked(&mut self, truth: &Truth, verdict: &mut Verdict<'_>) {
        for (host, here) in (0..).zip(&truth.hosts) {
            if here.locked && !here.stalled && here.member.is_some() {
                self.locked.entry(host).or_insert(truth.now);
            } else {
                self.locked.remove(&host);
            }
        }
        if self.locked.is_empty() {
            return;
        }
        for key in truth.live.values().flatten() {
            let Some(since) = self.locked.get(&key.0) else { continue };
            let instance = &truth.instances[key];
            let lasts = truth.now - instance.asked.max(*since);
            if lasts > truth.bounds.stop + truth.bounds.slack {
                verdict.check(instance.stopping.is_some(), key.0, &instance.id, || {
                    format!("{} goes on although the hub is locked for {lasts} us", instance.pid)
                });
            }
        }
    }
}

impl Oracle for NoStartWhenLocked {
    fn id(&self) -> &'static str {
        "S6"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT | kind::PROBE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if matches!(seen, Seen::Probe) {
            return self.judge_locked(truth, verdict);
        }
        let Seen::Effect { host, effect: Effect::Start { spec, pid, .. } } = *seen else { return };
        let (view, needed) = (truth.hosts[host].view.len(), truth.bounds.quorum);
        if needed > 0 {
            verdict.check(view >= needed, host, &spec.id, || format!("{pid} is started with {view} of {needed}"));
        }
        if truth.hosts[host].locked {
            verdict.fails(Some(host), Some(&spec.id), format!("{pid} is started, and the hub is locked"));
        }
    }
}

/// L5: once one side of a partition has regained a quorum, it serves again.
#[derive(Debug)]
pub(super) struct Unlocks;

impl Oracle for Unlocks {
    fn id(&self) -> &'static str {
        "L5"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) || truth.bounds.quorum == 0 {
            return;
        }
        let enough = truth.core.len() >= truth.bounds.quorum;
        for (host, census) in &truth.census {
            verdict.checked();
            if census.locked == enough {
                let is = if enough { "is still locked" } else { "is not locked" };
                let text = format!("it {is} among {} of {} members", truth.core.len(), truth.bounds.quorum);
                verdict.fails(Some(*host), None, text);
            }
        }
    }
}
