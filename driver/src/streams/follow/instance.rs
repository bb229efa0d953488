//! Follows the events of an ordinary (not durable) child. Each instance numbers its own events, so subscribers get a
//! gap (a notice that they may have missed events) whenever the instance changes.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::Pid;

use super::{Follower, Input, Output, REFETCH_PERIOD, advance};
use crate::streams::wire::{Batch, Position, Topic};

/// How long a follower waits for the last events of an instance that has left the registry. It then waits equally long
/// for a successor instance.
const LINGER: Duration = Duration::from_secs(1);
/// The longest time that a datagram may be in transit, and so how long entries stay in `former_sources`.
const MAX_TRANSIT_TIME: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(in crate::streams) struct InstanceFollower {
    /// The instance that the registry shows.
    registered_pid: Option<Pid>,
    source: Option<Source>,
    /// For each instance that the follower has stopped following: the position that it had reached, and when it
    /// stopped. If the follower returns to such an instance, a late batch must not move its position backwards.
    former_sources: Vec<(Position, Time)>,
    /// When to report that the child has no instance. Initially time zero, so that a subscription to a child without an
    /// instance begins at once.
    absent_at: Option<Time>,
}

#[derive(Debug)]
struct Source {
    pid: Pid,
    stream_epoch: u64,
    /// How far the follower has read this instance's events; `None` until the instance's node has answered.
    position: Option<Position>,
    fetch_at: Time,
    /// When to stop following this instance.
    leave_at: Option<Time>,
}

impl InstanceFollower {
    pub(in crate::streams) fn new() -> Self {
        Self { absent_at: Some(Time::ZERO), ..Self::default() }
    }
}

impl Source {
    fn new(now: Time, pid: Pid) -> Self {
        Self { stream_epoch: Position::start_of(&pid).epoch, pid, position: None, fetch_at: now, leave_at: None }
    }

    fn receive(&mut self, now: Time, batch: Batch, left: &[(Position, Time)], outputs: &mut Vec<Output>) {
        if batch.is_last {
            self.leave_at = Some(now);
        }
        let is_first = self.position.is_none();
        let position = self.position.get_or_insert_with(|| {
            outputs.push(Output::Gap);
            let seen = left.iter().filter(|(left, _)| left.epoch == self.stream_epoch).map(|(left, _)| left.number);
            Position { number: seen.fold(batch.before.number, u64::max), ..batch.before }
        });
        if advance(position, batch, outputs) || is_first {
            self.fetch_at = now;
        }
    }

    /// Whether the wait for this instance's last events is over. Called once the registry no longer shows it.
    fn may_leave(&mut self, now: Time) -> bool {
        self.position.is_none() || *self.leave_at.get_or_insert(now + LINGER) <= now
    }
}

impl Follower for InstanceFollower {
    fn step(&mut self, now: Time, input: Input, outputs: &mut Vec<Output>) {
        // Treat every `Located` input as a change, even if it shows the same value: an instance may have started and
        // ended between two reads of the registry.
        let mut has_changed = matches!(input, Input::Located(_));
        match (input, &mut self.source) {
            (Input::Located(pid), _) => self.registered_pid = pid,
            (Input::Batch(batch), Some(source)) if batch.before.epoch == source.stream_epoch => {
                source.receive(now, batch, &self.former_sources, outputs);
            }
            _ => {}
        }
        let located = self.registered_pid.as_ref();
        if let Some(source) = self.source.take_if(|source| Some(&source.pid) != located && source.may_leave(now)) {
            self.former_sources.retain(|(_, at)| now.since(*at) < MAX_TRANSIT_TIME);
            self.former_sources.extend(source.position.map(|position| (position, now)));
            has_changed = true;
        }
        self.source = self.source.take().or_else(|| Some(Source::new(now, located?.clone())));
        let Some(source) = &mut self.source else {
            self.absent_at = self.absent_at.or(has_changed.then_some(now + LINGER));
            return outputs.extend(self.absent_at.take_if(|at| *at <= now).map(|_| Output::Gap));
        };
        self.absent_at = None;
        if source.fetch_at <= now {
            source.fetch_at = now + REFETCH_PERIOD;
            outputs.push(Output::Fetch(source.pid.node.clone(), Topic::Instance(source.stream_epoch), source.position));
        }
    }

    fn deadline(&self) -> Option<Time> {
        let Some(source) = &self.source else { return self.absent_at };
        let leave_at = source.leave_at.filter(|_| Some(&source.pid) != self.registered_pid.as_ref());
        leave_at.into_iter().chain([source.fetch_at]).min()
    }
}
