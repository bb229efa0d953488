//! Reads a child's rows: for its callback, for the keys of its queued calls, for its spilled queues, and for a clean-up.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use process_hub_typed::core::Time;

use super::draft::Draft;
use super::refilling::Wanted;
use super::storing::Retry;
use super::waking::Wake;
use super::{Call, Child, Step};
use crate::machine::{Changes, Effect, Lookup, Note, Page, Ticket};
use crate::record::rows::{Area, PREFIX};
use crate::record::spill::{alarm_name, is_alarm};
use crate::store::{Entry, RowPage, RowRead, Select, StoreError};
use crate::wire::Op;

/// The bytes counted for each row that is read by its key, until the read returns.
const ROW_GUESS: usize = 512;
/// The same for a row that is read without its value.
const KEY_GUESS: usize = 128;

/// A read of rows, from its first attempt until it has a result.
#[derive(Debug)]
pub(super) struct Fetch {
    read: RowRead,
    purpose: Purpose,
    pub(super) retry: Retry,
    /// Whether the draft for which the read left has been discarded.
    is_outdated: bool,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// Fills the cache, in which callbacks and calls then find their rows.
    Cache,
    Range(Ticket),
    Cleaning,
    Queues,
}

impl Fetch {
    pub(super) fn bytes(&self) -> usize {
        match (self.purpose, self.read.value_bytes) {
            (_, None) => self.read.limit.saturating_mul(KEY_GUESS),
            (Purpose::Range(_), Some(most)) => most,
            (_, Some(most)) => self.read.limit.saturating_mul(ROW_GUESS).min(most),
        }
    }

    fn send(&mut self, draft: &mut Draft, step: &mut Step<'_>) {
        self.retry.sent();
        draft.layers.begin_read(draft.stored.version);
        step.shared.fetches.push(step.address.clone(), self.read.clone(), self.bytes());
    }
}

/// Turns the stored keys of a page back into names.
fn named(Page { entries, last }: Page) -> Page {
    let entries = entries
        .into_iter()
        .map(|entry| Entry { key: entry.key.slice(PREFIX..), ..entry });
    Page { entries: entries.collect(), last: last.map(|key| key.slice(PREFIX..)) }
}

impl Draft {
    /// A callback's request with stored keys. `None` if the child has no such rows.
    fn locate(&self, select: &Select) -> Option<Select> {
        let key = |name: &Bytes| self.record.rows.key_in(Area::Data, name);
        Some(match select {
            Select::Keys(names) => Select::Keys(names.iter().map(key).collect::<Option<_>>()?),
            Select::Ascending(from, to) if from < to => Select::Ascending(key(from)?, key(to)?),
            Select::Descending(from, to) if from < to => Select::Descending(key(from)?, key(to)?),
            _ => return None,
        })
    }

    /// As much of a lookup as memory can answer. `None` if that is nothing.
    fn answer(&self, lookup: &Lookup) -> Option<Page> {
        if let Some(page) = self.known_alarm(&lookup.select) {
            return Some(page);
        }

        let Some(select) = self.locate(&lookup.select) else { return Some(Page::default()) };
        let Select::Keys(keys) = select else { return None };
        let known: Vec<_> = keys.iter().map_while(|key| self.layers.get(key)).collect();
        let last = if known.len() < keys.len() {
            Some(keys[..known.len()].last()?.clone())
        } else {
            None
        };
        Some(named(Page { entries: known.into_iter().flatten().cloned().collect(), last }))
    }

    /// The answer to a lookup of one alarm that memory knows. Its row may be outdated until the next write.
    fn known_alarm(&self, select: &Select) -> Option<Page> {
        let Select::Keys(names) = select else { return None };
        let name = names.first().filter(|name| is_alarm(name) && self.knows(name))?;

        let is_set = self.record.alarms.keys().any(|alarm| alarm_name(alarm) == *name);
        let entry = is_set.then(|| Entry::new(name.clone(), Bytes::new(), None));
        Some(Page { entries: Vec::from_iter(entry), last: None })
    }

    /// The rows that a call needs before it can run.
    fn rows_for(&self, call: &Call, step: &Step<'_>) -> impl Iterator<Item = Bytes> + use<> {
        let parked = if let Op::Unpark { number, .. } = call.op {
            self.parked_row(number)
        } else {
            None
        };
        let erased = if let Op::Erase { rows, .. } = &call.op {
            self.rows_to_erase(rows)
        } else {
            Vec::new()
        };

        call.op
            .key()
            .and_then(|key| self.key_row(key, step))
            .into_iter()
            .chain(parked)
            .chain(erased)
    }

    /// A read of those keys that are not in memory, if there are any.
    fn unread(&self, keys: impl Iterator<Item = Bytes>, step: &Step<'_>) -> Option<(Select, usize, Purpose)> {
        let mut seen = BTreeSet::new();
        let keys = keys.filter(|key| self.layers.get(key).is_none() && seen.insert(key.clone()));
        let keys: Vec<_> = keys.take(step.sizes().page).collect();
        let limit = keys.len();
        (limit > 0).then_some((Select::Keys(keys), limit, Purpose::Cache))
    }
}

impl Child {
    pub(super) fn look_up(&mut self, lookup: Lookup, step: &mut Step<'_>) {
        match &mut self.running {
            Some(running) => running.lookups.push_back(lookup),
            None => step.effects.push(Effect::Rows(lookup.ticket, None)),
        }
    }

    /// Makes the driver drop the callback, if it waits for rows.
    pub(super) fn drop_lookups(&mut self, step: &mut Step<'_>) {
        let lookups = self.running.iter_mut().flat_map(|running| running.lookups.drain(..));
        step.effects.extend(lookups.map(|lookup| Effect::Rows(lookup.ticket, None)));
    }

    /// When a call is dropped whose read keeps failing.
    pub(super) fn lookup_deadline(&self) -> Option<Time> {
        self.fetch.as_ref()?.retry.failure()?;
        Some(
            self.running
                .as_ref()
                .filter(|running| running.waits_for_rows())?
                .call
                .as_ref()?
                .deadline,
        )
    }

    /// Answers the callback's lookups from memory, and sends the read that the child needs next.
    pub(super) fn read_rows(&mut self, step: &mut Step<'_>) {
        let is_over = self.lookup_deadline().is_some_and(|deadline| deadline <= step.now.time);
        if is_over || self.running.as_ref().is_some_and(|running| running.is_outdated) {
            self.drop_lookups(step);
        }

        let Some(draft) = self.draft.as_mut().filter(|draft| !draft.is_stale) else { return };
        while let Some(lookups) = self.running.as_mut().map(|running| &mut running.lookups)
            && let Some(page) = lookups.front().and_then(|lookup| draft.answer(lookup))
        {
            step.effects
                .extend(lookups.pop_front().map(|lookup| Effect::Rows(lookup.ticket, Some(page))));
        }

        if self.fetch.is_some() {
            return;
        }

        let for_queues = |(select, limit): Wanted| (select, limit, Purpose::Queues);
        let wanted = self
            .read_ahead(true, step)
            .or_else(|| self.items_for_turn(step))
            .map(for_queues);
        let wanted = wanted
            .or_else(|| self.other_rows(step))
            .or_else(|| self.read_ahead(false, step).map(for_queues));
        if let (Some((select, limit, purpose)), Some(draft)) = (wanted, &mut self.draft) {
            let value_bytes = (!matches!(purpose, Purpose::Cleaning)).then_some(step.sizes().rows);
            let read = RowRead { key: step.shared.config.key(step.address), select, limit, value_bytes };
            let fetch = Fetch { read, purpose, retry: Retry::default(), is_outdated: false };
            self.fetch.insert(Box::new(fetch)).send(draft, step);
        }
    }

    /// The read for a clean-up, for the callback, or for the keys of queued calls.
    fn other_rows(&mut self, step: &Step<'_>) -> Option<(Select, usize, Purpose)> {
        let draft = self.draft.as_mut()?;
        let lookup = self.running.as_ref().and_then(|running| running.lookups.front());
        match lookup.and_then(|lookup| Some((lookup, draft.locate(&lookup.select)?))) {
            _ if matches!(self.wake, Some(Wake::Cleaning)) => Some((
                draft.rows_to_clean(),
                (step.sizes().rows / KEY_GUESS).clamp(1, step.sizes().page),
                Purpose::Cleaning,
            )),
            Some((_, Select::Keys(keys))) => draft.unread(keys.into_iter(), step),
            Some((lookup, range)) => {
                Some((range, lookup.limit.clamp(1, step.sizes().page), Purpose::Range(lookup.ticket)))
            }
            None if self.lacking_keys > 0 && draft.record.rows.exists() => {
                let first = self.queue.len().saturating_sub(std::mem::take(&mut self.lacking_keys));
                draft.layers.pinned = self.queue.iter().take(1).flat_map(|call| draft.rows_for(call, step)).collect();
                draft.unread(self.queue.range(first..).flat_map(|call| draft.rows_for(call, step)), step)
            }
            None => None,
        }
    }

    /// Repeats a failed read, or gives up the work that needs it.
    pub(super) fn repeat_fetch(&mut self, step: &mut Step<'_>) {
        let is_awaited = self.calls() > 0;
        let (Some(fetch), Some(draft)) = (&mut self.fetch, &mut self.draft) else { return };
        match fetch.retry.repeats(is_awaited, step) {
            Some(true) => fetch.send(draft, step),
            Some(false) => {
                if self.fetch.take().is_some_and(|fetch| matches!(fetch.purpose, Purpose::Queues)) {
                    self.give_draft_up();
                }
                self.wake.take_if(|wake| matches!(wake, Wake::Cleaning));
                self.drop_lookups(step);
            }
            None => {}
        }
    }

    /// Ignores the result of the read under way, since its draft is discarded.
    pub(super) fn abandon_fetch(&mut self) {
        self.fetch.take_if(|fetch| fetch.retry.repeats_at().is_some());
        if let Some(fetch) = &mut self.fetch {
            fetch.is_outdated = true;
        }
    }

    pub(super) fn fetched(&mut self, result: Result<RowPage, StoreError>, step: &mut Step<'_>) {
        let (Some(mut fetch), Some(draft)) = (self.fetch.take().filter(|it| !it.is_outdated), &mut self.draft) else {
            return;
        };
        match result {
            // Rule 26: a failed read never reaches a callback, and never passes for an absent row.
            Err(error) => {
                fetch.retry.failed(error, step);
                self.fetch = Some(fetch);
            }
            Ok(page) if draft.layers.accepts(page.version) => {
                self.use_rows(&fetch, page.entries, step);
            }
            // Rule 25: the rows belong to another node's write, so they do not match the draft.
            Ok(_) => {
                draft.is_stale = true;
                if let Some(running) = &mut self.running {
                    running.is_outdated = true;
                }
                self.conflicts += 1;
                step.note(Note::Conflict);
            }
        }

        if let Some(draft) = &mut self.draft {
            draft.layers.end_read();
        }
    }

    fn use_rows(&mut self, Fetch { read, purpose, .. }: &Fetch, entries: Vec<Entry>, step: &mut Step<'_>) {
        let Some(draft) = &mut self.draft else { return };
        let last = entries.last().filter(|_| read.is_full(&entries)).map(|entry| entry.key.clone());
        let page = Page { entries, last };
        match (purpose, &read.select) {
            (Purpose::Range(ticket), range) => {
                let lookups = self.running.as_mut().map(|running| &mut running.lookups);
                if lookups
                    .and_then(|lookups| lookups.pop_front_if(|lookup| lookup.ticket == *ticket))
                    .is_some()
                {
                    let page = page.under(range, read.limit, draft.layers.changes());
                    step.effects.push(Effect::Rows(*ticket, Some(named(page))));
                }
            }
            (Purpose::Cache, Select::Keys(keys)) => {
                let covered = keys.iter().take_while(|key| Some(*key) != page.last.as_ref());
                let mut rows: Changes = covered.map(|key| (key.clone(), None)).collect();
                rows.extend(page.entries.into_iter().map(|entry| (entry.key.clone(), Some(entry))));
                draft.layers.cache(rows, step.sizes().rows);
            }
            (Purpose::Cleaning, select) if matches!(self.wake, Some(Wake::Cleaning)) => {
                draft.clean(select, page, step);
                self.wake = Some(Wake::Ending(draft.record.changes()));
            }
            (Purpose::Queues, select) => self.take_items((select, read.limit), page, step),
            _ => {}
        }
    }
}
