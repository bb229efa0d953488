//! Tests of the oracles for owners, restarts, pids and the work of one step.

use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, ExitReason};
use process_hub_core::spec::{Labels, Restart};
use process_hub_core::steering::NodeSteering;

use super::*;
use crate::oracles::seen::StepSize;

#[test]
fn owners_owners_differ_for_same_members() {
    let mut bench = Bench::settled(3);
    bench.run(2, 1, 10);

    let row = row(10, &[pid(2, 1)]);
    bench.show(0, Some(&row), 2);
    bench.show(1, Some(&row), 2);
    bench.assert_quiet();
    bench.show(2, Some(&row), 0);
    bench.assert_fired("OWNERS");
}

#[test]
fn owners_undeclared_child_has_custom_owner() {
    let mut bench = Bench::settled(3);
    bench.watch.truth.bounds.by_spec = true;
    let declared = row(10, &[pid(2, 1)]);
    bench.run(2, 1, 10);
    bench.show(0, Some(&declared), 2);

    let ending = Lookup { spec: None, ..declared };
    bench.see(&Seen::Row { host: 0, id: &child(), lookup: Some(&ending), owners: &[] });
    bench.assert_quiet();
    bench.show(1, Some(&ending), 2);
    bench.assert_fired("OWNERS");
}

/// Each of two nodes has a share of 128 shards.
#[test]
fn owners_a_node_runs_too_many_shards() {
    for (shards, fires) in [(160, false), (161, true)] {
        let mut bench = Bench::settled(2);
        let mut census = census(&[], 0, &[]);
        for host in 0..2 {
            let node = NodeSteering { weight: 1, labels: Labels::new(), cordoned: false, draining: false };
            census.steering.nodes.insert(name(host), node);
        }

        for number in 0..shards {
            let id = ChildId::new(format!("counter.shard.{number}")).expect("a name");
            census.rows.push((id, row(10, &[pid(0, number)]), vec![name(0)]));
        }
        bench.converged(&[census.clone(), census]);
        assert_eq!(bench.fired().contains(&"OWNERS"), fires, "{shards}");
    }
}

#[test]
fn supervised_a_temporary_child_is_started_again() {
    let mut bench = Bench::settled(2);
    bench.start_with(0, 1, 10, Restart::Temporary);
    bench.see(&Seen::Serving { host: 0, sequence: 1 });
    bench.exit(0, 1, ExitReason::Error("told to fail".into()));
    bench.assert_quiet();
    bench.start_with(0, 2, 10, Restart::Temporary);
    bench.assert_fired("SUPERVISED");
}

#[test]
fn supervised_frozen_temporary_child_may_restart() {
    let mut bench = Bench::settled(2);
    bench.start_with(0, 1, 10, Restart::Temporary);
    bench.see(&Seen::Serving { host: 0, sequence: 1 });
    bench.see(&Seen::Frozen { host: 0, sequence: 1 });
    bench.exit(0, 1, ExitReason::Error("told to fail".into()));
    bench.start_with(0, 2, 10, Restart::Temporary);
    bench.assert_quiet();
}

#[test]
fn supervised_more_restarts_than_allowed() {
    let mut bench = Bench::settled(2);
    bench.watch.truth.bounds.restart_backoff = 500;
    for sequence in 1..=4 {
        bench.run(0, sequence, 10);
        bench.exit(0, sequence, ExitReason::Error("told to fail".into()));
        bench.wait(1_000);
    }

    bench.assert_quiet();
    bench.run(0, 5, 10);
    bench.assert_fired("SUPERVISED");
}

#[test]
fn supervised_a_restart_that_does_not_wait() {
    // An instance that is frozen for a handover (`given`) is continued by its successor, so no restart back-off is
    // required when it fails.
    for (waits, given, fires) in [(SECOND / 10, false, false), (SECOND / 20, false, true), (SECOND / 20, true, false)] {
        let mut bench = Bench::settled(2);
        for (sequence, waits) in [(1, 0), (2, waits)] {
            bench.run(0, sequence, 10);
            if given && sequence == 2 {
                bench.see(&Seen::Frozen { host: 0, sequence });
            }
            bench.exit(0, sequence, ExitReason::Error("told to fail".into()));
            bench.wait(waits);
        }

        bench.assert_quiet();
        bench.run(0, 3, 10);
        assert_eq!(bench.fired().contains(&"SUPERVISED"), fires, "after {waits} us");
    }
}

#[test]
fn bounded_backlog_is_too_large() {
    let size = StepSize { backlog: (2 * limits::WINDOW, limits::WAITING_MESSAGES), ..StepSize::default() };
    for waiting in [(size.backlog.0 + 1, 0), (0, size.backlog.1 + 1)] {
        let mut bench = Bench::settled(2);
        bench.see(&Seen::Step { host: 0, size });
        bench.assert_quiet();
        bench.see(&Seen::Step { host: 0, size: StepSize { backlog: waiting, ..size } });
        bench.assert_fired("BOUNDED");
    }
}

/// A smaller send window also lowers the limit on unacknowledged bytes.
#[test]
fn bounded_backlog_exceeds_two_windows() {
    for (bytes, fires) in [(20_000, false), (20_001, true)] {
        let mut bench = Bench::settled(2);
        bench.watch.truth.send_window = Some(10_000);
        bench.see(&Seen::Step { host: 0, size: StepSize { backlog: (bytes, 0), ..StepSize::default() } });
        assert_eq!(bench.fired().contains(&"BOUNDED"), fires);
    }
}

#[test]
fn self_a_registry_that_miscounts() {
    let mut bench = Bench::settled(2);
    bench.see(&Seen::Audited { host: 0, mismatch: None });
    bench.assert_quiet();
    bench.see(&Seen::Audited { host: 0, mismatch: Some("rows of hosts: 1 are kept, 2 are there") });
    bench.assert_fired("SELF");
}

#[test]
fn bounded_too_many_effects_in_one_step() {
    let mut bench = Bench::settled(2);
    bench.watch.truth.max_slice = 10;

    let size = StepSize { input_children: 1, effects: 8 * 11 + 64 * 2, ..StepSize::default() };
    bench.see(&Seen::Step { host: 0, size });
    bench.assert_quiet();
    bench.see(&Seen::Step { host: 0, size: StepSize { effects: size.effects + 1, ..size } });
    bench.assert_fired("BOUNDED");
}

#[test]
fn robust_a_node_that_spins() {
    let mut bench = Bench::settled(2);
    for spins in 0..=20_000 {
        bench.see(&Seen::Step { host: 0, size: StepSize { spins, ..StepSize::default() } });
    }
    bench.assert_fired("ROBUST");
}

#[test]
fn robust_step_visits_too_many_children() {
    let mut bench = Bench::settled(2);
    bench.watch.truth.max_slice = 2;

    let size = StepSize {
        input_children: 10,
        effects: 5,
        output_children: 5,
        visited: 16 * 22 + 300,
        ..StepSize::default()
    };

    bench.see(&Seen::Step { host: 0, size });
    bench.assert_quiet();
    bench.see(&Seen::Step { host: 0, size: StepSize { visited: size.visited + 1, ..size } });
    bench.assert_fired("ROBUST");
}

#[test]
fn a_pid_that_is_used_twice() {
    let mut bench = Bench::settled(2);
    bench.run(0, 1, 10);
    bench.stop(0, 1);
    bench.exit(0, 1, ExitReason::Shutdown);
    bench.assert_quiet();

    let spec = Arc::new(spec(10));
    bench.announce(0);
    let token = token(&pid(0, 9));
    let pid = pid(0, 1);
    bench.effect(0, &Effect::Start { hub: hub_id(), spec, pid, token, role: Role::Active, standby: false });
    bench.assert_fired("PID");
}
