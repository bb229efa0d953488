//! The subscribers that the instances on this node know, as a state machine. It decides when one arrives or departs.
//!
//! A subscriber's node asks for a *seat* at each instance that it follows. The instance takes the changes of its seats
//! one by one, between its messages. A subscriber departs when it says so, when its node is lost, or when its seat has
//! been in doubt for some ticks: since its session broke, or since the seat was inherited.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};

use bytes::Bytes;
use process_hub_core::id::NodeId;
use process_hub_core::invariant;

use super::session::MAX_SILENT_TICKS;
use super::wire::{Address, Position, SubscriberId};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The instance must [admit](Seats::admit) or [refuse](Seats::refuse) the subscriber with this value.
    Arrives(SubscriberId, Bytes),
    Departs(SubscriberId),
}

#[derive(Clone, Debug)]
pub(super) struct Seat {
    /// The feed of the subscriber.
    pub(super) address: Address,
    pub(super) value: Bytes,
    /// The position after the last event for this subscriber alone; `None` until it has arrived. Each arrival begins
    /// an epoch.
    pub(super) position: Option<Position>,
    claim: Claim,
}

/// What the subscriber's node has last said about a seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    /// Nothing yet, to this instance.
    Inherited,
    Wanted,
    GivenUp,
}

/// The seats of one instance.
#[derive(Debug, Default)]
struct Table {
    seats: BTreeMap<SubscriberId, Seat>,
    /// The seats that may need a callback.
    changed: VecDeque<SubscriberId>,
    instance: Option<Waker>,
}

impl Table {
    fn note_change(&mut self, id: SubscriberId) {
        self.changed.push_back(id);
        if let Some(instance) = self.instance.take() {
            instance.wake();
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Seats {
    /// By epoch, for the instances that accept subscribers.
    tables: BTreeMap<u64, Table>,
    /// For how many ticks each doubtful seat has been in doubt.
    doubts: BTreeMap<(u64, SubscriberId), u8>,
}

impl Seats {
    pub(super) fn open(&mut self, epoch: u64) {
        self.tables.entry(epoch).or_default();
    }

    pub(super) fn close(&mut self, epoch: u64) {
        self.tables.remove(&epoch);
    }

    pub(super) fn is_open(&self, epoch: u64) -> bool {
        self.tables.contains_key(&epoch)
    }

    /// Whether the instance has a subscriber, or one that waits to arrive.
    pub(super) fn is_occupied(&self, epoch: u64) -> bool {
        self.tables.get(&epoch).is_some_and(|table| !table.seats.is_empty())
    }

    pub(super) fn has_doubts(&self) -> bool {
        !self.doubts.is_empty()
    }

    pub(super) fn get_mut(&mut self, epoch: u64, id: SubscriberId) -> Option<&mut Seat> {
        self.tables.get_mut(&epoch)?.seats.get_mut(&id)
    }

    /// The subscribers that have arrived, each with its position.
    pub(super) fn taken(&self, epoch: u64) -> impl Iterator<Item = (SubscriberId, &Seat, Position)> {
        let seats = self.tables.get(&epoch).into_iter().flat_map(|table| &table.seats);
        seats.filter_map(|(id, seat)| Some((*id, seat, seat.position?)))
    }

    /// Asks for a seat, or confirms one. Returns its position if the subscriber has arrived already.
    pub(super) fn claim(&mut self, epoch: u64, id: SubscriberId, address: Address, value: Bytes) -> Option<Position> {
        let table = self.tables.get_mut(&epoch)?;
        self.doubts.remove(&(epoch, id));
        if let Some(seat) = table.seats.get_mut(&id) {
            seat.claim = Claim::Wanted;
            return seat.position;
        }

        table
            .seats
            .insert(id, Seat { address, value, position: None, claim: Claim::Wanted });
        table.note_change(id);
        None
    }

    pub(super) fn give_up(&mut self, epoch: u64, id: SubscriberId) {
        self.doubts.remove(&(epoch, id));
        if let Some(table) = self.tables.get_mut(&epoch)
            && let Some(seat) = table.seats.get_mut(&id)
        {
            seat.claim = Claim::GivenUp;
            table.note_change(id);
        }
    }

    /// The subscriber departs unless it claims its seat again in time.
    pub(super) fn doubt(&mut self, epoch: u64, id: SubscriberId) {
        if self.get_mut(epoch, id).is_some_and(|seat| seat.claim != Claim::GivenUp) {
            self.doubts.entry((epoch, id)).or_default();
        }
    }

    pub(super) fn tick(&mut self) {
        let mut expired = Vec::new();
        for (key, ticks) in &mut self.doubts {
            *ticks += 1;
            if *ticks > MAX_SILENT_TICKS {
                expired.push(*key);
            }
        }

        for (epoch, id) in expired {
            self.give_up(epoch, id);
        }
    }

    pub(super) fn lose_node(&mut self, node: &NodeId) {
        let mut lost = Vec::new();
        for (epoch, table) in &self.tables {
            let of_node = table.seats.iter().filter(|(_, seat)| seat.address.node == *node);
            lost.extend(of_node.map(|(id, _)| (*epoch, *id)));
        }

        for (epoch, id) in lost {
            self.give_up(epoch, id);
        }
    }

    /// Takes over a predecessor's seat, without a change.
    pub(super) fn inherit(&mut self, epoch: u64, id: SubscriberId, address: Address, value: Bytes, position: Position) {
        if let Some(table) = self.tables.get_mut(&epoch) {
            let seat = Seat { address, value, position: Some(position), claim: Claim::Inherited };
            table.seats.insert(id, seat);
        }
    }

    /// The subscribers' nodes can find the instance from now on, so the time for their claims begins.
    pub(super) fn begin_serving(&mut self, epoch: u64) {
        let seats = self.tables.get(&epoch).into_iter().flat_map(|table| &table.seats);
        for (id, _) in seats.filter(|(_, seat)| seat.claim == Claim::Inherited) {
            self.doubts.entry((epoch, *id)).or_default();
        }
    }

    /// The instance's next change. A subscriber that has gone before its arrival causes none.
    pub(super) fn poll_change(&mut self, epoch: u64, instance: &Waker) -> Poll<Change> {
        let Some(table) = self.tables.get_mut(&epoch) else { return Poll::Pending };
        while let Some(id) = table.changed.pop_front() {
            let Some(seat) = table.seats.get(&id) else { continue };
            let has_arrived = seat.position.is_some();
            if seat.claim == Claim::GivenUp {
                table.seats.remove(&id);
                if has_arrived {
                    return Poll::Ready(Change::Departs(id));
                }
            } else if !has_arrived {
                return Poll::Ready(Change::Arrives(id, seat.value.clone()));
            }
        }

        table.instance = Some(instance.clone());
        Poll::Pending
    }

    pub(super) fn admit(&mut self, epoch: u64, id: SubscriberId, position: Position) {
        if let Some(seat) = self.get_mut(epoch, id) {
            invariant!(seat.position.is_none(), "a subscriber departs before it arrives again");
            seat.position = Some(position);
        }
    }

    /// Returns the address that needs to learn of the refusal.
    pub(super) fn refuse(&mut self, epoch: u64, id: SubscriberId) -> Option<Address> {
        Some(self.tables.get_mut(&epoch)?.seats.remove(&id)?.address)
    }
}
