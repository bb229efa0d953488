//! The checks on subscriptions. They compare everything that subscribers receive with the events that ordinary children
//! have published, and with the events that durable children have written to the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::{Observer, Position, Seen};
use process_hub_typed::{ChildId, Hub, HubBuilder, HubId};

use crate::aims::Activity;
use crate::cluster::Cluster;
use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::log::{Event, format_encoded};
use crate::platform::name;
use crate::process::{Process, WeakProcess};
use crate::story::LineKind;
use crate::world::lock;

/// An undelivered event counts as overdue only after this time. Without this slack, a cluster with a child that keeps
/// publishing would never count as settled.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// Identifies a publisher.
type PublisherId = (Scope, ChildId);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// The kind of a durable child.
    Kind(String),
    /// The hub of an ordinary child.
    Hub(HubId),
}

#[derive(Default)]
pub(crate) struct Oracle {
    /// A logical clock that advances with each observation. It orders observations that happen at the same simulated
    /// time.
    clock: u64,
    /// The events of each child, by epoch and number. An epoch identifies one numbering of events: that of an instance,
    /// or of a durable child's record.
    published: BTreeMap<PublisherId, BTreeMap<(u64, u64), Published>>,
    subscribers: Vec<Subscriber>,
    /// How many events precede the first of an epoch that a move has begun.
    events_before_move: BTreeMap<(PublisherId, u64), u64>,
    handovers: BTreeMap<PublisherId, Handovers>,
}

/// For the epoch of each instance that has inherited events, the position of its predecessor at the snapshot.
type Handovers = BTreeMap<u64, Position>;

/// The positions up to which an instance has inherited events, newest first.
fn ancestors(handovers: &Handovers, epoch: u64) -> impl Iterator<Item = Position> {
    std::iter::successors(handovers.get(&epoch), move |from| handovers.get(&from.epoch))
        .take(handovers.len())
        .copied()
}

/// The position under which the event before `at` was published, perhaps by an earlier instance.
fn origin(handovers: &Handovers, at: Position) -> Position {
    let first = ancestors(handovers, at.epoch)
        .take_while(|from| at.number <= from.number)
        .last();
    Position { epoch: first.unwrap_or(at).epoch, ..at }
}

struct Published {
    event: Bytes,
    clock: u64,
    at: Duration,
}

struct Subscriber {
    source: PublisherId,
    machine: usize,
    process: WeakProcess,
    /// The value of `Oracle::clock` when the subscriber subscribed, or was last notified of a gap. It must receive
    /// every later event.
    since: u64,
    /// The epoch of the events that the subscriber has received after `since`.
    event_epoch: Option<u64>,
    /// The number of the last event that the subscriber has received in each epoch.
    last_received: BTreeMap<u64, u64>,
    is_waiting: bool,
}

impl Oracle {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn publish(&mut self, at: Duration, source: PublisherId, position: Position, event: &Bytes) {
        let published = Published { event: event.clone(), clock: self.tick(), at };
        self.published
            .entry(source)
            .or_default()
            .insert((position.epoch, position.number), published);
    }

    /// Records a durable child's event once the store has applied the write that contains it. The event's number is
    /// computed here, independently of the child.
    pub(crate) fn record_stored_event(&mut self, at: Duration, kind: &str, id: &ChildId, epoch: u64, event: &Bytes) {
        let source = (Scope::Kind(kind.to_owned()), id.clone());
        let number = self.count(&source, epoch) + 1;
        self.publish(at, source, Position { epoch, number }, event);
    }

    /// A move has given a durable child a new epoch, in which the numbers of its events go on.
    pub(crate) fn record_store_move(&mut self, kind: &str, id: &ChildId, former: u64, epoch: u64) {
        let source = (Scope::Kind(kind.to_owned()), id.clone());
        let count = self.count(&source, former);
        self.events_before_move.insert((source, epoch), count);
    }

    fn count(&self, source: &PublisherId, epoch: u64) -> u64 {
        let last = self
            .published
            .get(source)
            .and_then(|all| all.range((epoch, 0)..=(epoch, u64::MAX)).next_back());
        last.map(|((_, number), _)| number)
            .or(self.events_before_move.get(&(source.clone(), epoch)))
            .copied()
            .unwrap_or(0)
    }

    fn record_poll(&mut self, subscription: usize, seen: Seen<'_>) -> Verdict {
        let clock = self.tick();
        let Some(subscriber) = self.subscribers.get_mut(subscription) else { return Ok(()) };
        subscriber.is_waiting = matches!(seen, Seen::Waiting);

        match seen {
            Seen::Event(position, event) => {
                let none = BTreeMap::new();
                let published = self.published.get(&subscriber.source).unwrap_or(&none);
                let handovers = &*self.handovers.entry(subscriber.source.clone()).or_default();
                let position = origin(handovers, position);
                let previous = origin(handovers, Position { number: position.number.saturating_sub(1), ..position });
                let problem = subscriber.problem(published, previous.epoch, position, event);

                subscriber.event_epoch = Some(position.epoch);
                subscriber.last_received.insert(position.epoch, position.number);
                let got = |problem| format!("gets event {}, {}, {problem}", position.number, format_encoded(event));
                return problem.map_or(Ok(()), |problem| subscriber.violation(&got(problem)));
            }
            Seen::Gap => {
                subscriber.since = clock;
                subscriber.event_epoch = None;
            }
            Seen::Private | Seen::Waiting | Seen::Ended => {}
        }

        Ok(())
    }
}

impl Subscriber {
    /// `previous` is the epoch of the preceding event.
    fn problem(
        &self,
        published: &BTreeMap<(u64, u64), Published>,
        previous: u64,
        at: Position,
        event: &Bytes,
    ) -> Option<String> {
        if published
            .get(&(at.epoch, at.number))
            .is_none_or(|published| published.event != event)
        {
            let act = if matches!(self.source.0, Scope::Kind(_)) {
                "stored"
            } else {
                "published"
            };
            return Some(format!("which was not {act} under that number"));
        }

        if [at.epoch]
            .iter()
            .chain(&self.event_epoch)
            .any(|epoch| self.last_received.get(epoch) >= Some(&at.number))
        {
            return Some("twice or out of order".to_owned());
        }

        if self.event_epoch.is_some_and(|epoch| epoch != at.epoch && epoch != previous) {
            return Some("from another numbering, without a gap".to_owned());
        }

        let (missed, _) = self
            .undelivered(published, previous)
            .next()
            .filter(|(number, _)| *number < at.number)?;
        Some(format!("but neither event {missed} nor a gap"))
    }

    /// The numbers and publication times of the events in `epoch` that the subscriber has yet to receive.
    fn undelivered(&self, all: &BTreeMap<(u64, u64), Published>, epoch: u64) -> impl Iterator<Item = (u64, Duration)> {
        let unseen = all.range((epoch, self.last_received.get(&epoch).map_or(0, |seen| seen + 1))..=(epoch, u64::MAX));
        unseen
            .filter(|(_, it)| it.clock > self.since)
            .map(|((_, number), it)| (*number, it.at))
    }

    fn name(&self) -> String {
        let (scope, id) = &self.source;
        let kind = if let Scope::Kind(kind) = scope { kind } else { "child" };
        format!("subscriber of {kind} \"{id}\" on {}", name(self.machine))
    }

    fn violation(&self, text: &str) -> Verdict {
        Err((Promise::EventsOrGap, format!("a {} {text}", self.name())))
    }
}

impl Cluster {
    /// Checks, once the cluster has settled, that no subscriber is still waiting for an event that was published.
    pub(crate) fn check_subscriptions(&self, hub: &Hub) -> Verdict {
        let Oracle { published, subscribers, handovers, .. } = &*lock(&self.world.subscriptions);
        for subscriber in subscribers.iter().filter(|it| it.is_waiting && it.process.is_alive()) {
            let Some(published) = published.get(&subscriber.source) else { continue };
            let mut inherited = BTreeMap::new();
            // Choose the epochs whose events the subscriber must receive. Replicas and duplicates of an ordinary child
            // may publish too, but a subscriber follows only one instance.
            let epochs: Vec<_> = match &subscriber.source {
                (Scope::Kind(_), _) => published.keys().map(|(epoch, _)| *epoch).collect(),
                (Scope::Hub(other), _) if other != hub.id() => continue,
                (Scope::Hub(_), id) => {
                    let active = hub.child(id).pid().map(|pid| Position::start_of(&pid).epoch);
                    if let Some((handovers, active)) = handovers.get(&subscriber.source).zip(active) {
                        inherited.extend(ancestors(handovers, active).map(|from| (from.epoch, from.number)));
                    }

                    active
                        .into_iter()
                        .chain(subscriber.event_epoch)
                        .chain(inherited.keys().copied())
                        .collect()
                }
            };

            // After its snapshot, a predecessor of the active instance is such a duplicate.
            let mut owed = epochs.into_iter().filter_map(|epoch| {
                let last = inherited.get(&epoch).copied().unwrap_or(u64::MAX);
                subscriber
                    .undelivered(published, epoch)
                    .next()
                    .filter(|(number, _)| *number <= last)
            });

            if let Some((number, _)) = owed.find(|(_, at)| *at + OVERDUE_AFTER < self.world.now()) {
                return subscriber.violation(&format!("gets neither event {number} nor a gap"));
            }
        }

        Ok(())
    }
}

/// Registers an observer that reports the hub's publishers and subscribers to the checks in `Oracle`.
pub(crate) fn attach(hub: HubBuilder, id: &HubId, process: &Process) -> HubBuilder {
    hub.resource::<Arc<dyn Observer>>(Arc::new(Watcher { process: process.clone(), scope: Scope::Hub(id.clone()) }))
}

struct Watcher {
    process: Process,
    scope: Scope,
}

impl Observer for Watcher {
    fn published(&self, child: &ChildId, position: Position, event: &Bytes) {
        let world = &self.process.world;
        lock(&world.subscriptions).publish(world.now(), (self.scope.clone(), child.clone()), position, event);

        if let Scope::Hub(hub) = &self.scope {
            world.note_activity(Activity::Event, hub, child, Duration::ZERO);
        }
        if world.keeps_events {
            let act = format_args!("publishes event {}: {}", position.number, format_encoded(event));
            world.narrate(self.process.machine, child, LineKind::Traffic, act);
        }
    }

    fn continued(&self, child: &ChildId, from: Position, epoch: u64) {
        let mut oracle = lock(&self.process.world.subscriptions);
        let source = (self.scope.clone(), child.clone());
        oracle
            .published
            .entry(source.clone())
            .or_default()
            .retain(|(of, _), _| *of != epoch);
        oracle.handovers.entry(source).or_default().insert(epoch, from);
    }

    fn subscribed(&self, kind: Option<&str>, child: &ChildId) -> u64 {
        let mut oracle = lock(&self.process.world.subscriptions);
        let process = self.process.downgrade();
        let subscriber = Subscriber {
            source: (kind.map_or_else(|| self.scope.clone(), |kind| Scope::Kind(kind.to_owned())), child.clone()),
            machine: self.process.machine,
            process,
            since: oracle.tick(),
            event_epoch: None,
            last_received: BTreeMap::new(),
            is_waiting: false,
        };

        oracle.subscribers.push(subscriber);
        oracle.subscribers.len() as u64 - 1
    }

    fn polled(&self, subscription: u64, seen: Seen<'_>) {
        let world = &self.process.world;
        let subscription = subscription as usize;
        let verdict = lock(&world.subscriptions).record_poll(subscription, seen);
        if world.keeps_events {
            let got = match seen {
                Seen::Event(position, event) => Some(format!("event {}, {}", position.number, format_encoded(event))),
                Seen::Gap => Some("a gap".to_owned()),
                Seen::Private | Seen::Waiting | Seen::Ended => None,
            };
            let who = lock(&world.subscriptions).subscribers.get(subscription).map(Subscriber::name);
            if let Some((got, who)) = got.zip(who) {
                let kind = if matches!(seen, Seen::Gap) {
                    LineKind::Milestone
                } else {
                    LineKind::Traffic
                };
                world.log(self.process.machine, Event::Custom(kind, format!("A {who} gets {got}.")));
            }
        }

        if let Err((promise, text)) = verdict {
            world.record_violation(promise, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_must_change_instances_at_the_snapshot() {
        for (seen, is_right) in [
            (&[(1, 1), (2, 2), (2, 3)][..], true),
            (&[(1, 1), (2, 3)], false),
            (&[(1, 1), (2, 1)], false),
            (&[(1, 1), (1, 2), (1, 3), (2, 3)], false),
            (&[(1, 1), (1, 2), (1, 3), (2, 4)], false),
        ] {
            let source = (Scope::Hub(HubId::new("h").unwrap()), ChildId::new("a").unwrap());
            let event = Bytes::new();
            let mut oracle = Oracle::default();
            let at = |(epoch, number): (u64, u64)| Position { epoch, number };
            for position in [(1, 1), (1, 2), (1, 3), (2, 3), (2, 4)] {
                oracle.publish(Duration::ZERO, source.clone(), at(position), &event);
            }
            oracle.handovers.insert(source.clone(), [(2, at((1, 2)))].into());

            oracle.subscribers = vec![Subscriber {
                source,
                machine: 0,
                process: WeakProcess::default(),
                since: 0,
                event_epoch: None,
                last_received: BTreeMap::new(),
                is_waiting: false,
            }];

            let verdict = seen
                .iter()
                .try_for_each(|it| oracle.record_poll(0, Seen::Event(at(*it), &event)));
            assert_eq!(verdict.is_ok(), is_right, "{seen:?}");
        }
    }

    #[test]
    fn a_subscriber_must_get_the_stored_events_in_order() {
        for (numbers, is_right) in [(&[1, 2][..], true), (&[2], false), (&[1, 1], false), (&[1, 2, 3], false)] {
            let id = ChildId::new("a").unwrap();
            let event = Bytes::new();
            let source = (Scope::Kind("kind".to_owned()), id.clone());
            let subscribers = vec![Subscriber {
                source,
                machine: 0,
                process: WeakProcess::default(),
                since: 0,
                event_epoch: None,
                last_received: BTreeMap::new(),
                is_waiting: false,
            }];

            let mut oracle = Oracle { subscribers, ..Oracle::default() };
            for _ in 0..2 {
                oracle.record_stored_event(Duration::ZERO, "kind", &id, 1, &event);
            }

            let verdict = numbers
                .iter()
                .try_for_each(|&number| oracle.record_poll(0, Seen::Event(Position { epoch: 1, number }, &event)));
            assert_eq!(verdict.err().map(|(promise, _)| promise), (!is_right).then_some(Promise::EventsOrGap));
        }
    }
}
