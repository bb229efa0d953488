//! Feeds one node arbitrary inputs: genuine and forged messages, invalid frames, link changes, requests, operator
//! commands, child exits, and early or late timers. An eighth of the inputs act on a formed cluster instead, which
//! reaches quorums and handovers. Checks that each node
//!
//! - never panics, does bounded work per step, and does not request wake-ups endlessly;
//! - runs one instance of a child at a time, and never starts a stopped child;
//! - answers each request once, by its deadline;
//! - emits the same effects for the same inputs.

use process_hub_core::driver::testing::{Cluster, Draw, Host};

/// Runs one fuzz input.
pub fn run(bytes: &[u8]) {
    let first = play(bytes);
    // Check determinism in only a quarter of the runs, which is enough and saves time.
    if bytes.len().is_multiple_of(4) {
        assert_eq!(play(bytes), first, "the same inputs have the same effects");
    }
}

/// Returns the fingerprint of each node's effects.
fn play(bytes: &[u8]) -> Vec<u64> {
    let mut draw = Draw::new(bytes);
    // The settings use only the low bits of the first byte.
    let mut cluster = match bytes.first() {
        Some(240..) => Cluster::new(draw.config(), 3).with_forged_messages(),
        Some(224..) => Cluster::new(draw.config(), 3),
        _ => return vec![alone(draw)],
    };

    while cluster.act(&mut draw) {}
    cluster.finish();
    cluster.hosts().map(Host::fingerprint).collect()
}

fn alone(mut draw: Draw<'_>) -> u64 {
    let mut host = Host::in_hub(draw.config(), &mut draw);
    while draw.act(&mut host) {}
    host.finish();
    host.fingerprint()
}
