//! Tests of what S16 requires of a node that leaves.

use super::handover::{bench, left};
use super::*;

/// Asks host 0 to leave within `seconds`.
fn leaves(bench: &mut Bench, seconds: u64) {
    let request = Request::Leave { deadline: Duration::from_secs(seconds) };
    bench.input(0, &Input::Request { id: RequestId(7), request });
}

#[test]
fn s16_heeds_the_deadline_of_an_earlier_attempt_to_leave() {
    for seconds in [1, 20] {
        let mut bench = bench(|_| {});
        bench.run(0, 1, 10);
        let request =
            Request::TryLeave { hub: None, deadline: Duration::from_secs(seconds), guards_last_copies: false };
        bench.input(0, &Input::Request { id: RequestId(6), request });
        leaves(&mut bench, 20);
        bench.wait(SECOND);
        bench.reply(0, 7, Reply::Left(1));
        assert_eq!(bench.fired().contains(&"S16"), seconds == 20);
    }
}

#[test]
fn s16_node_leaves_with_running_child() {
    for (seconds, ended) in [(20, false), (20, true), (1, false)] {
        let mut bench = bench(|_| {});
        bench.run(0, 1, 10);
        leaves(&mut bench, 20);
        leaves(&mut bench, seconds);
        bench.wait(SECOND);
        if ended {
            bench.end(0, 1, StopReason::Leaving);
            bench.exit(0, 1, ExitReason::Shutdown);
        }
        bench.reply(0, 7, Reply::Left(0));
        assert_eq!(bench.fired().contains(&"S16"), seconds == 20 && !ended, "{:?}", bench.watch.violations);
    }
}

/// If `apart`, the next owner lost contact with the leaving node and started the child afresh. The leaving node may
/// then drop its state, except under `Divergence`, which must merge it.
#[test]
fn s16_node_leaves_with_unmerged_state() {
    for (apart, merges) in [(true, false), (true, true), (false, false)] {
        let mut bench = left();
        bench.watch.truth.bounds.merges = merges;
        bench.ask_start(0, 1, 10, true);
        bench.started(0, 1, &[pid(0, 1)]);
        if apart {
            bench.view(1, &[1]);
            bench.run(1, 1, 10);
            bench.view(1, &[0, 1]);
        }
        leaves(&mut bench, 20);
        let before = bench.watch.violations.len();
        bench.reply(0, 7, Reply::Left(0));
        assert_eq!(bench.watch.violations.len() > before, merges || !apart, "{:?}", bench.watch.violations);
    }
}

/// Even under a quorum with leases, a node must not leave before it hands over a state, unless it has lost the quorum.
#[test]
fn s16_a_node_that_leaves_with_a_state() {
    for locked in [false, true] {
        let mut bench = left();
        bench.ask_start(0, 1, 10, true);
        bench.started(0, 1, &[pid(0, 1)]);
        (bench.watch.truth.bounds.quorum, bench.watch.truth.bounds.lease) = (2, SECOND);
        leaves(&mut bench, 20);
        bench.watch.truth.hosts[0].locked = locked;
        bench.reply(0, 7, Reply::Left(0));
        assert_eq!(bench.fired().contains(&"S16"), !locked, "{:?}", bench.watch.violations);
    }
}
