//! Follows a child whose events are numbered in a store, such as a durable child. Events from any node are valid if
//! they have the current epoch (the id of the numbering), so subscribers get no gap when the child moves.
//!
//! A node may store events and crash before it sends them, and the child may never wake again. So the follower also
//! reads the latest event position from the store periodically, which does not wake the child. The follower switches to
//! another epoch only when the store reports one.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::Pid;

use super::{Follower, Input, Output, REFETCH_PERIOD, advance};
use crate::streams::wire::{Position, Topic};

const CHECK_PERIOD: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long the follower waits for events that the store has confirmed before it reports a gap. This leaves time for
/// one repeated fetch.
const GAP_GRACE: Duration = REFETCH_PERIOD.saturating_add(Duration::from_secs(1));
/// If two checks of the store are less than this far apart, the follower cannot have missed a whole epoch (one
/// numbering of the child's events) between them: the store keeps each epoch for at least twice this time.
const MAX_CHECK_AGE: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(in crate::streams) struct StoredFollower {
    topic: Topic,
    /// The instance that hosts the child.
    host: Option<Pid>,
    /// How far the follower has read the child's events; `None` until the store has answered.
    position: Option<Position>,
    fetch_at: Time,
    check_at: Time,
    /// When the check of the store that is now in progress began, and the follower's position at that time.
    running_check: Option<(Time, Option<Position>)>,
    /// When the last successful check began.
    checked_at: Time,
    /// A position read from the store that the follower has not reached yet, and the time at which the follower stops
    /// waiting for the events up to that position.
    awaited_position: Option<(Position, Time)>,
}

/// Rounds a time down, so that the checks of many followers fall together and share a request to the store.
fn aligned(at: Time) -> Time {
    let millis = at.since(Time::ZERO).as_millis() as u64;
    Time::from_millis(millis - millis % 250)
}

impl StoredFollower {
    pub(in crate::streams) fn new(topic: Topic) -> Self {
        Self {
            topic,
            host: None,
            position: None,
            fetch_at: Time::ZERO,
            check_at: Time::ZERO,
            running_check: None,
            checked_at: Time::ZERO,
            awaited_position: None,
        }
    }

    fn check_finished(&mut self, now: Time, stored: Position, then: Option<Position>, outputs: &mut Vec<Output>) {
        match then {
            Some(then) if then.epoch == stored.epoch && then.number <= stored.number => {}
            // Epoch 0 means that the child had no events, so it has just published its first ones. Fetch them from the
            // start.
            Some(Position { epoch: 0, .. }) if now.since(self.checked_at) < MAX_CHECK_AGE => {
                self.position = Some(Position { number: 0, ..stored });
                self.fetch_at = now;
            }
            // The subscription has just begun, or the child's record in the store was removed or replaced. Skip to the
            // stored position.
            _ => return self.skip_to(now, stored, outputs),
        }
        self.awaited_position.get_or_insert((stored, now + GAP_GRACE)).0 = stored;
    }

    fn skip_to(&mut self, now: Time, position: Position, outputs: &mut Vec<Output>) {
        self.position = Some(position);
        self.fetch_at = now;
        self.awaited_position = None;
        outputs.push(Output::Gap);
    }
}

impl Follower for StoredFollower {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>) {
        match (input, &mut self.position) {
            (Input::Located(host), _) if host != self.host => {
                self.host = host;
                self.fetch_at = now;
                self.check_at = now;
            }
            (Input::Batch(batch), Some(position)) if batch.before.epoch == position.epoch => {
                let has_advanced = advance(position, batch, outputs);
                if has_advanced {
                    self.fetch_at = now;
                    if let Some((_, until)) = &mut self.awaited_position {
                        *until = now + GAP_GRACE;
                    }
                }
            }
            (Input::Batch(_), _) => self.check_at = now,
            (Input::Refetch, _) => self.fetch_at = now,
            (Input::Checked(stored), _) => match (stored, self.running_check.take()) {
                (Some(stored), Some((began, then))) => {
                    self.check_finished(now, stored, then, outputs);
                    self.checked_at = began;
                }
                _ => self.check_at = aligned(now + RETRY_DELAY),
            },
            _ => {}
        }

        let reached = self.position.map(|position| position.number);
        self.awaited_position.take_if(|(stored, _)| Some(stored.number) <= reached);
        if let Some((stored, _)) = self.awaited_position.take_if(|(_, until)| *until <= now) {
            self.skip_to(now, stored, outputs);
        }

        if self.running_check.is_none() && self.check_at <= now {
            self.running_check = Some((now, self.position));
            self.check_at = aligned(now + CHECK_PERIOD);
            outputs.push(Output::Check);
        }

        if self.fetch_at <= now {
            self.fetch_at = now + REFETCH_PERIOD;
            if let Some(host) = &self.host
                && self.position.is_some()
            {
                outputs.push(Output::Fetch(host.clone(), self.topic.clone(), self.position));
            }
        }
    }

    fn deadline(&self) -> Option<Time> {
        let check_at = self.running_check.is_none().then_some(self.check_at);
        [check_at, self.awaited_position.map(|(_, until)| until)]
            .into_iter()
            .flatten()
            .min()
    }

    fn refetch_at(&self) -> Option<Time> {
        Some(self.fetch_at)
    }

    fn source(&self) -> Option<&Pid> {
        self.host.as_ref()
    }
}
