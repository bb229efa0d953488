//! Subscriptions through moves in which the publisher's callbacks fail.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, ServeCause, Subscription};
use tokio::time::sleep;

use super::moving_subscriptions::{drain, swaps};
use crate::support::{Network, id, node, until};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    SlowStart,
    RefusesState,
    SlowBeginning,
    CannotServe,
}

/// The faults of the gauges on one node.
#[derive(Clone, Default)]
struct Faults(Arc<Mutex<BTreeSet<Fault>>>);

impl Faults {
    fn set(&self, faults: impl IntoIterator<Item = Fault>) {
        *self.0.lock().unwrap() = faults.into_iter().collect();
    }

    fn has(&self, fault: Fault) -> bool {
        self.0.lock().unwrap().contains(&fault)
    }
}

/// Publishes its count in `begin_serving`, for each message, and in `stop`. So each event equals its number.
struct Gauge {
    count: u64,
    faults: Faults,
}

impl Gauge {
    fn tick(&mut self, ctx: &mut Context<Self>) -> u64 {
        self.count += 1;
        ctx.publish(&self.count).unwrap();
        self.count
    }
}

impl Publisher for Gauge {
    type Event = u64;
}

impl Child for Gauge {
    const KIND: &'static str = "gauge";
    type Args = ();
    type Message = ();
    type Reply = u64;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let faults = Faults::clone(&*ctx.resource::<Faults>()?);
        if faults.has(Fault::SlowStart) {
            ctx.sleep(3 * SECOND).await;
        }
        Ok(Self { count: 0, faults })
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        self.tick(ctx);

        // Leaves the subscriber time to read the event. A slow beginning outlasts the events of a log.
        let takes = if self.faults.has(Fault::SlowBeginning) {
            25 * SECOND
        } else {
            SECOND / 5
        };
        ctx.sleep(takes).await;

        if self.faults.has(Fault::CannotServe) {
            ctx.fail(ChildError::new("no connection"));
        }
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> u64 {
        self.tick(ctx)
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.count).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        if self.faults.has(Fault::RefusesState) {
            return Err(ChildError::new("no connection"));
        }
        state.read().map(|count| self.count = count)
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        self.tick(ctx);
    }
}

/// Four nodes. The gauge has published 1 and 2 on the first, and has a subscriber since 1 on the last, which is cordoned.
struct Scene {
    nodes: Vec<(NodeHandle, Hub, Faults)>,
    gauge: ChildRef<Gauge>,
    updates: Subscription<u64>,
}

impl Scene {
    async fn new(config: HubConfig) -> Self {
        let network = Network::slow(Duration::from_millis(5));
        let mut nodes = Vec::new();
        for name in ["n1", "n2", "n3", "n4"] {
            let node = node(&network, name, &["n1"]).await;
            let faults = Faults::default();
            let hub = node.hub(config.clone()).child::<Gauge>().resource(faults.clone());
            let hub = hub.start().await.unwrap();
            hub.ready().await.unwrap();
            nodes.push((node, hub, faults));
        }

        let host = nodes[0].1.get_or_start::<Gauge>("g", ()).await.unwrap().pid().unwrap().node;
        nodes.sort_by_key(|(node, ..)| node.member().node != host);
        nodes[3].1.operator().cordon().await.unwrap();
        sleep(SECOND).await;

        let gauge = nodes[3].1.child_ref::<Gauge>("g").unwrap();
        let updates = gauge.subscribe().await.unwrap();
        assert_eq!(gauge.call(()).await, Ok(2));
        Self { nodes, gauge, updates }
    }

    fn set_faults(&self, node: usize, faults: impl IntoIterator<Item = Fault>) {
        self.nodes[node].2.set(faults);
    }

    /// Orders the move to the second node, and does not wait for its end.
    async fn begin_move(&self) {
        let target = &self.nodes[1].0.member().node;
        assert!(self.nodes[0].1.operator().migrate(&id("g"), target, SECOND).await.is_err());
    }

    /// Ends all faults. The gauge must then go on from its state, and the subscriber must have each number once.
    async fn assert_no_gap(mut self) {
        for (.., faults) in &self.nodes {
            faults.set([]);
        }
        sleep(70 * SECOND).await;

        let last = self.gauge.call(()).await.unwrap();
        assert!(last > 3, "the state is lost");
        assert_eq!(drain(&mut self.updates).await, Vec::from_iter(2..=last));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_whose_first_successor_refuses_the_state_is_no_gap() {
    for refusing in [1, 2] {
        for config in swaps() {
            let scene = Scene::new(config).await;
            scene.set_faults(refusing, [Fault::SlowStart, Fault::RefusesState]);
            scene.set_faults(3 - refusing, [Fault::SlowStart]);
            assert_eq!(scene.nodes[0].0.leave(60 * SECOND).await, Ok(0));
            scene.assert_no_gap().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_events_of_a_failed_successor_reach_no_subscriber() {
    for config in swaps() {
        let scene = Scene::new(config).await;
        scene.set_faults(1, [Fault::CannotServe]);
        scene.begin_move().await;
        sleep(10 * SECOND).await;
        scene.assert_no_gap().await;
    }
}

/// Under hot swap, the resumed `begin_serving` publishes and fails too.
#[tokio::test(start_paused = true)]
async fn a_state_that_waits_for_minutes_is_no_gap() {
    for config in swaps() {
        let mut scene = Scene::new(config).await;
        for node in 0..3 {
            scene.set_faults(node, [Fault::CannotServe]);
        }
        scene.begin_move().await;

        sleep(300 * SECOND).await;
        assert_eq!(scene.gauge.pid(), None);
        assert_eq!(scene.updates.next().await, Some(Update::Event(2, Arc::new(2))));
        assert_eq!(drain(&mut scene.updates).await, [0_u64; 0]);

        // The state starts again on its old node.
        scene.set_faults(0, []);
        until("the gauge serves", || scene.gauge.pid().is_some()).await;
        assert_eq!(scene.gauge.pid().unwrap().node, scene.nodes[0].0.member().node);
        assert_eq!(scene.updates.next().await, Some(Update::Event(3, Arc::new(3))));
    }
}

#[tokio::test(start_paused = true)]
async fn the_events_of_a_slow_begin_serving_arrive_once_it_has_returned() {
    for config in swaps() {
        let mut scene = Scene::new(config).await;
        scene.set_faults(1, [Fault::SlowBeginning]);
        scene.begin_move().await;
        assert_eq!(drain(&mut scene.updates).await, [2]);

        sleep(20 * SECOND).await;
        assert_eq!(drain(&mut scene.updates).await, [3]);
        assert_eq!(scene.gauge.pid().unwrap().node, scene.nodes[1].0.member().node);
    }
}
