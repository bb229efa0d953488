//! The recent events of each child on this node, as a state machine. A publisher never waits for a subscriber.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::id::Pid;
use serde::{Deserialize, Serialize};

use super::wire::{Batch, MAX_EVENT, Position, Topic};

/// How long a log keeps an event.
pub(super) const RETENTION: Duration = Duration::from_secs(10);
/// The most events that are buffered for one child, in the publisher's log or on a subscriber's node. `CAPACITY_BYTES`
/// limits their total size.
pub(super) const CAPACITY: usize = 4_096;
pub(super) const CAPACITY_BYTES: usize = 4 << 20;
/// Once all logs together exceed this many bytes, the large ones are cut down to an equal share.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// The bytes of memory counted for each event in addition to its payload.
const EVENT_OVERHEAD: usize = 64;
/// The most events in a batch.
const MAX_BATCH: usize = 1_024;
/// How many moves a subscriber may be behind.
const MAX_ANCESTORS: usize = 256;

/// The log that an instance hands to its successor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct History {
    ancestors: Vec<Position>,
    pub(super) head: Position,
    events: Vec<Bytes>,
}

/// Links an instance to the others that share its numbers.
#[derive(Debug, Default)]
struct Lineage {
    /// The position of each earlier instance at its snapshot, newest first. Such an instance may have resumed and
    /// published more, under numbers that this instance uses for other events.
    ancestors: Vec<Position>,
    successor: Option<Box<Pid>>,
}

/// The events of an instance that may never serve. Another instance would then use their numbers again.
#[derive(Debug)]
struct Withheld {
    last_number: u64,
    /// The latest events, as many as a log keeps.
    log: Log,
}

impl Withheld {
    fn publish(&mut self, now: Time, event: Option<Bytes>) -> u64 {
        match event {
            Some(event) => {
                self.log.push(now, event);
                self.log.drop_while(|log| log.events.len() > 1 && log.is_over_capacity());
            }
            None => self.log.drop_while(|_| true),
        }

        self.last_number += 1;
        self.last_number
    }
}

#[derive(Debug, Default)]
pub(super) struct Logs {
    logs: BTreeMap<Topic, Log>,
    /// The number of the last event of each running instance that has published. The key is the instance's epoch (the
    /// id of its event numbering).
    last_numbers: BTreeMap<u64, u64>,
    /// By epoch, for the instances that have taken part in a handover. An entry goes with the log of its ended instance.
    lineages: BTreeMap<u64, Lineage>,
    /// By epoch, for a successor until it serves, and for a predecessor from its snapshot until it resumes.
    withheld: BTreeMap<u64, Withheld>,
    /// The logs that may have news for a fetch.
    changed: BTreeSet<Topic>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Log {
    /// The position after the last event, and when it was reported.
    head: Option<(Position, Time)>,
    events: VecDeque<(Bytes, Time)>,
    bytes: usize,
    has_ended: bool,
    /// Whether the log outlasts the next sweep even without a head.
    is_touched: bool,
}

impl Logs {
    pub(super) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    /// Adds an event of an instance, and returns its number. If `event` is `None`, skips a number, so that subscribers
    /// get a gap.
    pub(super) fn publish(&mut self, now: Time, epoch: u64, event: Option<Bytes>) -> u64 {
        if let Some(withheld) = self.withheld.get_mut(&epoch) {
            return withheld.publish(now, event);
        }

        let last = self.last_numbers.entry(epoch).or_default();
        *last += 1;
        let number = *last;
        let added = u64::from(event.is_some());
        self.append(now, Topic::Instance(epoch), Position { epoch, number: number - added }, event);
        number
    }

    /// Keeps an instance's further events from the subscribers until [`Logs::release`]. They are dropped if the instance
    /// ends first.
    pub(super) fn withhold(&mut self, epoch: u64) {
        let last_number = *self.last_numbers.entry(epoch).or_default();
        self.withheld.insert(epoch, Withheld { last_number, log: Log::default() });
    }

    /// Adds the withheld events of an instance to its log, and withholds no more.
    pub(super) fn release(&mut self, now: Time, epoch: u64) {
        let Some(Withheld { last_number, log }) = self.withheld.remove(&epoch) else { return };
        let former = self.last_numbers.insert(epoch, last_number);
        if former == Some(last_number) {
            return;
        }

        let before = Position { epoch, number: last_number - log.events.len() as u64 };
        let events = log.events.into_iter().map(|(event, _)| event);
        self.append(now, Topic::Instance(epoch), before, events);
    }

    pub(super) fn is_withheld(&self, epoch: u64) -> bool {
        self.withheld.contains_key(&epoch)
    }

    /// The number of an instance's last event, withheld or not.
    pub(super) fn last_number(&self, epoch: u64) -> u64 {
        let withheld = self.withheld.get(&epoch).map(|withheld| &withheld.last_number);
        withheld.or(self.last_numbers.get(&epoch)).copied().unwrap_or(0)
    }

    pub(super) fn contains(&self, topic: &Topic) -> bool {
        self.logs.contains_key(topic)
    }

    /// Makes sure that the topic has a log for a while, if only an empty one.
    pub(super) fn touch(&mut self, topic: &Topic) {
        self.logs.entry(topic.clone()).or_default().is_touched = true;
    }

    pub(super) fn recent(&self, topic: &Topic) -> Vec<Bytes> {
        let events = self.logs.get(topic).into_iter().flat_map(|log| &log.events);
        events.map(|(event, _)| event.clone()).collect()
    }

    pub(super) fn take_changed(&mut self) -> BTreeSet<Topic> {
        std::mem::take(&mut self.changed)
    }

    /// Copies the log of an instance, which may yet resume. The caller must [end](Self::end) the instance later.
    pub(super) fn hand_over(&mut self, epoch: u64) -> History {
        let lineage = self.lineages.entry(epoch).or_default();
        lineage.successor = None;
        let ancestors = lineage.ancestors.clone();

        History {
            ancestors,
            head: Position { epoch, number: *self.last_numbers.entry(epoch).or_default() },
            events: self.recent(&Topic::Instance(epoch)),
        }
    }

    /// Replaces the log of an instance that has not served yet with its predecessor's.
    pub(super) fn inherit(&mut self, now: Time, epoch: u64, history: History) {
        let History { ancestors, head, events } = history;
        let ancestors = [head].into_iter().chain(ancestors).take(MAX_ANCESTORS).collect();
        self.lineages.insert(epoch, Lineage { ancestors, successor: None });
        self.last_numbers.insert(epoch, head.number);
        self.logs.entry(Topic::Instance(epoch)).or_default().head = None;

        let before = Position { epoch, number: head.number.saturating_sub(events.len() as u64) };
        self.append(now, Topic::Instance(epoch), before, events);
    }

    pub(super) fn record_successor(&mut self, epoch: u64, successor: Pid) {
        if let Some(lineage) = self.lineages.get_mut(&epoch) {
            lineage.successor = Some(Box::new(successor));
        }
    }

    /// Marks the log of an instance as ended, if that instance has published.
    pub(super) fn end(&mut self, now: Time, epoch: u64) {
        self.withheld.remove(&epoch);
        let Some(number) = self.last_numbers.remove(&epoch) else { return };
        self.logs.entry(Topic::Instance(epoch)).or_default().has_ended = true;
        self.append(now, Topic::Instance(epoch), Position { epoch, number }, None);
    }

    /// Adds events that follow the position `before`. If `before` is not the log's latest position, the log drops its
    /// older events and restarts from `before`.
    pub(super) fn append(
        &mut self,
        now: Time,
        topic: Topic,
        before: Position,
        events: impl IntoIterator<Item = Bytes>,
    ) {
        self.changed.insert(topic.clone());
        let log = self.logs.entry(topic).or_default();
        self.bytes -= log.bytes;
        if log.head.is_none_or(|(head, _)| head != before) {
            log.drop_while(|_| true);
        }

        let old = log.events.len();
        for event in events {
            log.push(now, event);
        }

        let added = log.events.len() - old;
        log.head = Some((before.plus(added), now));
        log.drop_while(|log| log.events.len() > added && log.is_over_capacity());
        self.bytes += log.bytes;

        if self.bytes > MAX_TOTAL_BYTES {
            self.make_room();
        }
    }

    /// Frees at least a quarter of the room, so that this pass over all logs is rare.
    fn make_room(&mut self) {
        let share = MAX_TOTAL_BYTES / 4 * 3 / self.logs.values().filter(|log| log.bytes > 0).count().max(1);
        for log in self.logs.values_mut() {
            self.bytes -= log.bytes;
            log.drop_while(|log| log.bytes > share);
            self.bytes += log.bytes;
        }
    }

    /// The answer to a fetch; `None` while there is nothing to send.
    pub(super) fn answer(&self, topic: &Topic, after: Option<Position>) -> Option<Batch> {
        let of_instance = match *topic {
            Topic::Instance(epoch) => Some(Position { epoch, number: *self.last_numbers.get(&epoch).unwrap_or(&0) }),
            Topic::Stored { .. } | Topic::Subscriber { .. } => None,
        };
        let empty = Log::default();
        let log = self.logs.get(topic).unwrap_or(&empty);
        let lineage = of_instance.and_then(|head| self.lineages.get(&head.epoch));
        let mut batch = log.head.map(|(head, _)| head).or(of_instance).and_then(|head| {
            let Some(foreign) = after.filter(|after| of_instance.is_some() && after.epoch != head.epoch) else {
                return log.batch(head, after);
            };
            let includes = |it: &Position| it.epoch == foreign.epoch && it.number >= foreign.number;
            let continues = lineage.is_some_and(|it| it.ancestors.iter().any(includes)).then_some(foreign);
            let after = continues
                .filter(|it| it.number < head.number)
                .map(|it| Position { epoch: head.epoch, ..it });
            Some(Batch { continues, ..log.batch(head, after)? })
        });

        if let Some(last) = batch.as_mut().filter(|batch| batch.is_last) {
            last.successor = lineage.and_then(|it| it.successor.clone());
        }
        batch
    }

    /// Drops everything that is older than [`RETENTION`].
    pub(super) fn sweep(&mut self, now: Time) {
        let is_old = |at: Time| now.since(at) >= RETENTION;
        self.logs.retain(|topic, log| {
            self.bytes -= log.bytes;
            log.drop_while(|log| log.events.front().is_some_and(|(_, at)| is_old(*at)));
            self.bytes += log.bytes;
            log.events.shrink_to(2 * log.events.len());
            log.head.take_if(|(_, at)| is_old(*at));

            if let (Topic::Instance(epoch), None, true) = (topic, log.head, log.has_ended) {
                self.lineages.remove(epoch);
            }
            std::mem::take(&mut log.is_touched) || log.head.is_some()
        });
    }
}

impl Log {
    fn push(&mut self, now: Time, event: Bytes) {
        self.bytes += EVENT_OVERHEAD + event.len();
        self.events.push_back((event, now));
    }

    fn is_over_capacity(&self) -> bool {
        self.events.len() > CAPACITY || self.bytes > CAPACITY_BYTES
    }

    fn drop_while(&mut self, is_too_much: impl Fn(&Self) -> bool) {
        while is_too_much(self)
            && let Some((event, _)) = self.events.pop_front()
        {
            self.bytes -= EVENT_OVERHEAD + event.len();
        }
    }

    /// The answer to a fetch; `None` if the log has nothing new for it.
    fn batch(&self, head: Position, after: Option<Position>) -> Option<Batch> {
        let behind = match after {
            // The follower may learn this epoch from the store before the answer arrives. An answer without the events
            // would then cause a gap.
            Some(after) if after.epoch != head.epoch => usize::MAX,
            Some(after) if after.number >= head.number && !self.has_ended => return None,
            Some(after) => usize::try_from(head.number.saturating_sub(after.number)).unwrap_or(usize::MAX),
            None => 0,
        };

        let kept = behind.min(self.events.len());
        let mut bytes = 0;
        let fits = |event: &&Bytes| {
            bytes += event.len();
            bytes <= MAX_EVENT
        };
        let newer = self.events.range(self.events.len() - kept..).map(|(event, _)| event);
        let events: Vec<_> = newer.take(MAX_BATCH).take_while(fits).cloned().collect();
        let before = Position { number: head.number - kept as u64, ..head };
        Some(Batch {
            before,
            is_last: self.has_ended && events.len() == kept,
            events,
            ..Batch::default()
        })
    }
}
