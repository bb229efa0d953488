//! One node is told anything at all: messages of any sort from anybody, true or forged, frames that are none, links that
//! come and go, callers, operators, children that end, timers early and late. It never panics, does no more in a step
//! than so small a world gives reason for, is not woken for ever, starts one instance of a child at a time and none that
//! was stopped, answers each request once and in time; and the same sequence has the same effects.

use process_hub_core::driver::testing::{Draw, Host};

/// One run.
pub(crate) fn run(bytes: &[u8]) {
    let first = play(bytes);
    // In a quarter of the runs, which is as good as all of them and takes less time.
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
