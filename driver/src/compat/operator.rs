//! Methods that moved to [`Operator`](crate::Operator).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::Mismatch;
use process_hub_core::id::{ChildId, NodeId, Pid};
use process_hub_core::spec::Labels;
use process_hub_core::steering::{Change, Explanation, Plan, SharedSettings, Steering};

use crate::error::{ResetError, SteerError};
use crate::shared::Hub;

impl Hub {
    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().migrate(id, to, timeout)`")]
    pub async fn migrate(&self, id: &ChildId, to: &NodeId, timeout: Duration) -> Result<Pid, SteerError> {
        self.operator().migrate(id, to, timeout).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().cordon()`")]
    pub async fn cordon(&self) -> Result<(), SteerError> {
        self.operator().cordon().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().uncordon()`")]
    pub async fn uncordon(&self) -> Result<(), SteerError> {
        self.operator().uncordon().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().drain(deadline)`")]
    pub async fn drain(&self, deadline: Duration) -> Result<u64, SteerError> {
        self.operator().drain(deadline).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().undrain()`")]
    pub async fn undrain(&self) -> Result<(), SteerError> {
        self.operator().undrain().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().set_weight(weight)`")]
    pub async fn set_weight(&self, weight: u32) -> Result<(), SteerError> {
        self.operator().set_weight(weight).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().set_labels(labels)`")]
    pub async fn set_labels(&self, labels: Labels) -> Result<(), SteerError> {
        self.operator().set_labels(labels).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().pause()`")]
    pub async fn pause(&self) -> Result<(), SteerError> {
        self.operator().pause().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().resume()`")]
    pub async fn resume(&self) -> Result<(), SteerError> {
        self.operator().resume().await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().forget_node(node)`")]
    pub async fn forget_node(&self, node: &NodeId) -> Result<(), SteerError> {
        self.operator().forget_node(node).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().steering()`")]
    #[must_use]
    pub fn steering(&self) -> Arc<Steering> {
        self.operator().steering()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().settings()`")]
    #[must_use]
    pub fn settings(&self) -> Arc<SharedSettings> {
        self.operator().settings()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().change_setting(name, value)`")]
    pub async fn change_setting(&self, name: &str, value: &str) -> Result<(), SteerError> {
        self.operator().change_setting(name, value).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().mismatches()`")]
    #[must_use]
    pub fn mismatches(&self) -> Arc<[Mismatch]> {
        self.operator().mismatches()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().protocols()`")]
    #[must_use]
    pub fn protocols(&self) -> Arc<BTreeMap<NodeId, u16>> {
        self.operator().protocols()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().explain(id)`")]
    pub async fn explain(&self, id: &ChildId) -> Result<Explanation, SteerError> {
        self.operator().explain(id).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().plan(change)`")]
    pub async fn plan(&self, change: Change) -> Result<Plan, SteerError> {
        self.operator().plan(change).await
    }

    #[doc(hidden)]
    #[deprecated(note = "use `hub.operator().reset_cluster_size(size)`")]
    pub async fn reset_cluster_size(&self, size: u32) -> Result<(), ResetError> {
        self.operator().reset_cluster_size(size).await
    }
}
