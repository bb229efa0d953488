//! The core, as a custom driver uses it, and the driver on a custom runtime.

use std::collections::BTreeSet;
use std::future::Ready;
use std::time::Duration;

use bytes::Bytes;
use process_hub::conformance::{Violations, run_with_threads};
use process_hub::core::config::HubOptions;
use process_hub::core::driver::{Belongings, ChildEvent, DropCause, Effect, Input, SendOptions, Trial};
use process_hub::core::id::{Addr, Kind, RequestId};
use process_hub::core::links::{LinkId, Links};
use process_hub::core::monitor::WatchFrom;
use process_hub::core::{LeaveAccount, Node, NotTaking, Time};
use process_hub::{ChildId, HubId, NodeId, NodeOptions, Runtime, Transport};
use promise_4e9edfe::{Outcome, any, fields, signatures, variants};
use smol_str::SmolStr;

variants! {
    Effect { PeerLoss { hub: HubId, node: NodeId, account: LeaveAccount } }
    Input { CutOff { hub: HubId, id: ChildId, callbacks: u64, tasks: u64 } }
    ChildEvent { SnapshotPending { attempt: u32, is_busy: bool }, StateTried { trial: Trial } }
    Trial {
        Passed,
        Inconclusive,
        Undecodable { reason: SmolStr },
        Pending,
        CannotServe { reason: SmolStr, state: Bytes, belongings: Option<Box<Belongings>> },
    }
    WatchFrom { Again(RequestId) }
    NotTaking { Refuses(SmolStr) }
}

fields! {
    HubOptions { kinds: Option<BTreeSet<Kind>>, reports_trials: bool }
    NodeOptions { handover: bool }
}

signatures! {
    SendOptions::mark_from_callback(&mut SendOptions) -> ();
    Node::leave_account(&Node) -> Option<LeaveAccount>;
    Links::with_seeds(Links, &[Addr]) -> Links;
    Links::resolved(&mut Links, Time, &Node, LinkId, &[Addr]) -> ();
    Links::failed(&mut Links, LinkId, &str) -> ();
    Links::next_urgent(&mut Links) -> Option<Input>;
}

fn enter(runtime: &impl Runtime, work: &mut dyn FnMut()) {
    runtime.enter(work);
}

async fn conforms<T: Transport>(runtime: impl Runtime) -> Result<(), Violations> {
    let sleep = any::<fn(Duration) -> Ready<()>>();
    let node = any::<fn(&'static str) -> (T, String)>();
    run_with_threads(runtime, sleep, node, std::thread::spawn).await
}

/// A driver may label its metrics with this name.
pub(crate) fn drop_causes() -> Outcome {
    assert_eq!(DropCause::Watch.name(), "watch");
    Ok(())
}
