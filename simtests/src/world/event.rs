//! The event queue, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::net::SocketId;
use crate::base::HostId;

/// A scheduled event. It is small and `Copy`, because payloads are stored elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A node's timer fires, unless it has been rescheduled.
    Tick { host: HostId },
    /// A host that was busy or paused processes its inbox.
    Wake { host: HostId },
    /// The timer of a node's links fires, unless it has been rescheduled.
    LinksTimeout { host: HostId },
    /// The oldest frame in flight from a socket reaches the other end.
    Frame(SocketId),
    /// A socket has room again.
    Writable(SocketId),
    /// A connection attempt reaches the dialled host.
    Syn(SocketId, HostId),
    /// "Connection refused" reaches the dialler.
    Refuse(SocketId),
    /// The dialler's machine gives up, unless it has connected.
    ConnectTimeout(SocketId),
    /// A delayed or duplicated relayed frame arrives.
    LateFrame { index: usize },
    /// A task of a process is due, unless that process has ended.
    Task(ProcessId, Task),
}

/// A host and the number of one of its incarnations.
pub(crate) type ProcessId = (HostId, u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// The instance with this sequence number makes its next scheduled step.
    Child(u64, ChildStep),
    /// The driver delivers a delayed child event to its node.
    DelayedChildReport,
    /// The disk writes the next part of a save.
    Save,
    /// The disk reads the next part of a restore.
    Restore,
    /// The disk finishes a write of the durable state.
    Persist,
}

/// A scheduled step of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChildStep {
    /// The instance has started.
    Up,
    /// The instance failed to start.
    Fail,
    /// The instance was asked to stop while it started, and abandoned its start.
    GiveUp,
    /// The instance stopped on request.
    Stopped,
    /// The instance did not stop in time and is killed.
    Killed,
    /// The instance exits normally by itself.
    Done,
    /// The instance exits with an error.
    Error,
    /// The instance finishes handling its current message.
    Handle,
    /// The instance's snapshot is ready.
    SnapshotReady { attempt: u32 },
    /// The driver reports that the snapshot takes a while.
    SnapshotPending { attempt: u32, is_busy: bool },
    /// The instance has adopted a handed-over state.
    StateAdopted,
    /// The instance's `begin_serving` returns.
    ServingBegun,
    /// The alter handlers have returned the instance's spec.
    Altered,
    /// The instance's idle time is over.
    Idle,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    time: u64,
    sequence: u64,
    event: Event,
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.time, self.sequence).cmp(&(other.time, other.sequence))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// Scheduled events, earliest first. Events with equal times keep their insertion order.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    heap: BinaryHeap<Reverse<Entry>>,
    sequence: u64,
}

impl Queue {
    pub(crate) fn push(&mut self, time: u64, event: Event) {
        self.sequence += 1;
        self.heap.push(Reverse(Entry { time, sequence: self.sequence, event }));
    }

    pub(crate) fn next_time(&self) -> Option<u64> {
        self.heap.peek().map(|entry| entry.0.time)
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, Event)> {
        self.heap.pop().map(|entry| (entry.0.time, entry.0.event))
    }
}

/// A timer that can be brought forward. The queue cancels nothing, so the timer ignores its outdated events.
#[derive(Debug, Default)]
pub(super) struct Timer(Option<u64>);

impl Timer {
    /// Schedules `event`, unless the timer fires by then anyway.
    pub(super) fn set(&mut self, queue: &mut Queue, at: u64, event: Event) {
        if self.0.is_none_or(|planned| planned > at) {
            self.0 = Some(at);
            queue.push(at, event);
        }
    }

    /// Whether the event that was scheduled for `time` counts. If so, the timer is no longer set.
    pub(super) fn fire(&mut self, time: u64) -> bool {
        self.0.take_if(|at| *at == time).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_pop_by_time_then_insertion() {
        let mut queue = Queue::default();
        queue.push(5, Event::Tick { host: 0 });
        queue.push(3, Event::Tick { host: 1 });
        queue.push(5, Event::Tick { host: 2 });
        assert_eq!(queue.next_time(), Some(3));

        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        let expected = [(3, 1), (5, 0), (5, 2)].map(|(time, host)| (time, Event::Tick { host }));
        assert_eq!(order, expected);
    }
}
