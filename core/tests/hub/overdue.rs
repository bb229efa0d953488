//! A driver that leaves an effect unanswered, or sends an input that fits nothing.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::testing::Host;
use process_hub_core::driver::{CallKey, ChildEvent, DialFailure, Effects, ExitReason, Input, LinkEvent, Request};
use process_hub_core::id::{Boot, HubId, Member};
use process_hub_core::request::{StopOptions, Target};
use process_hub_core::status::{Awaited, BreachKind, NotReady};

use crate::world::build::{balanced, config, start};
use crate::world::{hub_id, id, node, spec};

#[test]
fn unanswered_stop_is_listed_as_overdue() {
    let config = HubConfig::new(hub_id());
    let mut host = Host::new(NodeConfig::new(node("n1"), "n1"), 0);
    host.ask(Request::open_hub(config.clone()));
    host.ask(start(vec![spec("forgotten"), spec("reported")]));
    host.quiet(config.stop_timeout);
    let stop = |child| Request::Stop { hub: hub_id(), ids: vec![id(child)], options: StopOptions::default() };
    host.ask(stop("forgotten"));
    let forgotten = host.due.pop_front().unwrap();
    host.ask(stop("reported"));
    let reported = host.due.pop_front().unwrap();
    host.answer(reported, 0);

    host.run_to(host.now + config.stop_timeout * 2);
    assert_eq!(host.node.overdue_stops(), []);
    host.run_to(host.now + config.synchronization.sync_interval());
    assert_eq!(
        host.node
            .overdue_stops()
            .iter()
            .map(|stop| stop.id.as_str())
            .collect::<Vec<_>>(),
        ["forgotten"]
    );
    host.answer(forgotten, 0);
    assert_eq!(host.node.overdue_stops(), []);
}

fn open(settings: &[(&str, &str)], before: impl IntoIterator<Item = Input>) -> Host {
    let mut host = Host::new(NodeConfig::new(node("n1"), "n1"), 0);
    for input in before {
        host.step(input);
    }
    host.ask(Request::open_hub(HubConfig { first_start: true, ..config(settings) }));
    host
}

fn disk() -> Input {
    Input::Disk { hub: hub_id(), last: None }
}

/// Lets time pass without answering any effect. Returns the overdue effects.
fn overdue_after(host: &mut Host, seconds: u64) -> Vec<Awaited> {
    for _ in 0..seconds {
        host.now += Duration::from_secs(1);
        host.step(Input::Tick);
    }
    host.node.overdue().iter().map(|overdue| overdue.effect).collect()
}

fn assert_overdue_until_answered(host: &mut Host, effect: Awaited, seconds: u64) {
    assert_eq!(overdue_after(host, seconds - 1), []);
    assert_eq!(overdue_after(host, 3), [effect]);
    while let Some(due) = host.due.pop_front() {
        host.answer(due, 0);
    }
    assert_eq!((host.node.overdue(), host.node.breaches()), (vec![], &[][..]));
}

fn call() -> Request {
    Request::Call {
        hub: hub_id(),
        to: Target::Child(id("c")),
        payload: "x".into(),
        timeout: Duration::from_secs(5),
    }
}

#[test]
fn unanswered_start_call_and_alter_are_listed() {
    let mut host = open(&[], []);
    host.ask(start(vec![spec("c")]));
    assert_overdue_until_answered(&mut host, Awaited::Start, 30);

    host.ask(call());
    assert_overdue_until_answered(&mut host, Awaited::Deliver, 30);

    host.step(Input::Altering { hub: hub_id(), wanted: true });
    host.ask(start(vec![spec("altered")]));
    assert_overdue_until_answered(&mut host, Awaited::Alter, 10);
}

#[test]
fn child_that_always_has_some_call_is_not_listed() {
    let mut host = open(&[], []);
    host.ask(start(vec![spec("c")]));
    host.quiet(Duration::from_secs(1));

    for _ in 0..40 {
        host.ask(call());
        assert_eq!(overdue_after(&mut host, 2), []);
        let due = host.due.pop_front().unwrap();
        host.answer(due, 0);
    }
}

#[test]
fn unanswered_load_sample_and_dial_are_listed() {
    let mut host = Host::new(NodeConfig::new(node("n1"), "n1"), 0);
    host.ask(Request::open_hub(HubConfig { first_start: true, ..balanced() }));
    assert_eq!(overdue_after(&mut host, 25), [Awaited::SampleLoad]);

    let mut host = Host::new(NodeConfig { join: vec!["n2".into()], ..NodeConfig::new(node("n1"), "n1") }, 0);
    assert_eq!(overdue_after(&mut host, 29), []);
    assert_eq!(overdue_after(&mut host, 3), [Awaited::Dial]);
    assert!(
        host.node.overdue()[0]
            .to_string()
            .starts_with("`Effect::Dial` to \"n2\" still awaits `LinkEvent::Up`")
    );
    host.step(Input::Link(LinkEvent::Failed { addr: "n2".into(), reason: DialFailure::Refused, node: None }));
    assert_eq!(host.node.overdue(), []);
}

#[test]
fn readiness_names_a_disk_that_confirms_nothing() {
    let mut host = open(&[("partition", "majority:1")], [disk()]);
    let readiness = |host: &Host| host.node.hub(&hub_id()).unwrap().readiness();
    assert_eq!((overdue_after(&mut host, 9), readiness(&host)), (vec![], Err(NotReady::Comparing)));
    assert_eq!((overdue_after(&mut host, 3), readiness(&host)), (vec![Awaited::Persist], Err(NotReady::AwaitsDisk)));
    host.step(Input::Persisted { hub: hub_id(), number: 1 });
    assert!(host.node.overdue().is_empty() && readiness(&host) != Err(NotReady::AwaitsDisk));
}

#[test]
fn readiness_names_a_restore_without_a_disk() {
    let earlier = open(&[], []);
    let hub = earlier.node.hub(&hub_id()).unwrap();
    let part = Box::new(hub.save_part(&mut hub.begin_saving()).unwrap());
    for (has_disk, restores, why) in
        [(false, true, NotReady::NoDisk), (true, true, NotReady::Locked), (false, false, NotReady::Locked)]
    {
        let mut host = Host::new(NodeConfig::new(node("n1"), "n1"), 0);
        has_disk.then(|| host.step(disk()));
        host.ask(Request::open_hub(config(&[("partition", "majority:3")])));
        restores.then(|| host.ask(Request::Restore { hub: hub_id(), part: part.clone() }));
        assert_eq!(host.node.hub(&hub_id()).unwrap().readiness(), Err(why));
    }
}

#[test]
fn inputs_that_fit_nothing_are_named() {
    let child = |sequence, event| Input::Child { hub: hub_id(), sequence, event };
    let call = CallKey { caller: Member { node: node("n1"), boot: Boot(1) }, number: 1 };
    let replied = ChildEvent::Replied { call, reply: Ok("x".into()) };
    let other = HubId::new("other").unwrap();
    let exited = ChildEvent::Exited { reason: ExitReason::Shutdown };
    for (input, kind) in [
        (child(1, ChildEvent::Started), Some(BreachKind::UnknownInstance)),
        (child(2, ChildEvent::Started), Some(BreachKind::UnknownInstance)),
        (child(2, exited), Some(BreachKind::UnknownInstance)),
        (child(0, ChildEvent::MayMove), Some(BreachKind::UnknownInstance)),
        (child(2, replied.clone()), Some(BreachKind::UnknownInstance)),
        (Input::Persisted { hub: hub_id(), number: 1 }, Some(BreachKind::UnknownWrite)),
        (Input::Altering { hub: other.clone(), wanted: true }, Some(BreachKind::UnknownHub)),
        (disk(), Some(BreachKind::MisplacedDisk)),
        // Late answers are no mistake.
        (child(1, replied), None),
        (child(1, ChildEvent::MayMove), None),
    ] {
        let mut host = open(&[], []);
        host.ask(start(vec![spec("c")]));
        host.quiet(Duration::from_secs(1));
        for _ in 0..3 {
            host.node.step(host.now, input.clone(), &mut Effects::new());
        }

        let found: Vec<_> = host.node.breaches().iter().map(|breach| (breach.kind, breach.times)).collect();
        assert_eq!(found, Vec::from_iter(kind.map(|kind| (kind, 3))), "{input:?}");
    }

    let host = open(&[], [Input::Disk { hub: other, last: None }]);
    assert!(
        host.node.breaches()[0]
            .to_string()
            .starts_with("`Input::Disk` for hub `other` is ignored")
    );
}

#[test]
fn clock_that_goes_back_by_more_than_a_second_is_named() {
    let mut node = open(&[], []).node;
    for (millis, breaches) in [(20_000, 0), (19_000, 0), (18_999, 1)] {
        node.step(Time::from_millis(millis), Input::Tick, &mut Effects::new());
        assert_eq!((node.breaches().len(), node.now()), (breaches, Time::from_millis(20_000)));
    }
}
