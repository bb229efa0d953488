//! Tests of single instances, without a driver.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::driver::ChildEvent::{self, Exited, Replied, StartFailed, Started};
use process_hub_core::driver::{ExitReason, StopReason};
use process_hub_core::id::Token;
use process_hub_core::spec::Role;
use serde::{Deserialize, Serialize};

use crate::child::codec;
use crate::child::context::Context;
use crate::child::{Child, ChildError, StopCause};
use crate::testing::{DriverlessHub, stop};

/// A child whose messages select its behaviour.
struct Puppet {
    log: Vec<u32>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Note(u32),
    Read,
    Panic,
    Hang,
    Finish,
    Fail,
    Later(u64, u32),
    Every(u64),
    Forget,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum StartMode {
    Well,
    Badly,
    Panicking,
    Never,
}

impl Child for Puppet {
    const KIND: &'static str = "puppet";
    type Args = StartMode;
    type Message = Order;
    type Reply = Vec<u32>;

    async fn start(args: StartMode, _: &mut Context<Self>) -> Result<Self, ChildError> {
        match args {
            StartMode::Well => Ok(Puppet { log: Vec::new() }),
            StartMode::Badly => Err("no luck".parse::<u8>().map_err(ChildError::from).unwrap_err()),
            StartMode::Panicking => panic!("no start"),
            StartMode::Never => std::future::pending().await,
        }
    }

    async fn handle(&mut self, message: Order, ctx: &mut Context<Self>) -> Vec<u32> {
        match message {
            Order::Note(n) => self.log.push(n),
            Order::Read => {}
            Order::Panic => panic!("told to {}", "panic"),
            Order::Hang => std::future::pending().await,
            Order::Finish => ctx.stop(),
            Order::Fail => ctx.fail(ChildError::new("told to fail")),
            Order::Later(millis, n) => drop(ctx.run_after(Duration::from_millis(millis), move |it, _| it.log.push(n))),
            Order::Every(millis) => {
                ctx.run_every(Duration::from_millis(millis), |it, _| it.log.push(0));
            }
            Order::Forget => {
                let timer = ctx.run_after(Duration::from_millis(1), |it, _| it.log.push(9));
                ctx.cancel(timer);
            }
        }

        self.log.clone()
    }

    async fn role_changed(&mut self, role: Role, ctx: &mut Context<Self>) {
        assert_eq!(ctx.role(), role);
        let part = if role == Role::Active { 100 } else { 200 };
        self.log.push(part + u32::try_from(ctx.token().counter).unwrap());
    }

    async fn stop(&mut self, cause: StopCause, ctx: &mut Context<Self>) {
        if cause == StopCause::Told(StopReason::Moved) {
            ctx.sleep(Duration::from_secs(3_600)).await;
        }
    }
}

fn reply(event: ChildEvent) -> (u64, Result<Vec<u32>, String>) {
    match event {
        Replied { call, reply } => (call.number, reply.map(|bytes| codec::decode(&bytes).unwrap()).map_err(Into::into)),
        other => panic!("no reply: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn instances_answer_in_order_and_stop() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Well);
    assert_eq!(alone.event().await, Started);

    alone.call::<Puppet>(&mailbox, 10, &Order::Note(1));
    alone.call::<Puppet>(&mailbox, 11, &Order::Note(2));
    assert_eq!(reply(alone.event().await), (10, Ok(vec![1])));
    assert_eq!(reply(alone.event().await), (11, Ok(vec![1, 2])));

    stop(&mailbox);
    assert_eq!(alone.event().await, Exited { reason: ExitReason::Shutdown });
}

#[tokio::test(start_paused = true)]
async fn role_changes_overtake_queued_messages() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Well);
    assert_eq!(alone.event().await, Started);

    let token = |counter| Token { counter, ..crate::testing::token(1) };
    alone.call::<Puppet>(&mailbox, 10, &Order::Note(1));
    mailbox.set_role(Role::Passive, token(1));
    mailbox.set_role(Role::Active, token(7));
    assert_eq!(reply(alone.event().await), (10, Ok(vec![107, 1])), "of two roles the last counts");

    mailbox.set_role(Role::Passive, token(7));
    alone.call::<Puppet>(&mailbox, 11, &Order::Read);
    assert_eq!(reply(alone.event().await), (11, Ok(vec![107, 1, 207])));
}

#[tokio::test(start_paused = true)]
async fn failed_starts_report_the_childs_error() {
    let mut alone = DriverlessHub::new();
    alone.run::<Puppet>(1, StartMode::Badly);
    assert_eq!(alone.event().await, StartFailed { reason: "invalid digit found in string".into() });
    alone.run::<Puppet>(2, StartMode::Panicking);
    assert_eq!(alone.event().await, StartFailed { reason: "panicked: no start".into() });
}

#[tokio::test(start_paused = true)]
async fn panics_fail_the_call_and_instance() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Well);
    alone.call::<Puppet>(&mailbox, 10, &Order::Panic);
    assert_eq!(alone.event().await, Started);
    assert_eq!(reply(alone.event().await), (10, Err("panicked: told to panic".to_owned())));
    assert_eq!(alone.event().await, Exited { reason: ExitReason::Error("panicked: told to panic".into()) });
}

#[tokio::test(start_paused = true)]
async fn instances_can_stop_or_fail_themselves() {
    let mut alone = DriverlessHub::new();
    for (order, reason) in
        [(Order::Finish, ExitReason::Normal), (Order::Fail, ExitReason::Error("told to fail".into()))]
    {
        let mailbox = alone.run::<Puppet>(1, StartMode::Well);
        alone.call::<Puppet>(&mailbox, 10, &order);
        assert_eq!(alone.event().await, Started);
        assert_eq!(reply(alone.event().await), (10, Ok(vec![])));
        assert_eq!(alone.event().await, Exited { reason });
    }
}

#[tokio::test(start_paused = true)]
async fn kills_drop_hanging_callbacks() {
    let mut alone = DriverlessHub::new();
    let hanging = alone.run::<Puppet>(1, StartMode::Well);
    assert_eq!(alone.event().await, Started);

    alone.call::<Puppet>(&hanging, 10, &Order::Hang);
    let starting = alone.run::<Puppet>(2, StartMode::Never);
    let stopping = alone.run::<Puppet>(3, StartMode::Well);
    assert_eq!(alone.event().await, Started);

    stopping.stop(StopReason::Moved).into_iter().for_each(std::task::Waker::wake);
    tokio::time::sleep(Duration::from_millis(1)).await;
    for mailbox in [&hanging, &starting, &stopping] {
        mailbox.kill();
    }

    let killed = || Exited { reason: ExitReason::Killed };
    let early = StartFailed { reason: "was stopped while it started".into() };
    assert_eq!([alone.event().await, alone.event().await, alone.event().await], [killed(), early, killed()]);

    tokio::time::sleep(Duration::from_millis(1)).await;
    // The tasks of the three instances have ended, so only this test still holds their mailboxes.
    assert_eq!([&hanging, &starting, &stopping].map(std::sync::Arc::strong_count), [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn undecodable_messages_are_refused_harmlessly() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Well);
    assert_eq!(alone.event().await, Started);

    let call = Some(process_hub_core::driver::CallKey { caller: crate::testing::member("n2", 1), number: 5 });
    mailbox
        .push(
            super::mailbox::Envelope {
                payload: Bytes::from_static(&[250, 1]),
                call,
                window: None,
                trace: None,
                shortcut: None,
            },
            4,
        )
        .unwrap()
        .into_iter()
        .for_each(std::task::Waker::wake);

    let (number, refused) = reply(alone.event().await);
    assert_eq!(number, 5);
    assert!(refused.unwrap_err().starts_with("the message does not fit kind `puppet`"));

    alone.call::<Puppet>(&mailbox, 6, &Order::Read);
    assert_eq!(reply(alone.event().await), (6, Ok(vec![])));
}

#[tokio::test(start_paused = true)]
async fn timers_fire_in_order() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Well);
    assert_eq!(alone.event().await, Started);

    alone.call::<Puppet>(&mailbox, 1, &Order::Later(20, 2));
    alone.call::<Puppet>(&mailbox, 2, &Order::Later(10, 1));
    alone.call::<Puppet>(&mailbox, 3, &Order::Forget);

    for number in 1..=3 {
        assert_eq!(reply(alone.event().await), (number, Ok(vec![])));
    }
    tokio::time::sleep(Duration::from_millis(30)).await;
    alone.call::<Puppet>(&mailbox, 4, &Order::Read);
    assert_eq!(reply(alone.event().await), (4, Ok(vec![1, 2])));

    alone.call::<Puppet>(&mailbox, 5, &Order::Every(10));
    assert_eq!(reply(alone.event().await).0, 5);

    tokio::time::sleep(Duration::from_millis(35)).await;
    alone.call::<Puppet>(&mailbox, 6, &Order::Read);
    assert_eq!(reply(alone.event().await), (6, Ok(vec![1, 2, 0, 0, 0])));
}

/// Regression test: timers must fire even if the mailbox is never empty. Otherwise a child that always has messages
/// would starve its timers.
#[tokio::test(start_paused = true)]
async fn due_timers_alternate_with_queued_messages() {
    let mut alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Well);
    for (number, order) in [Order::Later(0, 7), Order::Later(0, 8), Order::Note(1), Order::Note(2), Order::Read]
        .iter()
        .enumerate()
    {
        alone.call::<Puppet>(&mailbox, number as u64, order);
    }
    assert_eq!(alone.event().await, Started);

    for _ in 0..4 {
        alone.event().await;
    }
    assert_eq!(reply(alone.event().await), (4, Ok(vec![7, 8, 1, 2])));
}

/// The event that a callback awaits may arrive at the same time as a kill. If the callback then continued, an instance
/// that counts as ended could write concurrently with its successor.
#[tokio::test]
async fn killed_callbacks_are_not_polled_again() {
    let mailbox = super::Mailbox::default();
    let mut steps = 0;
    let callback = async {
        steps += 1;
        mailbox.kill();
        crate::runtime::wait::yield_now().await;
        steps += 1;
    };

    assert!(matches!(
        super::guarded(&mailbox, callback).await,
        Err(super::Interruption::Killed { panicked: false })
    ));
    assert_eq!(steps, 1);
}

/// Regression test: a child that panics while it is being killed for a move must count as killed. If it counted as
/// failed, it could be removed from the set of children that should run.
#[tokio::test]
async fn a_drop_panic_still_counts_as_killed() {
    struct MustEnd;

    impl Drop for MustEnd {
        fn drop(&mut self) {
            panic!("it was given up");
        }
    }

    let mailbox = super::Mailbox::default();
    let callback = async {
        let _must_end = MustEnd;
        mailbox.kill();
        std::future::pending::<()>().await;
    };
    assert!(matches!(
        super::guarded(&mailbox, callback).await,
        Err(super::Interruption::Killed { panicked: true })
    ));
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_hands_the_message_back() {
    let alone = DriverlessHub::new();
    let mailbox = alone.run::<Puppet>(1, StartMode::Never);
    let envelope =
        || super::mailbox::Envelope { payload: Bytes::new(), call: None, window: None, trace: None, shortcut: None };
    assert!(mailbox.push(envelope(), 2).is_ok());
    assert!(mailbox.push(envelope(), 2).is_ok());
    assert!(mailbox.push(envelope(), 2).is_err());
}

/// A child's total memory budget is 1.5 KB. This checks the share of its task and mailbox.
#[test]
fn a_minimal_child_is_small() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let size = runtime.block_on(async { DriverlessHub::new().size::<Puppet>(StartMode::Well) });
    assert!(size <= 384, "{size} bytes");
}

#[test]
fn a_new_role_begins_the_idle_time_again() {
    let mailbox = super::mailbox::Mailbox::default();
    for _ in 0..=process_hub_core::__private::host::idle::TICKS {
        mailbox.count_idle_tick(false);
    }
    assert!(mailbox.is_idle());

    mailbox.set_role(Role::Active, crate::testing::token(7));
    assert!(!mailbox.is_idle());
}
