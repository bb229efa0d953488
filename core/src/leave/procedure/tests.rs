//! Each test is a list of events, with the second at which each arrives and the action that must follow.

use alloc::vec;

use super::*;
use crate::id::NodeId;
use crate::peers::departure::NeededForQuorum;

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(15);
const SIGNAL: Policy = Policy::ThenForce { delay: Duration::from_secs(2), finishes_work: true, timeout_name: "t" };
const ADMIN: Policy = Policy::ThenStay { last_step: Duration::from_secs(60) };

fn check(policy: Policy, script: Vec<(u32, Event, Action)>) {
    let (mut procedure, first) = Procedure::begin(Time::ZERO, TIMEOUT, policy, false);
    assert_eq!(first, Action::Look);

    for (at, (second, event, expected)) in script.into_iter().enumerate() {
        assert_eq!(procedure.step(Time::ZERO + second * SECOND, event), expected, "step {at}");
    }
}

fn hub() -> HubId {
    HubId::new("h").unwrap()
}

fn last_copies() -> Vec<LastCopies> {
    vec![LastCopies {
        hub: hub(),
        children: 3,
        others: vec![(NodeId::new("n2").unwrap(), NotTaking::Cordoned)],
    }]
}

fn looked(change: impl FnOnce(&mut Situation)) -> Event {
    let mut situation = Situation { running: 3, has_peer: true, ..Situation::default() };
    change(&mut situation);
    Event::Looked(situation)
}

fn usual() -> Event {
    looked(|_| {})
}

fn try_leave(seconds: u32) -> Action {
    Action::TryLeave { deadline: seconds * SECOND, undrains: false }
}

fn left(children: u64, ended_quorums: Vec<HubId>) -> Action {
    Action::End(Outcome::Left { children, ended_quorums })
}

#[test]
fn the_delay_and_running_work_add_to_the_timeout() {
    check(
        SIGNAL,
        vec![
            (0, usual(), Action::Announce),
            (0, Event::Announced { is_polled: true }, Action::Sleep(2 * SECOND)),
            (2, Event::Done, Action::FinishWork(None)),
            (40, Event::WorkEnded { is_all: true }, try_leave(15)),
            (41, Event::Left(0), left(0, vec![])),
        ],
    );
}

#[test]
fn without_a_taker_the_node_stays_ready_until_the_reserve() {
    let no_taker = || looked(|it| it.last_copies = last_copies());
    let refused = || Event::Stayed(Stayed::LastCopies(last_copies()));
    check(
        SIGNAL,
        vec![
            (0, no_taker(), try_leave(15)),
            (0, refused(), Action::Undo),
            (0, Event::Done, Action::Sleep(SECOND)),
            (10, Event::Done, Action::Look),
            (10, no_taker(), try_leave(5)),
            (10, refused(), Action::Force { deadline: 5 * SECOND, hurries: false }),
            (11, Event::Left(3), left(3, vec![])),
        ],
    );
}

#[test]
fn a_second_signal_forces_a_waiting_leave_and_a_third_ends_it() {
    let forced = Action::Force { deadline: 14 * SECOND, hurries: true };
    let script = |last| {
        vec![
            (1, Event::Signal("interrupt"), Action::Look),
            (1, looked(|it| it.needed_by = vec![hub()]), forced.clone()),
            last,
        ]
    };

    check(SIGNAL, script((2, Event::Left(0), left(0, vec![hub()]))));
    check(SIGNAL, script((2, Event::Signal("SIGTERM"), Action::End(Outcome::Interrupted("SIGTERM")))));
}

#[test]
fn a_second_signal_interrupts_moving_children() {
    check(
        SIGNAL,
        vec![
            (1, Event::Signal("interrupt"), Action::Look),
            (1, looked(|it| it.has_begun = true), Action::End(Outcome::Interrupted("interrupt"))),
        ],
    );
}

#[test]
fn a_late_forced_leave_overruns_its_timeout_by_two_seconds_at_most() {
    check(SIGNAL, vec![(20, Event::Forced("why"), Action::Force { deadline: 2 * SECOND, hurries: false })]);
}

#[test]
fn an_operators_leave_drains_first() {
    check(
        ADMIN,
        vec![
            (0, looked(|it| it.needed_by = vec![hub()]), Action::Sleep(POLL_INTERVAL)),
            (1, Event::Done, Action::Look),
            (1, usual(), Action::Drain(14 * SECOND)),
            (2, Event::Drained(Drained::Remaining(0)), Action::Look),
            (2, usual(), Action::TryLeave { deadline: 60 * SECOND, undrains: true }),
        ],
    );
}

#[test]
fn an_operators_leave_undoes_only_its_own_drain() {
    let not_moved = || Action::End(Outcome::NotMoved(3));
    check(
        ADMIN,
        vec![
            (0, usual(), Action::Drain(TIMEOUT)),
            (15, Event::Drained(Drained::Remaining(3)), Action::Undo),
            (15, Event::Done, not_moved()),
        ],
    );
    check(
        ADMIN,
        vec![
            (0, usual(), Action::Drain(TIMEOUT)),
            (0, Event::Drained(Drained::Already), Action::Look),
            (15, usual(), not_moved()),
        ],
    );
}

#[test]
fn an_operators_leave_waits_for_a_joining_node_but_not_as_the_last_one() {
    let script =
        |last| vec![(0, usual(), Action::Drain(TIMEOUT)), (0, Event::Drained(Drained::NoTarget), Action::Look), last];
    check(ADMIN, script((0, usual(), Action::Sleep(POLL_INTERVAL))));

    let mut alone = script((0, looked(|it| it.has_peer = false), Action::Look));
    alone.push((0, usual(), try_leave(60)));
    check(ADMIN, alone);
}

fn needed() -> Event {
    looked(|it| it.needed_by = vec![hub()])
}

fn empty() -> Event {
    looked(|it| it.running = 0)
}

fn quorum_refuses() -> Stayed {
    Stayed::Quorum(vec![NeededForQuorum {
        hub: hub(),
        needed: 2,
        staying: vec![],
        leaving: vec![],
        unanswered: vec![],
        waiting: vec![],
        absent: vec![],
    }])
}

#[test]
fn a_node_that_is_not_polled_skips_the_delay() {
    check(
        SIGNAL,
        vec![(0, usual(), Action::Announce), (0, Event::Announced { is_polled: false }, Action::FinishWork(None))],
    );
}

#[test]
fn a_custom_timeout_leaves_running_work_to_the_attempt() {
    let policy = Policy::ThenForce { delay: 2 * SECOND, finishes_work: false, timeout_name: "t" };
    check(
        policy,
        vec![(1, usual(), Action::Announce), (1, Event::Announced { is_polled: false }, try_leave(14))],
    );
}

#[test]
fn a_second_announcement_has_no_second_delay() {
    check(
        SIGNAL,
        vec![
            (0, usual(), Action::Announce),
            (0, Event::Announced { is_polled: true }, Action::Sleep(2 * SECOND)),
            (2, Event::Done, Action::FinishWork(None)),
            (2, Event::WorkEnded { is_all: true }, try_leave(15)),
            (2, Event::Stayed(Stayed::LastCopies(last_copies())), Action::Undo),
            (2, Event::Done, Action::Sleep(SECOND)),
            (3, Event::Done, Action::Look),
            (3, usual(), Action::Announce),
            (3, Event::Announced { is_polled: true }, Action::FinishWork(None)),
        ],
    );
}

#[test]
fn a_refusal_of_the_quorum_forces_the_leave_and_is_reported() {
    check(
        SIGNAL,
        vec![
            (0, needed(), Action::Announce),
            (0, Event::Announced { is_polled: false }, Action::FinishWork(None)),
            (0, Event::WorkEnded { is_all: true }, try_leave(15)),
            (10, Event::Stayed(quorum_refuses()), Action::Force { deadline: 5 * SECOND, hurries: false }),
            (11, Event::Left(0), left(0, vec![hub()])),
        ],
    );
}

#[test]
fn a_leave_that_is_forced_from_the_start_waits_only_for_balancers() {
    let (mut procedure, first) = Procedure::begin(Time::ZERO, TIMEOUT, SIGNAL, true);
    assert_eq!((first, procedure.may_be_forced()), (Action::Announce, false));
    assert_eq!(procedure.step(Time::ZERO, Event::Announced { is_polled: true }), Action::Sleep(2 * SECOND));

    let forced = Action::Force { deadline: TIMEOUT, hurries: false };
    assert_eq!(procedure.step(Time::ZERO + 2 * SECOND, Event::Done), forced);
}

#[test]
fn a_second_signal_lets_children_without_a_taker_stop() {
    let waiting = looked(|it| {
        it.has_begun = true;
        it.last_copies = last_copies();
    });
    check(
        SIGNAL,
        vec![
            (1, Event::Signal("interrupt"), Action::Look),
            (1, waiting, Action::Force { deadline: 14 * SECOND, hurries: true }),
        ],
    );
}

#[test]
fn an_operators_leave_gives_up_while_the_quorum_needs_the_node() {
    check(ADMIN, vec![(15, needed(), Action::End(Outcome::Needed))]);
    check(
        ADMIN,
        vec![
            (0, usual(), Action::Drain(TIMEOUT)),
            (1, Event::Drained(Drained::Remaining(0)), Action::Look),
            (1, needed(), Action::Sleep(POLL_INTERVAL)),
            (15, Event::Done, Action::Look),
            (15, needed(), Action::Undo),
            (15, Event::Done, Action::End(Outcome::Needed)),
        ],
    );
}

#[test]
fn an_empty_node_takes_its_turn_without_a_drain() {
    let needed_and_empty = looked(|it| {
        it.needed_by = vec![hub()];
        it.running = 0;
    });
    let refusal = Action::End(Outcome::Stayed(quorum_refuses()));
    check(ADMIN, vec![(0, needed_and_empty, try_leave(15)), (10, Event::Stayed(quorum_refuses()), refusal)]);
}

#[test]
fn a_drain_without_a_result_is_followed_by_the_running_work() {
    let script = |last| {
        vec![
            (0, usual(), Action::Drain(TIMEOUT)),
            (0, Event::Drained(Drained::Begun), Action::Look),
            (0, usual(), Action::Sleep(POLL_INTERVAL)),
            (5, Event::Done, Action::Look),
            (5, empty(), Action::FinishWork(Some(10 * SECOND))),
            last,
        ]
    };

    check(ADMIN, script((6, Event::WorkEnded { is_all: true }, Action::Look)));
    check(ADMIN, script((15, Event::WorkEnded { is_all: false }, Action::Undo)));
}

#[test]
fn an_impossible_drain_is_left_to_the_attempt() {
    check(
        ADMIN,
        vec![
            (0, usual(), Action::Drain(TIMEOUT)),
            (0, Event::Drained(Drained::Impossible), Action::Look),
            (0, usual(), try_leave(60)),
        ],
    );
}
