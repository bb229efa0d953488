//! A move waits for the timers of `run_after` that are pending at its beginning, and are due within the time of tasks.

use std::cell::Cell;
use std::time::Duration;

use process_hub_typed::NodeHandle;
use process_hub_typed::prelude::*;
use process_hub_typed::testing::TestChild;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, cluster_of, config};

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

thread_local! {
    /// The turns that any instance has ended since the last look.
    static ENDED: Cell<u32> = const { Cell::new(0) };
}

/// Counts its ended turns.
#[derive(Default, Serialize, Deserialize)]
struct Game(u32);

#[process_hub::child(kind = "game", handover)]
impl Game {
    #[call]
    fn begin_turn(&mut self, span: Duration, ctx: &mut Context<Self>) {
        ctx.run_after(span, |game, _| {
            game.0 += 1;
            ENDED.set(ENDED.get() + 1);
        });
    }

    #[call]
    fn begin_and_cancel(&mut self, span: Duration, ctx: &mut Context<Self>) {
        let timer = ctx.run_after(span, |_, _| {});
        ctx.run_after(span / 10, move |_, ctx| ctx.cancel(timer));
    }

    #[call]
    fn poll(&mut self, ctx: &mut Context<Self>) {
        ctx.run_after(S, Self::poll);
    }

    #[call]
    fn turns(&self) -> u32 {
        self.0
    }
}

struct Cluster {
    /// The child's node comes first.
    nodes: Vec<(NodeHandle, Hub)>,
    game: ChildRef<Game>,
}

impl Cluster {
    async fn new(size: usize, migration: Migration) -> Self {
        let mut nodes = cluster_of::<Game>(&Network::slow(2 * MS), size, HubConfig { migration, ..config() }).await;
        let host = nodes[0].1.get_or_start::<Game>("g", ()).await.unwrap().pid().unwrap().node;
        nodes.sort_by_key(|(node, _)| node.member().node != host);
        let game = nodes[size - 1].1.child_ref("g").unwrap();
        Self { nodes, game }
    }

    /// Returns the length of the drain in seconds.
    async fn drain(&self) -> u64 {
        let began = Instant::now();
        assert_eq!(self.nodes[0].1.operator().drain(HOUR).await, Ok(0));
        began.elapsed().as_secs_f64().round() as u64
    }

    /// Returns the length of the leave in seconds.
    async fn leave(&self, timeout: Duration) -> u64 {
        let began = Instant::now();
        self.nodes[0].0.leave(timeout).await.unwrap();
        began.elapsed().as_secs_f64().round() as u64
    }

    async fn dropped(&self) -> u64 {
        sleep(S).await;
        self.nodes[0].0.stats().casts_dropped
    }
}

fn waiting_moves() -> [Migration; 3] {
    [Migration::cold_swap(), Migration::hot_swap(), Migration::cold_swap().without_handover()]
}

/// In Orleans, the timer of a game's turn ended with a graceful shutdown (dotnet/orleans#4128).
#[tokio::test(start_paused = true)]
async fn a_leave_waits_for_the_timers_that_are_due_in_its_first_half() {
    for migration in [Migration::cold_swap(), Migration::hot_swap()] {
        let cluster = Cluster::new(2, migration).await;
        for span in [3 * S, 7 * S, 9 * S] {
            cluster.game.begin_turn(span).await.unwrap();
        }

        assert_eq!(cluster.leave(15 * S).await, 7);
        assert_eq!(cluster.game.turns().await, Ok(2));
        assert_eq!(cluster.dropped().await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_serves_while_its_move_waits_and_later_timers_do_not_prolong_that() {
    for migration in waiting_moves() {
        let cluster = Cluster::new(2, migration).await;
        cluster.game.begin_turn(20 * S).await.unwrap();

        let meanwhile = async {
            sleep(10 * S).await;
            cluster.game.clone().with_timeout(50 * MS).begin_turn(12 * S).await
        };
        assert_eq!(tokio::join!(cluster.drain(), meanwhile), (20, Ok(())));
        assert_eq!((ENDED.take(), cluster.dropped().await), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_a_cancelled_or_a_renewed_timer_does_not_hold_a_move_up() {
    let cases = [(GameMessage::BeginTurn(31 * S), 0), (GameMessage::BeginAndCancel(20 * S), 2), (GameMessage::Poll, 1)];
    for (message, seconds) in cases {
        let cluster = Cluster::new(2, Migration::cold_swap()).await;
        cluster.game.call(message).await.unwrap();
        assert_eq!(cluster.drain().await, seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_node_waits_only_for_the_timers_that_it_can_reach() {
    let cluster = Cluster::new(1, Migration::cold_swap()).await;
    cluster.game.begin_turn(10 * S).await.unwrap();
    cluster.game.begin_turn(HOUR).await.unwrap();
    assert_eq!((cluster.leave(60 * S).await, ENDED.take()), (10, 1));
}

#[tokio::test(start_paused = true)]
async fn a_move_that_does_not_wait_still_lets_a_near_timer_fire() {
    let cluster = Cluster::new(2, Migration::hot_swap().without_handover()).await;
    cluster.game.begin_turn(2 * S).await.unwrap();
    cluster.game.begin_turn(10 * S).await.unwrap();
    assert_eq!((cluster.drain().await, ENDED.take()), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn the_move_after_a_cancelled_one_waits_for_newer_timers() {
    for pause in [S, 60 * S] {
        let cluster = Cluster::new(2, Migration::cold_swap()).await;
        let operator = cluster.nodes[0].1.operator();
        cluster.game.begin_turn(5 * S).await.unwrap();
        assert_eq!(operator.drain(S).await, Ok(1));
        operator.undrain().await.unwrap();

        sleep(pause).await;
        cluster.game.begin_turn(20 * S).await.unwrap();
        assert_eq!((cluster.drain().await, ENDED.take()), (20, 2), "after {pause:?}");
    }
}

#[test]
fn a_test_child_waits_for_its_timers_as_a_node_does() {
    let mut game = TestChild::<Game>::start("g", ());
    for span in [20 * S, 29 * S, 31 * S] {
        game.begin_turn(span);
    }
    game.abort_handover().unwrap();
    assert_eq!(game.turns(), 2);

    game.begin_turn(10 * S);
    game.hand_over().unwrap();
    assert_eq!(game.turns(), 4);
}
