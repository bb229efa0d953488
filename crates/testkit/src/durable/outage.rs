//! [`Fault::Deadline`](crate::Fault::Deadline): an outage of the store that outlasts a deadline of the user's code.

use std::ops::RangeInclusive;
use std::time::Duration;

use process_hub_durable::__private::simulation::{Applied, Order};

use crate::store_faults::Outage;

/// Ordinary faults outlast shorter deadlines, and longer ones would take too long to simulate.
const SPANS_MS: RangeInclusive<u64> = 6_001..=600_000;
const MARGIN: Duration = Duration::from_secs(1);

impl Outage {
    /// Returns the outage's length if it begins with this turn.
    pub(super) fn stored(&mut self, now: Duration, wall_ms: u64, turn: &Applied) -> Option<Duration> {
        let Self::Planned(from, to, choice) = *self else { return None };
        let spans = turn.orders.iter().filter_map(|order| match order {
            Order::SetAlarm { at_ms, .. } => at_ms.checked_sub(wall_ms),
            Order::Request(_, pending) => pending.until_ms.checked_sub(wall_ms),
            _ => None,
        });
        let mut spans: Vec<_> = spans
            .filter(|span| SPANS_MS.contains(span) && (from..to).contains(&now))
            .collect();
        spans.sort_unstable();

        // A longer outage costs more, so each next deadline is a quarter as likely.
        let span = Duration::from_millis(*spans.get(choice.trailing_zeros() as usize / 2).or(spans.last())?) + MARGIN;
        *self = Self::Until(now + span);
        Some(span)
    }
}
