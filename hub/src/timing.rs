//! Duration metrics for the `metrics` crate. Without the `metrics` feature, all of this compiles to nothing.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::{HubId, NodeId};

use crate::runtime::AnyRuntime;

/// The duration metrics of one hub on one node.
pub(crate) struct Timing {
    #[cfg(feature = "metrics")]
    calls: metrics::Histogram,
    #[cfg(feature = "metrics")]
    failed_calls: metrics::Counter,
    #[cfg(feature = "metrics")]
    pauses: metrics::Histogram,
    #[cfg(feature = "metrics")]
    moves: metrics::Histogram,
}

#[cfg(feature = "metrics")]
impl Timing {
    pub(crate) fn new(node: &NodeId, hub: &HubId) -> Self {
        let labels = [("node", node.to_string()), ("hub", hub.to_string())];
        Self {
            calls: metrics::histogram!("process_hub_call_duration_seconds", &labels),
            failed_calls: metrics::counter!("process_hub_call_failures_total", &labels),
            pauses: metrics::histogram!("process_hub_handover_pause_seconds", &labels),
            moves: metrics::histogram!("process_hub_redistribution_duration_seconds", &labels),
        }
    }

    /// Records the duration of a call, from sending to the reply.
    pub(crate) fn called(&self, runtime: &AnyRuntime, began: Time, succeeded: bool) {
        self.calls.record(runtime.now().since(began));
        if !succeeded {
            self.failed_calls.increment(1);
        }
    }

    /// Records how long a child was paused during the handover of its state.
    pub(crate) fn paused(&self, span: Duration) {
        self.pauses.record(span);
    }

    /// Records how long it took to finish all moves caused by a membership change or an operator.
    pub(crate) fn moved(&self, span: Duration) {
        self.moves.record(span);
    }
}

#[cfg(not(feature = "metrics"))]
impl Timing {
    pub(crate) fn new(_: &NodeId, _: &HubId) -> Self {
        Self {}
    }

    pub(crate) fn called(&self, _: &AnyRuntime, _: Time, _: bool) {}

    pub(crate) fn paused(&self, _: Duration) {}

    pub(crate) fn moved(&self, _: Duration) {}
}
