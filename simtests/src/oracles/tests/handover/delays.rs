//! Tests of the oracles for moves that are interrupted by a loss of quorum, or by a fence (the wait for a lost node's
//! lease to expire).

use super::*;

#[test]
fn s16_exempts_state_that_a_short_lock_dropped_and_reported() {
    for is_reported in [false, true] {
        let mut bench = bench(cold);
        let hook = |event| Effect::Hook { hub: hub_id(), event };
        bench.run(0, 1, 10);
        bench.show(0, Some(&row(10, &[pid(0, 1)])), 0);
        bench.freeze(0, 1);
        bench.end(0, 1, StopReason::Moved);
        bench.effect(0, &hook(HookEvent::QuorumLost { members: 1, needed: None }));
        if is_reported {
            bench.effect(0, &hook(HookEvent::MigrationFailed { id: child(), node: name(1), reason: "locked".into() }));
        }
        bench.effect(0, &hook(HookEvent::QuorumRegained { members: 2 }));
        bench.exit(0, 1, ExitReason::Shutdown);
        bench.run(1, 1, 10);
        assert_eq!(bench.fired().contains(&"S16"), !is_reported, "{:?}", bench.watch.violations);
    }
}

#[test]
fn s17_allows_for_the_fence_of_a_lost_successor() {
    let mut bench = half_way();
    bench.watch.truth.bounds.fence = 9 * SECOND;
    bench.see(&Seen::Died { host: 1 });
    bench.view(0, &[0]);
    bench.wait(10 * SECOND);
    assert!(!bench.fired().contains(&"S17"), "{:?}", bench.watch.violations);
    bench.wait(2 * SECOND);
    bench.assert_fired("S17");
}
