//! The limits of a node hold for all its stripes together, and no stripe keeps news that the scheduler needs.

use std::sync::Barrier;

use super::*;
use crate::machine::PermitUsage;

fn striped(change: impl FnOnce(&mut Config)) -> Bench {
    Bench::new(|config| {
        config.sizes.stripes = Sizes::REAL.stripes;
        assert!(
            ids()
                .iter()
                .any(|id| config.stripe(address(id).shard) != config.stripe(address("c0").shard))
        );

        change(config);
    })
}

fn ids() -> Vec<String> {
    (0..40).map(|number| format!("c{number}")).collect()
}

/// Passes an input, and then the results of its effects: each child has `stored`, and each write succeeds. Returns
/// the other effects.
fn run_to_end(host: &Host, now: Now, input: Input, stored: &Loaded) -> Vec<Effect> {
    let mut effects = Vec::new();
    let mut others = Vec::new();
    host.step(now, input, &mut effects, &|_| {});

    while let Some(effect) = effects.pop() {
        let input = match effect {
            Effect::Load(addresses, reads) => {
                let load = |read: &Read| if read.known.is_some() { Loaded::Unchanged } else { stored.clone() };
                Input::Loaded(addresses, Ok(reads.iter().map(load).collect()))
            }
            Effect::Write(addresses, writes) => Input::Written(addresses, vec![Written::Done; writes.len()]),
            Effect::Run(address, _) => {
                let state = Some(State { version: 0, bytes: Bytes::new() });
                Input::Ran(address, Ran::Done { state, orders: Vec::new(), reply: Bytes::new() })
            }
            other => {
                others.push(other);
                continue;
            }
        };

        std::thread::yield_now();
        host.step(now, input, &mut effects, &|_| {});
    }

    others
}

#[test]
fn the_writes_of_all_stripes_leave_in_one_batch() {
    let mut bench = striped(|_| {});
    for id in &ids() {
        bench.wake(id);
    }

    for (id, call) in ids().iter().zip(1..) {
        bench.call(call, id, "x");
        bench.ran(id, 1, Vec::new());
    }
    bench.written(&["c0"], &Written::Done);

    let length = |effect: &Effect| {
        if let Effect::Write(_, writes) = effect {
            Some(writes.len())
        } else {
            None
        }
    };
    assert_eq!(bench.effects.iter().filter_map(length).collect::<Vec<_>>(), [1, 39]);
}

#[test]
fn the_whole_budget_fills_before_the_least_recently_used_child_of_any_stripe_sleeps() {
    let mut bench = striped(|config| config.budget.children = 40);
    for id in ids() {
        bench.wake(&id);
        bench.wait(1);
    }
    assert_eq!(bench.host.gauges(bench.now, 0).awake, 40);

    bench.query(1, "new");
    bench.loaded(&["new"], &Loaded::Absent);
    bench.call(2, "c1", "x");
    bench.call(3, "c0", "x");
    assert_eq!(bench.take(), ["load new", "run new", "run c1", "load c0"]);
    assert_eq!(bench.host.gauges(bench.now, 0).awake, 40);
}

#[test]
fn a_budget_may_have_fewer_children_than_the_node_has_stripes() {
    let mut bench = striped(|config| config.budget.children = 3);
    for (id, call) in ids().iter().zip(1..) {
        bench.query(call, id);
    }

    assert_eq!(
        bench
            .take()
            .iter()
            .filter(|effect| effect.ends_with("Overloaded false"))
            .count(),
        37
    );
    assert_eq!(bench.host.gauges(bench.now, 0).awake, 3);
}

#[test]
fn all_stripes_share_the_permits_of_an_activity() {
    let mut bench = striped(|config| config.kinds[0].activities.push(Policy::for_test("pay", 30, 1, 2)));
    bench.enable_rows();

    let mut record = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
    record
        .pending
        .insert(1, Pending::new("pay", Bytes::new(), Target::Outside("key".into()), 0, 100_000));

    for (id, call) in ids().iter().zip(1..) {
        let request = Request::new(address(id).id, Op::Settle(Box::new(Attempted::referral())));
        let input = Input::Call(0, call, Request { wait_ms: 1_000, ..request });
        bench
            .effects
            .extend(run_to_end(&bench.host, bench.now, input, &Loaded::Found(STORED, record.encode())));
    }
    assert_eq!(bench.take().iter().filter(|effect| effect.starts_with("attempt")).count(), 2);
    assert_eq!(bench.host.permits().collect::<Vec<_>>(), [PermitUsage { name: "pay", taken: 2, queued: 38 }]);
}

#[test]
fn a_call_that_expires_before_the_planned_tick_gets_its_own() {
    let mut bench = striped(|_| {});
    bench.wake("a");
    bench.wait(1_000);
    bench.ticks.clear();

    let op = Op::Call { key: CallKey::Named("x".into()), message: Bytes::new() };
    bench.input(Input::Call(0, 1, Request { wait_ms: 500, ..Request::new(address("a").id, op) }));
    assert_eq!(bench.ticks, [bench.now.time + Duration::from_millis(500)]);
}

#[test]
fn calls_to_awake_children_take_the_scheduler_only_for_their_batches() {
    let mut bench = striped(|_| {});
    for id in &ids() {
        bench.wake(id);
    }

    let ((), holds) = crate::locks::time_locks(|| {
        for (id, call) in ids().iter().zip(1..) {
            bench.call(call, id, "x");
            bench.ran(id, 1, Vec::new());
        }
    });
    let shared = holds.iter().filter(|((name, _), _)| name.ends_with("Scheduler"));
    assert_eq!(shared.map(|(_, (count, _))| *count).collect::<Vec<_>>(), [1]);
}

/// No tick comes, so a request that a stripe keeps by mistake leaves its call unanswered.
#[test]
fn threads_leave_no_call_unanswered() {
    const THREADS: u64 = 4;
    const CALLS: u64 = 4;

    for children in [12, 100_000] {
        let bench = striped(|config| config.budget.children = children);
        let host = &bench.host;
        let now = bench.now;
        let start = &Barrier::new(THREADS as usize);
        let answers = move |call: CallId| {
            let op = Op::Call { key: CallKey::Named(call.to_string().into()), message: Bytes::new() };
            let request = Request { wait_ms: 1_000, ..Request::new(address(&format!("c{}", call % 12)).id, op) };
            let effects = run_to_end(host, now, Input::Call(0, call, request), &Loaded::Absent);
            effects
                .iter()
                .filter(|effect| matches!(effect, Effect::Answer(_, Answer::Done(_))))
                .count() as u64
        };

        let caller = move |number: u64| {
            start.wait();
            (number * CALLS..(number + 1) * CALLS).map(answers).sum::<u64>()
        };
        for round in 0..25 {
            let answered = std::thread::scope(|scope| {
                let threads: Vec<_> = (0..THREADS)
                    .map(|at| scope.spawn(move || caller(round * THREADS + at)))
                    .collect();
                threads.into_iter().map(|thread| thread.join().unwrap()).sum::<u64>()
            });
            assert_eq!(answered, THREADS * CALLS, "round {round} with room for {children} children");
        }
    }
}
