//! A leave carries many states, or large ones, within the default timeout.

use std::time::Instant;

use super::Branch;
use super::bank::{peak_memory, run_if_asked};
use crate::support::process::assert_prints;

fn leave_with(count: usize, bytes: usize) {
    let leaver = Branch::start("n1", &[]);
    leaver.open_accounts(count, bytes);
    assert_prints(&leaver.node, &["pause"], "");
    let survivor = leaver.join("n2", 2, &[]);
    assert_prints(&survivor.node, &["ready", "--wait"], "");

    let before = peak_memory(leaver.node.os_pid());
    let began = Instant::now();
    leaver.terminate();
    let log = leaver.ends_well();
    let took = began.elapsed();

    survivor.assert_states_kept(count);
    eprintln!("{count} states of {bytes} bytes have left in {took:.1?}");
    eprintln!("the leaver, before: {before}; after: {:?}", &log[log.len() - 2..]);
    eprintln!("the survivor: {}", peak_memory(survivor.node.os_pid()));
}

#[test]
#[ignore = "long"]
fn a_leave_carries_100_000_small_states() {
    run_if_asked();
    leave_with(100_000, 1 << 10);
}

#[test]
#[ignore = "long"]
fn a_leave_carries_500_large_states() {
    run_if_asked();
    leave_with(500, 1 << 20);
}
