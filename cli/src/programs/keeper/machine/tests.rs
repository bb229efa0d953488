use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestCaseResult, TestRunner};

use super::Action::{Finish, Kill, Signal, SignalRest, Spawn, Stuck};
use super::Input::{AllReaped, Idle, Locked, MainEnded, NodeGone, Stop};
use super::*;

const GRACE: u64 = 4_500;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn lease(until: u64) -> Input {
    Input::Lease { until: ms(until), grace: ms(GRACE) }
}

fn end(cause: Cause, exit: Option<Exit>, outlasted_grace: bool) -> Action {
    Finish(End { cause, exit, outlasted_grace })
}

fn play(machine: &mut Machine, steps: &[(u64, Input, &[Action])]) {
    for (at, input, expected) in steps {
        assert_eq!(Vec::from_iter(machine.step(ms(*at), *input)), *expected, "{input:?} at {at} ms");
    }
}

/// Plays `steps` on a keeper whose program runs, with a lease until 3 s.
fn running(steps: &[(u64, Input, &[Action])]) {
    let mut machine = Machine::default();
    play(&mut machine, &[(0, lease(3_000), &[]), (0, Locked, &[]), (0, Idle, &[Spawn])]);
    play(&mut machine, steps);
}

#[test]
fn start_needs_the_lock_and_a_lease() {
    let no_lock = [(0, lease(100), &[][..]), (0, Idle, &[])];
    let no_lease = [(100, Locked, &[][..]), (100, Idle, &[]), (200, lease(0), &[]), (200, Idle, &[])];
    let both = [(300, lease(400), &[][..]), (300, Idle, &[Spawn])];
    play(&mut Machine::default(), &[&no_lock[..], &no_lease, &both].concat());
}

#[test]
fn pending_stop_prevents_the_start() {
    let stopped = [end(Cause::Asked, None, false)];
    let steps = [(0, lease(100), &[][..]), (0, Locked, &[]), (0, Stop(Cause::Asked), &stopped), (0, Idle, &[])];
    play(&mut Machine::default(), &steps);
}

#[test]
fn stop_signals_and_kills_after_the_grace() {
    running(&[
        (1_000, Stop(Cause::Asked), &[Signal]),
        (2_000, lease(9_000), &[]),
        (5_499, Idle, &[]),
        (5_500, Idle, &[Kill]),
        (5_501, MainEnded(Exit::Signal(9)), &[Kill]),
        (5_502, AllReaped, &[end(Cause::Asked, Some(Exit::Signal(9)), true)]),
    ]);
}

#[test]
fn grace_outlasts_the_main_process() {
    let stop = [(0, Stop(Cause::Asked), &[Signal][..]), (1, MainEnded(Exit::Signal(15)), &[SignalRest])];
    running(&[stop[0], stop[1], (4_499, AllReaped, &[end(Cause::Asked, Some(Exit::Signal(15)), false)])]);
    running(&[stop[0], stop[1], (4_499, Idle, &[]), (4_500, Idle, &[Kill])]);
}

#[test]
fn lost_node_kills_at_once() {
    running(&[(1, NodeGone, &[Kill])]);
    running(&[(1, Stop(Cause::Asked), &[Signal]), (2, NodeGone, &[Kill])]);
}

#[test]
fn late_renewal_revives_nothing() {
    running(&[
        (2_999, lease(4_000), &[]),
        (3_999, Idle, &[]),
        (4_000, lease(9_000), &[Signal]),
        (8_500, Idle, &[Kill]),
    ]);
}

#[test]
fn late_keeper_gives_no_extra_grace() {
    running(&[(7_000, Idle, &[Signal]), (7_500, Idle, &[Kill])]);
    running(&[(7_500, Idle, &[Signal, Kill])]);
}

#[test]
fn withdrawn_lease_leaves_the_grace() {
    running(&[(1_000, lease(0), &[]), (1_000, Idle, &[Signal]), (5_499, Idle, &[]), (5_500, Idle, &[Kill])]);
}

#[test]
fn end_waits_for_all_descendants() {
    running(&[
        (10, MainEnded(Exit::Status(0)), &[Kill]),
        (29, Idle, &[]),
        (30, Idle, &[Kill]),
        (31, AllReaped, &[end(Cause::Itself, Some(Exit::Status(0)), false)]),
    ]);
}

#[test]
fn a_kill_that_does_not_finish_is_reported_once() {
    running(&[
        (0, MainEnded(Exit::Status(0)), &[Kill]),
        (1_980, Idle, &[Kill]),
        (2_000, Idle, &[Kill, Stuck]),
        (3_999, Idle, &[]),
        (4_000, Idle, &[Kill]),
        (4_001, AllReaped, &[end(Cause::Itself, Some(Exit::Status(0)), false)]),
    ]);
}

fn inputs() -> impl Strategy<Value = Vec<(u64, Input)>> {
    let input = prop_oneof![
        6 => (0..20_000_u64).prop_map(lease),
        6 => Just(Idle),
        3 => Just(Locked),
        1 => Just(Stop(Cause::Asked)),
        1 => Just(NodeGone),
        1 => Just(AllReaped),
        1 => Just(MainEnded(Exit::Status(1))),
    ];

    prop::collection::vec((0..2_000_u64, input), 0..30)
}

/// Calls `step` only for the generated inputs and at the timeouts that the machine requests. After the last input, a
/// minute passes without a renewal of the lease.
fn check(inputs: Vec<(u64, Input)>) -> TestCaseResult {
    let mut machine = Machine::default();
    let mut now = ms(0);
    let mut covered = ms(0);
    let mut spawns = 0;
    let mut runs = false;
    let mut has_lock = false;
    let mut is_stopped = false;
    let mut has_finished = false;
    for (wait, input) in inputs.into_iter().chain([(60_000, lease(0))]) {
        let next = now + ms(wait);
        loop {
            let timeout = machine.next_timeout().filter(|at| runs && *at < next);
            now = timeout.unwrap_or(next);
            prop_assert!(!runs || now <= covered + ms(GRACE), "it runs at {now:?}");

            if let (None, Input::Lease { until, .. }) = (timeout, input)
                && (spawns == 0 || now < covered)
            {
                covered = until.max(now);
            }

            let input = timeout.map_or(input, |_| Idle);
            has_lock |= input == Locked;
            is_stopped |= matches!(input, Stop(_) | NodeGone);

            for action in machine.step(now, input) {
                prop_assert!(!has_finished, "{action:?} follows the end");
                has_finished = matches!(action, Finish(_));
                prop_assert!(!has_finished || spawns == 0 || input == AllReaped, "descendants outlive the keeper");
                prop_assert!(action != Spawn || (now < covered && spawns == 0 && has_lock && !is_stopped));
                spawns += u32::from(action == Spawn);
                runs = (runs || action == Spawn) && action != Kill && !has_finished;
            }
            prop_assert!(!runs || input != NodeGone, "it outlives its node");

            if timeout.is_none() {
                break;
            }
        }
    }
    prop_assert!(!runs);

    Ok(())
}

/// Each seed of `SIM_SEEDS` draws 256 sequences of inputs.
#[test]
fn no_program_outlives_its_lease_and_grace() {
    let seeds = std::env::var("SIM_SEEDS").unwrap_or_else(|_| "1..3".to_owned());
    let seeds = seeds
        .split_once("..")
        .and_then(|(from, to)| Some(from.parse::<u64>().ok()?..to.parse().ok()?));
    for seed in seeds
        .filter(|seeds| !seeds.is_empty())
        .expect("SIM_SEEDS must be a range, such as 0..100")
    {
        let config = ProptestConfig { rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Default::default() };
        TestRunner::new(config)
            .run(&inputs(), check)
            .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}
