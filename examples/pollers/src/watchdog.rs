//! The child that asks all pollers, and reports to the site.

use std::sync::Arc;
use std::time::Duration;

use process_hub::Role;
use process_hub::prelude::*;

use super::feed::{self, TIMEOUT};
use super::poller::{Poller, PollerMessage, PollerReply};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Watchdog {
    site: String,
    pollers: Arc<Hub>,
}

#[process_hub::child(kind = "watchdog", handover = false)]
impl Watchdog {
    fn start(site: String, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.set_interval("check", CHECK_INTERVAL, WatchdogMessage::Check);
        Ok(Self { site, pollers: ctx.resource()? })
    }

    #[call]
    async fn check(&mut self, ctx: &mut Context<Self>) {
        if ctx.role() == Role::Passive {
            return;
        }

        let pollers = self.pollers.children().group::<Poller>().with_timeout(ANSWER_TIMEOUT);
        let answers = pollers.call(PollerMessage::Totals).await;
        for (device, error) in answers.errors() {
            tracing::warn!(%device, error = error.to_string(), "a poller does not answer");
        }

        let count = answers
            .replies()
            .map(|(_, reply)| if let PollerReply::Totals(totals) = reply { totals.count } else { 0 })
            .sum();
        process_hub::mark("counted, not yet reported");

        // The token lets the site reject this report if another watchdog has taken over meanwhile.
        let report = feed::report(&self.site, ctx.token(), count);
        let reported = ctx.clock().timeout(TIMEOUT, report).await.flatten();
        if let Err(error) = reported {
            tracing::warn!(error = error.to_string(), "the report has failed");
        }
    }
}
