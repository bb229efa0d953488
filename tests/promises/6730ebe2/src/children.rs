//! Ordinary children: their intervals, their messages to themselves, and the errors of a callback that waits for itself.

use std::error::Error;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use process_hub::prelude::*;
use process_hub::testing::TestChild;
use process_hub::{
    GetOrStartError, LeaveError, LeaveHubError, SelfSender, SelfWait, StartError, SteerError, StopError,
};
use promise_4e9edfe::{Outcome, any, fields, signatures, variants};
use serde::{Deserialize, Serialize};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
pub struct Meter {
    total: u32,
}

#[process_hub::child(kind = "meter", handover)]
impl Meter {
    #[call]
    fn add_regularly(&mut self, amount: u32, ctx: &mut Context<Self>) {
        ctx.set_interval("add", 2 * MINUTE, MeterMessage::Add(amount));
    }

    #[call]
    fn add(&mut self, amount: u32) -> u32 {
        self.total += amount;
        self.total
    }
}

pub(crate) fn intervals() -> Outcome {
    let mut meter = TestChild::<Meter>::start("m", ());
    meter.add_regularly(5);
    meter.advance(MINUTE);

    // A move does not begin the period again.
    assert!(meter.hand_over().is_ok());
    meter.advance(MINUTE);
    assert_eq!(meter.add(0), 5);

    meter.advance(2 * MINUTE);
    assert_eq!(meter.add(0), 10);
    Ok(())
}

type Ctx = Context<Meter>;

signatures! {
    Ctx::set_interval(&mut Ctx, &str, Duration, MeterMessage) -> ();
    Ctx::set_interval(&mut Ctx, String, Duration, MeterMessage) -> ();
}

variants! {
    CallError { NoSuccessor(ChildId) }
    GetOrStartError { SelfWait(SelfWait) }
    LeaveError { SelfWait(SelfWait) }
    LeaveHubError { SelfWait(SelfWait) }
    StartError { SelfWait(SelfWait) }
    SteerError { SelfWait(SelfWait) }
    StopError { SelfWait(SelfWait) }
}

fields! {
    SelfWait { id: ChildId }
}

signatures! {
    GetOrStartError::from(SelfWait) -> GetOrStartError;
    LeaveError::from(SelfWait) -> LeaveError;
    LeaveHubError::from(SelfWait) -> LeaveHubError;
    StartError::from(SelfWait) -> StartError;
    SteerError::from(SelfWait) -> SteerError;
    StopError::from(SelfWait) -> StopError;
}

fn self_wait() -> impl Error + Clone + Eq + Send + Sync + Unpin {
    any::<SelfWait>()
}

fn self_sender() -> impl Clone + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe {
    any::<SelfSender<Meter>>()
}
