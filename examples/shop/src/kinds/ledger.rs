//! The ledger: logs every payment and its reversal, and reports the day's takings each night.

use process_hub::durable::Log;
use process_hub::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sender;

const ENTRIES: Log<(String, i64)> = Log::new("entries");
const NIGHTLY: &str = "0 3 * * * UTC";

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Ledger {
    pub cents: i64,
    pub today: Books,
    pub last_report: Books,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Books {
    pub entries: u64,
    pub cents: i64,
}

#[process_hub::durable(kind = "ledger", reply = Result<Self, ChildError>)]
impl Ledger {
    pub const ID: &str = "main";
    const ROWS: bool = true;
    type Event = Books;

    /// Books the cents that the sending order has paid.
    #[call(untagged)]
    fn book(&mut self, cents: i64, ctx: &mut Turn<Self>) -> Result<Self, ChildError> {
        self.cents += cents;
        self.today = Books { entries: self.today.entries + 1, cents: self.today.cents + cents };

        let order = sender(ctx);
        let number = ctx.log(ENTRIES).append(&(order, cents))?;

        // The first entry sets the alarm. From then on, each report sets the next one.
        if number == 1 {
            ctx.set_alarm_cron("report", NIGHTLY)?;
        }

        Ok(*self)
    }

    #[alarm]
    fn report(&mut self, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        self.last_report = std::mem::take(&mut self.today);
        ctx.publish(&self.last_report)?;
        ctx.set_alarm_cron("report", NIGHTLY)?;
        Ok(())
    }

    #[query(public, untagged)]
    fn show(&self) -> Result<Self, ChildError> {
        Ok(*self)
    }
}
