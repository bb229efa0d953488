//! The shipped links on simulated sockets.

use std::time::Duration;

use process_hub_core::driver::Request;
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::request::Target;
use process_hub_simtests::scenario::Cluster;

/// Casts 16 MiB over one link, with a pause after each 256 KiB. Returns how often the link congested and drained.
fn congestions(pause: Duration) -> [u64; 2] {
    let mut c = Cluster::new(2);
    c.start("n1", &["c0"]);
    c.settle();

    let sender = if c.owners("n1", "c0") == ["n1"] { "n2" } else { "n1" };
    for operation in 1_000..1_064_u64 {
        let mut payload = operation.to_le_bytes().to_vec();
        payload.resize(256 << 10, 0);
        let hub = HubId::new("hub").unwrap();
        let to = Target::Child(ChildId::new("c0").unwrap());
        c.ask(sender, Request::Cast { hub, to, payload: payload.into() });
        c.run_for(pause);
    }

    c.run_for_secs(1);
    c.call(sender, "c0").unwrap();
    ["congestion", "link_drained"].map(|counter| c.counted(counter))
}

#[test]
fn only_volume_above_its_rate_congests_a_link() {
    assert_eq!(congestions(Duration::from_millis(5)), [0, 0]);
    assert_eq!(congestions(Duration::from_micros(100)), [1, 1]);
}

#[test]
fn forgotten_node_returns_with_an_earlier_clock() {
    let mut c = Cluster::new(3);
    c.crash("n3");
    c.settle();
    c.forget("n1", "n3").unwrap();
    c.run_for_secs(10);
    c.boot_with_older_clock("n3");
    c.settle();
    assert_eq!(c.view("n1"), ["n1", "n2", "n3"]);
}
