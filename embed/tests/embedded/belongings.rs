//! The watches and timers that arrive with a state.

use std::iter::from_fn;
use std::time::Duration;

use process_hub_core::Node;
use process_hub_core::driver::{Belongings, ChildEvent, DropCause, Effect, Input, Reply, Request, StateUse};
use process_hub_core::id::{ChildId, HubId, Pid, RequestId, Token};
use process_hub_core::monitor::{EndReason, MonitorError, WatchFrom};
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_embed::{BoxError, Children, Instance, Instances, WatchChanges};

/// Children that watch `a` and `b` from their start. Holds the names that were reported.
struct Watchers(Vec<String>);

impl Children for Watchers {
    type Child = Vec<&'static str>;

    fn start(&mut self, _: &Instance) -> Result<Self::Child, BoxError> {
        Ok(vec!["a", "b"])
    }

    fn handle(&mut self, _: &mut Self::Child, _: &[u8]) -> Result<Vec<u8>, BoxError> {
        Ok(vec![])
    }

    fn save(&mut self, _: &mut Self::Child) -> Result<Vec<u8>, BoxError> {
        Ok(vec![])
    }

    fn load(&mut self, _: &mut Self::Child, _: &[u8]) -> Result<(), BoxError> {
        Ok(())
    }

    fn update_watches(&mut self, wanted: &mut Self::Child, changes: &mut WatchChanges) {
        for name in wanted.drain(..) {
            changes.watch(name.parse().unwrap());
        }
    }

    fn watch_ended(&mut self, _: &mut Self::Child, id: ChildId, _: EndReason) {
        self.0.push(id.to_string());
    }
}

struct Host(Node, Instances<Vec<&'static str>>, Watchers);

impl Host {
    fn apply(&mut self, effect: Effect) -> Vec<Input> {
        assert!(self.1.apply(&self.0, &mut self.2, effect).is_none());
        from_fn(|| self.1.next_input()).collect()
    }

    fn answer(&mut self, id: RequestId) {
        self.apply(Effect::Reply { id, reply: Reply::Ended(Ok(EndReason::Stopped)) });
    }
}

fn watches(inputs: &[Input]) -> Vec<RequestId> {
    let id = |it: &Input| {
        if let Input::Request { id, request: Request::Watch { .. } } = it {
            Some(*id)
        } else {
            None
        }
    };

    inputs.iter().filter_map(id).collect()
}

#[test]
fn open_watches_travel_and_other_belongings_count_as_dropped() {
    let mut host = Host(crate::fuzz::setup("n", 1).node_and_links().unwrap().0, Instances::new(8), Watchers(vec![]));
    let hub = || HubId::new("n").unwrap();
    let id = || ChildId::new("w").unwrap();
    let deadline = Duration::MAX;
    let pid: Pid = "n/1/1".parse().unwrap();
    let token = || Token { lineage: 0, counter: 1, node: pid.node.clone(), boot: pid.boot };
    let start = |sequence, standby| {
        let spec = ChildSpec::new(id(), "k".parse().unwrap(), []).into();
        let pid = Pid { sequence, ..pid.clone() };
        Effect::Start { hub: hub(), spec, pid, token: token(), role: Role::Active, standby }
    };
    let first = watches(&host.apply(start(1, false)));
    host.answer(first[0]);
    let saved = host.apply(Effect::TakeState { hub: hub(), id: id(), sequence: 1, attempt: 1, deadline });
    let Input::Child { event: ChildEvent::Belongings { belongings, .. }, .. } = &saved[0] else { panic!("{saved:?}") };
    let mut belongings: Box<Belongings> = belongings.clone();
    let duplicate = belongings.clone();
    belongings.timers = "from a typed node".into();
    belongings.events = "from a typed node".into();
    host.answer(first[1]);

    for id in watches(&host.apply(start(2, true))) {
        host.answer(id);
    }
    host.apply(Effect::Belongings(belongings));
    let loaded = host.apply(Effect::GiveState {
        hub: hub(),
        id: id(),
        sequence: 2,
        state: "a state".into(),
        why: StateUse::Handover,
        deadline,
    });
    assert!(
        loaded
            .iter()
            .any(|it| matches!(it, Input::Dropped { cause: DropCause::Unsupported, count: 2, .. }))
    );
    for id in watches(&loaded) {
        host.answer(id);
    }
    assert_eq!(host.2.0, ["a"], "neither a frozen instance nor a standby gets a report");
    host.apply(Effect::Serve { hub: hub(), id: id(), sequence: 2, token: token() });
    assert_eq!(host.2.0, ["a", "b"]);

    host.apply(Effect::Belongings(duplicate));
    let why = StateUse::Merge { token: token() };
    let merged =
        host.apply(Effect::GiveState { hub: hub(), id: id(), sequence: 2, state: "other".into(), why, deadline });
    assert!(matches!(merged[0], Input::Dropped { cause: DropCause::Watch, count: 1, .. }), "{merged:?}");
}

/// A child that watches again at each report would otherwise keep a pump from ending.
#[test]
fn refused_watch_is_reported_in_the_next_run() {
    let mut host = Host(crate::fuzz::setup("n", 1).node_and_links().unwrap().0, Instances::new(8), Watchers(vec![]));
    let pid: Pid = "n/1/1".parse().unwrap();
    let token = Token { lineage: 0, counter: 1, node: pid.node.clone(), boot: pid.boot };
    let spec = ChildSpec::new("w".parse().unwrap(), "k".parse().unwrap(), []).into();
    let start = Effect::Start { hub: "n".parse().unwrap(), spec, pid, token, role: Role::Active, standby: false };
    let id = watches(&host.apply(start))[0];
    host.apply(Effect::Reply { id, reply: Reply::Ended(Err(MonitorError::TooMany(1))) });
    assert!(host.2.0.is_empty() && host.1.has_work());

    host.1.run(&mut host.2, 1);
    assert_eq!(host.2.0, ["a"]);
}

#[test]
fn a_second_watch_replaces_the_first_and_its_answer() {
    let mut host = Host(crate::fuzz::setup("n", 1).node_and_links().unwrap().0, Instances::new(8), Watchers(vec![]));
    let pid: Pid = "n/1/1".parse().unwrap();
    let token = Token { lineage: 0, counter: 1, node: pid.node.clone(), boot: pid.boot };
    let spec = ChildSpec::new("w".parse().unwrap(), "k".parse().unwrap(), []).into();
    let start = Effect::Start { hub: "n".parse().unwrap(), spec, pid, token, role: Role::Active, standby: false };
    let first = watches(&host.apply(start));

    // The child watches `a` again when it learns of the end of `b`.
    host.1.serving().for_each(|(_, wanted)| wanted.push("a"));
    let inputs = host.apply(Effect::Reply { id: first[1], reply: Reply::Ended(Ok(EndReason::Stopped)) });
    let [Input::Request { id, request: Request::Watch { from, .. } }] = &inputs[..] else { panic!("{inputs:?}") };
    assert_eq!(*from, WatchFrom::Again(first[0]));

    host.answer(first[0]);
    assert_eq!(host.2.0, ["b"]);
    host.answer(*id);
    assert_eq!(host.2.0, ["b", "a"]);
}
