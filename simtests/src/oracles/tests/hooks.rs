//! Tests of the oracles for hook events.

use process_hub_core::hook::{HookEvent, StartedChild, TopologyChange};

use super::*;
use crate::oracles::payload::SimState;

fn emit_hook(bench: &mut Bench, event: HookEvent) {
    bench.effect(0, &Effect::Hook { hub: hub_id(), event });
}

fn announce(bench: &mut Bench) {
    emit_hook(bench, HookEvent::PreChildrenStart { children: vec![child()] });
}

fn posted(bench: &mut Bench) {
    let started = StartedChild { id: child(), spec: None, outcome: Ok(pid(0, 1)) };
    emit_hook(bench, HookEvent::PostChildrenStart { children: vec![started] });
}

fn registered(bench: &mut Bench, pid: Pid) {
    emit_hook(bench, HookEvent::ChildRegistered { id: child(), pid });
}

fn emit_start(bench: &mut Bench) {
    bench.bare_start(0, 1, 10);
}

fn ask(bench: &mut Bench) {
    bench.effect(0, &Effect::Alter { hub: hub_id(), pid: pid(0, 1), spec: Arc::new(spec(10)) });
}

#[test]
fn hookorder_start_hooks_fire_in_order() {
    let mut bench = Bench::settled(2);
    for step in [announce, ask, emit_start, posted] {
        step(&mut bench);
    }

    registered(&mut bench, pid(0, 1));
    registered(&mut bench, pid(1, 1));
    bench.assert_quiet();
}

#[test]
fn hookorder_a_start_that_was_not_announced() {
    let mut bench = Bench::settled(1);
    emit_start(&mut bench);
    bench.assert_fired("HOOKORDER");
}

#[test]
fn hookorder_altered_before_it_is_announced() {
    let mut bench = Bench::settled(1);
    ask(&mut bench);
    bench.assert_fired("HOOKORDER");
}

#[test]
fn hookorder_registered_before_its_start_has_ended() {
    let mut bench = Bench::settled(1);
    announce(&mut bench);
    emit_start(&mut bench);
    registered(&mut bench, pid(0, 1));
    bench.assert_fired("HOOKORDER");
}

#[test]
fn hookorder_a_start_that_ended_before_it_began() {
    let mut bench = Bench::settled(1);
    announce(&mut bench);
    posted(&mut bench);
    bench.assert_fired("HOOKORDER");
}

fn redistribution(stages: &[usize]) -> Bench {
    let mut bench = Bench::settled(2);
    let node = member_with_boot(1, 2);
    let event = TopologyChange::NodeUp;
    let nodes = vec![name(1)];
    let all = [
        HookEvent::PreNodeJoin { node: node.clone() },
        HookEvent::PreRedistribution { event, nodes: nodes.clone() },
        HookEvent::PostRedistribution { event, nodes },
        HookEvent::PostNodeJoin { node },
    ];

    for stage in stages {
        emit_hook(&mut bench, all[*stage].clone());
    }

    bench
}

#[test]
fn hookorder_view_hooks_fire_in_order() {
    redistribution(&[0, 1, 2, 3]).assert_quiet();
    for wrong in [&[1][..], &[0, 2], &[0, 1, 3], &[0, 1, 2, 2]] {
        redistribution(wrong).assert_fired("HOOKORDER");
    }
}

#[test]
fn hookonce_event_is_emitted_twice() {
    redistribution(&[0, 0]).assert_fired("HOOKONCE");
    let mut bench = Bench::settled(2);
    registered(&mut bench, pid(1, 1));
    bench.assert_quiet();
    registered(&mut bench, pid(1, 1));
    bench.assert_fired("HOOKONCE");
}

#[test]
fn hookonce_delivery_reported_without_adoption() {
    for taken in [true, false] {
        let mut bench = Bench::settled(2);
        bench.start(1, 1, 10);
        if taken {
            bench.see(&Seen::StateAdopted {
                host: 1,
                sequence: 1,
                state: SimState { value: 1, source: (0, 1, 1) },
                merge: false,
                operations: &[],
            });
        }

        emit_hook(&mut bench, HookEvent::HandoverDelivered { node: name(1), children: vec![child()] });
        assert_eq!(bench.fired().contains(&"HOOKONCE"), !taken);
    }
}

#[test]
fn hookonce_a_start_that_ended_twice() {
    let mut bench = Bench::settled(1);
    announce(&mut bench);
    emit_start(&mut bench);
    posted(&mut bench);
    bench.assert_quiet();
    posted(&mut bench);
    bench.assert_fired("HOOKONCE");
}

#[test]
fn hookonce_events_match_the_registry() {
    for is_emitted in [true, false] {
        let mut bench = Bench::settled(1);
        announce(&mut bench);
        emit_start(&mut bench);
        bench.see(&Seen::Serving { host: 0, sequence: 1 });
        posted(&mut bench);
        registered(&mut bench, pid(0, 1));

        if !is_emitted {
            emit_hook(&mut bench, HookEvent::ChildUnregistered { id: child(), pid: pid(0, 1) });
        }
        bench.see(&Seen::Census { host: 0, census: &census(&[(10, pid(0, 1))], 0, &[1]) });
        assert_eq!(bench.fired().contains(&"HOOKONCE"), !is_emitted);
    }
}

#[test]
fn hookorder_view_hooks_never_finish() {
    let end = |stages: &[usize], settled: bool| {
        let mut bench = redistribution(stages);
        bench.see(&Seen::Census { host: 0, census: &Census { settled, ..census(&[], 0, &[]) } });
        bench
    };
    end(&[0, 1, 2, 3], true).assert_quiet();

    for open in [&[0][..], &[0, 1], &[0, 1, 2]] {
        end(open, false).assert_quiet();
        end(open, true).assert_fired("HOOKORDER");
    }
}

#[test]
fn hookorder_an_announced_start_that_never_comes() {
    let mut bench = Bench::settled(1);
    announce(&mut bench);
    bench.assert_quiet();
    bench.see(&Seen::Census { host: 0, census: &census(&[], 0, &[]) });
    bench.assert_fired("HOOKORDER");
}

#[test]
fn hookorder_post_start_hook_is_missing() {
    let ended = |is_emitted: bool| {
        let mut bench = Bench::settled(1);
        announce(&mut bench);
        emit_start(&mut bench);

        if is_emitted {
            posted(&mut bench);
        }
        bench.see(&Seen::Census { host: 0, census: &census(&[], 0, &[]) });
        bench
    };

    ended(true).assert_quiet();
    ended(false).assert_fired("HOOKORDER");
}
