//! Tests of the oracles for quorums and fencing tokens.

use super::*;

impl Bench {
    /// Creates three hosts that have long shared one view, under a quorum of two.
    pub(super) fn quorate() -> Self {
        let mut bench = Self::settled(3);
        let bounds = &mut bench.watch.truth.bounds;
        bounds.quorum = 2;
        bounds.tokens = true;
        bounds.mutex = true;
        bench
    }

    fn run_with(&mut self, host: HostId, sequence: u64, lineage: u32, counter: u64) {
        let pid = pid(host, sequence);
        let spec = Arc::new(spec(10));
        let token = Token { lineage, counter, node: pid.node.clone(), boot: pid.boot };
        self.announce(host);
        self.effect(host, &Effect::Start { hub: hub_id(), spec, pid, token, role: Role::Active, standby: false });
        self.see(&Seen::Serving { host, sequence });
    }
}

#[test]
fn locked_a_start_without_a_quorum() {
    let mut bench = Bench::quorate();
    bench.view(0, &[0, 1]);
    bench.start(0, 1, 10);
    bench.assert_quiet();

    let mut bench = Bench::quorate();
    bench.view(0, &[0]);
    bench.start(0, 1, 10);
    bench.assert_fired("LOCKED");
}

/// A hub that has lost its quorum must stop its children within the stop timeout plus a margin, unless the host is
/// stalled.
#[test]
fn locked_locked_hub_keeps_running_copy() {
    for (is_stopped, stalled) in [(false, false), (true, false), (false, true)] {
        let mut bench = Bench::quorate();
        bench.run_with(0, 1, 0, 1);
        bench.watch.truth.hosts[0].locked = true;
        if stalled {
            bench.see(&Seen::Stalled { host: 0, on: true });
        }

        bench.wait(SECOND);
        bench.wait(SECOND);
        bench.assert_quiet();

        if is_stopped {
            bench.stop(0, 1);
        }
        bench.wait(2 * SECOND);
        assert_eq!(bench.fired().contains(&"LOCKED"), !is_stopped && !stalled, "{:?}", bench.watch.violations);
    }
}

#[test]
fn outrank_promotion_below_known_token() {
    for counter in [7, 8] {
        let mut bench = Bench::settled(2);
        bench.watch.truth.bounds.one_active = true;
        bench.run(0, 1, 10);
        bench.show(0, Some(&row(10, &[pid(0, 1), pid(1, 7)])), 1);

        let token = Token { counter, ..token(&pid(0, 1)) };
        let hub = hub_id();
        let id = child();
        bench.effect(0, &Effect::SetRole { hub, id, sequence: 1, role: Role::Active, token });
        assert_eq!(bench.fired().contains(&"OUTRANK"), counter == 7);
    }
}

/// Under every partition strategy, a node that knows the fencing token of a child's former owner must start the child
/// with a higher token.
#[test]
fn outrank_start_below_known_token() {
    for (counter, altered) in [(6, false), (7, false), (8, false), (6, true)] {
        let mut bench = Bench::settled(2);
        bench.show(0, Some(&row(10, &[pid(1, 7)])), 1);

        let pid = pid(0, 1);
        if altered {
            let spec = Arc::new(spec(10));
            bench.effect(0, &Effect::Alter { hub: hub_id(), spec, pid: pid.clone() });
        }

        let token = Token { counter, ..token(&pid) };
        let hub = hub_id();
        let spec = Arc::new(spec(10));
        bench.announce(0);
        bench.effect(0, &Effect::Start { hub, spec, pid, token, role: Role::Active, standby: false });
        assert_eq!(bench.fired().contains(&"OUTRANK"), counter < 8 && !altered, "{counter}");
    }
}

#[test]
fn locked_a_start_under_a_lock() {
    let mut bench = Bench::settled(2);
    bench.watch.truth.hosts[0].locked = true;
    bench.start(0, 1, 10);
    bench.assert_fired("LOCKED");
}
