//! The child that holds the connection to one device.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use process_hub::ServeCause;
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use super::feed::{Feed, Reading};

pub const BACK_OFF: Duration = Duration::from_millis(500);

pub struct Poller {
    feed: Arc<Feed>,
    totals: Totals,
}

/// The totals outlive moves, and begin again after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Totals {
    /// The number of the latest reading. It equals `count` unless readings were lost.
    pub last: u64,
    pub count: u64,
    pub sum: u64,
}

#[process_hub::child(kind = "poller", handover(only(totals)), derive(Clone))]
impl Poller {
    fn start(ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self { feed: ctx.resource()?, totals: Totals::default() })
    }

    fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        self.connect(ctx);
    }

    #[call]
    fn totals(&self) -> Totals {
        self.totals
    }

    fn connect(&self, ctx: &mut Context<Self>) {
        ctx.attach_stream(self.feed.readings(ctx.id(), ctx.clock()), Self::receive);
    }

    fn receive(&mut self, item: Option<io::Result<Reading>>, ctx: &mut Context<Self>) {
        let Totals { last, count, sum } = self.totals;
        match item {
            // A device repeats a reading whose acknowledgement it has missed.
            Some(Ok(reading)) if reading.number <= last => {}
            Some(Ok(Reading { number, value })) => {
                self.totals = Totals { last: number, count: count + 1, sum: sum + value }
            }
            Some(Err(error)) => tracing::warn!(device = %ctx.id(), error = error.to_string(), "the connection is lost"),
            // A timer would outlive an aborted move, and then open a second connection.
            None => _ = ctx.attach_task(ctx.sleep(BACK_OFF), |poller, (), ctx| poller.connect(ctx)),
        }
    }
}
