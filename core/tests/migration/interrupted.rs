//! Interrupts the move of a child after each of its steps.

use std::time::Duration;

use fuzz_bodies::migration_fsm::{self, Next, Pair, STRATEGIES};
use process_hub_core::__private::HubExt;
use process_hub_core::driver::testing::{Due, hub};
use process_hub_core::status::Awaited;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(crate::size(20, 150)) })]

    #[test]
    fn moves_finish_despite_any_fault(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        migration_fsm::run(&bytes);
    }
}

/// Runs `steps` steps of a move, alternating between the two nodes, and advances time while both are idle. Returns
/// false if the move has fewer steps.
fn run_move_steps(pair: &mut Pair, steps: usize) -> bool {
    const MOMENT: Duration = Duration::from_millis(2);

    let mut idle = 0;
    for step in 0..steps {
        while !pair.is_busy() {
            idle += 1;

            // Long enough for the deferred acknowledgements, which are steps of the move too.
            if idle > 35 {
                return false;
            }

            for side in 0..2 {
                pair.next(Next::Late(side, MOMENT));
            }
        }
        pair.next(Next::Step(step % 2));
    }

    true
}

/// After each step of each strategy, the link breaks or an instance fails. A broken link is also tested with either
/// node's clock running ahead by more than any timeout.
#[test]
fn moves_survive_interruption_at_each_step() {
    let late = Duration::from_secs(40);
    let orders: [&[Next]; 3] = [&[], &[Next::Late(0, late)], &[Next::Late(1, late)]];
    let mut broken_off = [0; STRATEGIES as usize];
    let every = crate::size(4, 1);
    for strategy in 0..STRATEGIES {
        for event in [Next::Cut, Next::Fail(0), Next::Fail(1)] {
            for order in orders.iter().filter(|order| event == Next::Cut || order.is_empty()) {
                for steps in (0..).step_by(every) {
                    let mut pair = Pair::new(strategy);
                    if !run_move_steps(&mut pair, steps) {
                        break;
                    }

                    broken_off[usize::from(strategy)] += every;
                    pair.next(event);
                    for next in *order {
                        pair.next(*next);
                    }
                    pair.rest();
                }
            }
        }
    }
    assert!(broken_off.iter().all(|steps| *steps >= 60), "a move has more steps than that: {broken_off:?}");
}

/// Runs a move until its successor is asked to begin serving. Returns the successor's node.
fn run_until_asked_to_begin(pair: &mut Pair) -> usize {
    for step in 0..500 {
        let asked = (0..2).find(|at| matches!(pair.host(*at).due.front(), Some(Due::Begin(..))));
        match asked {
            Some(at) => return at,
            None if pair.is_busy() => pair.next(Next::Step(step % 2)),
            None => pair.next(Next::Late(step % 2, Duration::from_millis(2))),
        }
    }
    panic!("no successor is asked to begin serving");
}

/// The fuzz target must reach the trials, which only a failed move sets to work.
#[test]
fn a_failure_to_begin_serving_is_recorded() {
    // The strategies with a standby: cold and hot swap with handover.
    for strategy in [1, 3] {
        let mut pair = Pair::new(strategy);
        let at = run_until_asked_to_begin(&mut pair);
        let refused = |pair: &Pair| pair.host(at).node.hub(&hub()).unwrap().refused_states().count();

        pair.next(Next::Fail(at));
        assert_eq!(refused(&pair), 1, "strategy {strategy}");

        pair.rest();
        assert_eq!(refused(&pair), 0, "strategy {strategy}");
    }
}

#[test]
fn an_unanswered_order_to_begin_serving_is_overdue() {
    let mut pair = Pair::new(1);
    let at = run_until_asked_to_begin(&mut pair);
    let overdue = |pair: &Pair| {
        let mut all = pair.host(at).node.overdue().into_iter();
        all.find(|overdue| overdue.effect == Awaited::BeginServing)
    };

    pair.next(Next::Late(at, Duration::from_secs(29)));
    assert_eq!(overdue(&pair), None);

    pair.next(Next::Late(at, Duration::from_secs(3)));
    let words = overdue(&pair).unwrap().to_string();
    assert!(words.contains("still awaits `ChildEvent::ServingBegun`"), "{words}");

    pair.rest();
    assert_eq!(overdue(&pair), None);
}
