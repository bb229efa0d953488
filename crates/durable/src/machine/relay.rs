//! Decides which messages of the inbox a node passes to its children, what follows from a failure, and when to poll.
//!
//! Each node polls for the children that have messages, and gives those that it hosts a *round*: it reads their first
//! messages, and passes these on together. Rule 104: no position outlasts a round, so a late commit is never skipped.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_typed::core::Time;

use super::{Config, Now, parking};
use crate::record::rejection::is_rejection;
use crate::record::{Schedule, brief};
use crate::store::inbox::{First, InboxBacklog, InboxChange, InboxMessage, InboxRead};
use crate::wire::{Refusal, Why};

/// The pause between polls while messages flow.
pub(crate) const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// The pause if the last message or hint is at most this old. The store hints once a second.
const PAUSES: [(Duration, Duration); 2] =
    [(Duration::from_secs(2), SHORTEST_PAUSE), (Duration::from_secs(3_600), Duration::from_millis(150))];
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The most messages in a round.
const ROUND_MESSAGES: usize = 64;
/// The bytes that every round may have. Spare memory allows as many as in a delivery.
const ROUND_BYTES: usize = 16 << 10;
/// The memory for the rounds of one kind. Each counts with its first message, and twice the bytes of a round.
const KIND_BYTES: usize = 8 << 20;
/// How often a node counts the parked messages while its children reject some. A count is valid for twice as long.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// A kind's index in [`Config::kinds`], and an id that may be invalid.
pub(crate) type Recipient = (usize, String);

#[derive(Debug)]
pub(crate) struct Relay {
    config: Config,
    lanes: Vec<Lane>,
    /// When a message was last due, on any node.
    active_at: Option<Time>,
    /// When the last count of the parked messages began.
    counted_at: Option<Time>,
}

/// Rule 105: each kind has its own page and memory, and its children take turns.
#[derive(Debug, Default)]
struct Lane {
    /// The next poll begins after this id.
    after: String,
    /// The children in a round, and the bytes that count for each.
    rounds: BTreeMap<String, usize>,
    /// Until this time the kind has too many parked messages to park a rejected one.
    full_until: Option<Time>,
}

/// The result of one message in a round.
#[derive(Clone, Debug)]
pub(crate) enum Fate {
    Taken,
    /// No release could take the message.
    Invalid(String),
    /// Another release may decode the message.
    Undecodable(String),
    Refused(Refusal),
}

impl Fate {
    /// The error, if the message's handler has returned one.
    pub(crate) fn rejection(&self) -> Option<&str> {
        match self {
            Self::Refused(Refusal { why: Why::BadMessage, text }) if is_rejection(text) => Some(text),
            _ => None,
        }
    }
}

/// How many messages of a round have left the queue once `change` is stored. `None` if the rest of the round must wait.
pub(crate) fn passed(fates: &[Fate], change: &InboxChange) -> Option<usize> {
    let is_settled = matches!(change, InboxChange::Fail { parked: true, .. } | InboxChange::Drop(_));
    is_settled.then(|| fates.iter().take_while(|fate| matches!(fate, Fate::Taken)).count() + 1)
}

fn is_due(now: Now, retry_ms: u64) -> bool {
    Schedule { at_ms: retry_ms, attempts: 0 }.wait_ms(now.wall_ms) == 0
}

impl Relay {
    pub(crate) fn new(config: Config) -> Self {
        let lanes = config.kinds.iter().map(|_| Lane::default()).collect();
        Self { lanes, config, active_at: None, counted_at: None }
    }

    /// The kind and id after which each page of the next poll begins.
    pub(crate) fn cursors(&self) -> Vec<(String, String)> {
        let lanes = self.config.kinds.iter().zip(&self.lanes);
        lanes.map(|(kind, lane)| (kind.name.to_owned(), lane.after.clone())).collect()
    }

    /// Returns the children whose rounds begin.
    pub(crate) fn polled(&mut self, now: Now, firsts: &[First], hosts: impl Fn(usize, &str) -> bool) -> Vec<Recipient> {
        let mut begun = Vec::new();
        for (kind, lane) in self.lanes.iter_mut().enumerate() {
            let page: Vec<_> = firsts
                .iter()
                .filter(|first| first.kind == self.config.kinds[kind].name)
                .collect();
            let mut bytes = lane.rounds.values().sum::<usize>();
            let mut has_more = page.len() >= self.config.sizes.page;
            for first in page {
                let is_ready = is_due(now, first.retry_ms);
                if is_ready {
                    self.active_at = Some(now.time);
                }

                if is_ready && !lane.rounds.contains_key(&first.id) && hosts(kind, &first.id) {
                    if bytes >= KIND_BYTES {
                        has_more = true;
                        break;
                    }

                    let reserved = first.bytes + 2 * ROUND_BYTES;
                    bytes += reserved;
                    lane.rounds.insert(first.id.clone(), reserved);
                    begun.push((kind, first.id.clone()));
                }
                lane.after.clone_from(&first.id);
            }

            if !has_more {
                lane.after.clear();
            }
        }

        begun
    }

    /// The rounds that begin together share half of their kinds' spare memory.
    pub(crate) fn read(&self, children: &[Recipient]) -> InboxRead {
        let lanes = self
            .lanes
            .iter()
            .enumerate()
            .filter(|(kind, _)| children.iter().any(|child| child.0 == *kind));
        let used = lanes.map(|(_, lane)| lane.rounds.values().sum::<usize>()).max().unwrap_or(0);
        let share = KIND_BYTES.saturating_sub(used) / 2 / children.len().max(1);
        let bytes = (ROUND_BYTES + share / 2).min(self.config.sizes.batch_bytes);
        let children = children
            .iter()
            .map(|(kind, id)| (self.config.kinds[*kind].name.to_owned(), id.clone()));
        InboxRead::Next {
            children: children.collect(),
            limit: ROUND_MESSAGES.min(self.config.sizes.batch),
            bytes,
        }
    }

    /// The messages of each child's round. Rule 103: a round ends before a message that waits for its retry.
    pub(crate) fn rounds(
        &mut self,
        now: Now,
        children: &[Recipient],
        read: Vec<InboxMessage>,
    ) -> Vec<Vec<InboxMessage>> {
        let mut all = BTreeMap::<_, Vec<InboxMessage>>::new();
        for it in read {
            all.entry((it.kind.clone(), it.id.clone())).or_default().push(it);
        }

        let round = |(kind, id): &Recipient| -> Vec<InboxMessage> {
            let own = all
                .remove(&(self.config.kinds[*kind].name.to_owned(), id.clone()))
                .unwrap_or_default();
            invariant!(own.is_sorted_by_key(|it| it.number), "rule 103: the messages to {id} are out of order");

            if let Some(reserved) = self.lanes[*kind].rounds.get_mut(id) {
                *reserved += 2 * own
                    .iter()
                    .skip(1)
                    .map(|it| it.message.len())
                    .sum::<usize>()
                    .saturating_sub(ROUND_BYTES);
            }

            own.into_iter().take_while(|it| is_due(now, it.retry_ms)).collect()
        };

        children.iter().map(round).collect()
    }

    /// Whether the driver must call [`Relay::counted`] before these fates are judged.
    pub(crate) fn begins_count(&mut self, now: Time, fates: &[Fate]) -> bool {
        let is_due = self.counted_at.is_none_or(|at| now.since(at) >= COUNT_EVERY);
        let begins = is_due && fates.iter().any(|fate| fate.rejection().is_some());
        if begins {
            self.counted_at = Some(now);
        }
        begins
    }

    pub(crate) fn counted(&mut self, now: Time, backlog: &[InboxBacklog]) {
        for (kind, lane) in self.config.kinds.iter().zip(&mut self.lanes) {
            let is_full = backlog
                .iter()
                .any(|it| it.kind == kind.name && it.parked >= self.config.sizes.parked);
            lane.full_until = is_full.then(|| now + COUNT_EVERY * 2);
        }
    }

    /// The change to the first message of a round that was not taken, unless the next round can simply try it again.
    pub(crate) fn judge(&self, now: Now, kind: usize, round: &[InboxMessage], fates: &[Fate]) -> Option<InboxChange> {
        let at = fates.iter().position(|fate| !matches!(fate, Fate::Taken))?;
        let message = round.get(at)?;
        let mut retry = Schedule { at_ms: 0, attempts: round.get(at)?.attempts };
        retry.postpone(now.wall_ms);

        let is_rejected = fates[at].rejection().is_some();
        let (parked, error) = match &fates[at] {
            Fate::Invalid(text) | Fate::Refused(Refusal { why: Why::KeyReused, text }) => (true, text),
            Fate::Undecodable(text) => {
                retry = parking::next_attempt(Schedule { at_ms: 0, attempts: message.attempts }, now.wall_ms);
                let age_ms = now.wall_ms.saturating_sub(message.sent_ms);
                // A second attempt would meet the same decoder, and a long backlog would pause at each message.
                (parking::is_too_old(self.config.kinds.get(kind), age_ms), text)
            }
            Fate::Refused(Refusal { text, .. }) if is_rejected => (true, text),
            Fate::Refused(Refusal { why: Why::BadMessage, text }) => {
                (self.config.kinds[kind].attempts.is_some_and(|most| retry.attempts >= most), text)
            }
            // The child is the cause, so its later messages would fail too.
            Fate::Refused(Refusal { why: Why::Unreadable | Why::Newer | Why::Full, text }) => (false, text),
            Fate::Refused(_) | Fate::Taken => return None,
        };

        invariant!(
            !self.config.is_audited() || !fates[at..].iter().any(|fate| matches!(fate, Fate::Taken)),
            "rule 103: a message has passed the failed message {}",
            message.number
        );

        if is_rejected && Some(now.time) < self.lanes[kind].full_until {
            return Some(InboxChange::Drop(vec![message.number]));
        }

        // PostgreSQL refuses a text with a null character.
        let error = brief(error).replace('\0', " ");
        Some(InboxChange::Fail {
            number: message.number,
            attempts: retry.attempts,
            retry_ms: retry.at_ms,
            parked,
            error,
        })
    }

    pub(crate) fn ended(&mut self, (kind, id): &Recipient) {
        let had_round = self.lanes[*kind].rounds.remove(id).is_some();
        invariant!(had_round, "a round of {id} ends, but has not begun");
    }

    pub(crate) fn hinted(&mut self, now: Time) {
        self.active_at = Some(now);
    }

    /// The time until the next poll.
    pub(crate) fn pause(&self, now: Time) -> Duration {
        if self.lanes.iter().any(|lane| !lane.after.is_empty()) {
            return SHORTEST_PAUSE;
        }

        let quiet = self.active_at.map_or(Duration::MAX, |at| now.since(at));
        PAUSES
            .into_iter()
            .find(|(within, _)| quiet <= *within)
            .map_or(LONGEST_PAUSE, |(_, pause)| pause)
    }
}
