//! The oracles for activities and asks.
//!
//! | oracle | demands |
//! |---|---|
//! | `attempt` | an attempt is stored before it starts, starts once, has its activity's key, and ends by its deadline |
//! | `abandon` | under right clocks, no failure is handled while an attempt may still run |
//! | `leave` | a node that leaves begins no attempt |
//! | `cancel` | an activity that is cancelled or has ended gets no further attempt |
//! | `notice` | the child handles a failed attempt once, in order, and before the result |
//! | `result` | a request is stored until its one result is handled or its child is deleted, and no reply is lost unless an operator erases it |
//! | `truth` | an output comes from the request, a failure from its latest attempt, and "no effect" is right |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use smol_str::SmolStr;

use super::{Child, Ledger};
use crate::machine::sim::activities::policy;
use crate::machine::sim::world::EPOCH_MS;
use crate::machine::{Address, Launch};
use crate::record::spill::Agenda;
use crate::record::{AttemptId, Pending, Record, RequestId, Stage};
use crate::requests::FailureKind;

/// The facts about a request that no restore takes back.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    key: Option<SmolStr>,
    /// The message of an ask.
    letter: Option<(u128, u64)>,
    /// The first stored deadline of each attempt, until it starts.
    attempts: BTreeMap<AttemptId, Option<u64>>,
    /// When each attempt times out that has started, unless its node has seen it end.
    running: BTreeMap<AttemptId, u64>,
    /// Whether an import has made the child forget attempts.
    pub(super) is_restored: bool,
    /// The number of the last failed attempt that the child has handled.
    noticed: u32,
    has_effect: bool,
    outputs: BTreeSet<Bytes>,
    /// Whether the child has learnt that the activity has had no effect.
    pub(super) is_denied: bool,
}

impl Child {
    /// When a request must go on. An activity in rows is not rewritten while it waits behind others of its name.
    pub(super) fn due(&self, request: &Pending) -> u64 {
        let due = |pending: &Pending| pending.handling().unwrap_or(pending.retry).at_ms.saturating_sub(EPOCH_MS);
        let Some(advanced_at) = self.advanced_at.filter(|_| matches!(request.agenda().0, Agenda::Ready(_))) else {
            return due(request);
        };
        let ahead = self
            .pending
            .values()
            .filter(|it| it.agenda().0 == request.agenda().0 && it.agenda() <= request.agenda());
        ahead.map(due).fold(due(request).max(advanced_at), u64::max)
    }
}

impl Ledger {
    pub(super) fn requested(&mut self, address: &Address, id: RequestId, pending: &Pending, next: (u128, u64)) {
        let letter = pending.asked().map(|_| (next.0, next.1 - 1));
        self.requests
            .insert(id, Request { key: pending.key().cloned(), letter, ..Request::default() });
        self.child(address).pending.insert(id, pending.clone());
    }

    pub(in crate::machine::sim) fn activity_keys(&self, address: &Address) -> Vec<SmolStr> {
        self.children[address]
            .pending
            .values()
            .filter_map(|pending| pending.key().cloned())
            .collect()
    }

    pub(in crate::machine::sim) fn attempt_began(&mut self, launch: &Launch, ends_ms: u64) {
        let request = self.requests.entry(launch.request).or_default();
        let deadline_ms = request.attempts.get_mut(&launch.attempt).and_then(Option::take);
        check!("attempt", deadline_ms >= Some(ends_ms), "{launch:?} runs until {ends_ms}, not {deadline_ms:?}");
        check!("attempt", request.key.as_ref() == Some(&launch.key), "{launch:?} lacks the key {:?}", request.key);
        request.running.insert(launch.attempt, ends_ms);
    }

    pub(in crate::machine::sim) fn attempt_ended(&mut self, launch: &Launch) {
        self.requests.get_mut(&launch.request).unwrap().running.remove(&launch.attempt);
    }

    pub(in crate::machine::sim) fn took_effect(&mut self, id: RequestId, output: Option<&Bytes>) {
        let request = self.requests.get_mut(&id).unwrap();
        check!("truth", !request.is_denied, "{request:?} takes effect after a failure that ruled that out");
        request.has_effect = true;
        request.outputs.extend(output.cloned());
    }

    pub(super) fn notice_handled(&mut self, address: &Address, id: RequestId, number: u32) {
        check!(
            "notice",
            self.child(address).pending.contains_key(&id),
            "{address:?} gets a notice after the result"
        );

        let request = self.requests.get_mut(&id).unwrap();
        check!("notice", request.noticed < number || request.is_restored, "{request:?} gets attempt {number} again");
        request.noticed = number;
    }

    pub(super) fn result_handled(&mut self, now: u64, address: &Address, id: RequestId, handled: &Pending) {
        check!("result", self.child(address).pending.remove(&id).is_some(), "{address:?} did not await {handled:?}");
        let request = self.requests.get_mut(&id).unwrap();
        let result = handled.result().unwrap();
        let is_true = match (request.letter.and_then(|key| self.letters.get_mut(&key)), &result) {
            (Some(letter), _) if letter.is_void => true,
            (Some(letter), Ok(reply)) => letter.reply.as_ref() == Some(reply),
            (Some(letter), Err(failure)) => {
                letter.has_failed |= !failure.may_have_taken_effect();
                !(letter.has_failed && letter.has_effect)
            }
            (None, Ok(output)) => request.outputs.contains(output),
            (None, Err(failure)) => {
                let has_ended = request.running.values().all(|ends_ms| *ends_ms <= EPOCH_MS + now);
                let is_known = !self.has_wrong_clocks && !request.is_restored;
                check!("abandon", has_ended || !is_known, "{address:?} gets {failure:?} while {request:?} runs");
                request.is_denied = !failure.may_have_taken_effect();
                let has_attempts_left = request.attempts.len() < policy(&handled.name).attempts as usize;
                !(request.is_denied && request.has_effect || failure.kind() == FailureKind::Failed && has_attempts_left)
            }
        };

        check!("truth", is_true, "{address:?} gets {result:?} for {request:?}");
    }

    /// Checks the requests in a record that has just been stored.
    pub(super) fn check_requests(&mut self, now: u64, address: &Address, record: &Record) {
        let before = std::mem::replace(&mut self.child(address).pending, record.pending.clone());
        check!("result", before.keys().eq(record.pending.keys()), "{address:?} stores {:?}", record.pending);

        let has_advanced = before
            .values()
            .zip(record.pending.values())
            .any(|(old, new)| old.stage != new.stage);
        let child = self.child(address);
        child.advanced_at = record
            .spilled
            .as_ref()
            .map(|_| child.advanced_at.filter(|_| !has_advanced).unwrap_or(now));

        for ((id, before), after) in before.iter().zip(record.pending.values()) {
            let request = self.requests.get_mut(id).unwrap();
            if let Stage::Running(attempt) = after.stage {
                let may_begin = !before.is_cancelled && !before.has_ended();
                check!("cancel", may_begin || before.stage == after.stage, "{before:?} gets another attempt");
                request.attempts.entry(attempt).or_insert(Some(after.retry.at_ms));
            }

            // The text of an attempt's error is the attempt's id.
            if let Ok(failed) = after.error.parse()
                && after.error != before.error
            {
                check!("truth", before.stage == Stage::Running(failed), "{before:?} counts the failure of {failed}");
            }

            let had_succeeded = matches!(before.stage, Stage::Ended(Ok(_)));
            check!("result", !had_succeeded || before.stage == after.stage, "{before:?} becomes {after:?}");
            if let Some((number, key)) = after.awaited_message().zip(request.letter) {
                let letter = &self.letters[&key];
                let is_unsent = record.outbox.messages.contains_key(&number);
                let is_erased = letter.has_effect && !self.children[&letter.to].erased.is_empty();
                check!("result", is_unsent || letter.is_void || is_erased, "the reply to {letter:?} is lost");
            }
        }
    }
}
