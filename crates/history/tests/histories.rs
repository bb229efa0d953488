//! Each check accepts a good history of one child, and rejects that history with one line changed.

#![expect(clippy::unwrap_used, reason = "a malformed history is a defect of the test")]

use std::collections::BTreeSet;

use process_hub_core::driver::{Belongings, ChildEvent, ExitReason, StopReason};
use process_hub_core::id::{ChildId, NodeId, Pid, Token};
use process_hub_core::metadata::MetadataChange;
use process_hub_core::monitor::EndReason;
use process_hub_core::registry::Placement;
use process_hub_core::spec::{Metadata, Role};
use process_hub_history::checks::{Check, Checker, Event, Outcome, Part};

/// Start 1 has succeeded, and runs as instance 1 on the node `a`. The nodes `a` and `b` list it.
const STARTED: &str = "start 1; began a1 1; serves a1 1; listed a 1; listed b 1; started a 1 ok";

/// The check, the history after [`STARTED`] up to the line that decides, a good line, and a bad line.
const CASES: &[(Check, &str, &str, &str)] = &[
    (Check::Calls, "send a 7; send a 8; handled a1 7", "handled a1 8", "handled a1 7"),
    (Check::Calls, "send a 7", "handled a1 7", "handled a1 9"),
    (Check::Calls, "send a 7; send a 8; handled a1 7", "replied 7 7", "replied 8 8"),
    (Check::Calls, "send a 7; send a 8; handled a1 7; handled a1 8", "replied 7 7", "replied 7 8"),
    (Check::Calls, "send a 7; handled a1 7", "failed 7 maybe", "failed 7 refused"),
    (Check::Calls, "send a 7; send a 8; failed 7 maybe; failed 8 refused", "handled a1 7", "handled a1 8"),
    (Check::Local, "", "began b1 1", "began a2 1"),
    (Check::Started, "start 2; began b1 2", "started a 2 unknown", "started a 2 ok"),
    (Check::Started, "start 2; began b1 2", "started a 2 unknown", "started a 2 refused"),
    (Check::Started, "start 2; started a 2 refused", "began b1 1", "began b1 2"),
    (Check::Undone, "listed b -", "listed b 2", "listed b 1"),
    (Check::Undone, "listed b -; listed c -; crashed c", "began c1 1", "began b1 1"),
    (Check::Undone, "start 2; started a 2 undone", "rest 1 a1", "rest 2 a1"),
    (Check::State, "send a 7; handled a1 7", "adopted b1 7", "adopted b1 7 8"),
    (Check::State, "send a 7; handled a1 7", "adopted b1 7", "adopted b1 7 7"),
    (Check::State, "adopted b1", "adopted b2", "adopted b1"),
    (Check::State, "merged b1 a1", "merged b1 c1", "merged b1 a1"),
    (Check::Agree, "", "rest 1 a1", "rest 1 a1 / 1 b1"),
    (Check::Truth, "", "rest 1 a1", "rest 1"),
    (Check::Truth, "", "rest 1 a1", "rest 1 a1 b1"),
    (Check::Truth, "", "rest 1 a1", "frozen a1; rest 1 a1"),
    (Check::Rest, "", "rest 1 a1", "rest 1"),
    (Check::Rest, "", "rest 1 a1", "rest 1 a1 b1"),
    (Check::Rest, "", "rest -", "rest - a1"),
    (Check::Rest, "rest 1 a1", "began c1 1", "began b1 1"),
    (Check::Monitors, "monitor b 5 a1", "ended a1; reported b 5 stopped", "reported b 5 stopped"),
    (
        Check::Monitors,
        "monitor b 5 a1; monitor b 6 a1; reported b 5 lost",
        "reported b 6 lost",
        "reported b 5 lost",
    ),
    (Check::Monitors, "monitor b 5 a1; crashed a", "reported b 5 lost; rest -", "rest -"),
    (Check::Monitors, "monitor b 5 a1; ended a1; moved a1", "reported b 5 moved", "reported b 5 stopped"),
    (
        Check::Monitors,
        "monitor b 5 a1; ended a1; panicked a1",
        "reported b 5 failed",
        "reported b 5 unknown",
    ),
    (
        Check::Monitors,
        "monitor b 5 a1; ended a1",
        "gave a1; panicked a1; reported b 5 moved",
        "panicked a1; reported b 5 moved",
    ),
    (Check::Monitors, "watch b 5; ended a1; panicked a1", "reported b 5 failed", "reported b 5 stopped"),
    (
        Check::Monitors,
        "watch b 5; ended a1; moved a1",
        "listed b -; reported b 5 stopped",
        "reported b 5 moved",
    ),
    (
        Check::Monitors,
        "watch c 5; ended a1; moved a1",
        "listed b -; reported c 5 stopped",
        "reported c 5 stopped",
    ),
    (Check::Monitors, "watch b 5; ended a1; panicked a1", "reported b 5 failed; rest -", "rest -"),
    (Check::Listed, "", "listed b 2", "listed b -"),
    (
        Check::Listed,
        "stop c 5",
        "stopped c 5 unknown; listed b 2; listed b -; listed a 2",
        "stopped c 5 refused; listed b -",
    ),
    (Check::Agree, "", "tags red red", "tags red blue"),
    (Check::Survives, "tagged a red; change a 5 blue; changed a 5 ok", "tags blue blue", "tags red red"),
    (Check::Survives, "change a 5 blue", "changed a 5 unknown; tags - -", "changed a 5 ok; tags - -"),
    (Check::Survives, "", "rest 1 a1", "rest -"),
    (Check::Survives, "stop a 5; stopped a 5 ok", "rest -", "rest 1"),
    (Check::Stopped, "stop b 5", "ended a1; stopped b 5 ok", "stopped b 5 ok"),
    (Check::Stopped, "stop b 5; start 2; ended a1; stopped b 5 ok", "began c1 2", "began c1 1"),
    (Check::Single, "began b1 1", "frozen a1; serves b1 2", "serves b1 2"),
    (Check::Single, "began b1 1", "crashed a; serves b1 2", "crashed c; serves b1 2"),
    (Check::Cold, "frozen a1", "ended a1; began b1 1", "began b1 1"),
    (Check::Tokens, "granted 5", "granted 6", "granted 4"),
    (
        Check::Fresh,
        "send a 7; handled a1 7; began b1 1; serves b1 2; began c1 1",
        "serves c1 3",
        "adopted c1 7; serves c1 3",
    ),
    (
        Check::Moved,
        "send a 7; handled a1 7; ended a1; began b1 1",
        "adopted b1 7; serves b1 2",
        "serves b1 2",
    ),
    (
        Check::Moved,
        "send a 7; handled a1 7; began b1 1; serves a1 1",
        "frozen a1; adopted b1 7; serves b1 2",
        "left a; serves b1 2",
    ),
    (Check::Served, "send a 7", "handled a1 7; rest 1 a1", "rest 1 a1"),
    (Check::Served, "send a 7", "handled a1 7; rest 1 a1", "failed 7 maybe"),
    (Check::Counted, "send a 7; accepted 7", "handled a1 7; rest 1 a1", "rest 1 a1"),
    (
        Check::Counted,
        "send a 7; accepted 7; send a 8; accepted 8",
        "dropped 2; rest -",
        "dropped 1; rest -",
    ),
    (Check::Counted, "send a 7; accepted 7", "crashed c; rest -", "left c; rest -"),
    (Check::Counted, "send a 7; accepted 7", "broke; rest -", "delivered 7; broke; rest -"),
    (Check::Counted, "crashed c; send a 7; accepted 7", "rest -", "delivered 7; rest -"),
    (Check::Mailbox, "send a 7; accepted 7; delivered 7; dropped 1", "stop a 5; rest -", "rest 1 a1"),
    (Check::Mailbox, "send a 7; delivered 7; send a 8", "overflowed a1 8", "overflowed a1 7"),
    (Check::Mailbox, "send a 7; began b1 1; serves b1 2; send a 8", "overflowed b1 8", "overflowed b1 7"),
    (Check::Mailbox, "send a 7; delivered 7; send a 8; ended a1", "overflowed a1 8", "overflowed a1 7"),
    (
        Check::Ordered,
        "send a 7; awaited a 7; send a 8; awaited a 8; accepted 7; send a 9; awaited a 9",
        "handled a1 8; handled a1 7; handled a1 9",
        "handled a1 9; handled a1 7",
    ),
    (Check::Whole, "packed 1 close; packed 2 open", "unpacked 1 close", "unpacked 1 open"),
    (Check::Whole, "packed 1 close; packed 2", "unpacked 2", "unpacked 1"),
];

fn node(word: &str) -> NodeId {
    NodeId::new(&word[..1]).unwrap()
}

fn pid(word: &str) -> Pid {
    format!("{}/1/{}", &word[..1], &word[1..]).parse().unwrap()
}

fn tag(word: &str) -> Metadata {
    if word == "-" {
        Metadata::new()
    } else {
        Metadata::new().with("tag", word)
    }
}

fn timers(words: &[&str]) -> Belongings {
    let mut belongings = Belongings::default();
    belongings.timers = words.concat().into();
    belongings
}

fn token(counter: u64) -> Token {
    Token { lineage: 0, counter, node: node("a"), boot: pid("a1").boot }
}

/// The nodes `a` and `b` at rest. A lookup is a start and instances. A slash begins the differing lookup on `b`.
fn part(child: &ChildId, words: &[&str]) -> Part {
    let mut part = Part::new([node("a"), node("b")]).knows_all(true);
    for (name, lookup) in ["a", "b"].into_iter().zip(words.split(|word| *word == "/").cycle()) {
        let copy = |word: &&str| Placement { pid: pid(word), role: Role::Active, token: token(1) };
        part.lists(&node(name), child, lookup[0].parse().ok(), &Vec::from_iter(lookup[1..].iter().map(copy)));
    }
    part
}

/// Records a history. Returns whether the check has held.
fn holds(checker: &mut Checker, history: &str) -> bool {
    let child = ChildId::new("c").unwrap();
    let reasons =
        [EndReason::Lost, EndReason::Stopped, EndReason::Moved, EndReason::Unknown, EndReason::Failed("no".into())];
    let [obeyed, broke] =
        [ExitReason::Shutdown, ExitReason::Error("no".into())].map(|reason| ChildEvent::Exited { reason });
    let gave = ChildEvent::State { attempt: 0, state: Ok(Vec::new().into()), queued: Vec::new() };
    history
        .split(';')
        .map(|line| Vec::from_iter(line.split_whitespace()))
        .filter(|line| !line.is_empty())
        .all(|line| {
            let number = |at: usize| line[at].parse::<u64>().unwrap();
            let state = |from: usize| Vec::from_iter((from..line.len()).map(number));
            let outcome = || match line[3] {
                "ok" => Outcome::Succeeded,
                "refused" => Outcome::Refused,
                "undone" => Outcome::RolledBack,
                _ => Outcome::Unknown,
            };

            let event = match line[0] {
                "start" => Event::Start { start: number(1) },
                "started" => Event::Started { node: &node(line[1]), start: number(2), outcome: outcome() },
                "stop" => Event::Stop { node: &node(line[1]), request: number(2) },
                "stopped" => Event::Stopped { node: &node(line[1]), request: number(2), outcome: outcome() },
                "finished" => Event::Finished { node: &node(line[1]) },
                "send" => Event::Send { node: &node(line[1]), operation: number(2) },
                "awaited" => Event::Awaited { node: &node(line[1]), operation: number(2) },
                "accepted" => Event::Accepted { operation: number(1) },
                "delivered" => Event::Delivered { operation: number(1) },
                "overflowed" => Event::Overflowed { instance: &pid(line[1]), operation: number(2) },
                "dropped" => Event::Dropped { count: number(1) },
                "packed" => Event::Packed { snapshot: number(1), belongings: &timers(&line[2..]) },
                "unpacked" => Event::Unpacked { snapshot: number(1), belongings: &timers(&line[2..]) },
                "struck" => {
                    checker.keep_only(&[]);
                    return true;
                }
                "calm" => {
                    checker.begin_calm_span(Check::ALL);
                    return true;
                }
                "broke" => {
                    checker.link_broke();
                    return true;
                }
                "replied" => Event::Replied { operation: number(1), to: number(2) },
                "failed" => Event::Failed { operation: number(1), may_have_been_handled: line[2] == "maybe" },
                "listed" => Event::Listed { node: &node(line[1]), start: line[2].parse().ok() },
                "began" => Event::Began { instance: &pid(line[1]), start: number(2) },
                "granted" => Event::Granted { token: &token(number(1)) },
                "serves" => Event::Serves { instance: &pid(line[1]), role: Role::Active, token: &token(number(2)) },
                "monitor" => Event::Monitor { node: &node(line[1]), request: number(2), instance: &pid(line[3]) },
                "reported" => Event::Reported {
                    node: &node(line[1]),
                    request: number(2),
                    reason: reasons.iter().find(|it| format!("{it:?}").to_lowercase().starts_with(line[3])),
                },
                "watch" => Event::Watch { node: &node(line[1]), request: number(2) },
                "moved" => Event::Observed { instance: &pid(line[1]), event: &obeyed, order: Some(StopReason::Moved) },
                "gave" => Event::Observed { instance: &pid(line[1]), event: &gave, order: None },
                "panicked" => Event::Observed { instance: &pid(line[1]), event: &broke, order: None },
                "frozen" => Event::Frozen { instance: &pid(line[1]) },
                "handled" => Event::Handled { instance: &pid(line[1]), operation: number(2) },
                "adopted" => Event::Adopted { instance: &pid(line[1]), state: &state(2) },
                "merged" => Event::Merged { instance: &pid(line[1]), from: &pid(line[2]), state: &state(3) },
                "ended" => Event::Ended { instance: &pid(line[1]), by_itself: false },
                "tagged" => Event::ListedMetadata { node: &node(line[1]), metadata: &tag(line[2]) },
                "change" => Event::Change {
                    node: &node(line[1]),
                    request: number(2),
                    change: &MetadataChange::new().set("tag", line[3]),
                },
                "changed" => Event::Changed { node: &node(line[1]), request: number(2), outcome: outcome() },
                "tags" => {
                    let mut part = part(&child, &["1", "a1"]);
                    part.lists_metadata(&node("a"), &child, &tag(line[1]));
                    part.lists_metadata(&node("b"), &child, &tag(line[2]));
                    return checker.judge(&part).is_ok();
                }
                "rest" => {
                    let part = part(&child, &line[1..]);
                    return checker.judge(&part).map(|()| checker.rest(&part)).is_ok();
                }
                end => {
                    checker.process_ended(&node(line[1]), end == "crashed");
                    return true;
                }
            };

            checker.record(&child, event).is_ok()
        })
}

#[test]
fn a_successor_stands_by_at_rest_only_for_the_state_of_a_locked_member() {
    let child = ChildId::new("c").unwrap();
    for (history, lookup, is_locked, is_right) in [
        ("ended a1; began b1 1", &["1"][..], true, true),
        ("ended a1; began b1 1", &["1"], false, false),
        ("ended a1; began b1 1; serves b1 1", &["1"], true, false),
        ("began b1 1", &["1", "a1"], true, false),
    ] {
        let mut checker = Checker::new([Check::Truth]);
        let mut part = part(&child, lookup);
        assert!(holds(&mut checker, &format!("{STARTED}; {history}")));

        if is_locked {
            part.may_await_state(&child);
        }
        assert_eq!(checker.judge(&part).is_ok(), is_right, "{history}");
    }
}

#[test]
fn without_faults_only_a_leaver_loses_a_running_child() {
    for (then, is_right) in [("left b", true), ("", false)] {
        let history = format!("{STARTED}; monitor b 5 a1; reported b 5 lost; {then}; rest 1 a1");
        assert_eq!(holds(&mut Checker::new([Check::Monitors, Check::Served]), &history), is_right);
    }
}

#[test]
fn each_check_accepts_the_good_history_and_rejects_the_bad_one() {
    for (check, before, good, bad) in CASES {
        let [mut one, mut other] = [(); 2].map(|()| Checker::new([*check]));
        assert!(holds(&mut one, &format!("{STARTED}; {before}; {good}")), "{check:?} rejects: {before}; {good}");
        assert!(holds(&mut other, &format!("{STARTED}; {before}")), "{check:?} rejects: {before}");
        assert!(!holds(&mut other, bad) && other.judged(*check) > 0, "{check:?} accepts: {before}; {bad}");
    }
    assert_eq!(BTreeSet::from_iter(CASES.iter().map(|case| &case.0)), Check::ALL.iter().collect());
}

#[test]
fn requests_without_a_certain_outcome_may_have_either() {
    let histories = [
        // A stop that has timed out may remove a later start.
        "stop c 5; stopped c 5 unknown; start 2; ended a1; began a2 2; serves a2 2; listed a 2; started a 2 ok; listed a -",
        // Two starts were listed during the stop, so it may have removed either.
        "stop b 5; start 2; listed b 2; ended a1; stopped b 5 ok; began c1 1",
        "finished a; ended a1; listed a -; listed b -; rest -",
        // The instances of two starts overlap while the first is being stopped.
        "stop b 5; start 2; began b1 2; serves b1 2",
        "send a 7; handled a1 7; crashed a; began b1 1; serves b1 2",
    ];

    for history in histories {
        assert!(holds(&mut Checker::new(Check::ALL.iter().copied()), &format!("{STARTED}; {history}")), "{history}");
    }
}

#[test]
fn a_resumed_instance_needs_a_later_token() {
    let history = format!("{STARTED}; frozen a1; began b1 1; serves b1 2; ended b1");
    let resumes =
        |token| holds(&mut Checker::new([Check::Single, Check::Tokens]), &format!("{history}; serves a1 {token}"));
    assert_eq!([resumes(3), resumes(1)], [true, false]);
}

#[test]
fn a_calm_span_judges_only_its_own_messages() {
    let history = "struck; send a 7; accepted 7; delivered 7; calm; send a 8; accepted 8; delivered 8";
    for (end, is_good) in [("handled a1 8", true), ("handled a1 7", false)] {
        let mut checker = Checker::new(Check::ALL.iter().copied());
        assert_eq!(holds(&mut checker, &format!("{STARTED}; {history}; {end}; rest 1 a1")), is_good, "{end}");
    }
}
