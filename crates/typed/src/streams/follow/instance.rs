//! Follows the events of an ordinary (not durable) child from instance to instance. The follower names its position to
//! each new instance. Subscribers get a gap (a notice that they may have missed events) unless that instance has
//! inherited all events up to the position.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::Pid;

use super::{Follower, Input, Output, REFETCH_PERIOD, advance};
use crate::streams::wire::{Batch, Position, Topic};

/// How long a follower waits for the last events of an instance that has left the registry. It then waits equally long
/// for a successor instance.
const LINGER: Duration = Duration::from_secs(1);
/// How long a follower waits for the next instance of a child that is still declared, as during a cold move. It waits
/// as long for the last events that an open session owes it.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a follower that has all events of the last instance. It is longer than a state waits by default.
const WAITING_STATE_TIMEOUT: Duration = Duration::from_secs(900);
/// The longest time that a datagram may be in transit, and so how long entries stay in `former_sources`.
const MAX_TRANSIT_TIME: Duration = Duration::from_secs(120);

/// The instance whose events a follower reads, and how far the follower has read them.
pub(in crate::streams) type Cursor = (Pid, Position);

#[derive(Debug, Default)]
pub(in crate::streams) struct InstanceFollower {
    /// The instance that the registry shows.
    registered_pid: Option<Pid>,
    /// Whether the child is declared and has no instance.
    is_awaited: bool,
    /// The last instance that came and went while the follower read an earlier one.
    skipped_pid: Option<Pid>,
    source: Option<Source>,
    /// `None` until an instance has answered, and after the child's absence was reported.
    cursor: Option<Cursor>,
    /// For each instance that the follower has stopped following: the position that it had reached, and when it
    /// stopped. If the follower returns to such an instance, a late batch must not move its position backwards.
    former_sources: Vec<(Position, Time)>,
    /// When the wait began after which the follower reports that the child has no instance.
    absent_since: Option<Time>,
    beginning: Beginning,
}

/// How the first gap, with which the subscriptions begin, is to come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Beginning {
    /// A child that is about to start gets its time, so that the subscribers need no second gap.
    #[default]
    Patient,
    /// A caller waits, so the child's absence is reported at once.
    Hurried,
    Done,
}

/// The instance from which the follower fetches.
#[derive(Debug)]
struct Source {
    pid: Pid,
    stream_epoch: u64,
    fetch_at: Time,
    /// When to go on to another instance; `None` while the registry shows this one.
    leave_at: Option<Time>,
    has_answered: bool,
    /// Whether the session that brought the last answer is still open, and so will bring the last events too.
    is_in_session: bool,
    /// Until when those events are awaited, once the instance has ended.
    owes_until: Option<Time>,
    /// The unanswered fetches that have named no position in this instance's events. The answer to a repeated one
    /// skips to the latest event.
    open_beginnings: u32,
    /// Whether the instance has no more events for this follower.
    is_exhausted: bool,
    successor: Option<Pid>,
}

impl Source {
    fn new(pid: Pid) -> Self {
        let stream_epoch = Position::start_of(&pid).epoch;
        Self {
            pid,
            stream_epoch,
            fetch_at: Time::ZERO,
            leave_at: None,
            has_answered: false,
            is_in_session: false,
            owes_until: None,
            open_beginnings: 0,
            is_exhausted: false,
            successor: None,
        }
    }

    /// Postpones `deadline` while the last events are under way.
    fn after_last_events(&self, deadline: Time) -> Time {
        match self.owes_until {
            Some(until) if self.is_in_session && !self.is_exhausted => deadline.max(until),
            _ => deadline,
        }
    }

    fn leave_deadline(&self) -> Option<Time> {
        self.leave_at.map(|at| self.after_last_events(at))
    }
}

impl InstanceFollower {
    /// A follower that continues where another has stopped, even if that instance has ended since.
    pub(in crate::streams) fn resume(cursor: Option<Cursor>) -> Self {
        Self {
            source: cursor.as_ref().map(|(pid, _)| Source::new(pid.clone())),
            cursor,
            ..Self::default()
        }
    }

    fn position(&self) -> Option<Position> {
        self.cursor.as_ref().map(|(_, position)| *position)
    }

    fn replace_cursor(&mut self, now: Time, cursor: Option<Cursor>) {
        self.former_sources.retain(|(_, at)| now.since(*at) < MAX_TRANSIT_TIME);
        self.former_sources
            .extend(std::mem::replace(&mut self.cursor, cursor).map(|(_, position)| (position, now)));
        self.beginning = Beginning::Done;
    }

    /// Every call without an instance counts as an absence, even if the last one was reported: an instance may have
    /// started and ended between two reads of the registry.
    fn locate(&mut self, now: Time, pid: Option<Pid>, is_awaited: bool) {
        if let Some(source) = self.source.as_mut().filter(|source| pid.as_ref() == Some(&source.pid)) {
            source.owes_until = None;
        }

        // In a cold move, the source learns of its successor late. That successor may have come and gone unseen.
        if let Some(source) = &mut self.source
            && pid.is_none()
            && self.is_awaited
            && !is_awaited
        {
            source.fetch_at = now;
        }

        let since = self.absent_since.filter(|_| is_awaited == self.is_awaited).unwrap_or(now);
        self.absent_since = pid.is_none().then_some(since);
        self.is_awaited = is_awaited;

        if let Some(former) = std::mem::replace(&mut self.registered_pid, pid)
            && self.registered_pid.as_ref() != Some(&former)
            && self.source.as_ref().is_some_and(|source| source.pid != former)
        {
            self.skipped_pid = Some(former);
        }
    }

    fn receive(&mut self, now: Time, source: &mut Source, mut batch: Batch, outputs: &mut Vec<Output>) {
        let epoch = source.stream_epoch;
        let position = self.position();
        let own_position = position.filter(|position| position.epoch == epoch);
        let skips = own_position.is_some_and(|it| it.number < batch.before.number) && batch.events.is_empty();
        if skips && source.open_beginnings > 0 {
            source.open_beginnings -= 1;
            source.fetch_at = now;
            return;
        }

        if own_position.is_none() {
            let number = match batch.continues {
                Some(asked) if Some(asked) == position => asked.number,
                // The batch answers an earlier fetch.
                Some(_) => return,
                // A lagging registry may have shown a predecessor. The instance that serves now decides on the gap.
                None if position.is_some() && (batch.is_last || source.leave_at.is_some()) => {
                    source.is_exhausted = true;
                    return;
                }
                None => {
                    outputs.push(Output::Gap);
                    let seen = self.former_sources.iter().filter(|(left, _)| left.epoch == epoch);
                    seen.map(|(left, _)| left.number).fold(batch.before.number, u64::max)
                }
            };

            self.replace_cursor(now, Some((source.pid.clone(), Position { epoch, number })));
            source.open_beginnings = source.open_beginnings.saturating_sub(1);
            source.fetch_at = now;
        }

        source.has_answered = true;
        source.is_in_session = true;
        if batch.is_last {
            source.is_exhausted = true;
            source.successor = batch.successor.take().map(|pid| *pid);
        }

        if self
            .cursor
            .as_mut()
            .is_some_and(|(_, position)| advance(position, batch, outputs))
        {
            source.fetch_at = now;
        }
    }

    /// The instance to read after the source. While the child is awaited, the source's successor does not serve.
    fn next_pid(&self) -> Option<&Pid> {
        let successor = self.source.as_ref().and_then(|source| source.successor.as_ref());
        successor
            .filter(|_| !self.is_awaited)
            .or(self.skipped_pid.as_ref())
            .or(self.registered_pid.as_ref())
    }

    /// Whether the wait for the source's last events is over. Begins that wait if the registry does not show the source.
    fn may_leave(&mut self, now: Time) -> bool {
        let Some(source) = &mut self.source else { return true };
        let is_registered = self.registered_pid.as_ref() == Some(&source.pid);
        source.leave_at = (!is_registered).then_some(source.leave_at.unwrap_or(now + LINGER));
        self.skipped_pid.take_if(|pid| is_registered || *pid == source.pid);
        source
            .leave_deadline()
            .is_some_and(|at| at <= now || source.is_exhausted || self.cursor.is_none())
    }

    /// Whether the source has ended, and the follower has read all of its events.
    fn has_last_events(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|source| source.is_exhausted && source.has_answered)
    }

    /// When to report that the child has no instance.
    fn absent_at(&self) -> Option<Time> {
        let wait = match self.source.as_ref().filter(|source| !source.is_exhausted) {
            _ if self.beginning == Beginning::Hurried => Duration::ZERO,
            _ if self.is_awaited && self.has_last_events() => WAITING_STATE_TIMEOUT,
            _ if self.is_awaited => SUCCESSOR_TIMEOUT,
            Some(source) if source.has_answered => 2 * LINGER,
            Some(_) => 2 * REFETCH_PERIOD + LINGER,
            None => LINGER,
        };

        let at = self.absent_since? + wait;
        Some(self.source.as_ref().map_or(at, |source| source.after_last_events(at)))
    }
}

impl Follower for InstanceFollower {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>) {
        match input {
            Input::Located(pid) => self.locate(now, pid, false),
            Input::Awaited => self.locate(now, None, true),
            Input::Batch(batch) => {
                if let Some(mut source) = self.source.take_if(|source| source.stream_epoch == batch.before.epoch) {
                    self.receive(now, &mut source, batch, outputs);
                    self.source = Some(source);
                }
            }
            Input::SourceEnded => {
                if let Some(source) = &mut self.source {
                    source.owes_until.get_or_insert(now + SUCCESSOR_TIMEOUT);
                }
            }
            Input::Refetch => {
                if let Some(source) = &mut self.source {
                    source.fetch_at = now;
                    source.is_in_session = false;
                }
            }
            Input::Hurry if self.beginning == Beginning::Patient => self.beginning = Beginning::Hurried,
            Input::Hurry | Input::Checked(_) | Input::Tick => {}
        }

        while self.may_leave(now)
            && let Some(pid) = self.next_pid().cloned()
        {
            self.source = Some(Source::new(pid));
            self.absent_since = self.absent_since.and(Some(now));
        }

        if self.absent_at().is_some_and(|at| at <= now) {
            self.source = None;
            self.skipped_pid = None;
            self.absent_since = None;
            self.replace_cursor(now, None);
            outputs.push(Output::Gap);
        }

        let position = self.position();
        if let Some(source) = self.source.as_mut().filter(|source| source.fetch_at <= now) {
            source.fetch_at = now + REFETCH_PERIOD;
            source.open_beginnings += u32::from(position.is_none_or(|it| it.epoch != source.stream_epoch));
            outputs.push(Output::Fetch(source.pid.clone(), Topic::Instance(source.stream_epoch), position));
        }
    }

    fn deadline(&self) -> Option<Time> {
        let Some(source) = &self.source else { return self.absent_at() };
        [self.next_pid().and(source.leave_deadline()), self.absent_at()]
            .into_iter()
            .flatten()
            .min()
    }

    fn refetch_at(&self) -> Option<Time> {
        self.source.as_ref().map(|source| source.fetch_at)
    }

    fn source(&self) -> Option<&Pid> {
        self.source.as_ref().map(|source| &source.pid)
    }

    fn cursor(&self) -> Option<&Cursor> {
        self.cursor.as_ref()
    }

    fn is_settled(&self) -> bool {
        let Some((source, (pid, _))) = self.source.as_ref().zip(self.cursor.as_ref()) else { return false };
        source.pid == *pid && self.registered_pid.as_ref() == Some(pid) && !source.is_exhausted
    }
}
