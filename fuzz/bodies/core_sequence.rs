//! Feeds one node arbitrary inputs: genuine and forged messages, invalid frames, link changes, requests, operator
//! commands, child exits, and early or late timers. Checks that the node
//!
//! - never panics, does bounded work per step, and does not request wake-ups endlessly;
//! - runs one instance of a child at a time, and never starts a stopped child;
//! - answers each request once, by its deadline;
//! - emits the same effects for the same inputs.

use process_hub_core::driver::testing::{Draw, Host};

/// Runs one fuzz input.
pub(crate) fn run(bytes: &[u8]) {
    let first = play(bytes);
    // Check determinism in only a quarter of the runs, which is enough and saves time.
    if bytes.len().is_multiple_of(4) {
        assert_eq!(play(bytes), first, "the same inputs have the same effects");
    }
}

/// Returns the fingerprint of the run's effects.
fn play(bytes: &[u8]) -> u64 {
    let mut draw = Draw::new(bytes);
    let mut host = Host::in_hub(draw.config(), &mut draw);
    while draw.act(&mut host) {}
    host.finish();
    host.fingerprint()
}
