//! Records that the program of `process-hub run` has finished for good. The record is an idle child, `NAME:finished`, so
//! nodes that restart or join later get it with the registry, and do not run the program again.

use std::time::Duration;

use process_hub_typed::{ChildId, ChildSpec, Hub, SpecExt};

use crate::echo::Echo;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const START_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn marker(program: &ChildId) -> String {
    format!("{program}:finished")
}

pub(super) fn has_marker(hub: &Hub, program: &ChildId) -> bool {
    ChildId::new(marker(program)).is_ok_and(|id| hub.child(&id).lookup().is_some_and(|child| child.spec.is_some()))
}

/// Declares the marker. Retries while the hub refuses it, for example because it is locked.
pub(super) async fn declare_marker(hub: &Hub, program: &ChildId) {
    // A program's name is short and plain, so the id is valid.
    let Ok(spec) = ChildSpec::of::<Echo>(marker(program), ()) else { return };
    while !has_marker(hub, program) {
        if let Err(error) = hub.get_or_start_spec::<Echo>(spec.clone(), START_TIMEOUT).await {
            tracing::warn!(id = %program, %error, "the program's end is not recorded yet: another node may run it again");
            tokio::time::sleep(START_TIMEOUT).await;
        }
    }
}

pub(super) async fn until_marker_removed(hub: &Hub, program: &ChildId) {
    while has_marker(hub, program) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
