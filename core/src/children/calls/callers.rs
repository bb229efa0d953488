//! A node's record of the calls that it has received from other nodes: enough to drop a duplicate, and to repeat a
//! reply that was lost.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::driver::CallKey;
use crate::id::{Boot, Member, NodeId};
use crate::request::CallError;
use crate::time::Time;

/// How many message numbers are remembered for each caller. A message that arrives after more than this many later ones
/// is treated as a duplicate.
const MAX_SEEN_NUMBERS: usize = 4_096;
/// How many bytes of replies are kept for each caller. Each reply counts as its length plus [`REPLY_OVERHEAD`].
const MAX_REPLY_BYTES: usize = 2 << 20;
const REPLY_OVERHEAD: usize = 256;
/// How long a reply is kept. A caller that has been unable to ask for it for this long has given up on this node.
const REPLY_TTL: Duration = Duration::from_secs(30);

/// The outcome of a call that is not in progress on the node that it was sent to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum CallOutcome {
    /// The call has not arrived, and is dropped if it arrives later.
    Missed,
    Answered(Result<Bytes, CallError>),
    Unknown,
}

impl CallOutcome {
    fn stored_size(&self) -> usize {
        match self {
            CallOutcome::Answered(Ok(reply)) => REPLY_OVERHEAD + reply.len(),
            CallOutcome::Answered(Err(CallError::Failed(_, reason))) => REPLY_OVERHEAD + reason.len(),
            _ => REPLY_OVERHEAD,
        }
    }
}

/// The recent messages of one caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct CallerHistory {
    boot: Boot,
    /// All numbers up to this one count as seen.
    seen_upto: u64,
    /// The numbers above `seen_upto` that have been seen, sorted. Nearly all arrive in order.
    seen_numbers: VecDeque<u64>,
    /// The calls that have arrived, and have no reply yet.
    open: BTreeSet<u64>,
    /// The outcomes of the latest calls, oldest first. `outcome_bytes` is their total size.
    outcomes: VecDeque<(Time, u64, CallOutcome)>,
    outcome_bytes: usize,
    /// The caller's previous boot, and the highest message number seen under any earlier boot.
    previous_boot: Option<(Boot, u64)>,
    down_since: Option<Time>,
}

impl CallerHistory {
    pub(super) fn highest_seen(&self) -> u64 {
        self.seen_numbers.back().copied().unwrap_or(self.seen_upto)
    }

    pub(super) fn record_if_new(&mut self, number: u64) -> bool {
        let place = if number > self.highest_seen() {
            Err(self.seen_numbers.len())
        } else {
            self.seen_numbers.binary_search(&number)
        };
        let Some(at) = place.err().filter(|_| number > self.seen_upto) else { return false };
        self.seen_numbers.insert(at, number);

        if self.seen_numbers.len() > MAX_SEEN_NUMBERS {
            self.seen_upto = self.seen_numbers.pop_front().unwrap_or(self.seen_upto);
        }

        true
    }

    pub(super) fn store_outcome(&mut self, now: Time, number: u64, outcome: CallOutcome) {
        self.outcome_bytes += outcome.stored_size();
        self.outcomes.push_back((now, number, outcome));
        while self.outcome_bytes > MAX_REPLY_BYTES {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        self.outcome_bytes -= self
            .outcomes
            .pop_front()
            .map_or(self.outcome_bytes, |(.., outcome)| outcome.stored_size());
    }
}

/// The recent messages of each calling node, for its latest incarnation that has called.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Callers(BTreeMap<NodeId, CallerHistory>);

impl Callers {
    fn history_of(&mut self, caller: &Member) -> &mut CallerHistory {
        let new = || CallerHistory { boot: caller.boot, ..CallerHistory::default() };
        let recent = self.0.entry(caller.node.clone()).or_insert_with(new);
        if recent.boot != caller.boot {
            let highest = recent
                .highest_seen()
                .max(recent.previous_boot.map_or(0, |(_, highest)| highest));
            *recent = CallerHistory { previous_boot: Some((recent.boot, highest)), ..new() };
        }

        recent.down_since = None;
        recent
    }

    /// Records a message, which is owed a reply if `reply` is set. Returns false if the message is a duplicate.
    pub(super) fn record_if_new(&mut self, caller: &Member, number: u64, reply: bool) -> bool {
        let recent = self.history_of(caller);
        let is_first = recent.record_if_new(number);
        if is_first && reply {
            recent.open.insert(number);
        }
        is_first
    }

    /// An empty record for the caller's messages after those seen here. [`Callers::merge`] must get it back before this
    /// record sees another message of the caller.
    pub(super) fn continuation(&self, caller: &Member) -> Option<CallerHistory> {
        let recent = self
            .0
            .get(&caller.node)
            .filter(|recent| recent.boot == caller.boot && recent.down_since.is_none())?;
        Some(CallerHistory { boot: recent.boot, seen_upto: recent.highest_seen(), ..CallerHistory::default() })
    }

    /// Appends a [continuation](Callers::continuation). The calls in `open` have no reply yet.
    pub(super) fn merge(&mut self, caller: &Member, later: CallerHistory, open: impl Iterator<Item = u64>) {
        let Some(recent) = self.0.get_mut(&caller.node).filter(|recent| recent.boot == caller.boot) else { return };
        invariant!(
            recent.highest_seen() <= later.seen_upto,
            "the record of {caller} has grown beside its continuation"
        );

        if later.seen_upto > recent.highest_seen() {
            recent.seen_upto = later.seen_upto;
            recent.seen_numbers = later.seen_numbers;
        } else {
            for number in later.seen_numbers {
                recent.record_if_new(number);
            }
        }

        recent.open.extend(open);
        for (since, number, outcome) in later.outcomes {
            recent.store_outcome(since, number, outcome);
        }
    }

    /// Keeps the reply to a call, in case it is lost on its way.
    pub(super) fn store_reply(&mut self, now: Time, call: &CallKey, reply: &Result<Bytes, CallError>) {
        if let Some(recent) = self
            .0
            .get_mut(&call.caller.node)
            .filter(|recent| recent.boot == call.caller.boot)
            && recent.open.remove(&call.number)
        {
            recent.store_outcome(now, call.number, CallOutcome::Answered(reply.clone()));
        }
    }

    /// The outcomes of the calls in `numbers`, except those in progress. The caller's process began with `first_boot`.
    pub(super) fn outcomes(
        &mut self,
        now: Time,
        caller: &Member,
        first_boot: Boot,
        numbers: &[u64],
    ) -> Vec<(u64, CallOutcome)> {
        let recent = self.history_of(caller);
        let ended = numbers.iter().filter(|number| !recent.open.contains(number));
        let mut outcomes: BTreeMap<u64, CallOutcome> = ended.map(|number| (*number, CallOutcome::Unknown)).collect();
        if outcomes.is_empty() {
            return Vec::new();
        }

        for (_, number, kept) in &recent.outcomes {
            if let Some(outcome) = outcomes.get_mut(number) {
                *outcome = kept.clone();
            }
        }

        // A process keeps its call numbering when it raises its boot, so a call may have arrived under the old boot.
        // Such a call must not be reported as missed.
        let former = recent
            .previous_boot
            .filter(|(boot, _)| *boot >= first_boot)
            .map_or(0, |(_, highest)| highest);
        for (number, outcome) in &mut outcomes {
            if *number > former && recent.record_if_new(*number) {
                *outcome = CallOutcome::Missed;
                recent.store_outcome(now, *number, CallOutcome::Missed);
            }
        }

        outcomes.into_iter().collect()
    }

    /// Compacts the record of a caller that is down: all numbers up to its highest now count as seen. The record stays,
    /// since the caller may come back and a relay may repeat its frames.
    pub(super) fn caller_down(&mut self, now: Time, caller: &Member) {
        if self.0.len() > MAX_SEEN_NUMBERS {
            let gone = self.0.iter().filter_map(|(node, recent)| Some((recent.down_since?, node)));
            if let Some(longest) = gone.min().map(|(_, node)| node.clone()) {
                self.0.remove(&longest);
            }
        }

        if let Some(recent) = self.0.get_mut(&caller.node) {
            recent.seen_upto = recent.highest_seen();
            recent.down_since = Some(now);
            recent.seen_numbers = VecDeque::new();
        }
    }

    /// Drops the replies that have been kept long enough.
    pub(super) fn expire_replies(&mut self, now: Time) {
        for recent in self.0.values_mut() {
            while recent.outcomes.front().is_some_and(|(since, ..)| *since + REPLY_TTL <= now) {
                recent.drop_oldest();
            }

            if recent.outcomes.is_empty() {
                invariant!(
                    recent.outcome_bytes == 0,
                    "no reply is kept, but {} bytes are counted",
                    recent.outcome_bytes
                );
                recent.outcomes = VecDeque::new();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const NOW: Time = Time::ZERO;

    fn caller(boot: u64) -> Member {
        Member { node: NodeId::new("n1").unwrap(), boot: Boot(boot) }
    }

    fn answer(callers: &mut Callers, number: u64, len: usize) -> CallOutcome {
        let reply = Ok(Bytes::from(vec![7; len]));
        assert!(callers.record_if_new(&caller(5), number, true));
        callers.store_reply(NOW, &CallKey { caller: caller(5), number }, &reply);
        CallOutcome::Answered(reply)
    }

    fn outcome(callers: &mut Callers, boot: u64, first_boot: u64, number: u64) -> Option<CallOutcome> {
        callers
            .outcomes(NOW, &caller(boot), Boot(first_boot), &[number])
            .pop()
            .map(|(_, outcome)| outcome)
    }

    #[test]
    fn a_missed_call_stays_missed() {
        let mut callers = Callers::default();
        assert_eq!(outcome(&mut callers, 5, 5, 1), Some(CallOutcome::Missed));
        assert!(!callers.record_if_new(&caller(5), 1, true));
        assert_eq!(outcome(&mut callers, 5, 5, 1), Some(CallOutcome::Missed));
    }

    #[test]
    fn a_slow_call_outlasts_many_later_ones() {
        let mut callers = Callers::default();
        assert!(callers.record_if_new(&caller(5), 1, true));

        for number in 3..10_000 {
            drop(answer(&mut callers, number, 0));
        }
        callers.caller_down(NOW, &caller(5));
        assert_eq!([1, 2].map(|number| outcome(&mut callers, 5, 5, number)), [None, Some(CallOutcome::Unknown)]);
    }

    #[test]
    fn kept_replies_are_bounded_in_size_and_age() {
        let mut callers = Callers::default();
        let replies = [1, 2, 3, 4].map(|number| answer(&mut callers, number, MAX_REPLY_BYTES / 4));
        assert_eq!(outcome(&mut callers, 5, 5, 1), Some(CallOutcome::Unknown));
        assert_eq!(outcome(&mut callers, 5, 5, 2).as_ref(), Some(&replies[1]));
        callers.expire_replies(NOW + REPLY_TTL);
        assert_eq!(outcome(&mut callers, 5, 5, 4), Some(CallOutcome::Unknown));
    }

    #[test]
    fn only_a_new_process_begins_its_numbers_again() {
        for (first_boot, expected) in [(5, CallOutcome::Unknown), (9, CallOutcome::Missed)] {
            let mut callers = Callers::default();
            answer(&mut callers, 1, 0);
            assert_eq!(outcome(&mut callers, 9, first_boot, 1), Some(expected));
            assert_eq!(outcome(&mut callers, 9, first_boot, 2), Some(CallOutcome::Missed));
        }
    }
}
