//! Decides which writes import a part of an export, and which remove a child.
//!
//! A child with few rows takes one write. Otherwise its head is marked as importing until the last write. That head
//! holds the place in the export that the rows have reached, so no part can be left out.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::sync::Arc;

use super::export::{End, Exported, Part};
use super::keys::Caller;
use super::rows::{Area, Name, RowIndex};
use super::spill::{Item, is_queued};
use super::{Outbox, Pending, Published, Record, Sent, Stage, decode_value, encode_value};
use crate::index::Index;
use crate::simulation::Sizes;
use crate::store::{Entry, Row};

/// A child sends fewer messages than this in a millisecond. The product with the time stays exact in JSON.
const NUMBERS_PER_MS: u64 = 1_000;
/// How long the unsent messages of a restored child are delivered at least. Receivers remember senders twice as long.
const RESTORED_MESSAGES_MS: u64 = 12 * 3_600_000;

/// The time, and the abilities of the store that takes an import.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) wall_ms: u64,
    pub(crate) expiry_ms: u64,
    pub(crate) has_rows: bool,
    /// Whether stored events and their epoch are copied, as in a move.
    pub(crate) keeps_events: bool,
    pub(crate) sizes: Sizes,
}

/// A child's head in the store that takes an import.
#[derive(Debug)]
pub(crate) enum Present {
    Absent,
    Unreadable,
    Found(Box<Record>),
}

/// One conditional write: the head, or `None` to remove it, the rows to put, and the change to the index.
pub(crate) type Step = (Option<Row>, Vec<Entry>, Option<Arc<Index>>);

impl Terms {
    /// Rule 84: gives the unsent messages of an old backup time to arrive. Some had arrived before the backup, so their
    /// receivers must also keep the senders that have expired since. That is safe only if all children are restored.
    pub(crate) fn prolong(&self, part: &mut Part) {
        let [until_ms, kept_ms] = [1, 2].map(|times| self.expiry_ms.saturating_add(times * RESTORED_MESSAGES_MS));
        let extend = |sent: &mut Sent| {
            if (1..until_ms).contains(&sent.until_ms) {
                sent.since_ms = self.wall_ms;
                sent.until_ms = until_ms;
            }
        };

        for (name, value, expires_ms) in &mut part.rows {
            Item::edit(name, value, |item| {
                if let Item::Message(_, sent) = item {
                    extend(sent);
                }
            });

            if matches!(Name::of(name), Some(Name::Caller(_)))
                && *expires_ms < Some(kept_ms)
                && let Ok(caller) = decode_value::<Caller>(value)
            {
                *value = encode_value(&Caller { expires_ms: kept_ms, ..caller });
                *expires_ms = Some(kept_ms);
            }
        }

        let End::Head(head, _) = &mut part.end else { return };
        head.keys.prolong_callers(kept_ms);
        if head.rows.keys_until_ms > 0 {
            head.rows.keys_until_ms = head.rows.keys_until_ms.max(kept_ms);
        }
        head.outbox.messages.values_mut().for_each(extend);
    }

    /// Rule 67: an activity may have run since the export.
    fn doubt(pending: &mut Pending) {
        pending.perhaps |= pending.key().is_some() && !pending.has_ended();
    }

    /// Converts a part into the form that the store can take.
    pub(crate) fn fit(&self, mut part: Part) -> Result<Part, &'static str> {
        if self.has_rows {
            return Ok(part);
        }
        if !part.unspill(self.sizes.record) {
            return Err("its queues do not fit one record: use SQLite or PostgreSQL");
        }

        let problem = "it does not fit one record, and the store has no rows: use SQLite or PostgreSQL";
        let (true, End::Head(mut head, _)) = (part.is_first(), part.end) else { return Err(problem) };

        let head = head
            .fold(&part.rows, self.expiry_ms, self.sizes.record)
            .then(|| head.folded())
            .ok_or(problem)?;
        Ok(Part { start: part.start, rows: Vec::new(), end: End::Head(head.into(), 0) })
    }

    /// The writes that import a part over `present`. `None` if the parts before it have not been imported.
    pub(crate) fn import(&self, part: Part, present: Present, random: &mut impl FnMut() -> u128) -> Option<Vec<Step>> {
        let mut index = self.index_of(&present);
        let mut head = match present {
            present if part.is_first() => {
                let has_rows = !part.rows.is_empty() || part.head().is_none_or(|head| !head.rows.logs.is_empty());
                self.emptied(present, has_rows, random)
            }
            Present::Found(head) if head.imported.as_ref() == Some(&part.start) => *head,
            _ => return None,
        };

        // An importing head has no due time, because no node could do its work.
        head.is_importing = true;
        head.imported = Some(part.start);
        head.rows.clean_at_ms = None;

        let mut steps = Vec::new();
        let mut puts = Vec::new();
        for (name, mut value, expires_ms) in part.rows {
            Item::edit(&name, &mut value, |item| {
                if let Item::Request(_, pending) = item {
                    Self::doubt(pending);
                }
            });

            if puts.len() == self.sizes.page {
                steps.push((head.row(0), std::mem::take(&mut puts), Index::change(&index.take(), &None)));
            }
            puts.push(Entry::new(head.rows.key_to_put(&name, self.wall_ms, &mut *random), value, expires_ms));
        }

        let last = match part.end {
            End::More(mark) => Record { imported: Some(mark), ..head },
            End::Head(exported, _) => self.renewed(*exported, head, random()),
        };
        steps.push((last.row(0), puts, Index::change(&index, &last.index)));
        Some(steps)
    }

    /// The write for a child which must no longer exist. Its head stays until the child's rows are removed.
    pub(crate) fn erase(&self, present: Present, random: &mut impl FnMut() -> u128) -> Step {
        let index = Index::change(&self.index_of(&present), &None);
        let head = Record { rows: self.emptied(present, false, random).rows, ..Record::default() };
        (head.row(0), Vec::new(), index)
    }

    /// The values that the store's index may have for a child. Rule 73: the write that replaces its head replaces them.
    fn index_of(&self, present: &Present) -> Option<Arc<Index>> {
        match present {
            Present::Found(head) => head.index.clone(),
            Present::Unreadable if self.has_rows => Index::unknown(),
            _ => None,
        }
    }

    /// A head that keeps only the counters of `present`. Rule 44: all rows that the child has had become garbage.
    fn emptied(&self, present: Present, gets_rows: bool, random: &mut impl FnMut() -> u128) -> Record {
        let (may_have_rows, Record { mut rows, outbox, published, .. }) = match present {
            Present::Absent => (false, Record::default()),
            Present::Unreadable => (true, Record::default()),
            Present::Found(head) => (head.rows.exists(), *head),
        };

        if self.has_rows && (gets_rows || may_have_rows) {
            rows.logs.clear();
            rows.layouts.clear();
            for area in Area::ALL {
                rows.renew(area, self.wall_ms, random());
            }
        } else {
            rows = RowIndex::default();
        }

        rows.keys_until_ms = 0;
        Record {
            rows,
            outbox: Outbox { next: outbox.next, ..Outbox::default() },
            published,
            ..Record::default()
        }
    }

    /// The exported head, with the rows of `emptied`. Rule 41: it gets a new epoch, and numbers above all that the child
    /// can have used. The sender's id stays, so that receivers recognise its unsent messages. After a move, the child
    /// has used no later number, so the epoch stays too.
    fn renewed(&self, mut head: Record, emptied: Record, random: u128) -> Record {
        let exported = std::mem::replace(&mut head.rows, emptied.rows);
        if head.rows.exists() {
            head.rows.logs = exported.logs;
            head.rows.keys_until_ms = exported.keys_until_ms;
            head.rows.layouts = exported.layouts;
            for bounds in head.rows.logs.values_mut() {
                bounds.cleaned = bounds.first;
            }

            // The first clean-up finds the time of the next.
            head.rows.clean_by(self.expiry_ms);
        }

        head.pending.values_mut().for_each(Self::doubt);

        // A child that has never sent a message draws a new id with its first.
        if head.outbox.next > 0 {
            let by_clock = self.wall_ms.saturating_mul(NUMBERS_PER_MS);
            head.outbox.next = head.outbox.next.max(emptied.outbox.next).max(by_clock);
        }

        if self.keeps_events {
            // The move has held these activities back, and the restarted nodes have empty queues.
            let held_back = head
                .pending
                .values_mut()
                .filter(|it| it.stage == Stage::Queued && head.spilled.is_none());
            for pending in held_back {
                pending.retry.at_ms = pending.retry.at_ms.min(self.wall_ms);
            }
            return head;
        }

        let further = head
            .published
            .into_iter()
            .chain(emptied.published)
            .max_by_key(|published| published.count);
        head.published = further.map(|published| Published { epoch: (random as u64).max(1), ..published });
        head
    }
}

impl Part {
    /// Rule 83: a record without a seal may be the copy of another child. So it gets a new id as a sender, unless
    /// receivers still need the old id to recognise its messages.
    pub(crate) fn renew_sender(&mut self, random: impl FnOnce() -> u128) {
        let End::Head(head, _) = &mut self.end else { return };
        if head.outbox.next > 0
            && head.outbox.due_ms().is_none()
            && head.spilled.as_ref().is_none_or(|it| it.messages == 0)
        {
            head.outbox.sender = random();
        }
    }
}

impl Record {
    /// Whether this head holds the same as an exported one, apart from the counters that an import renews. Keys that
    /// may be in rows count as present.
    pub(crate) fn matches(&self, exported: &Self, expiry_ms: u64) -> bool {
        let content = |head: &Self| {
            let unsent = head
                .outbox
                .messages
                .iter()
                .map(|(number, Sent { to, message, .. })| (*number, to, message));
            let logs = head
                .rows
                .logs
                .iter()
                .map(|(name, bounds)| (name.clone(), bounds.first, bounds.next));
            let unsent: Vec<_> = unsent
                .map(|(number, to, message)| (number, to.clone(), message.clone()))
                .collect();
            (head.state.clone(), head.alarms.clone(), unsent, head.outbox.parked_len(), logs.collect::<Vec<_>>())
        };
        let mut keys = exported.keys.clone();
        keys.expire(expiry_ms, 0);

        let has_keys = keys.callers.keys().all(|id| self.keys.callers.contains_key(id))
            && keys.named.keys().all(|name| self.keys.named.contains_key(name));
        content(self) == content(exported)
            && self.queued() == exported.queued()
            && self.pending.keys().eq(exported.pending.keys())
            && (has_keys || self.rows.keys_until_ms > expiry_ms)
    }
}

/// The rows of maps, logs and alarms among these. An import changes those of requests.
pub(crate) fn data(rows: &[Exported]) -> impl Iterator<Item = &Exported> {
    rows.iter()
        .filter(|(name, ..)| Area::of(name) == Area::Data && (!is_queued(name) || name.starts_with(b"a")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Order;

    const TERMS: Terms = Terms {
        wall_ms: 5,
        expiry_ms: 5,
        has_rows: true,
        keeps_events: false,
        sizes: Sizes::REAL,
    };

    /// A child that has sent and published this many times.
    fn child(times: u64) -> Record {
        let mut record = Record::default();
        let id = "z".parse().unwrap();
        record.apply(Order::Send { kind: "k".into(), id, message: "m".into() }, 0, || 7);
        record.outbox.next = times;
        record.published = Some(Published { epoch: 7, count: times, expires_ms: 9 });
        record
    }

    #[test]
    fn an_import_keeps_the_sender_and_reuses_no_number() {
        for (present, next, count) in [(Present::Absent, 5_000, 1), (Present::Found(child(9_000).into()), 9_000, 9_000)]
        {
            let steps = TERMS
                .import(Part::decode(&child(1).encode()).unwrap(), present, &mut || 8)
                .unwrap();
            let head = Record::decode(&steps[0].0.as_ref().unwrap().body).unwrap();
            assert_eq!((head.outbox.sender, head.outbox.next), (7, next));
            assert_eq!((head.position().epoch, head.position().number), (8, count));
            assert!(head.matches(&child(1), 0));
        }
    }

    #[test]
    fn receivers_outlast_the_messages_of_an_old_backup() {
        let terms = Terms { wall_ms: 1 << 40, expiry_ms: 1 << 40, ..TERMS };
        let mut old = child(1);
        let caller = Caller { expires_ms: 20, floor: 3, ..Caller::default() };

        for sent in old.outbox.messages.values_mut() {
            sent.until_ms = 10;
        }
        old.keys.callers.insert(1, caller.clone());
        old.rows.keys_until_ms = 20;

        let row = |name| (name, encode_value(&caller), Some(20));
        let rows = vec![row(crate::record::rows::caller_key(2)), row(crate::record::rows::named_key("k"))];
        let mut part = Part { start: Default::default(), rows: rows.clone(), end: End::Head(old.into(), 2) };
        terms.prolong(&mut part);

        let head = part.head().unwrap();
        let kept_ms = terms.expiry_ms + 2 * RESTORED_MESSAGES_MS;
        let kept = Caller { expires_ms: kept_ms, ..caller.clone() };
        assert_eq!(head.outbox.messages[&0].until_ms, terms.expiry_ms + RESTORED_MESSAGES_MS);
        assert_eq!((&head.keys.callers[&1], head.rows.keys_until_ms), (&kept, kept_ms));
        assert_eq!(part.rows, [(rows[0].0.clone(), encode_value(&kept), Some(kept_ms)), rows[1].clone()]);
    }
}
