//! Start requests.

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::request::{StartOptions, StartOutcome, StopOptions, StopOutcome};
use process_hub_simtests::scenario::Cluster;

/// A large request is processed in several slices. A caller that does not wait for the outcome is answered after the
/// last slice, not the first.
#[test]
fn unawaited_request_is_answered_after_last_slice() {
    let mut c = Cluster::with(2, |hub| hub.slice = Some(2));
    let names = ["a", "b", "c", "d", "e"];
    let children = names.iter().map(|name| c.spec(name)).collect();
    let options = StartOptions { wait: false, ..StartOptions::default() };
    assert_eq!(c.start_specs("n1", children, options), Ok(StartOutcome::Initiated));
    assert_eq!(c.declared("n1"), names.len());

    let hub = HubId::new("hub").expect("a name");
    let ids = names.map(|name| ChildId::new(name).expect("a name")).to_vec();
    let options = StopOptions { wait: false, ..StopOptions::default() };
    let request = c.ask("n1", Request::Stop { hub, ids, options });
    assert_eq!(c.answer("n1", request), Reply::Stop(Ok(StopOutcome::Initiated)));
    assert_eq!(c.declared("n1"), 0);
}
