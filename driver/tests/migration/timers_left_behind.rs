//! Unnamed timers, times and tasks in a move.

use std::time::Duration;

use driver::prelude::*;
use driver::testing::TestChild;

use crate::support::log;

const HOUR: Duration = Duration::from_secs(3_600);

struct Tally(u32);

impl Child for Tally {
    const KIND: &'static str = "tally";
    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(4));
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.send_after(HOUR, ());
        Ok(Self(0))
    }

    async fn begin_serving(&mut self, _: driver::ServeCause, ctx: &mut Context<Self>) {
        if ctx.id().as_str() == "eager" {
            ctx.send_after(HOUR, ());
        }
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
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

#[test]
fn only_a_one_shot_timer_that_was_set_later_gets_a_warning() {
    log::listen();
    let mut tally = TestChild::<Tally>::start("t", ());
    for (is_one_shot, warnings) in [(false, 0), (false, 0), (true, 1), (true, 0)] {
        tally.with(move |_, ctx| {
            if is_one_shot {
                ctx.send_after(HOUR, ())
            } else {
                ctx.interval(HOUR, || ())
            }
        });

        tally.advance(Duration::from_secs(2));
        tally.hand_over().unwrap();
        assert_eq!(log::about("a move has dropped a timer").len(), warnings);
    }
}

#[test]
fn a_one_shot_timer_of_begin_serving_gets_the_warning() {
    log::listen();
    TestChild::<Tally>::start("eager", ()).hand_over().unwrap();
    assert_eq!(log::about("a move has dropped a timer").len(), 1);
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
        assert_eq!(State::of(&[Some(driver::core::Time(7))]).unwrap(), namesake);
        assert_eq!(log::about("a state contains a time").len(), warnings);
    }
}
