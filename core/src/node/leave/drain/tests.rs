//! Each test is a list of answers, with the second at which each arrives and the action that must follow.

use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::id::HubId;

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Action = Action::LookAfter(POLL_INTERVAL);

const BUSY: Census = Census { running: 3, has_peer: true };
const EMPTY: Census = Census { running: 0, has_peer: true };

enum Answer {
    /// The quorum can spare the node.
    Spare(Census),
    Needed(Census),
    Drained(Drained),
    WorkEnded {
        is_all: bool,
    },
}

fn check(script: Vec<(u32, Answer, Action)>) {
    let (mut procedure, first) = DrainAndLeave::begin(Time::ZERO, TIMEOUT, 60 * SECOND);
    assert_eq!(first, Action::Look);

    let needed = Situation { needed_by: vec![HubId::new("h").unwrap()], ..Situation::default() };
    for (at, (second, answer, expected)) in script.into_iter().enumerate() {
        let now = Time::ZERO + second * SECOND;
        let action = match answer {
            Answer::Spare(census) => procedure.looked(now, &Situation::default(), census),
            Answer::Needed(census) => procedure.looked(now, &needed, census),
            Answer::Drained(drained) => procedure.drained(drained),
            Answer::WorkEnded { is_all } => procedure.work_ended(is_all),
        };
        assert_eq!(action, expected, "step {at}");
    }
}

#[test]
fn the_node_drains_before_it_leaves() {
    check(vec![
        (0, Answer::Needed(BUSY), POLL),
        (1, Answer::Spare(BUSY), Action::Drain(14 * SECOND)),
        (2, Answer::Drained(Drained::Remaining(0)), Action::Look),
        (2, Answer::Spare(EMPTY), Action::TryLeave { deadline: 60 * SECOND, undrains: true }),
    ]);
}

#[test]
fn a_node_that_stays_undoes_only_its_own_drain() {
    let why = Obstacle::NotMoved(3);
    check(vec![
        (0, Answer::Spare(BUSY), Action::Drain(TIMEOUT)),
        (15, Answer::Drained(Drained::Remaining(3)), Action::Stay { why, undrains: true }),
    ]);
    check(vec![
        (0, Answer::Spare(BUSY), Action::Drain(TIMEOUT)),
        (0, Answer::Drained(Drained::Already), Action::Look),
        (15, Answer::Spare(BUSY), Action::Stay { why, undrains: false }),
    ]);
}

#[test]
fn the_node_waits_for_a_joining_node_but_not_as_the_last_one() {
    let script = |last| {
        vec![
            (0, Answer::Spare(BUSY), Action::Drain(TIMEOUT)),
            (0, Answer::Drained(Drained::NoTarget), Action::Look),
            last,
        ]
    };
    check(script((0, Answer::Spare(BUSY), POLL)));

    let mut alone = script((0, Answer::Spare(Census { has_peer: false, ..BUSY }), Action::Look));
    alone.push((0, Answer::Spare(BUSY), Action::TryLeave { deadline: 60 * SECOND, undrains: false }));
    check(alone);
}

#[test]
fn the_node_stays_while_the_quorum_needs_it() {
    let why = Obstacle::Needed;
    check(vec![(15, Answer::Needed(BUSY), Action::Stay { why, undrains: false })]);
    check(vec![
        (0, Answer::Spare(BUSY), Action::Drain(TIMEOUT)),
        (1, Answer::Drained(Drained::Remaining(0)), Action::Look),
        (1, Answer::Needed(EMPTY), POLL),
        (15, Answer::Needed(EMPTY), Action::Stay { why, undrains: true }),
    ]);
}

#[test]
fn an_empty_node_takes_its_turn_without_a_drain() {
    check(vec![(0, Answer::Needed(EMPTY), Action::TryLeave { deadline: TIMEOUT, undrains: false })]);
}

#[test]
fn a_drain_without_a_result_is_followed_by_the_running_work() {
    let script = |last| {
        vec![
            (0, Answer::Spare(BUSY), Action::Drain(TIMEOUT)),
            (0, Answer::Drained(Drained::Begun), Action::Look),
            (0, Answer::Spare(BUSY), POLL),
            (5, Answer::Spare(EMPTY), Action::FinishWork(10 * SECOND)),
            last,
        ]
    };

    check(script((6, Answer::WorkEnded { is_all: true }, Action::Look)));

    let stay = Action::Stay { why: Obstacle::NotMoved(1), undrains: true };
    check(script((15, Answer::WorkEnded { is_all: false }, stay)));
}

#[test]
fn an_impossible_drain_is_left_to_the_attempt() {
    check(vec![
        (0, Answer::Spare(BUSY), Action::Drain(TIMEOUT)),
        (0, Answer::Drained(Drained::Impossible), Action::Look),
        (0, Answer::Spare(BUSY), Action::TryLeave { deadline: 60 * SECOND, undrains: false }),
    ]);
}
