//! How long things take, for the recorder of the `metrics` crate. Without the feature of that name there is nothing here to keep or to do.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::{HubId, NodeId};

use crate::runtime::AnyRuntime;

/// The durations of one hub on one node.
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

    /// A call, from its sending to its reply.
    pub(crate) fn called(&self, runtime: &AnyRuntime, began: Time, succeeded: bool) {
        self.calls.record(runtime.now().since(began));
        if !succeeded {
            self.failed_calls.increment(1);
        }
    }

    /// For how long a child stood still while its state was taken elsewhere.
    pub(crate) fn paused(&self, span: Duration) {
        self.pauses.record(span);
    }

    /// How long it took until all had moved that a change of the nodes, or an operator, has moved.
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
