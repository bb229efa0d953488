//! Reads the items of spilled queues into the window: ahead of the work that comes next, and for a turn that names them.
//!
//! Rule 97: no turn takes effect before memory knows each item that it changes. So the counts in the head stay exact, and
//! a turn meets the same items as if the head held them all.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use smol_str::SmolStr;

use super::draft::Draft;
use super::slots::{Deliveries, Queue};
use super::spilling::memory;
use super::waking::{Task, Wake};
use super::{Child, Event, Step};
use crate::machine::{Note, Page, Ran};
use crate::record::rows::PREFIX;
use crate::record::spill::{
    Agenda, Item, Lane, Names, alarm_name, key_names, lane_name, message_name, more_names, report_name, request_name,
};
use crate::record::{Order, Receiver, Schedule, Scheduled, Sent, decode_value};
use crate::store::{Entry, Select};
use crate::wire::{MAX_KEY, Op, Refusal};

/// The rows to read, and how many at most.
pub(super) type Wanted = (Select, usize);

/// The result of a callback, which waits until memory knows the items that it changes.
#[derive(Debug)]
pub(super) struct Held {
    ran: Ran,
    names: BTreeSet<Bytes>,
    /// The keys that it cancels, and the rows for these that are still to be read, the next ones last.
    keys: BTreeSet<SmolStr>,
    unread: Vec<Names>,
    /// The size of the alarms and requests that were read for it.
    bytes: usize,
}

impl Held {
    fn is_ready(&self, draft: &Draft) -> bool {
        let has_requests = draft.record.spilled.as_ref().is_some_and(|spilled| spilled.requests > 0);
        (self.unread.is_empty() || !has_requests) && self.names.iter().all(|name| draft.knows(name))
    }
}

/// The number or id at the end of a row's key.
fn ending<const N: usize>(key: &[u8]) -> [u8; N] {
    key.last_chunk().copied().unwrap_or([0; N])
}

impl Child {
    /// Keeps the result of a callback back, if it changes items that memory does not know.
    pub(super) fn hold_back(&mut self, event: Event) -> Event {
        let draft = self.draft.as_ref().filter(|draft| draft.record.spilled.is_some());
        let (Some(draft), Some(running)) = (draft, &mut self.running) else { return event };
        let Event::Ran(ran) = event else { return event };

        let mut names = BTreeSet::new();
        let mut keys = BTreeSet::new();
        let orders = if let Ran::Done { orders, .. } = &ran { &orders[..] } else { &[] };
        for order in orders {
            match order {
                Order::SetAlarm { name, .. } | Order::CancelAlarm(name) => drop(names.insert(alarm_name(name))),
                Order::Send { kind, id, .. } => {
                    names.insert(lane_name(&Receiver { kind: kind.clone(), id: id.clone() }));
                }
                Order::Cancel(key) if key.len() <= MAX_KEY => drop(keys.insert(key.clone())),
                _ => {}
            }
        }

        let unread = keys.iter().map(|key| key_names(key)).collect();
        let held = Held { ran, names, keys, unread, bytes: 0 };
        if held.is_ready(draft) {
            return Event::Ran(held.ran);
        }

        reached!(Held);
        running.held = Some(Box::new(held));
        Event::Tick
    }

    /// The result that was kept back, once the child can go on with it.
    pub(super) fn release(&mut self, step: &Step<'_>) -> Option<Ran> {
        let running = self.running.as_ref()?;
        let most = 2 * step.sizes().record;
        let held = running.held.as_ref()?;
        let instead = match &self.draft {
            Some(draft) if !running.is_outdated && held.is_ready(draft) => None,
            _ if running.is_outdated || self.lookup_deadline().is_some_and(|at| at <= step.now.time) => {
                Some(Ran::Dropped)
            }
            _ if held.bytes > most => Some(Ran::Failed(format!(
                "it cancels alarms and activities of more than {most} bytes: spread that over several turns"
            ))),
            _ => return None,
        };

        let held = self.running.as_mut()?.held.take()?;
        Some(instead.unwrap_or(held.ran))
    }

    fn held(&self) -> Option<&Held> {
        self.running.as_ref()?.held.as_deref()
    }

    /// The names of the items that the held turn and the next call wait for.
    fn awaited<'a>(&'a self, draft: &Draft) -> impl Iterator<Item = Bytes> + use<'a> {
        let for_call = self.queue.front().map(|call| draft.names_for(&call.op)).unwrap_or_default();
        self.held()
            .into_iter()
            .flat_map(|held| held.names.iter().cloned())
            .chain(for_call)
    }

    /// The names of the items that must stay in memory through the write that begins.
    pub(super) fn needed(&self, step: &Step<'_>) -> Vec<Bytes> {
        let Some(draft) = self.draft.as_ref().filter(|it| !it.is_stored() && it.spills(step)) else {
            return Vec::new();
        };
        let task = match &self.wake {
            Some(Wake::Claimed(task, ..) | Wake::Firing(task)) => Some(match task {
                Task::Alarm(name) => alarm_name(name),
                Task::Report(number) => report_name(*number),
                Task::Result(id) => request_name(*id),
            }),
            _ => None,
        };

        let is_cancelled = |key: &SmolStr| self.held().is_some_and(|held| held.keys.contains(key));
        let cancelled = draft
            .record
            .pending
            .iter()
            .filter(|(_, pending)| pending.key().is_some_and(is_cancelled));
        self.awaited(draft)
            .chain(task)
            .chain(cancelled.map(|(id, _)| request_name(*id)))
            .collect()
    }

    /// The read that the held turn or the next call waits for.
    pub(super) fn items_for_turn(&self, step: &Step<'_>) -> Option<Wanted> {
        let draft = self.draft.as_ref().filter(|draft| draft.record.spilled.is_some())?;
        let cancelled = || {
            let unread = self.held()?.unread.last()?;
            let select = draft.record.select(unread)?;
            Some((select, step.sizes().page))
        };
        draft.unknown(self.awaited(draft), step).or_else(cancelled)
    }

    /// A read for the work that comes next. These alternate with the reads for calls, so that neither sort starves: with
    /// `must_yield`, there is none right after another.
    pub(super) fn read_ahead(&mut self, must_yield: bool, step: &Step<'_>) -> Option<Wanted> {
        let draft = self
            .draft
            .as_mut()
            .filter(|draft| draft.record.spilled.is_some() && step.is_hosted)?;

        // A call that waits for memory gets it only in a moment without a read or a write.
        if must_yield && std::mem::take(&mut draft.window.has_read_ahead)
            || !self.queue.is_empty() && !draft.may_run(step)
        {
            return None;
        }

        let lacking = draft.lacking(step.now.wall_ms).find_map(|agenda| draft.rest_of(agenda));
        let mut wanted = lacking.map(|select| (select, step.sizes().window));
        if wanted.is_none() && !draft.window.is_filled {
            wanted = draft
                .next_items(&self.deliveries, step)
                .or_else(|| draft.next_messages(&self.deliveries, step));
        }

        draft.window.is_filled = wanted.is_none();
        draft.window.has_read_ahead = wanted.is_some();
        wanted
    }

    /// Takes in the result of such a read. The page is dropped if the child no longer wants exactly these rows.
    pub(super) fn take_items(&mut self, (select, limit): (&Select, usize), page: Page, step: &mut Step<'_>) {
        let Some(draft) = self.draft.as_mut() else { return };
        let held = self.running.as_mut().and_then(|running| running.held.as_deref_mut());
        let page = page.under(select, limit, draft.layers.changes());
        let is_selected = |names: &Names| draft.record.select(names).as_ref() == Some(select);
        let result = if let Select::Keys(keys) = select {
            draft.take_named(keys, page, held)
        } else if let Some(held) = held.filter(|held| held.unread.last().is_some_and(is_selected)) {
            held.names.extend(
                page.entries
                    .iter()
                    .map(|row| request_name(u128::from_be_bytes(ending(&row.key)))),
            );

            let rest = held.unread.pop().zip(page.last);
            held.unread
                .extend(rest.map(|((_, to), last)| ([&last[PREFIX..], b"\0"].concat().into(), to)));
            Ok(())
        } else {
            draft.take_range(select, page)
        };

        // A lane whose first message is gone needs a write to go on.
        let is_stuck = |lane: &Lane| lane.numbers.first().map_or(lane.more.is_none(), |first| draft.is_gone(*first));
        if draft.window.lanes.values().any(is_stuck) {
            draft.record.touch();
        }

        draft.advance_due_ms = 0;
        draft.window.is_filled = false;
        self.deliveries.look_again();

        if let Err(refusal) = result {
            step.note(Note::Unreadable(refusal));
            self.give_draft_up();
        }
    }

    /// Drops a draft whose queues cannot be read. That is as safe as a crash, and the next scan finds the child again.
    pub(super) fn give_draft_up(&mut self) {
        if let Some(draft) = &mut self.draft {
            draft.is_stale = true;
        }

        if let Some(running) = &mut self.running {
            running.is_outdated = true;
        }
        self.wake.take_if(|wake| !matches!(wake, Wake::Firing(_)));
        self.conflicts += 1;
    }
}

impl Draft {
    /// Whether an operation must wait for a read of the items that it changes.
    pub(super) fn lacks_items_for(&self, op: &Op) -> bool {
        self.record.spilled.is_some() && self.names_for(op).iter().any(|name| !self.knows(name))
    }

    /// The items that an operation changes without a callback. Further names follow once memory has the first.
    fn names_for(&self, op: &Op) -> Vec<Bytes> {
        match op {
            Op::Call { .. } | Op::Query { .. } | Op::Delete { .. } | Op::Erase { .. } => Vec::new(),
            Op::Settle(attempted) => vec![request_name(attempted.request)],
            Op::Dismiss { request, .. } | Op::Expedite { work: Scheduled::Request(request), .. } => {
                vec![request_name(*request)]
            }
            Op::Expedite { work: Scheduled::Alarm(name), .. } => vec![alarm_name(name)],
            Op::Unpark { number, .. } => {
                let outbox = &self.record.outbox;
                let in_row = || {
                    let key = self.parked_row(*number)?;
                    let row = self.layers.get(&key)??;
                    decode_value(&row.value).ok()
                };
                let sent = outbox
                    .messages
                    .get(number)
                    .or(outbox.parked.get(number))
                    .cloned()
                    .or_else(in_row);

                let of_sent = sent
                    .into_iter()
                    .flat_map(|it| it.ask.map(request_name).into_iter().chain([lane_name(&it.to)]));
                of_sent.chain([message_name(*number), report_name(*number)]).collect()
            }
        }
    }

    /// The name of the request that a message belongs to, unless memory knows that request.
    pub(super) fn unknown_ask(&self, sent: &Sent) -> Option<Bytes> {
        sent.ask
            .filter(|id| !self.record.pending.contains_key(id))
            .map(request_name)
            .filter(|name| !self.knows(name))
    }

    /// How many messages at the start of a queue may be delivered. Rule 33: none passes a message that only a row has.
    pub(super) fn in_turn(&self, queue: &Queue<'_>) -> usize {
        if self.record.spilled.is_none() {
            return queue.len();
        }

        let numbers = self.window.lanes.get(&queue[0].1.to).into_iter().flat_map(|lane| &lane.numbers);
        let listed = numbers.filter(|number| !self.is_gone(**number)).zip(queue);
        listed
            .take_while(|(listed, (number, sent))| *listed == number && self.unknown_ask(sent).is_none())
            .count()
    }

    /// The agendas whose due work the child cannot see, because it has not read their first items. Lanes do not count,
    /// since their messages may have to wait for room.
    pub(super) fn lacking(&self, wall_ms: u64) -> impl Iterator<Item = &Agenda> {
        let record = &self.record;
        let is_lacking = move |agenda: &Agenda, at_ms: u64| match agenda {
            Agenda::Running => true,
            Agenda::Fresh | Agenda::Failing => false,
            _ if at_ms > wall_ms => false,
            Agenda::Alarms => record.alarms.values().all(|alarm| alarm.at_ms > at_ms),
            Agenda::Reports => record.outbox.parked.values().all(|sent| sent.retry.at_ms > at_ms),
            Agenda::Results | Agenda::Ready(_) => !record.has_request_by(agenda, at_ms),
        };

        let agendas = record.spilled.iter().flat_map(|spilled| &spilled.agendas);
        agendas.filter_map(move |(agenda, (at_ms, _))| is_lacking(agenda, *at_ms).then_some(agenda))
    }

    /// Whether the child has yet to read its running attempts, which count towards its share of the permits.
    pub(super) fn lacks_attempts(&self) -> bool {
        self.record
            .spilled
            .as_ref()
            .is_some_and(|spilled| spilled.agendas.contains_key(&Agenda::Running))
    }

    /// Whether the child has yet to read activities that could use a permit.
    pub(super) fn lacks_activities(&self, wall_ms: u64) -> bool {
        self.lacking(wall_ms)
            .any(|agenda| matches!(agenda, Agenda::Running | Agenda::Ready(_)))
    }

    /// The read of an agenda from the first item that memory may lack.
    fn rest_of(&self, agenda: &Agenda) -> Option<Select> {
        self.record
            .select(&agenda.names(self.record.spilled.as_ref()?.agendas.get(agenda)?))
    }

    /// The read of those names that memory does not know, if there are any.
    fn unknown(&self, names: impl Iterator<Item = Bytes>, step: &Step<'_>) -> Option<Wanted> {
        let mut seen = BTreeSet::new();
        let names = names.filter(|name| !self.knows(name) && seen.insert(name.clone()));
        let keys: Vec<_> = names
            .filter_map(|name| self.record.rows.key(&name))
            .take(step.sizes().page)
            .collect();
        let limit = keys.len();
        (limit > 0).then_some((Select::Keys(keys), limit))
    }

    /// The read for an agenda with due items whose window is half empty. The last few alarms and requests are read
    /// before their time, so that the queues can return to the head.
    fn next_items(&self, deliveries: &Deliveries, step: &Step<'_>) -> Option<Wanted> {
        let spilled = self.record.spilled.as_ref()?;
        let sizes = step.sizes();
        let wall_ms = step.now.wall_ms;
        let has_few = spilled.alarms.saturating_add(spilled.requests) <= sizes.window as u64 / 4;
        let waits = |item: &Item| match item {
            Item::Lane(to, lane) => !deliveries.goes_to(to) && lane.retry().wait_ms(wall_ms) == 0,
            _ => true,
        };
        let mut in_memory = None;
        spilled.agendas.iter().find_map(|(agenda, unread)| {
            let is_due = match agenda {
                Agenda::Fresh => true,
                Agenda::Failing => Schedule { at_ms: unread.0, attempts: 0 }.wait_ms(wall_ms) == 0,
                Agenda::Reports => unread.0 <= wall_ms,
                _ => unread.0 <= wall_ms || has_few,
            };

            if !is_due {
                return None;
            }

            let items = in_memory
                .get_or_insert_with(|| self.window.agendas())
                .get(agenda)
                .into_iter()
                .flatten();
            let ahead = items.filter(|(place, item)| place < unread && waits(item));
            let (count, bytes) = ahead.fold((0, 0), |(count, bytes), (_, item)| (count + 1, bytes + item.size()));
            let has_room = count == 0 || !step.is_over_budget && count <= sizes.window / 2 && bytes <= sizes.rows / 2;
            if !has_room {
                return None;
            }

            Some((self.rest_of(agenda)?, sizes.window - count))
        })
    }

    /// The read for the lanes that are due. First attempts and retries take turns.
    fn next_messages(&mut self, deliveries: &Deliveries, step: &Step<'_>) -> Option<Wanted> {
        if step.is_over_budget && !deliveries.is_idle() {
            return None;
        }

        let order = [self.window.has_read_fresh, !self.window.has_read_fresh];
        let read = |is_failing| Some((self.messages_for(is_failing, deliveries, step)?, is_failing));
        let (wanted, is_failing) = order.into_iter().find_map(read)?;
        self.window.has_read_fresh = !is_failing;
        Some(wanted)
    }

    fn messages_for(&self, is_failing: bool, deliveries: &Deliveries, step: &Step<'_>) -> Option<Wanted> {
        let messages = &self.record.outbox.messages;
        let sizes = step.sizes();
        let is_due = |lane: &Lane| lane.is_failing == is_failing && lane.retry().wait_ms(step.now.wall_ms) == 0;
        let mut lanes: Vec<_> = self
            .window
            .lanes
            .iter()
            .filter(|(to, it)| is_due(it) && !deliveries.goes_to(to))
            .collect();

        lanes.sort_by_key(|(_, lane)| lane.at_ms);
        let mut asks = Vec::new();
        let mut empty = Vec::new();
        let mut bytes = 0;
        for (to, lane) in lanes {
            let listed = || lane.numbers.iter().filter(|number| !self.is_gone(**number));
            let before = bytes;
            for sent in listed().map_while(|number| messages.get(number)) {
                asks.extend(self.unknown_ask(sent));
                bytes += sent.size();
            }

            match (listed().next(), lane.more) {
                _ if bytes > before => {}
                (Some(_), _) => empty.push((to, lane, None)),
                (None, more) => empty.extend(more.map(|from| (to, lane, Some(from)))),
            }
        }

        if !asks.is_empty() || bytes > if step.is_over_budget { 0 } else { sizes.rows / 2 } {
            return self.unknown(asks.into_iter(), step);
        }
        if let &(to, _, Some(from)) = empty.first()? {
            return Some((self.record.select(&more_names(to, from))?, sizes.batch));
        }

        self.unknown(
            empty
                .iter()
                .flat_map(|(_, lane, _)| &lane.numbers)
                .map(|number| message_name(*number)),
            step,
        )
    }

    /// Takes in the items with these keys, as far as the page covers them.
    fn take_named(&mut self, keys: &[Bytes], page: Page, mut held: Option<&mut Held>) -> Result<(), Refusal> {
        let mut rows = page.entries.into_iter().peekable();
        for key in keys {
            let stored = rows.next_if(|row| row.key == *key);
            let name = key.slice(PREFIX..);
            // Rule 24: a write may have changed the row since the read left.
            let row = self
                .layers
                .changes()
                .rev()
                .find_map(|layer| layer.get(key))
                .cloned()
                .unwrap_or(stored);

            if !self.knows(&name) && self.record.rows.key(&name).as_ref() == Some(key) {
                let item = row.map(|Entry { value, .. }| decode_value::<Item>(&value)).transpose()?;
                if let (Some(held), Some(item @ (Item::Alarm(..) | Item::Request(..)))) = (&mut held, &item)
                    && held.names.contains(&name)
                {
                    held.bytes += item.size();
                }
                self.admit(name, item);
            }

            if page.last.as_ref() == Some(key) {
                break;
            }
        }

        Ok(())
    }

    /// Takes in a page of an agenda, or of a lane's further messages.
    fn take_range(&mut self, select: &Select, Page { entries, last }: Page) -> Result<(), Refusal> {
        let mut agendas = self.record.spilled.iter().flat_map(|spilled| spilled.agendas.keys());
        if let Some(agenda) = agendas.find(|agenda| self.rest_of(agenda).as_ref() == Some(select)).cloned() {
            for row in entries {
                let item = decode_value::<Item>(&row.value)?;
                if !self.knows(&item.name()) {
                    self.admit(item.name(), Some(item));
                }
            }

            let agendas = &mut self.record.upkeep().spilled.get_or_insert_default().agendas;
            match last.and_then(|key| agenda.after(&key[PREFIX..])) {
                Some(place) => {
                    if let Some(unread) = agendas.get_mut(&agenda) {
                        *unread = place.clone();
                    }
                }
                None => drop(agendas.remove(&agenda)),
            }
            return Ok(());
        }

        let record = &self.record;
        let is_selected = |to: &Receiver, from: u64| record.select(&more_names(to, from)).as_ref() == Some(select);
        let mut lanes = self.window.lanes.iter_mut();
        let Some((_, lane)) = lanes.find(|(to, lane)| lane.more.is_some_and(|from| is_selected(to, from))) else {
            return Ok(());
        };
        lane.more = last.map(|key| u64::from_be_bytes(ending(&key)).saturating_add(1));

        for row in entries {
            lane.numbers.push(u64::from_be_bytes(ending(&row.key)));
            self.layers.remove(row.key);
        }

        Ok(())
    }

    fn admit(&mut self, name: Bytes, item: Option<Item>) {
        self.window.bytes += memory(item.as_ref());
        if let Some(Item::Lane(to, lane)) = &item {
            self.window.lanes.insert(to.clone(), lane.clone());
        }

        if let Some(item) = &item {
            self.record.upkeep().move_in(item.clone());
        }
        self.window.rows.insert(name, item);
    }
}
