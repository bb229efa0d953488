//! Decides whether the shards of a kind still move away from a node that leaves or drains (rule 90).
//!
//! A node that could host the kind does not prove that every shard moves. A custom distribution may name no other owner,
//! and a move may wait behind the handovers of other children. So the node watches its shards instead of predicting.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use process_hub_typed::core::Time;

/// After this long without a move, the remaining shards count as staying.
const STALL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Vacating {
    /// How many shards run here, and since when that number has not fallen.
    shards: usize,
    since: Time,
}

impl Vacating {
    /// The state after `before`, now that this many shards run here.
    pub(crate) fn after(before: Option<Self>, now: Time, shards: usize) -> Self {
        Self {
            shards,
            since: before
                .filter(|before| before.shards <= shards)
                .map_or(now, |before| before.since),
        }
    }

    pub(crate) fn has_stalled(self, now: Time) -> bool {
        self.shards > 0 && now.since(self.since) >= STALL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_have_stalled_while_some_remain_and_none_moves() {
        let mut state = None;
        for (second, shards, has_stalled) in
            [(0, 9, false), (1, 9, false), (2, 3, false), (4, 3, true), (5, 4, true), (6, 1, false), (9, 0, false)]
        {
            let now = Time::ZERO + Duration::from_secs(second);
            let next = Vacating::after(state, now, shards);
            assert_eq!(next.has_stalled(now), has_stalled, "second {second}");
            state = Some(next);
        }
        assert!(state.is_some_and(|empty| !empty.has_stalled(Time::ZERO + 9 * STALL)));
    }
}
