//! Each test is a list of events, with the second at which each arrives and the action that must follow.

use alloc::vec;

use super::*;
use crate::id::NodeId;
use crate::membership::peers::departure::NeededForQuorum;

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(15);
const TERMS: Terms = Terms {
    timeout: TIMEOUT,
    has_service: false,
    timeout_name: "t",
    delay: Duration::from_secs(2),
    finishes_work: true,
};
const AT_ONCE: Action = Action::Force { deadline: Duration::ZERO, hurries: true };

/// Returns the hubs whose quorums the leave has ended.
fn check_under(terms: Terms, script: Vec<(u32, Event, Action)>) -> Vec<HubId> {
    let (mut exit, first) = Exit::begin(Time::ZERO, terms, false);
    assert_eq!(first, Action::Look);

    for (at, (second, event, expected)) in script.into_iter().enumerate() {
        assert_eq!(exit.step(Time::ZERO + second * SECOND, event), expected, "step {at}");
    }
    exit.ended_quorums().to_vec()
}

fn check(script: Vec<(u32, Event, Action)>) {
    assert_eq!(check_under(TERMS, script), []);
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

fn usual() -> Event {
    Event::Looked(Situation::default())
}

fn needed() -> Event {
    Event::Looked(Situation { needed_by: vec![hub()], ..Situation::default() })
}

fn no_taker() -> Event {
    Event::Looked(Situation { last_copies: last_copies(), ..Situation::default() })
}

fn children_refuse() -> Event {
    Event::Stayed(Stayed::LastCopies(last_copies()))
}

fn quorum_refuses() -> Event {
    Event::Stayed(Stayed::Quorum(vec![NeededForQuorum {
        hub: hub(),
        needed: 2,
        staying: vec![],
        leaving: vec![],
        unanswered: vec![],
        waiting: vec![],
        absent: vec![],
    }]))
}

fn try_leave(seconds: u32) -> Action {
    Action::TryLeave(seconds * SECOND)
}

#[test]
fn the_delay_and_running_work_add_to_the_timeout() {
    check(vec![
        (0, usual(), Action::Announce),
        (0, Event::Announced { is_polled: true }, Action::Sleep(2 * SECOND)),
        (2, Event::Done, Action::FinishWork),
        (40, Event::Done, try_leave(15)),
    ]);
}

/// Docker kills a process after ten seconds.
#[test]
fn states_that_have_a_keeper_wait_for_a_taker_during_a_third_of_the_timeout() {
    let kept = || Event::Looked(Situation { last_copies: last_copies(), has_keepers: true, ..Situation::default() });
    check(vec![
        (4, kept(), try_leave(11)),
        (4, children_refuse(), Action::Undo),
        (4, Event::Done, Action::Sleep(SECOND)),
        (5, Event::Done, Action::Look),
        (5, kept(), try_leave(10)),
        (5, children_refuse(), Action::Look),
        (5, kept(), Action::Force { deadline: 10 * SECOND, hurries: false }),
    ]);
}

#[test]
fn a_node_that_is_not_polled_skips_the_delay() {
    check(vec![(0, usual(), Action::Announce), (0, Event::Announced { is_polled: false }, Action::FinishWork)]);
}

#[test]
fn a_custom_timeout_leaves_running_work_to_the_attempt() {
    let script = vec![(1, usual(), Action::Announce), (1, Event::Announced { is_polled: false }, try_leave(14))];
    check_under(Terms { finishes_work: false, ..TERMS }, script);
}

#[test]
fn a_second_announcement_has_no_second_delay() {
    check(vec![
        (0, usual(), Action::Announce),
        (0, Event::Announced { is_polled: true }, Action::Sleep(2 * SECOND)),
        (2, Event::Done, Action::FinishWork),
        (2, Event::Done, try_leave(15)),
        (2, children_refuse(), Action::Undo),
        (2, Event::Done, Action::Sleep(SECOND)),
        (3, Event::Done, Action::Look),
        (3, usual(), Action::Announce),
        (3, Event::Announced { is_polled: true }, Action::FinishWork),
    ]);
}

#[test]
fn without_a_taker_the_node_stays_ready_for_two_thirds() {
    check(vec![
        (0, no_taker(), try_leave(15)),
        (0, children_refuse(), Action::Undo),
        (0, Event::Done, Action::Sleep(SECOND)),
        (10, Event::Done, Action::Look),
        (10, no_taker(), try_leave(5)),
        (10, children_refuse(), Action::Look),
        (10, no_taker(), Action::Force { deadline: 5 * SECOND, hurries: false }),
    ]);
}

fn beside_a_service() -> Exit {
    Exit::begin(Time::ZERO, Terms { has_service: true, finishes_work: false, ..TERMS }, false).0
}

fn at(second: u32) -> Time {
    Time::ZERO + second * SECOND
}

fn with_taker() -> Situation {
    Situation { has_lasting_takers: true, ..Situation::default() }
}

#[test]
fn the_children_move_beside_the_service_and_the_deadline_counts_from_its_end() {
    let mut exit = beside_a_service();
    assert_eq!(exit.step(at(0), Event::Looked(with_taker())), Action::Announce);
    assert_eq!(exit.step(at(0), Event::Announced { is_polled: false }), try_leave(15));
    assert_eq!(exit.service_ended(at(30), Duration::ZERO), TIMEOUT);
}

#[test]
fn a_node_that_its_service_cannot_spare_waits_for_that_service_however_long() {
    let needed = Event::Looked(Situation { needed_by: vec![hub()], ..with_taker() });
    for situation in [usual(), no_taker(), needed] {
        let mut exit = beside_a_service();
        assert_eq!(exit.step(at(60), situation), Action::AwaitService(SECOND));
        assert_eq!(exit.step(at(61), Event::Done), Action::Look);
    }
}

#[test]
fn a_refusal_beside_the_service_forces_nothing() {
    let mut exit = beside_a_service();
    exit.step(at(20), Event::Looked(with_taker()));
    assert_eq!(exit.step(at(20), Event::Announced { is_polled: false }), try_leave(5));
    assert_eq!(exit.step(at(20), quorum_refuses()), Action::Undo);
    assert_eq!(exit.step(at(20), Event::Done), Action::AwaitService(SECOND));

    exit.service_ended(at(21), Duration::ZERO);
    assert_eq!(exit.step(at(21), Event::Done), Action::Look);
    assert_eq!(exit.step(at(21), usual()), Action::Announce);
    assert_eq!(exit.step(at(21), Event::Announced { is_polled: false }), try_leave(15));
}

#[test]
fn a_service_that_has_used_up_two_thirds_leaves_no_time_to_wait_for_a_taker() {
    let mut exit = beside_a_service();
    assert_eq!(exit.service_ended(at(10), 10 * SECOND), 5 * SECOND);
    assert_eq!(exit.step(at(10), no_taker()), try_leave(5));
    assert_eq!(exit.step(at(10), children_refuse()), Action::Look);
    assert_eq!(exit.step(at(10), no_taker()), Action::Force { deadline: 5 * SECOND, hurries: false });
}

#[test]
fn a_leave_that_is_forced_for_another_reason_reports_the_quorum_that_it_ends() {
    let forced = Action::Force { deadline: 5 * SECOND, hurries: false };
    for cause in [children_refuse(), Event::Forced("why")] {
        assert_eq!(check_under(TERMS, vec![(10, cause, Action::Look), (10, needed(), forced.clone())]), [hub()]);
    }
}

#[test]
fn a_refusal_of_the_quorum_forces_the_leave_and_is_reported() {
    let script = vec![
        (0, needed(), Action::Announce),
        (0, Event::Announced { is_polled: false }, Action::FinishWork),
        (0, Event::Done, try_leave(15)),
        (10, quorum_refuses(), Action::Force { deadline: 5 * SECOND, hurries: false }),
    ];
    assert_eq!(check_under(TERMS, script), [hub()]);
}

#[test]
fn a_leave_that_is_forced_from_the_start_waits_only_for_balancers() {
    let (mut exit, first) = Exit::begin(Time::ZERO, TERMS, true);
    assert_eq!((first, exit.may_be_forced()), (Action::Announce, false));
    assert_eq!(exit.step(Time::ZERO, Event::Announced { is_polled: true }), Action::Sleep(2 * SECOND));

    let forced = Action::Force { deadline: TIMEOUT, hurries: false };
    assert_eq!(exit.step(Time::ZERO + 2 * SECOND, Event::Done), Action::Look);
    assert_eq!(exit.step(Time::ZERO + 2 * SECOND, needed()), forced);
    assert_eq!(exit.ended_quorums(), [hub()]);
}

#[test]
fn a_late_forced_leave_overruns_its_timeout_by_two_seconds_at_most() {
    check(vec![
        (20, Event::Forced("why"), Action::Look),
        (20, usual(), Action::Force { deadline: 2 * SECOND, hurries: false }),
    ]);
}

#[test]
fn a_second_signal_forces_a_waiting_leave_and_a_third_ends_it() {
    let script = vec![
        (1, Event::Signal("interrupt"), Action::Look),
        (1, needed(), Action::Force { deadline: 14 * SECOND, hurries: true }),
        (2, Event::Signal("SIGTERM"), AT_ONCE),
    ];
    assert_eq!(check_under(TERMS, script), [hub()]);
}

#[test]
fn a_second_signal_interrupts_moving_children() {
    let moving = Situation { has_begun: true, ..Situation::default() };
    check(vec![(1, Event::Signal("interrupt"), Action::Look), (1, Event::Looked(moving), AT_ONCE)]);
}

#[test]
fn a_second_signal_lets_children_without_a_taker_stop() {
    let waiting = Situation { has_begun: true, last_copies: last_copies(), ..Situation::default() };
    check(vec![
        (1, Event::Signal("interrupt"), Action::Look),
        (1, Event::Looked(waiting), Action::Force { deadline: 14 * SECOND, hurries: true }),
    ]);
}
