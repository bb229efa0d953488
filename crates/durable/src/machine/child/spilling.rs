//! Keeps long queues in rows (rule 96). The draft's record holds only a *window* of their items, and the other parts of
//! the child treat that like a short queue. Each write stores the items that have changed, and a head without any.
//!
//! The window has the first items of each agenda, all running attempts, the messages under way, and the items that the
//! next turn needs. `refilling` reads them.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use litemap::LiteMap;

use super::Step;
use super::draft::Draft;
use super::slots::Deliveries;
use crate::machine::{Mishap, Note};
use crate::record::rows::Area;
use crate::record::spill::{Agenda, Item, Lane, Place, Spilled, message_name, more_names, request_name};
use crate::record::{ENTRY, Order, Pending, Receiver, Record, Schedule, encode_value};
use crate::store::Entry;

/// The bytes that the rows of a spilled item add to a write, besides the item.
const ITEM_ROWS: usize = 8 * ENTRY;

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The items in memory as their rows have them, by their names. `None` for a name that is known to have no row.
    pub(super) rows: BTreeMap<Bytes, Option<Item>>,
    pub(super) lanes: BTreeMap<Receiver, Lane>,
    pub(super) bytes: usize,
    /// The size of the requests that turns have changed since the last write began. They count in `bytes` too.
    pub(super) changed_bytes: usize,
    /// Whether nothing has happened that could call for a read ahead.
    pub(super) is_filled: bool,
    /// Whether the last read of rows was a read ahead, and whether the last read of messages was for first attempts.
    pub(super) has_read_ahead: bool,
    pub(super) has_read_fresh: bool,
}

/// The memory of a name and its item, which the window and the record both hold.
pub(super) fn memory(item: Option<&Item>) -> usize {
    4 * ENTRY + item.map_or(0, Item::size)
}

impl Window {
    /// The items of each agenda, with their places.
    pub(super) fn agendas(&self) -> LiteMap<Agenda, Vec<(Place, &Item)>> {
        let mut agendas = LiteMap::<_, Vec<_>>::new();
        for (name, item) in self.rows.iter().filter_map(|(name, item)| Some((name, item.as_ref()?))) {
            if let Some((agenda, at_ms)) = item.agenda() {
                agendas.entry(agenda).or_default().push(((at_ms, name.clone()), item));
            }
        }

        agendas
    }
}

impl Draft {
    /// Whether queues move to rows when they grow, so that they take no room in the head.
    pub(super) fn may_spill(&self, step: &Step<'_>) -> bool {
        step.has_rows() || self.record.spilled.is_some()
    }

    /// Whether the next write finds the queues in rows, or moves them there.
    pub(super) fn spills(&self, step: &Step<'_>) -> bool {
        let is_long = || self.record.queues_size() > step.sizes().queues;
        self.record.spilled.is_some() || self.may_spill(step) && is_long()
    }

    /// Whether memory has the item of this name, or shows that there is none.
    pub(super) fn knows(&self, name: &Bytes) -> bool {
        self.record.spilled.as_ref().is_none_or(|spilled| !spilled.may_have(name))
            || self.window.rows.contains_key(name)
    }

    /// Whether a message that a lane lists has left the outbox.
    pub(super) fn is_gone(&self, number: u64) -> bool {
        !self.record.outbox.messages.contains_key(&number) && self.knows(&message_name(number))
    }

    /// Counts the rows that an order adds to the next write. Rule 39: a small order may change large requests.
    pub(super) fn count_rows(&mut self, order: &Order) {
        let pending = &self.record.pending;
        let rewritten = |request: &Pending| ITEM_ROWS + request.size();
        match order {
            Order::Send { .. } | Order::SetAlarm { .. } | Order::Request(..) => self.unwritten_bytes += ITEM_ROWS,
            Order::Cancel(key) => {
                let cancelled = pending.values().filter(|request| request.key() == Some(key));
                self.window.changed_bytes += cancelled.map(rewritten).sum::<usize>();
            }
            Order::Dismiss { request, .. } | Order::Retry(request) => {
                self.window.changed_bytes += pending.get(request).map_or(0, rewritten);
            }
            _ => {}
        }
    }

    /// Prepares a deletion, which makes the rows of all alarms and requests garbage.
    pub(super) fn forget_spilled(&mut self, step: &mut Step<'_>) {
        self.window.rows.retain(|name, _| Area::of(name) != Area::Data);
        if let Some(count @ 1..) = self.record.spilled.as_ref().map(|spilled| spilled.requests) {
            // An ask goes on as an ordinary message only once the deletion is stored.
            self.hold_deliveries();
            step.note(Note::Request("*".into(), Mishap::Abandoned, format!("{count} further requests were pending")));
        }
    }

    /// Adds the changes of the queues to the write that begins. Returns its head, if the queues are in rows. The items
    /// with the `needed` names stay in memory.
    pub(super) fn spill(&mut self, needed: &[Bytes], deliveries: &Deliveries, step: &mut Step<'_>) -> Option<Record> {
        if !self.spills(step) {
            return None;
        }

        reached!(Spilled, if self.record.spilled.is_none());
        let is_whole = self.record.upkeep().spilled.get_or_insert_default().counts() == [0; 5];
        let is_short = self.record.queues_size() <= step.sizes().queues / 2;
        if is_whole && is_short && self.window.lanes.values().all(|lane| lane.more.is_none()) {
            reached!(Unspilled);
            self.store_items(Vec::new(), step);
            self.record.upkeep().spilled = None;
            self.window = Window::default();
            return None;
        }

        self.update_lanes(step);
        let lanes = self.window.lanes.iter().map(|(to, lane)| Item::Lane(to.clone(), lane.clone()));
        self.store_items(self.record.items().chain(lanes).collect(), step);
        self.summarise();
        self.evict(needed, deliveries, step);

        let due_ms = self.queues_due_ms(step);
        self.record.upkeep().spilled.get_or_insert_default().due_ms = due_ms;

        let mut head = self.record.clone();
        for item in self.window.rows.values().flatten() {
            head.move_out(item);
        }

        Some(head)
    }

    /// Takes the messages that are gone out of their lanes, and adds the new ones.
    fn update_lanes(&mut self, step: &mut Step<'_>) {
        let mut lanes = std::mem::take(&mut self.window.lanes);
        let wall_ms = step.now.wall_ms;
        for lane in lanes.values_mut() {
            // A receiver that has had its turn goes behind the others.
            if lane.numbers.first().is_some_and(|first| self.is_gone(*first)) {
                lane.at_ms = wall_ms;
                lane.is_failing = false;
            }
            lane.numbers.retain(|number| !self.is_gone(*number));
        }

        let is_new = |number: u64| !matches!(self.window.rows.get(&message_name(number)), Some(Some(_)));
        let mut further = Vec::new();
        for (&number, sent) in self.record.outbox.messages.iter().filter(|(number, _)| is_new(**number)) {
            let lane = lanes
                .entry(sent.to.clone())
                .or_insert_with(|| Lane { at_ms: wall_ms, ..Lane::default() });
            if lane.more.is_none() && lane.numbers.len() < step.sizes().batch {
                lane.numbers.push(number);
            } else {
                reached!(LongLane);
                lane.more.get_or_insert(number);
                further.push(more_names(&sent.to, number).0);
            }
        }

        for name in further {
            self.put(Entry::new(name, Bytes::new(), None), step);
        }
        lanes.retain(|_, lane| !lane.numbers.is_empty() || lane.more.is_some());

        for lane in lanes.values_mut() {
            let first = lane.numbers.first().and_then(|first| self.record.outbox.messages.get(first));
            if let Some(failed) = first.filter(|sent| sent.retry.attempts > 0) {
                lane.at_ms = failed.retry.at_ms;
                lane.is_failing = true;
            }
        }
        self.window.lanes = lanes;
    }

    /// Makes the rows of the window hold exactly these items.
    fn store_items(&mut self, items: Vec<Item>, step: &mut Step<'_>) {
        let mut earlier = std::mem::take(&mut self.window.rows);
        let mut bytes = 0;
        for item in items {
            let name = item.name();
            let old = earlier.remove(&name).flatten();
            if old.as_ref() != Some(&item) {
                bytes += self.replace_rows(old.as_ref(), Some(&item), step);
            }
            self.window.rows.insert(name, Some(item));
        }

        for (name, old) in earlier {
            self.replace_rows(old.as_ref(), None, step);
            self.window.rows.insert(name, None);
        }
        self.unwritten_bytes = self.unwritten_bytes.max(bytes);
        self.window.changed_bytes = 0;
    }

    /// Returns the size of the new value.
    fn replace_rows(&mut self, old: Option<&Item>, new: Option<&Item>, step: &mut Step<'_>) -> usize {
        let [old_key, new_key] = [old, new].map(|item| item.and_then(Item::key_name));
        let [old_key, new_key] = if old_key == new_key { [None, None] } else { [old_key, new_key] };

        // A put replaces the removal of the same row.
        for name in old.into_iter().flat_map(Item::names).chain(old_key) {
            if let Some(key) = self.record.rows.key(&name) {
                self.layers.remove(key);
            }
        }

        let value = new.map(encode_value).unwrap_or_default();
        let copies = new.into_iter().flat_map(Item::names).map(|name| (name, value.clone()));
        for (name, value) in copies.chain(new_key.map(|name| (name, Bytes::new()))) {
            self.put(Entry::new(name, value, None), step);
        }

        value.len()
    }

    /// Notes the facts about the items that a node needs before it has read them.
    fn summarise(&mut self) {
        let (Record { spilled: Some(spilled), alarms, outbox, .. }, lanes) = (self.record.upkeep(), &self.window.lanes)
        else {
            return;
        };
        spilled.tried_ms = alarms.values().filter_map(|alarm| alarm.tried_at_ms()).max();

        let is_unread = |lane: &Lane| lane.numbers.first().is_none_or(|first| !outbox.messages.contains_key(first));
        let has_unread =
            spilled.agendas.contains_key(&Agenda::Failing) || lanes.values().any(|it| it.is_failing && is_unread(it));
        let earlier = spilled.failing_since_ms.filter(|_| has_unread);
        spilled.failing_since_ms = earlier.into_iter().chain(outbox.backlog().unsent_since_ms).min();
    }

    /// Drops the items from memory that are beyond the window. Their rows are up to date.
    fn evict(&mut self, needed: &[Bytes], deliveries: &Deliveries, step: &Step<'_>) {
        let mut kept = BTreeSet::from_iter(needed.iter().cloned());
        let sizes = step.sizes();
        let last_under_way = |item: &Item| if let Item::Lane(to, _) = item { deliveries.last_to(to) } else { None };
        for (agenda, mut items) in self.window.agendas() {
            let unread = self.record.spilled.as_ref().and_then(|spilled| spilled.agendas.get(&agenda));
            items.sort_by_cached_key(|(place, item)| (last_under_way(item).is_some(), place.clone()));

            let mut count = 0;
            let mut bytes = 0;
            let mut message_bytes = 0;
            for (place, item) in items {
                let last = last_under_way(item);
                if last.is_none() && agenda != Agenda::Running {
                    if count >= sizes.window || bytes >= sizes.rows || unread.is_some_and(|unread| place >= *unread) {
                        continue;
                    }
                    count += 1;
                    bytes += item.size();
                }

                kept.insert(place.1);
                let Item::Lane(_, lane) = item else { continue };
                for number in &lane.numbers {
                    let is_waiting = Some(*number) > last;
                    let Some(sent) = self.record.outbox.messages.get(number) else { break };
                    if is_waiting && message_bytes >= sizes.rows {
                        break;
                    }

                    let ask = sent.ask.and_then(|id| self.record.pending.get(&id));
                    message_bytes += usize::from(is_waiting) * (sent.size() + ask.map_or(0, Pending::size));
                    kept.extend(sent.ask.map(request_name).into_iter().chain([message_name(*number)]));
                }
            }
        }

        let evicted = self
            .window
            .rows
            .extract_if(.., |name, _| !kept.contains(name))
            .filter_map(|(_, item)| item);
        for item in evicted {
            reached!(Window);
            self.record.upkeep().move_out(&item);
            if let Item::Lane(to, _) = &item {
                self.window.lanes.remove(to);
            }
        }
        self.window.bytes = self.window.rows.values().map(|item| memory(item.as_ref())).sum();
    }

    /// When the next deliveries may begin: those of the lanes in memory, and the first of the lanes in rows.
    pub(super) fn lane_retries(&self) -> impl Iterator<Item = Schedule> {
        let unread = self.record.spilled.iter().flat_map(|spilled| &spilled.agendas);
        let unread = unread.filter_map(|(agenda, &(at_ms, _))| match agenda {
            Agenda::Fresh => Some(Schedule::default()),
            Agenda::Failing => Some(Schedule { at_ms, attempts: 0 }),
            _ => None,
        });
        self.window.lanes.values().map(Lane::retry).chain(unread)
    }

    /// When the items need the child awake: those in memory, and those in rows.
    fn queues_due_ms(&self, step: &Step<'_>) -> u64 {
        let Record { alarms, pending, outbox, spilled, .. } = &*self.record;
        let wall_ms = step.now.wall_ms;
        // Rule 34: once the shard has ended, no delivery from here is to come.
        let wait_ms = if step.is_hosted { Schedule::resend_ms } else { Schedule::wait_ms };
        let unread = spilled.as_deref().into_iter().flat_map(|Spilled { agendas, .. }| agendas);
        let unread = unread.filter_map(|(agenda, &(at_ms, _))| match agenda {
            Agenda::Fresh | Agenda::Failing => None,
            // The activity ahead of these may wait for a permit. It has a time of its own.
            Agenda::Ready(_) if self.record.has_request_by(agenda, at_ms) => None,
            // A time in the past is only a place in these agendas, and must not count as overdue.
            Agenda::Ready(_) | Agenda::Reports => Some(at_ms.max(wall_ms)),
            _ => Some(at_ms),
        });

        let times = alarms
            .values()
            .map(|alarm| alarm.at_ms)
            .chain(pending.values().map(Pending::due_ms));
        let lanes = self.lane_retries().map(|retry| wall_ms.saturating_add(wait_ms(retry, wall_ms)));
        let report = outbox.next_report(wall_ms).map(|(at_ms, _)| at_ms.max(wall_ms));
        times.chain(lanes).chain(report).chain(unread).min().unwrap_or(u64::MAX)
    }
}
