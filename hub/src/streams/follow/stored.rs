//! Follows a child whose events are numbered in a store. Any node's events of the right epoch are valid, so a move
//! needs no gap.
//!
//! A node may store events and crash before it sends them, and the child may then sleep for good. So the follower also
//! reads the position from the store now and then, which does not wake the child. Only the store changes the epoch.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::Pid;

use super::{Follower, Input, Output, REPEAT, advance};
use crate::streams::wire::{Position, Topic};

const CHECK_EVERY: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(500);
/// How long stored events may take to arrive: time for one repeated fetch.
const GRACE: Duration = REPEAT.saturating_add(Duration::from_secs(1));
/// If two checks are less than this apart, no epoch can have come and gone between them: the store keeps each epoch for
/// at least twice this time.
const RECENT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(in crate::streams) struct StoredFollower {
    topic: Topic,
    /// The instance that hosts the child.
    host: Option<Pid>,
    /// `None` until the store has answered.
    position: Option<Position>,
    fetch_at: Time,
    check_at: Time,
    /// When the running check began, and the follower's position at that time.
    checking: Option<(Time, Option<Position>)>,
    /// When the last successful check began.
    checked_at: Time,
    /// A stored position that the follower has not reached, and when it stops waiting for those events.
    owed: Option<(Position, Time)>,
}

impl StoredFollower {
    pub(in crate::streams) fn new(topic: Topic) -> Self {
        let (fetch_at, check_at, checked_at) = (Time::ZERO, Time::ZERO, Time::ZERO);
        Self { topic, host: None, position: None, fetch_at, check_at, checking: None, checked_at, owed: None }
    }

    fn checked(&mut self, now: Time, stored: Position, then: Option<Position>, outputs: &mut Vec<Output>) {
        match then {
            Some(then) if then.epoch == stored.epoch && then.number <= stored.number => {}
            // The child has published its first events.
            Some(Position { epoch: 0, .. }) if now.since(self.checked_at) < RECENT => {
                (self.position, self.fetch_at) = (Some(Position { number: 0, ..stored }), now);
            }
            // The subscription begins, or the record was removed or replaced.
            _ => return self.skip_to(now, stored, outputs),
        }
        self.owed.get_or_insert((stored, now + GRACE)).0 = stored;
    }

    fn skip_to(&mut self, now: Time, position: Position, outputs: &mut Vec<Output>) {
        (self.position, self.fetch_at, self.owed) = (Some(position), now, None);
        outputs.push(Output::Gap);
    }
}

impl Follower for StoredFollower {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>) {
        match (input, &mut self.position) {
            (Input::Located(host), _) if host != self.host => {
                (self.host, self.fetch_at, self.check_at) = (host, now, now)
            }
            (Input::Batch(batch), Some(position)) if batch.before.epoch == position.epoch => {
                let has_advanced = advance(position, batch, outputs);
                if has_advanced {
                    self.fetch_at = now;
                    self.owed.iter_mut().for_each(|(_, until)| *until = now + GRACE);
                }
            }
            (Input::Batch(_), _) => self.check_at = now,
            (Input::Checked(stored), _) => match (stored, self.checking.take()) {
                (Some(stored), Some((began, then))) => {
                    self.checked(now, stored, then, outputs);
                    self.checked_at = began;
                }
                _ => self.check_at = now + RETRY,
            },
            _ => {}
        }
        let reached = self.position.map(|position| position.number);
        self.owed.take_if(|(stored, _)| Some(stored.number) <= reached);
        if let Some((stored, _)) = self.owed.take_if(|(_, until)| *until <= now) {
            self.skip_to(now, stored, outputs);
        }
        if self.checking.is_none() && self.check_at <= now {
            (self.checking, self.check_at) = (Some((now, self.position)), now + CHECK_EVERY);
            outputs.push(Output::Check);
        }
        if self.fetch_at <= now {
            self.fetch_at = now + REPEAT;
            let from = self.host.as_ref().filter(|_| self.position.is_some());
            outputs.extend(from.map(|host| Output::Fetch(host.node.clone(), self.topic.clone(), self.position)));
        }
    }

    fn deadline(&self) -> Option<Time> {
        let check_at = self.checking.is_none().then_some(self.check_at);
        [Some(self.fetch_at), check_at, self.owed.map(|(_, until)| until)].into_iter().flatten().min()
    }
}
