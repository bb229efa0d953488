//! Duration metrics for the `metrics` crate. Without the `metrics` feature, nothing is recorded.

#[cfg(feature = "metrics")]
mod calls;

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::{ChildId, HubId, NodeId};

use crate::child::kinds::Kinds;
use crate::observe::vitals::Vitals;
use crate::runtime::AnyRuntime;
use crate::shared::error::CallError;

/// The duration metrics of one hub on one node.
pub(crate) struct Timing {
    pub(crate) vitals: Arc<Vitals>,
    #[cfg(feature = "metrics")]
    calls: calls::Calls,
    #[cfg(feature = "metrics")]
    pauses: metrics::Histogram,
    #[cfg(feature = "metrics")]
    moves: metrics::Histogram,
}

/// Builds a metric's label, with each backslash doubled. The Prometheus exporter reads a single backslash as an escape
/// where one could begin, so `h\x` and `h\\x` would be one series. It exports doubled backslashes correctly.
#[cfg(feature = "metrics")]
pub(crate) fn label(key: &'static str, value: &str) -> metrics::Label {
    metrics::Label::new(key, value.replace('\\', "\\\\"))
}

#[cfg(feature = "metrics")]
impl Timing {
    pub(crate) fn new(node: &NodeId, hub: &HubId, kinds: &Kinds) -> Self {
        let labels = [label("node", node.as_str()), label("hub", hub.as_str())];
        let vitals = Arc::<Vitals>::default();
        Self {
            calls: calls::Calls::new(labels.clone(), kinds, vitals.clone()),
            vitals,
            pauses: metrics::histogram!("process_hub_handover_pause_seconds", labels.iter()),
            moves: metrics::histogram!("process_hub_redistribution_duration_seconds", labels.iter()),
        }
    }

    /// Records the duration of a call, from sending to the reply.
    pub(crate) fn record_call(
        &self,
        runtime: &AnyRuntime,
        began: Time,
        kind: &str,
        id: &ChildId,
        error: Option<&CallError>,
    ) {
        self.calls.record(kind, began..runtime.now(), id, error);
    }

    /// Like [`Timing::record_call`], for a successful direct call (one that went straight to a local child's mailbox).
    /// `kind` is the index of the child's kind among the hub's kinds.
    pub(crate) fn record_direct_call(&self, runtime: &AnyRuntime, began: Time, kind: u32, id: &ChildId) {
        self.calls.record_reply(kind, began..runtime.now(), id);
    }

    /// Records how long a child was paused during the handover of its state.
    pub(crate) fn record_pause(&self, span: Duration) {
        self.pauses.record(span);
    }

    /// Records how long it took to finish all moves caused by a membership change or an operator.
    pub(crate) fn record_moves(&self, span: Duration) {
        self.moves.record(span);
    }
}

#[cfg(not(feature = "metrics"))]
impl Timing {
    pub(crate) fn new(_: &NodeId, _: &HubId, _: &Kinds) -> Self {
        Self { vitals: Arc::default() }
    }

    pub(crate) fn record_call(&self, _: &AnyRuntime, _: Time, _: &str, _: &ChildId, _: Option<&CallError>) {}

    pub(crate) fn record_direct_call(&self, _: &AnyRuntime, _: Time, _: u32, _: &ChildId) {}

    pub(crate) fn record_pause(&self, _: Duration) {}

    pub(crate) fn record_moves(&self, _: Duration) {}
}
