//! Tests of handover on a single instance, without a driver: freezing it (it prepares its state and stops handling
//! messages), passing it a state, and letting it handle messages.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::driver::ChildEvent::{self, Exited, Replied, Started, State as Prepared, StateTaken};
use process_hub_core::driver::{ExitReason, Queued, StateUse, StopReason};
use serde::{Deserialize, Serialize};

use crate::child::codec;
use crate::child::context::Context;
use crate::child::state::State;
use crate::child::{Child, ChildError};
use crate::instance::mailbox::{AcceptState, Freeze, Mailbox};
use crate::testing::{DriverlessHub, TestRuntime, token};

/// Sums its messages. Its `Behaviour` selects how it behaves in a handover.
struct Sum {
    total: u64,
    behaviour: Behaviour,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Behaviour {
    Willing,
    Refusing,
    Panicking,
    Hanging,
    Huge,
    Stateless,
    Ticking,
    /// Spawns this many tasks, each of which adds 1.
    Spawning(u64),
    /// Has more results of tasks than it can handle before the deadline.
    Swamped,
}

impl Child for Sum {
    const KIND: &'static str = "sum";
    type Args = Behaviour;
    type Message = u64;
    type Reply = u64;

    async fn start(behaviour: Behaviour, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if behaviour == Behaviour::Ticking {
            ctx.run_every(Duration::from_millis(10), |sum, _| sum.total += 1);
        }

        if let Behaviour::Spawning(tasks) = behaviour {
            for _ in 0..tasks {
                ctx.spawn(async {}, |sum, (), _| sum.total += 1);
            }
            ctx.sleep(Duration::from_millis(10)).await;
        }

        if let Behaviour::Swamped = behaviour {
            for _ in 0..3_000 {
                ctx.spawn_message(async { 0 });
            }
            ctx.sleep(Duration::from_millis(10)).await;
        }

        Ok(Sum { total: 0, behaviour })
    }

    async fn handle(&mut self, n: u64, ctx: &mut Context<Self>) -> u64 {
        if let Behaviour::Swamped = self.behaviour {
            ctx.sleep(Duration::from_millis(100)).await;
        }
        self.total += n;
        self.total
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        match self.behaviour {
            Behaviour::Willing | Behaviour::Ticking | Behaviour::Spawning(_) | Behaviour::Swamped => {
                State::of(&self.total).map(Some)
            }
            Behaviour::Refusing => Err(ChildError::new("not now")),
            Behaviour::Panicking => panic!("no state"),
            Behaviour::Hanging => std::future::pending().await,
            Behaviour::Huge => State::of(&"x".repeat(State::MAX_LEN)).map(Some),
            Behaviour::Stateless => Ok(None),
        }
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        match self.behaviour {
            Behaviour::Panicking => panic!("no thanks"),
            Behaviour::Hanging => std::future::pending().await,
            _ => self.total = state.read()?,
        }
        Ok(())
    }

    async fn merge(&mut self, other: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.total += other.read::<u64>()?;
        Ok(())
    }
}

fn soon() -> Time {
    use crate::runtime::Runtime;
    TestRuntime::current().now() + Duration::from_secs(5)
}

fn freeze(mailbox: &Mailbox, attempt: u32) {
    mailbox.freeze(Freeze { attempt, until: soon(), ..Freeze::default() });
}

fn handover(mailbox: &Mailbox, state: &Bytes) {
    mailbox.accept_state(AcceptState {
        belongings: None,
        state: state.clone(),
        why: StateUse::Handover,
        until: soon(),
    });
}

fn prepared(attempt: u32, state: Result<u64, &str>) -> ChildEvent {
    let state = state.map(|total| State::of(&total).unwrap().into_bytes()).map_err(Into::into);
    Prepared { attempt, state, queued: Vec::new() }
}

fn reply(event: ChildEvent) -> (u64, u64) {
    match event {
        Replied { call, reply } => (call.number, codec::decode(&reply.unwrap()).unwrap()),
        other => panic!("no reply: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn late_task_gives_its_state_before_a_lock_stops_it() {
    for (behaviour, state) in [(Behaviour::Willing, Ok(0)), (Behaviour::Hanging, Err("it took too long"))] {
        let mut alone = DriverlessHub::new();
        let mailbox = alone.run::<Sum>(1, behaviour);
        assert_eq!(alone.event().await, Started);

        mailbox.freeze(Freeze { attempt: 7, until: Time::ZERO, ..Freeze::default() });
        assert!(mailbox.stop(StopReason::Locked).is_none(), "the freeze has woken the task");
        assert_eq!(alone.event().await, prepared(7, state));
        assert_eq!(alone.event().await, Exited { reason: ExitReason::Shutdown });
    }
}

#[tokio::test(start_paused = true)]
async fn frozen_instances_return_queued_messages_in_order() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Sum>(1, Behaviour::Willing);
    assert_eq!(alone.event().await, Started);

    alone.call::<Sum>(&mailbox, 1, &5);
    assert_eq!(reply(alone.event().await), (1, 5));

    // The call and the freeze both arrive before the task runs, so the call is not handled.
    alone.call::<Sum>(&mailbox, 2, &10);
    freeze(&mailbox, 7);
    assert_eq!(alone.event().await, prepared(7, Ok(5)));

    alone.call::<Sum>(&mailbox, 3, &20);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(alone.reports.try_recv().is_err(), "it handles nothing");

    let queued = mailbox.drain(|| ());
    let numbers = |queued: &[Queued]| queued.iter().map(|one| one.call.as_ref().unwrap().number).collect::<Vec<_>>();
    assert_eq!(numbers(&queued), [2, 3]);

    // Abort the move: the instance resumes with a new fencing token, and can be frozen for another handover.
    for Queued { call, payload, trace, .. } in queued {
        mailbox
            .push(crate::instance::mailbox::Envelope { payload, call, window: None, trace, shortcut: None }, 10)
            .unwrap()
            .into_iter()
            .for_each(std::task::Waker::wake);
    }

    mailbox.begin(token(9));
    mailbox.serve();
    assert_eq!(reply(alone.event().await), (2, 15));
    assert_eq!(reply(alone.event().await), (3, 35));

    freeze(&mailbox, 8);
    assert_eq!(alone.event().await, prepared(8, Ok(35)));
    mailbox.stop(StopReason::Moved).into_iter().for_each(std::task::Waker::wake);
    assert_eq!(alone.event().await, Exited { reason: ExitReason::Shutdown });
}

#[tokio::test(start_paused = true)]
async fn standbys_take_the_state_before_serving() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run_standby::<Sum>(1, Behaviour::Ticking);
    assert_eq!(alone.event().await, Started);

    alone.call::<Sum>(&mailbox, 1, &1_000);
    handover(&mailbox, &State::of(&70_u64).unwrap().into_bytes());
    assert_eq!(alone.event().await, StateTaken { result: Ok(()) });

    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(alone.reports.try_recv().is_err(), "neither messages nor timers");
    mailbox.begin(token(3));
    mailbox.serve();
    assert_eq!(reply(alone.event().await), (1, 1_070), "the message before the timer that is overdue");
}

#[tokio::test(start_paused = true)]
async fn stateless_children_hand_over_empty_states() {
    let mut alone = DriverlessHub::new();
    let old = alone.run::<Sum>(1, Behaviour::Stateless);
    assert_eq!(alone.event().await, Started);

    freeze(&old, 1);
    let nothing = Prepared { attempt: 1, state: Ok(Bytes::new()), queued: Vec::new() };
    assert_eq!(alone.event().await, nothing);
    let new = alone.run_standby::<Sum>(2, Behaviour::Panicking);
    assert_eq!(alone.event().await, Started);

    handover(&new, &Bytes::new());
    assert_eq!(alone.event().await, StateTaken { result: Ok(()) }, "it is not asked");
}

#[tokio::test(start_paused = true)]
async fn instances_resume_after_a_failed_snapshot() {
    let too_large = "the value has 67108873 bytes encoded, the limit is 67108864: make it smaller";
    let cases =
        [(Behaviour::Refusing, "not now"), (Behaviour::Hanging, "it took too long"), (Behaviour::Huge, too_large)];
    for (behaviour, why) in cases {
        let mut alone = DriverlessHub::new();
        let mailbox = alone.run::<Sum>(1, behaviour);
        assert_eq!(alone.event().await, Started);

        freeze(&mailbox, 1);
        let Prepared { state: Err(error), .. } = alone.event().await else { panic!("{behaviour:?} has a state") };
        assert_eq!(error, why);

        alone.call::<Sum>(&mailbox, 2, &5);
        mailbox.begin(token(2));
        mailbox.serve();
        assert_eq!(reply(alone.event().await), (2, 5));
    }
}

#[tokio::test(start_paused = true)]
async fn handover_panics_end_only_that_copy() {
    let mut alone = DriverlessHub::new();
    let old = alone.run::<Sum>(1, Behaviour::Panicking);
    assert_eq!(alone.event().await, Started);

    freeze(&old, 1);
    assert_eq!(alone.event().await, prepared(1, Err("panicked: no state")));
    assert_eq!(alone.event().await, Exited { reason: ExitReason::Error("panicked: no state".into()) });
    let new = alone.run_standby::<Sum>(2, Behaviour::Panicking);
    assert_eq!(alone.event().await, Started);

    handover(&new, &State::of(&70_u64).unwrap().into_bytes());
    assert_eq!(alone.event().await, StateTaken { result: Err("panicked: no thanks".into()) });
    assert_eq!(alone.event().await, Exited { reason: ExitReason::Error("panicked: no thanks".into()) });
}

#[tokio::test(start_paused = true)]
async fn undecodable_or_slow_states_are_refused() {
    let mut alone = DriverlessHub::new();
    let odd = alone.run_standby::<Sum>(1, Behaviour::Willing);
    assert_eq!(alone.event().await, Started);

    handover(&odd, &Bytes::from_static(&[1, 2, 3, 4]));
    let StateTaken { result: Err(why) } = alone.event().await else { panic!("it makes no sense") };
    let reason = "read as bincode, which needs the very type that wrote it: 3 bytes are left over";
    assert_eq!(why, format!("the bytes are not such a value: {reason}"));
    let slow = alone.run_standby::<Sum>(2, Behaviour::Hanging);
    assert_eq!(alone.event().await, Started);

    handover(&slow, &State::of(&70_u64).unwrap().into_bytes());
    assert_eq!(alone.event().await, StateTaken { result: Err("it took too long".into()) });
    slow.stop(StopReason::Superseded).into_iter().for_each(std::task::Waker::wake);
    assert_eq!(alone.event().await, Exited { reason: ExitReason::Shutdown });
}

#[tokio::test(start_paused = true)]
async fn serving_copies_merge_states_between_messages() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Sum>(1, Behaviour::Willing);
    assert_eq!(alone.event().await, Started);

    alone.call::<Sum>(&mailbox, 1, &5);
    assert_eq!(reply(alone.event().await), (1, 5));

    let why = StateUse::Merge { token: token(4) };
    mailbox.accept_state(AcceptState {
        belongings: None,
        state: State::of(&100_u64).unwrap().into_bytes(),
        why,
        until: soon(),
    });

    alone.call::<Sum>(&mailbox, 2, &1);
    assert_eq!(alone.event().await, StateTaken { result: Ok(()) });
    assert_eq!(reply(alone.event().await), (2, 106));
}

#[tokio::test(start_paused = true)]
async fn a_kill_drops_a_handover_that_hangs() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Sum>(1, Behaviour::Hanging);
    assert_eq!(alone.event().await, Started);

    freeze(&mailbox, 1);
    tokio::time::sleep(Duration::from_millis(1)).await;
    mailbox.kill();
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(alone.event().await, ChildEvent::Exited { reason: ExitReason::Killed });
    assert_eq!(std::sync::Arc::strong_count(&mailbox), 1);
}

#[tokio::test(start_paused = true)]
async fn results_of_finished_tasks_reach_the_snapshot() {
    // The second number exceeds the mailbox's capacity.
    for tasks in [10, 3_000] {
        let mut alone = DriverlessHub::new();
        let mailbox = alone.run::<Sum>(1, Behaviour::Spawning(tasks));
        freeze(&mailbox, 1);
        assert_eq!(alone.event().await, Started);
        assert_eq!(alone.event().await, prepared(1, Ok(tasks)));
    }
}

#[tokio::test(start_paused = true)]
async fn slow_results_leave_time_for_the_snapshot() {
    let mut alone = DriverlessHub::new();
    let began = tokio::time::Instant::now();
    let mailbox = alone.run::<Sum>(1, Behaviour::Swamped);
    freeze(&mailbox, 1);
    assert_eq!(alone.event().await, Started);
    assert_eq!(alone.event().await, prepared(1, Ok(0)));
    assert!(began.elapsed() < Duration::from_micros(soon().0));
}
