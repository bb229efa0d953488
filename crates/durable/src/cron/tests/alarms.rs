//! Cron as a child uses it.

use std::time::{Duration, UNIX_EPOCH};

use process_hub_typed::ChildError;
use serde::{Deserialize, Serialize};

use super::ms;
use crate::testing::TestChild;
use crate::{Durable, ErrorKind, Turn};

#[derive(Default, Serialize, Deserialize)]
struct Job {
    cron: String,
    runs: u32,
}

impl Durable for Job {
    const KIND: &'static str = "job";
    type Message = String;
    type Query = ();
    type Reply = Option<u32>;

    async fn handle(&mut self, cron: String, ctx: &mut Turn<Self>) -> Option<u32> {
        ctx.set_alarm_cron("run", &cron)
            .inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Invalid))
            .ok()?;
        self.cron = cron;
        Some(self.runs)
    }

    async fn alarm(&mut self, name: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        self.runs += 1;
        ctx.set_alarm_cron(name, &self.cron)?;
        Ok(())
    }

    fn query(&self, (): ()) -> Option<u32> {
        Some(self.runs)
    }
}

#[test]
fn a_daily_alarm_fires_once_on_each_day_of_a_year() {
    let mut job = TestChild::<Job>::new("a").at(UNIX_EPOCH + Duration::from_millis(ms("2027-01-01T12:00Z")));
    assert_eq!(job.call("30 2 * * * CET-1CEST,M3.5.0,M10.5.0/3".into()), Some(0));
    // A refused expression leaves the alarm as it is.
    assert_eq!(job.call("0 0 30 2 * UTC".into()), None);

    for day in 1..=365 {
        job.advance(Duration::from_hours(24));
        assert_eq!(job.query(()), Some(day));
    }
}
