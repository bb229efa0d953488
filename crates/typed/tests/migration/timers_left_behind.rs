//! Unnamed timers, times and tasks in a move.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;

use crate::support::{Network, cluster_of, config, log};

const HOUR: Duration = Duration::from_secs(3_600);

struct Tally(u32);

impl Child for Tally {
    const KIND: &'static str = "tally";
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(4));
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.run_after(HOUR, |_, _| {});
        Ok(Self(0))
    }

    async fn begin_serving(&mut self, _: process_hub_typed::ServeCause, ctx: &mut Context<Self>) {
        if ctx.id().as_str() == "eager" {
            ctx.run_after(HOUR, |_, _| {});
        }
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
        ctx.run_after(HOUR, |_, _| {});
        ctx.run_every(HOUR, |_, _| {});
        for _ in 0..10 {
            ctx.spawn(async {}, |tally, (), _| tally.0 += 1);
        }
        ctx.sleep(Duration::from_secs(1)).await;
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        state.read().map(|count| self.0 = count)
    }
}

/// Moves a new tally to the other node after its messages, and returns how many losses the nodes have counted.
async fn losses_in_a_move(name: &str, messages: usize) -> u64 {
    let config = HubConfig { migration: Migration::hot_swap().with_handover(), ..config() };
    let nodes = cluster_of::<Tally>(&Network::default(), 2, config).await;
    let tally = nodes[0].1.get_or_start::<Tally>(name, ()).await.unwrap();
    for _ in 0..messages {
        tally.call(()).await.unwrap();
    }

    let host = tally.pid().unwrap().node;
    let (_, other) = nodes.iter().find(|(node, _)| node.member().node != host).unwrap();
    other.operator().migrate(tally.id(), &other.member().node, HOUR).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes.iter().map(|(node, _)| node.stats().casts_dropped).sum()
}

#[tokio::test(start_paused = true)]
async fn a_move_counts_the_one_shot_timers_that_were_set_after_start() {
    log::listen();
    assert_eq!(losses_in_a_move("t", 0).await, 0);
    assert_eq!(losses_in_a_move("t", 2).await, 2);
    assert_eq!(log::about("in place of `run_after`").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_move_counts_a_one_shot_timer_of_begin_serving() {
    assert_eq!(losses_in_a_move("eager", 0).await, 1);
}

#[test]
fn results_of_finished_tasks_move() {
    let mut tally = TestChild::<Tally>::start("t", ());
    tally.cast(());
    tally.hand_over().unwrap();
    assert_eq!(tally.with(|tally, _| tally.0), 10);
}

#[test]
fn a_time_in_a_state_gets_one_warning_and_keeps_its_encoding() {
    #[derive(serde::Serialize)]
    struct Time(u64);

    log::listen();
    let namesake = State::of(&[Some(Time(7))]).unwrap();
    assert!(log::about("a state contains a time").is_empty());
    for warnings in [1, 0] {
        assert_eq!(State::of(&[Some(process_hub_typed::core::Time(7))]).unwrap(), namesake);
        assert_eq!(log::about("a state contains a time").len(), warnings);
    }
}
