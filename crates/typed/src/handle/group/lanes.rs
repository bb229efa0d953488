//! Decides which member of a group gets its message next.

use std::collections::VecDeque;

use litemap::LiteMap;

/// Items that wait for one of a limited number of slots, in several queues called lanes. A free slot goes to the lane
/// that holds the fewest slots, so a stalled lane gets more than its share only once the other lanes are empty.
pub(super) struct Lanes<T> {
    lanes: Vec<Lane<T>>,
    free_slots: usize,
}

struct Lane<T> {
    waiting: VecDeque<T>,
    in_flight: usize,
}

impl<T> Lanes<T> {
    pub(super) fn new<K: Ord>(items: impl IntoIterator<Item = (K, T)>, slots: usize) -> Self {
        let mut queues: LiteMap<K, VecDeque<T>> = LiteMap::new();
        for (lane, item) in items {
            queues.entry(lane).or_default().push_back(item);
        }

        Self {
            lanes: queues.into_iter().map(|(_, waiting)| Lane { waiting, in_flight: 0 }).collect(),
            free_slots: slots,
        }
    }

    /// Gives a free slot to an item. Returns the item with its lane, for [`Lanes::release`].
    pub(super) fn admit(&mut self) -> Option<(usize, T)> {
        let free = self.free_slots.checked_sub(1)?;
        let candidates = self.lanes.iter_mut().enumerate().filter(|(_, lane)| !lane.waiting.is_empty());
        let (number, lane) = candidates.min_by_key(|(_, lane)| lane.in_flight)?;
        self.free_slots = free;
        lane.in_flight += 1;
        lane.waiting.pop_front().map(|item| (number, item))
    }

    pub(super) fn release(&mut self, lane: usize) {
        self.lanes[lane].in_flight -= 1;
        self.free_slots += 1;
    }

    /// The items that never got a slot.
    pub(super) fn into_waiting(self) -> impl Iterator<Item = T> {
        self.lanes.into_iter().flat_map(|lane| lane.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::Lanes;

    #[test]
    fn a_stalled_lane_keeps_only_its_share() {
        let mut lanes = Lanes::new((0..10).map(|item| (item / 5, item)), 2);
        assert_eq!([lanes.admit(), lanes.admit(), lanes.admit()], [Some((0, 0)), Some((1, 5)), None]);

        for item in 6..10 {
            lanes.release(1);
            assert_eq!([lanes.admit(), lanes.admit()], [Some((1, item)), None]);
        }

        lanes.release(1);
        assert_eq!(lanes.admit(), Some((0, 1)));
        assert_eq!(lanes.into_waiting().collect::<Vec<_>>(), [2, 3, 4]);
    }
}
