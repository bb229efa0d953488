//! Ordinary children: their named timers, watches, subscriptions and unit tests.

use std::time::Duration;

use process_hub::core::id::Kind;
use process_hub::core::request::StartResult;
use process_hub::prelude::*;
use process_hub::testing::{FakeChildren, TestChild};
use process_hub::{ChildWatch, EndReason, MonitorError, StartChildren, StartError, StatsSnapshot};
use promise_4e9edfe::{Outcome, any, fields, signatures};
use serde::{Deserialize, Serialize};

const MINUTE: Duration = Duration::from_secs(60);

pub struct Tariff;

#[process_hub::child(kind = "tariff")]
impl Tariff {
    fn start((): ()) -> Self {
        Self
    }

    #[call]
    fn rate(&self) -> u32 {
        1
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Meter {
    total: u32,
}

impl Publisher for Meter {
    type Event = u32;
}

#[process_hub::child(kind = "meter", handover)]
impl Meter {
    #[call]
    fn add_later(&mut self, amount: u32, ctx: &mut Context<Self>) {
        ctx.set_timer("add", 2 * MINUTE, MeterMessage::Add(amount));
    }

    #[call]
    fn add(&mut self, amount: u32) -> u32 {
        self.total += amount;
        self.total
    }

    #[call]
    async fn charge(&mut self, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        let tariff = ctx.hub().child_ref::<Tariff>("day")?;
        self.total += tariff.rate().await?;
        ctx.publish(&self.total)?;
        Ok(())
    }

    fn watch_ended(&mut self, _id: ChildId, _reason: EndReason) {}
}

/// The macro's other form of `watch_ended`.
#[derive(Default)]
pub struct Watcher;

#[process_hub::child(kind = "watcher")]
impl Watcher {
    #[call]
    fn ping(&self) {}

    async fn watch_ended(&mut self, _id: ChildId, _reason: EndReason, _ctx: &mut Context<Self>) {}
}

pub(crate) fn named_timers() -> Outcome {
    let mut meter = TestChild::<Meter>::start("m", ());
    meter.add_later(5);
    meter.advance(MINUTE);

    // The timer follows the child, with the time that it has left.
    assert!(meter.hand_over().is_ok());
    assert_eq!(meter.add(0), 0);
    meter.advance(MINUTE);
    assert_eq!(meter.add(0), 5);
    Ok(())
}

pub(crate) fn fakes_and_events() -> Outcome {
    let fakes = FakeChildren::default().child::<Tariff>("day", |_message| Ok(TariffReply::Rate(3)));
    let mut meter = TestChild::<Meter>::start_with("m", (), |hub| hub.resource(fakes)).expect("the meter starts");
    assert!(meter.charge().is_ok());

    let state = State::of(&Meter { total: 100 })?;
    assert!(meter.hand_over_state(state).is_ok());
    assert!(meter.charge().is_ok());

    assert_eq!(meter.take_published(), [3, 103]);
    Ok(())
}

type Ctx = Context<Meter>;
type Tested = TestChild<Meter>;

fields! {
    StatsSnapshot { casts_dropped: u64 }
}

signatures! {
    Ctx::set_timer(&mut Ctx, &str, Duration, MeterMessage) -> ();
    Ctx::set_timer(&mut Ctx, String, Duration, MeterMessage) -> ();
    Ctx::cancel_timer(&mut Ctx, &str) -> bool;
    Ctx::time_left(&Ctx, &str) -> Option<Duration>;
    Ctx::watch(&mut Ctx, &ChildRef<Tariff>) -> ();
    Ctx::unwatch(&mut Ctx, &ChildRef<Tariff>) -> ();
    Ctx::subscribe(&mut Ctx, &ChildRef<Meter>, fn(&mut Meter, Update<u32>, &mut Ctx)) -> ();
    Ctx::unsubscribe(&mut Ctx, &ChildRef<Meter>) -> ();
    ChildWatch::id(&ChildWatch) -> &ChildId;
    Tested::hand_over_state(&mut Tested, State) -> Result<(), ChildError>;
    Tested::take_published(&mut Tested) -> Vec<u32>;
}

fn other_kind(error: CallError) -> Option<(ChildId, Kind)> {
    let CallError::OtherKind { id, found, .. } = error else { return None };
    Some((id, found))
}

fn failed_start(error: CallError) -> Option<(ChildId, String)> {
    let CallError::StartFailed { id, reason, .. } = error else { return None };
    Some((id, reason))
}

fn refusing_fake(refusal: CallRefusal) -> FakeChildren {
    FakeChildren::default().child::<Tariff>("day", move |_: TariffMessage| Err(refusal.clone()))
}

const _: fn() = || {
    fn is_send(_: impl Future + Send) {}
    is_send(async {
        let _: Result<ChildWatch, MonitorError> = any::<Hub>().watch(any::<&ChildId>()).await;
        let _: Result<(StartResult, Vec<ChildWatch>), StartError> = any::<StartChildren>().watched().await;
        let _: EndReason = any::<ChildWatch>().await;
        let (): () = Child::watch_ended(any::<&mut Meter>(), any::<ChildId>(), any::<EndReason>(), any()).await;
    });
};
