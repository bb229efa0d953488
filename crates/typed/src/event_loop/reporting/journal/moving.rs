//! Logs the moves to and from this node: one line for all moves that a membership change or an operator caused.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use process_hub_core::id::{HubId, NodeId};
use process_hub_core::{Hub, Time};

use super::seconds;

/// A batch of moves ends after this long without a move, if this node has nothing left to move, start or stop. The wait
/// is needed because other nodes may be about to send more children.
const BATCH_END_QUIET_PERIOD: Duration = Duration::from_secs(1);
/// A batch of moves ends after this long without a move even if work is still pending, as when a child cannot start.
const UNSETTLED_QUIET_PERIOD: Duration = Duration::from_secs(10);

/// A batch of moves that share one log line.
#[derive(Debug)]
pub(super) struct MoveBatch {
    started_at: Time,
    last_move_at: Time,
    moved_in: BTreeMap<NodeId, usize>,
    moved_out: BTreeMap<NodeId, usize>,
    /// Children that began to serve on this node during the batch.
    pub(super) started: usize,
    /// Children whose state was handed over, to or from this node, during the batch.
    pub(super) with_state: usize,
}

impl MoveBatch {
    pub(super) fn new(now: Time) -> Self {
        Self {
            started_at: now,
            last_move_at: now,
            moved_in: BTreeMap::new(),
            moved_out: BTreeMap::new(),
            started: 0,
            with_state: 0,
        }
    }

    pub(super) fn record_move_in(&mut self, now: Time, from: NodeId) {
        self.last_move_at = now;
        *self.moved_in.entry(from).or_default() += 1;
    }

    pub(super) fn record_move_out(&mut self, now: Time, to: &NodeId) {
        self.last_move_at = now;
        self.count_move_out(to);
    }

    pub(super) fn count_move_out(&mut self, to: &NodeId) {
        *self.moved_out.entry(to.clone()).or_default() += 1;
    }

    /// Keeps the batch open for a child that has stopped here, and is about to serve elsewhere.
    pub(super) fn record_departure(&mut self, now: Time) {
        self.last_move_at = now;
    }

    pub(super) fn is_over(&self, now: Time, hub: &Hub, is_any_in_transit: bool) -> bool {
        let rest = now.since(self.last_move_at);
        let is_settled = || hub.is_settled() && hub.starting_len() == 0 && !is_any_in_transit;
        rest >= UNSETTLED_QUIET_PERIOD || rest >= BATCH_END_QUIET_PERIOD && is_settled()
    }

    /// Logs the batch and returns its duration, unless no child has moved.
    pub(super) fn log(&self, hub: &HubId) -> Option<Duration> {
        if self.moved_in.is_empty() && self.moved_out.is_empty() {
            return None;
        }

        let from = format_counts(&self.moved_in);
        let to = format_counts(&self.moved_out);
        let came: usize = self.moved_in.values().sum();
        let went: usize = self.moved_out.values().sum();

        // A node that has just joined does not know where some of its new children ran before, so they are missing from
        // `came`. Count them as `others`.
        let others = self.started.saturating_sub(came);
        let took = self.last_move_at.since(self.started_at);
        let with_state = self.with_state;
        let seconds = seconds(took);
        crate::log::info!(%hub, came, from, went, to, others, with_state, seconds, "children have moved");
        Some(took)
    }
}

/// Formats counts per node, like `12 n2, 7 n3`. `None` if there are none.
fn format_counts(nodes: &BTreeMap<NodeId, usize>) -> Option<String> {
    let mut text = String::new();
    for (node, count) in nodes {
        let comma = if text.is_empty() { "" } else { ", " };
        // Writing into a string cannot fail.
        let _ = write!(text, "{comma}{count} {node}");
    }

    (!text.is_empty()).then_some(text)
}
