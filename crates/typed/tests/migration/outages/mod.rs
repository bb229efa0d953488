//! Callbacks that fail or hang in a move, on some nodes or on all, for a while or for ever.

mod deposits;
mod pauses;
mod readiness;
mod refusals;
mod states;
mod successors;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Migration};
use process_hub_typed::core::steering::Rule;
use process_hub_typed::{
    Child, ChildError, ChildRef, ChildSpec, Context, Hub, NodeHandle, ServeCause, SpecExt, State, StopCause,
};
use tokio::time::sleep;

use crate::reporting::symptoms::checks;
use crate::support::{Network, config, id, node, until};

const MINUTE: Duration = Duration::from_secs(60);

/// From this count on, a counter defers its moves.
const LONG_JOB: u32 = 1_000_000;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn hot() -> Migration {
    Migration::hot_swap().with_handover()
}

fn cold() -> Migration {
    Migration::cold_swap().with_handover()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Callback {
    Start,
    Prepare,
    Accept,
    Begin,
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mishap {
    Fails,
    Panics,
    /// The callback waits until the fault ends.
    Hangs,
    Takes(Duration),
    /// The clock jumps, as if the callback blocked its thread. So no timeout ends the callback.
    Blocks(Duration),
    FailsAfter(Duration),
    Stops,
    CallsLobby,
    /// The callback casts to the child with the other parity, and waits for the confirmation.
    CastsToTwin,
    AwaitsReadiness,
    SetsDueTimer,
}

#[derive(Clone, Debug)]
struct Fault {
    callback: Callback,
    mishap: Mishap,
    /// All nodes, if empty.
    nodes: Vec<&'static str>,
    /// All rooms, if empty.
    rooms: Vec<String>,
}

fn fault(callback: Callback, mishap: Mishap) -> Fault {
    Fault { callback, mishap, nodes: Vec::new(), rooms: Vec::new() }
}

impl Fault {
    fn on(mut self, node: &'static str) -> Self {
        self.nodes.push(node);
        self
    }

    fn of(mut self, room: impl Into<String>) -> Self {
        self.rooms.push(room.into());
        self
    }
}

/// The faults of all nodes, and the callbacks that the rooms have begun.
#[derive(Default)]
struct World {
    faults: Mutex<Vec<Fault>>,
    diary: Mutex<Vec<(Callback, String, String)>>,
    /// The bytes that each snapshot has beside its count.
    ballast: Mutex<usize>,
}

impl World {
    fn mishaps(&self, callback: Callback, node: &str, room: &str) -> Vec<Mishap> {
        let strikes = |fault: &&Fault| {
            fault.callback == callback
                && (fault.nodes.is_empty() || fault.nodes.contains(&node))
                && (fault.rooms.is_empty() || fault.rooms.iter().any(|it| it == room))
        };
        self.faults
            .lock()
            .unwrap()
            .iter()
            .filter(strikes)
            .map(|fault| fault.mishap)
            .collect()
    }
}

/// A counter. The message is added to the count, and the reply is the new count. No fault strikes a `Lobby`.
struct Counter<const IS_ROOM: bool>(u32);
type Room = Counter<true>;
type Lobby = Counter<false>;

impl<const IS_ROOM: bool> Counter<IS_ROOM> {
    async fn run(callback: Callback, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        if !IS_ROOM {
            return Ok(());
        }

        let world = ctx.resource::<Arc<World>>()?;
        let node = ctx.hub().member().node.to_string();
        let room = ctx.id().to_string();
        world.diary.lock().unwrap().push((callback, node.clone(), room.clone()));

        for mishap in world.mishaps(callback, &node, &room) {
            match mishap {
                Mishap::Fails => return Err(ChildError::new("the database is away")),
                Mishap::Panics => panic!("the database is away"),
                Mishap::Hangs => {
                    while world.mishaps(callback, &node, &room).contains(&Mishap::Hangs) {
                        sleep(seconds(1)).await;
                    }
                }
                Mishap::Takes(span) => sleep(span).await,
                Mishap::Blocks(span) => tokio::time::advance(span).await,
                Mishap::FailsAfter(span) => {
                    sleep(span).await;
                    return Err(ChildError::new("the database is away"));
                }
                Mishap::Stops => ctx.stop(),
                Mishap::CallsLobby => drop(ctx.hub().child_ref::<Lobby>("lobby0")?.call(1).await?),
                Mishap::CastsToTwin => {
                    let twin = if room == "room0" { "room1" } else { "room0" };
                    ctx.hub().child_ref::<Room>(twin)?.cast(100).await?;
                }
                Mishap::AwaitsReadiness => ctx.hub().ready().await?,
                Mishap::SetsDueTimer => ctx.set_timer("due", Duration::ZERO, 100),
            }
        }
        Ok(())
    }
}

impl<const IS_ROOM: bool> Child for Counter<IS_ROOM> {
    const KIND: &'static str = if IS_ROOM { "room" } else { "lobby" };
    type Args = ();
    type Message = u32;
    type Reply = u32;

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        Self::run(Callback::Start, ctx).await.map(|()| Self(0))
    }

    async fn handle(&mut self, amount: u32, _: &mut Context<Self>) -> u32 {
        self.0 = self.0.checked_add(amount).expect("the count overflows");
        self.0
    }

    async fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        if let Err(error) = Self::run(Callback::Begin, ctx).await {
            ctx.fail(error);
        }
    }

    fn defer_move(&self) -> Option<Duration> {
        (self.0 >= LONG_JOB).then_some(2 * MINUTE)
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        _ = Self::run(Callback::Stop, ctx).await;
    }

    async fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        Self::run(Callback::Prepare, ctx).await?;
        let ballast = *ctx.resource::<Arc<World>>()?.ballast.lock().unwrap();
        State::of(&(self.0, "x".repeat(ballast))).map(Some)
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        Self::run(Callback::Accept, ctx).await?;
        state.read().map(|(count, _): (u32, String)| self.0 = count)
    }
}

struct Cluster {
    network: Network,
    config: HubConfig,
    world: Arc<World>,
    nodes: BTreeMap<&'static str, (NodeHandle, Hub)>,
    rooms: usize,
}

impl Cluster {
    /// Nodes that are ready, and rooms that each have the count 7.
    async fn new(migration: Migration, names: &[&'static str], rooms: usize) -> Self {
        Self::with(HubConfig { migration, ..config() }, names, rooms).await
    }

    async fn with(config: HubConfig, names: &[&'static str], rooms: usize) -> Self {
        // Only a network with a delay can stall.
        let delay = Duration::from_millis(config.partition.is_leased().into());
        let mut cluster = Self {
            network: Network::slow(delay),
            config,
            world: Arc::default(),
            nodes: BTreeMap::new(),
            rooms,
        };
        for name in names {
            cluster.join(name).await;
        }

        for (_, hub) in cluster.nodes.values() {
            hub.ready().await.unwrap();
        }
        cluster.start::<true>(0..rooms).await;
        cluster.world.diary.lock().unwrap().clear();
        cluster
    }

    async fn start<const IS_ROOM: bool>(&self, numbers: Range<usize>) {
        for number in numbers {
            let name = format!("{}{number}", Counter::<IS_ROOM>::KIND);
            let spec = ChildSpec::of::<Counter<IS_ROOM>>(name.as_str(), ()).unwrap();
            self.any_hub().start_child(spec).await.unwrap().unwrap();
            self.any_hub()
                .child_ref::<Counter<IS_ROOM>>(name.as_str())
                .unwrap()
                .call(7)
                .await
                .unwrap();
        }
    }

    async fn join(&mut self, name: &'static str) -> Hub {
        let seeds: Vec<&str> = self.nodes.keys().copied().collect();
        let node = node(&self.network, name, &seeds).await;
        let builder = node.hub(self.config.clone()).child::<Room>().child::<Lobby>();
        let hub = builder.resource(self.world.clone()).start().await.unwrap();
        self.nodes.insert(name, (node, hub.clone()));
        hub
    }

    /// Lets a node leave, and returns the states that its account counts as lost.
    async fn leave(&mut self, name: &str, deadline: Duration) -> u64 {
        let (node, _) = self.nodes.remove(name).unwrap();
        node.leave(deadline).await.unwrap();
        node.leave_account().unwrap().states()
    }

    async fn crash(&mut self, name: &str) {
        self.nodes.remove(name).unwrap().0.shutdown().await;
    }

    fn hub(&self, name: &str) -> &Hub {
        &self.nodes[name].1
    }

    fn any_hub(&self) -> &Hub {
        &self.nodes.values().next().unwrap().1
    }

    fn room(&self, name: &str) -> ChildRef<Room> {
        self.any_hub().child_ref(name).unwrap()
    }

    fn inject(&self, fault: Fault) {
        self.world.faults.lock().unwrap().push(fault);
    }

    fn heal(&self) {
        self.world.faults.lock().unwrap().clear();
    }

    fn heal_after(&self, span: Duration) {
        let world = self.world.clone();
        tokio::spawn(async move {
            sleep(span).await;
            world.faults.lock().unwrap().clear();
        });
    }

    /// The room of each such callback on a node, since the last call.
    fn take_diary(&self, callback: Callback, node: &str) -> Vec<String> {
        let mut diary = self.world.diary.lock().unwrap();
        let taken = diary.extract_if(.., |(its, on, _)| *its == callback && on == node);
        taken.map(|(_, _, room)| room).collect()
    }

    /// Waits until a node has begun such a callback, and returns its room.
    async fn first(&self, callback: Callback, node: &str) -> String {
        let mut rooms = Vec::new();
        until("the callback begins", || {
            rooms = self.take_diary(callback, node);
            !rooms.is_empty()
        })
        .await;
        rooms.remove(0)
    }

    fn running_on(&self, node: &str) -> usize {
        self.hub(node).children().local().running().len()
    }

    fn has_finding(&self, node: &str, check: &str) -> bool {
        checks(self.hub(node)).iter().any(|it| it == check)
    }

    async fn lost<const IS_ROOM: bool>(&self, count: usize) -> usize {
        let mut lost = 0;
        for number in 0..count {
            let name = format!("{}{number}", Counter::<IS_ROOM>::KIND);
            let child = self.any_hub().child_ref::<Counter<IS_ROOM>>(name.as_str()).unwrap();
            lost += usize::from(child.call(0).await.unwrap() < 7);
        }
        lost
    }

    async fn lost_rooms(&self) -> usize {
        self.lost::<true>(self.rooms).await
    }

    /// Checks that within a minute all nodes are ready, have no finding of a move, and run the rooms that they own.
    async fn assert_no_trace(&self) {
        for _ in 0..60 {
            sleep(seconds(1)).await;
            if self.trace().await.is_none() {
                return;
            }
        }
        assert_eq!(self.trace().await, None);
    }

    async fn trace(&self) -> Option<String> {
        for (name, (_, hub)) in &self.nodes {
            let findings = ["cannot_start", "cannot_serve", "undecodable_states", "state_waits", "slow_successor"];
            if hub.readiness().is_err() || findings.iter().any(|check| self.has_finding(name, check)) {
                return Some(format!("{name}: {:?}, {:?}", hub.readiness(), checks(hub)));
            }
        }

        for number in 0..self.rooms {
            let why = self.any_hub().operator().explain(&id(&format!("room{number}"))).await.unwrap();
            let serving = why.copies.iter().filter(|copy| copy.serves).map(|copy| &copy.pid.node);
            if !matches!(why.rule, Rule::Ring { .. }) || !serving.eq(&why.owners) {
                return Some(format!("{why:?}"));
            }
        }
        None
    }
}
