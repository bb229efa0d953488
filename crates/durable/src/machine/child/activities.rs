//! Takes a child's activities from attempt to attempt. An attempt gets a permit, is written with its deadline, and then
//! runs without the child, which may sleep or move. Its result returns like a call, to whichever node has the child then.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use bytes::Bytes;
use litemap::LiteMap;

use super::draft::Draft;
use super::queue::Needs;
use super::{Call, Child, Step};
use crate::machine::{Effect, Launch, Mishap, Note, Permit, Policy};
use crate::record::{AttemptId, Outcome, Pending, Record, RequestId, Runner, RunnerId, Stage, brief, millis};
use crate::requests::{ActivityError, FailureKind};
use crate::wire::{Answer, Attempted, Refusal, Why};

/// An attempt's deadline leaves this much time beside its timeout, for the writes before and after it.
const GRACE: Duration = Duration::from_secs(15);
const LONGEST_BACKOFF: Duration = Duration::from_secs(300);
/// The bounds of the pause after which a child looks again at an activity that cannot go on.
const MIN_LOOK_AGAIN_MS: u64 = 5_000;
const MAX_LOOK_AGAIN_MS: u64 = 600_000;
/// The pause on a node that ends. Without any, the child would keep waking until its shard stops.
const LAST_LOOK_MS: u64 = 1_000;
/// How often a child checks that the runner of an attempt is alive. Each check is a write.
const CHECK_EVERY_MS: u64 = 5_000;

/// The time of a child's next check. All attempts of a child share these times, and so share the writes. Each shard has
/// other times, which spreads the load.
fn next_check_ms(wall_ms: u64, shard: u8) -> u64 {
    let offset_ms = u64::from(shard) * CHECK_EVERY_MS / 256;
    (wall_ms + CHECK_EVERY_MS / 2 + offset_ms).next_multiple_of(CHECK_EVERY_MS) - offset_ms
}

/// The permits that a child holds.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// Those that the child was woken for, until it has its record.
    pub(super) granted: Vec<Permit>,
    /// Those of attempts that wait for their write.
    written: Vec<Claim>,
}

#[derive(Debug)]
struct Claim {
    request: RequestId,
    attempt: AttemptId,
    permit: Permit,
    /// The attempt starts once the store has this many of the draft's changes.
    changes: u64,
}

impl Claims {
    pub(super) fn is_empty(&self) -> bool {
        self.granted.is_empty() && self.written.is_empty()
    }

    fn take_permit(&mut self, name: &'static str, ready_ms: u64, step: &mut Step<'_>) -> Option<Permit> {
        let permit = match self.granted.iter().position(|permit| permit.allows(name)) {
            _ if step.is_stopping() => None,
            Some(at) => Some(self.granted.swap_remove(at)),
            None => step.permits_mut().take(name),
        };

        if permit.is_none() && !step.shared.runners.is_ending {
            let most = step.shared.config.budget.children;
            step.permits_mut().queue(name, step.address, step.now.wall_ms, ready_ms, most);
        }

        permit
    }

    /// The write may have landed although it is reported as a conflict. The next record that is loaded shows that.
    pub(super) fn draft_discarded(&mut self) {
        for claim in &mut self.written {
            claim.changes = 0;
        }
    }
}

impl Claim {
    /// Ends a claim whose attempt never begins. Rule 76: if the child moves, its new host may have the attempt as
    /// running, and may win against any write from here.
    fn give_up(self, step: &mut Step<'_>) {
        if step.is_hosted && !step.is_stopping() {
            return step.permits_mut().release(self.permit);
        }
        let attempted = Box::new(Attempted::unstarted(self.request, self.attempt));
        step.effects.push(Effect::Refer(step.address.clone(), self.permit, attempted));
    }
}

impl Step<'_> {
    pub(super) fn policy(&self, name: &str) -> Option<Policy> {
        self.kind().activities.iter().find(|policy| policy.name == name).copied()
    }

    /// Rule 76: a node that ends with queued activities makes them due by this time, for the next host's first scan.
    pub(super) fn last_look_ms(&self) -> Option<u64> {
        self.shared.runners.is_ending.then_some(self.now.wall_ms + LAST_LOOK_MS)
    }

    /// Rule 76: a node that leaves or drains begins no attempt.
    fn is_stopping(&self) -> bool {
        self.shared.runners.stopping.contains(&self.address.kind)
    }
}

impl Child {
    /// Starts the attempts that are stored, and takes every other activity as far as time and permits allow.
    pub(super) fn advance_activities(&mut self, step: &mut Step<'_>) {
        let Some(draft) = self.draft.as_mut().filter(|draft| !draft.is_stale) else {
            if self.trip.is_none() && !self.wants_room() {
                let Claims { granted, written } = std::mem::take(&mut self.claims);
                for permit in granted {
                    step.permits_mut().release(permit);
                }
                for claim in written {
                    claim.give_up(step);
                }
            }
            return;
        };

        // Rule 53: an attempt starts only after the write that holds it.
        let stored = draft.stored.changes;
        // After a conflict, only the rows of spilled queues show whether that write has landed.
        let is_unread = draft.lacks_attempts();
        let must_read = is_unread && step.is_hosted;
        let stored_claims = self
            .claims
            .written
            .extract_if(.., |claim| claim.changes <= stored && !must_read);
        for claim in stored_claims {
            let request = claim.request;
            let still_running = draft
                .record
                .pending
                .get(&request)
                .filter(|it| it.stage == Stage::Running(claim.attempt));
            match still_running {
                Some(_) => draft
                    .record
                    .change_if(|it| it.pending.get_mut(&request).is_some_and(|it| !it.launch(claim, step))),
                None if is_unread => claim.give_up(step),
                None => step.permits_mut().release(claim.permit),
            }
        }

        let is_current = draft.advanced_changes == draft.record.changes() && step.now.wall_ms < draft.advance_due_ms;
        if step.is_hosted && !is_unread && !(is_current && self.claims.granted.is_empty()) {
            draft.advance_activities(&mut self.claims, step);
        }

        // A leave waits for the permits, and so for the write that makes the record due.
        let is_late = step.last_look_ms().is_some_and(|at_ms| draft.stored.due_ms > Some(at_ms)) && !draft.is_stored();
        if !(is_late || step.is_hosted && draft.lacks_activities(step.now.wall_ms)) {
            for permit in self.claims.granted.drain(..) {
                step.permits_mut().release(permit);
            }
        }
    }

    /// Stores the result of an attempt. The reply is empty if the activity is no longer pending.
    pub(super) fn settle(&mut self, call: Call, attempted: Attempted, step: &mut Step<'_>) {
        let Some(draft) = &mut self.draft else { return self.run_again(call) };
        let is_unstarted = attempted.is_unstarted();
        let Attempted { request, attempt, result, skips_pause, is_interrupted } = attempted;
        let is_open = |pending: &Pending| pending.key().is_some() && !matches!(pending.stage, Stage::Ended(Ok(_)));
        let fits = result
            .as_ref()
            .ok()
            .is_none_or(|output| draft.has_room_for_result(output, step));
        let growth = result.as_ref().map_or(0, |output| Pending::growth(output));
        let is_pending = draft.record.pending.contains_key(&request);
        let is_awaited = draft.record.pending.get(&request).is_some_and(is_open);
        if is_awaited && !fits {
            reached!(RoomForOutput);
            let text = "its record has no room for the output before it has handled other results";
            return self.decline(call, Refusal::new(Why::Overloaded, text), step);
        }

        if is_awaited && let Some(pending) = draft.record.change().pending.get_mut(&request) {
            match result {
                // Rule 58: any attempt's success wins, but only the latest attempt's failure counts.
                Ok(output) => pending.end(Ok(output), step.now.wall_ms),
                Err(_) if is_unstarted => pending.forget_attempt(attempt, step.now.wall_ms),
                Err(error) if pending.stage == Stage::Running(attempt) => {
                    // Rule 79: an interrupted attempt may still take effect.
                    if is_interrupted {
                        pending.abandoned_ms = pending.abandoned_ms.max(pending.retry.at_ms);
                    }
                    pending.fail(error, skips_pause, step);
                }
                Err(_) => {}
            }
            draft.unwritten_bytes += growth;
        }

        let call = Call { has_run: call.has_run || is_pending, ..call };
        let reply = Bytes::from_static(if call.has_run { b"found" } else { b"" });
        self.hold(call, Answer::Done(Outcome::Reply(reply)), Needs::Proof, step);
    }
}

/// Whether a request is an activity without a result or a notice for the child's code.
fn is_under_way(pending: &Pending) -> bool {
    pending.key().is_some() && pending.handling().is_none()
}

impl Draft {
    fn advance_activities(&mut self, claims: &mut Claims, step: &mut Step<'_>) {
        let is_behind = self.is_behind_with_results(step);
        let changes = self.record.changes() + 1;
        self.record.change_if(|record| claims.advance(record, is_behind, changes, step));

        let due_ms = self
            .record
            .pending
            .values()
            .filter(|it| is_under_way(it))
            .map(Pending::due_ms)
            .min();
        self.advanced_changes = self.record.changes();
        self.advance_due_ms = due_ms.unwrap_or(u64::MAX);
    }
}

impl Claims {
    /// Advances all activities, and returns whether any has changed. New attempts wait for this count of `changes`.
    fn advance(&mut self, record: &mut Record, is_behind: bool, changes: u64, step: &mut Step<'_>) -> bool {
        let wall_ms = step.now.wall_ms;
        let mut ready = Vec::new();
        let mut running = LiteMap::new_vec();

        let mut has_changed = false;
        for (&request, pending) in record.pending.iter_mut().filter(|(_, pending)| is_under_way(pending)) {
            let is_due = pending.due_ms() <= wall_ms;
            // An attempt whose write has outlasted its deadline is taken back after that write.
            if pending.retry.at_ms <= wall_ms && self.written.iter().any(|claim| claim.request == request) {
                continue;
            }

            let policy = pending.advance(step);
            has_changed |= is_due && !pending.awaits_next_host(step) || pending.has_ended();
            *running.entry(pending.name.clone()).or_insert(0) +=
                usize::from(matches!(pending.stage, Stage::Running(_)));
            ready.extend(policy.map(|policy| (request, pending, policy)));
        }

        reached!(RoomForAttempts, if is_behind && !ready.is_empty());
        ready.sort_by_key(|(_, pending, _)| pending.since_ms);
        for (request, pending, policy) in ready {
            let running = running.entry(pending.name.clone()).or_insert(0);
            let may_begin = !is_behind && *running < step.permits().for_one_child(policy.name, policy.at_once);
            // The record does not keep the end of a back-off, so a retry counts as ready from now.
            let ready_ms = if pending.retry.attempts == 0 { pending.since_ms } else { wall_ms };
            let permit = if may_begin {
                self.take_permit(policy.name, ready_ms, step)
            } else {
                None
            };
            match permit {
                Some(permit) => {
                    let attempt = pending.begin_attempt(&policy, step);
                    self.written.push(Claim { request, attempt, permit, changes });
                    *running += 1;
                    has_changed = true;
                }
                None => {
                    if !pending.awaits_next_host(step) {
                        pending.queue(wall_ms);
                    }

                    if let Some(at_ms) = step.last_look_ms().filter(|at_ms| *at_ms < pending.retry.at_ms) {
                        pending.retry.at_ms = at_ms;
                        has_changed = true;
                    }
                    *running = usize::MAX;
                }
            }
        }

        has_changed
    }
}

impl Pending {
    /// Takes an activity to the stage that the time calls for. Returns its policy if it is ready for an attempt.
    fn advance(&mut self, step: &mut Step<'_>) -> Option<Policy> {
        self.check_runner(step);
        let wall_ms = step.now.wall_ms;
        let is_due = self.retry.at_ms <= wall_ms;
        let Some(policy) = step.policy(&self.name) else {
            // Rule 63: another release may know the activity, so it stays as it is.
            if is_due {
                step.note(Note::Request(self.name.clone(), Mishap::Undeclared, String::new()));
                self.postpone_undeclared(self.look_again_ms(wall_ms));
            }
            return None;
        };

        if let Stage::Running(attempt) = self.stage {
            if !is_due {
                return None;
            }

            // Under overload this node's own result may be late. Another attempt would add to the load.
            if step.permits().under_way.contains(&attempt) {
                self.retry.at_ms = wall_ms + millis(GRACE);
                return None;
            }

            // Rule 55: an attempt without a result by its deadline has failed, and may have taken effect.
            self.wait_until(self.retry.at_ms);
            self.perhaps = true;
            self.error = "its node has not reported a result in time".to_owned();
            self.add_notice(true, step);
        }

        // Rule 60: a cancelled activity gets no further attempt.
        let end = [
            (self.is_cancelled, FailureKind::Cancelled),
            (self.retry.attempts >= policy.attempts, FailureKind::Failed),
            (wall_ms >= self.until_ms, FailureKind::TimedOut),
        ];

        if let Some((_, kind)) = end.into_iter().find(|(applies, _)| *applies) {
            self.end(Err(kind), wall_ms);
        }
        if self.handling().is_some() || self.stage == Stage::Waiting && !is_due {
            return None;
        }

        Some(policy)
    }

    /// Rule 78: abandons an attempt whose runner counts as dead, if another attempt may follow.
    fn check_runner(&mut self, step: &mut Step<'_>) {
        let wall_ms = step.now.wall_ms;
        let Some(Runner { id, .. }) = self.runner.filter(|runner| runner.check_ms <= wall_ms) else { return };

        let is_dead = !step.shared.runners.alive.contains(&id);
        let policy = step.policy(&self.name);
        let is_last = policy.is_some_and(|policy| self.retry.attempts >= policy.attempts);
        if is_last || self.is_cancelled || wall_ms >= self.until_ms.min(self.retry.at_ms) {
            self.runner = None;
            return;
        }

        if policy.is_none() {
            self.runner = Some(Runner { id, check_ms: self.look_again_ms(wall_ms).max(self.abandoned_ms) });
            return;
        }
        if !is_dead {
            self.runner = Some(self.runner_from(id, step));
            return;
        }

        let key = self.key().cloned().unwrap_or_default();
        step.note(Note::Request(self.name.clone(), Mishap::RunnerLost, format!("its key is `{key}`")));
        self.abandoned_ms = self.retry.at_ms;
        self.wait_until(wall_ms);
        self.perhaps = true;
        self.error = "its node has ended or is cut off".to_owned();
        self.add_notice(true, step);
    }

    /// Plans the next check of a runner. There is none while an abandoned attempt may still run. The sides of a partition
    /// would otherwise keep replacing each other's attempts, and an attempt that kills its node would soon kill all.
    fn runner_from(&self, id: RunnerId, step: &Step<'_>) -> Runner {
        Runner {
            id,
            check_ms: next_check_ms(step.now.wall_ms, step.address.shard).max(self.abandoned_ms),
        }
    }

    fn begin_attempt(&mut self, policy: &Policy, step: &mut Step<'_>) -> AttemptId {
        let attempt = step.random() as AttemptId;
        self.stage = Stage::Running(attempt);
        self.retry.at_ms = step.now.wall_ms + millis(policy.timeout + GRACE);
        self.retry.attempts += 1;

        self.runner = step.shared.runners.me.map(|id| self.runner_from(id, step));
        attempt
    }

    /// Rule 76: a node that ends leaves a queued activity due, and does not write a later time again and again.
    pub(super) fn awaits_next_host(&self, step: &Step<'_>) -> bool {
        step.shared.runners.is_ending && self.stage == Stage::Queued && self.retry.at_ms <= step.now.wall_ms
    }

    /// Waits for a permit. A crash loses the place in the queue, so the child also looks again before its time is up.
    fn queue(&mut self, wall_ms: u64) {
        if self.retry.at_ms <= wall_ms {
            let latest_ms = wall_ms
                .midpoint(self.until_ms)
                .max(wall_ms + MIN_LOOK_AGAIN_MS)
                .min(self.until_ms);
            self.retry.at_ms = self.look_again_ms(wall_ms).min(latest_ms);
            self.stage = Stage::Queued;
        }
    }

    /// The pause grows with the activity's age, so that a long backlog costs few writes.
    fn look_again_ms(&self, wall_ms: u64) -> u64 {
        wall_ms
            + wall_ms
                .saturating_sub(self.since_ms)
                .clamp(MIN_LOOK_AGAIN_MS, MAX_LOOK_AGAIN_MS)
    }

    /// Starts an attempt that is stored. Returns false if it takes the attempt back instead.
    fn launch(&mut self, Claim { request, attempt, mut permit, .. }: Claim, step: &mut Step<'_>) -> bool {
        // Rule 62: an attempt must end by its deadline, since the child may then undo the activity.
        let ends_ms = step
            .policy(&self.name)
            .map_or(u64::MAX, |policy| step.now.wall_ms + millis(policy.timeout));
        let is_late = ends_ms > self.retry.at_ms;
        let is_paused = step.permits().is_paused(permit.name());
        if is_late || is_paused || self.is_cancelled || !step.is_hosted || step.is_stopping() {
            self.wait_until(step.now.wall_ms);
            self.retry.attempts -= 1;
            Claim { request, attempt, permit, changes: 0 }.give_up(step);
            return false;
        }

        // Rule 64: all attempts have the key that was stored with the turn.
        let key = self.key().cloned().unwrap_or_default();
        let activity = self.request.clone();
        let number = self.retry.attempts;
        step.permits_mut().under_way.insert(attempt);
        step.permits_mut().spend(&mut permit);

        let launch = Launch { request, attempt, permit, activity, key, number, deadline_ms: self.retry.at_ms };
        step.effects.push(Effect::Attempt(step.address.clone(), Box::new(launch)));
        true
    }

    /// Takes back an attempt that its runner has not begun, so that the attempt does not count.
    fn forget_attempt(&mut self, attempt: AttemptId, wall_ms: u64) {
        if self.stage == Stage::Running(attempt) && self.is_running() {
            self.wait_until(wall_ms);
            self.retry.attempts = self.retry.attempts.saturating_sub(1);
        }
    }

    /// Counts the failure of the latest attempt.
    fn fail(&mut self, error: ActivityError, skips_pause: bool, step: &mut Step<'_>) {
        // Rule 59: once an attempt may have taken effect, no later one can rule that out.
        self.perhaps |= error.perhaps;
        self.error = brief(&error.text);
        self.add_notice(error.perhaps, step);
        if let Some(kind) = error.end {
            return self.end(Err(kind), step.now.wall_ms);
        }

        // Rule 98: a pause that the error names holds even if the attempt's node is stopping.
        if let Some(pause_ms) = error.pause_ms {
            return self.wait_until(step.now.wall_ms.saturating_add(pause_ms).min(self.until_ms));
        }

        // Rule 77: the stop of a node is no reason to back off.
        if skips_pause {
            return self.wait_until(step.now.wall_ms);
        }

        let first = step.policy(&self.name).map_or(LONGEST_BACKOFF, |policy| policy.backoff);
        let pause = first.saturating_mul(1 << self.retry.attempts.saturating_sub(1).min(20));
        let pause_ms = millis(pause.min(LONGEST_BACKOFF.max(first)));
        let pause_ms = pause_ms.saturating_add(step.random() as u64 % (pause_ms / 4 + 1));
        self.wait_until(step.now.wall_ms.saturating_add(pause_ms).min(self.until_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staggered_attempts_share_their_checks() {
        let mut checks: Vec<_> = (0..10_000).map(|wall_ms| next_check_ms(wall_ms, 64)).collect();
        checks.dedup();
        assert_eq!(checks, [3_750, 8_750, 13_750]);
        assert_eq!(next_check_ms(3_760, 64), 8_750);
    }
}
