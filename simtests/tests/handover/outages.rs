//! Moves to nodes on which no child can start.

use std::time::Duration;

use process_hub_core::config::Migration;
use process_hub_core::driver::{Reply, Request};
use process_hub_simtests::scenario::Cluster;

/// The child would return with its node, but its state would not.
#[test]
fn a_leave_with_a_disk_deposits_a_state_that_all_takers_refuse() {
    let mut cluster = Cluster::with_disks(2, true, |hub| hub.migration = Migration::hot_swap().with_handover());
    cluster.start("n1", &["c1"]);
    let leaver = cluster.host_of("c1");
    cluster.starts_fail_on(if leaver == "n1" { "n2" } else { "n1" }, true);

    let leave = cluster.ask(&leaver, Request::Leave { deadline: Duration::from_secs(3) });
    assert_eq!(cluster.answer(&leaver, leave), Reply::Left(0));
}
