//! The instances of one child, one at a time: `LOCAL`, `SINGLE`, `COLD` and `TOKENS`.

use std::collections::BTreeMap;

use process_hub_core::id::{NodeId, Pid, Token};
use process_hub_core::spec::Role;

use crate::checks::check::{Check, Verdict};
use crate::checks::starts::Starts;

#[derive(Debug, Default)]
pub(crate) struct Instances {
    /// The instances that have begun and not ended.
    pub(crate) running: BTreeMap<Pid, Instance>,
    /// The last token that an instance got.
    last_granted_token: Option<Token>,
    /// The last token with which an instance began to serve, as a fenced resource would keep it.
    last_serving_token: Option<Token>,
}

#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) start: u64,
    /// The role and the token, while the instance handles messages.
    pub(crate) serving_as: Option<(Role, Token)>,
}

/// Whether `token` is later both as a Rust program compares it, and by the two numbers that a database would compare.
fn is_later(token: &Token, before: &Token) -> bool {
    before < token && (before.lineage, before.counter) < (token.lineage, token.counter)
}

impl Instances {
    /// The other instances that must not overlap with an instance of `start`. Instances of two starts may overlap
    /// while one of the starts is being removed.
    fn conflicting_instances<'a>(
        &'a self,
        instance: &'a Pid,
        start: u64,
        starts: &'a Starts,
    ) -> impl Iterator<Item = (&'a Pid, &'a Instance)> {
        self.running.iter().filter(move |(pid, other)| {
            *pid != instance
                && (other.start == start
                    || starts.is_certainly_declared(start) && starts.is_certainly_declared(other.start))
        })
    }

    pub(crate) fn began(&mut self, instance: &Pid, start: u64, starts: &Starts, verdict: &mut Verdict) {
        let beside = |other: Option<&Pid>| other.map(|other| format!("{instance} begins while {other} runs"));
        let local = beside(self.running.keys().find(|other| other.node == instance.node));
        verdict.check(Check::Local, local.is_none(), || local.unwrap_or_default());
        let rival = beside(self.conflicting_instances(instance, start, starts).map(|(pid, _)| pid).next());
        verdict.check(Check::Cold, rival.is_none(), || rival.unwrap_or_default());
        self.running.insert(instance.clone(), Instance { start, serving_as: None });
    }

    pub(crate) fn granted(&mut self, token: &Token, verdict: &mut Verdict) {
        if let Some(before) = self.last_granted_token.replace(token.clone()).filter(|before| before != token) {
            verdict.check(Check::Tokens, is_later(token, &before), || format!("token {token} follows {before}"));
        }
    }

    /// Returns the instance's start.
    pub(crate) fn serves(
        &mut self,
        instance: &Pid,
        (role, token): (Role, &Token),
        starts: &Starts,
        verdict: &mut Verdict,
    ) -> Option<u64> {
        let this = self.running.get_mut(instance)?;
        this.serving_as = Some((role, token.clone()));

        let start = this.start;
        if role != Role::Active {
            return Some(start);
        }

        let is_active = |other: &Instance| matches!(other.serving_as, Some((Role::Active, _)));
        let rival = self
            .conflicting_instances(instance, start, starts)
            .find(|(_, other)| is_active(other));
        let rival = rival.map(|(other, _)| format!("{instance} and {other} both serve"));
        verdict.check(Check::Single, rival.is_none(), || rival.unwrap_or_default());

        // Where instances take turns, they also serve in the order of their tokens.
        let shown = self
            .last_serving_token
            .replace(token.clone())
            .filter(|_| verdict.enabled.contains(&Check::Single));
        if let Some(shown) = shown.filter(|shown| shown != token) {
            let text = || format!("{instance} serves with token {token}, and a resource has seen {shown}");
            verdict.check(Check::Tokens, is_later(token, &shown), text);
        }

        Some(start)
    }

    pub(crate) fn frozen(&mut self, instance: &Pid) {
        if let Some(instance) = self.running.get_mut(instance) {
            instance.serving_as = None;
        }
    }

    /// A stop of this start has succeeded.
    pub(crate) fn stopped(&self, start: u64, verdict: &mut Verdict) {
        let left = self
            .running
            .iter()
            .find(|(_, other)| other.start == start && other.serving_as.is_some());
        let left = left.map(|(instance, _)| format!("a stop of start {start} has succeeded, and {instance} serves"));
        verdict.check(Check::Stopped, left.is_none(), || left.unwrap_or_default());
    }

    pub(crate) fn process_ended(&mut self, node: &NodeId) {
        self.running.retain(|instance, _| instance.node != *node);
    }
}
