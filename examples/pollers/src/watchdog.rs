//! The child that asks all pollers, and reports to the site.

use std::sync::Arc;
use std::time::Duration;

use process_hub::Role;
use process_hub::prelude::*;

use super::feed::{self, TIMEOUT};
use super::poller::{Poller, PollerMessage, PollerReply};

pub struct Watchdog {
    site: String,
    pollers: Arc<Hub>,
}

#[process_hub::child(kind = "watchdog")]
impl Watchdog {
    fn start(site: String, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.interval(Duration::from_secs(2), || WatchdogMessage::Check);
        Ok(Self { site, pollers: ctx.resource()? })
    }

    #[call]
    async fn check(&mut self, ctx: &mut Context<Self>) {
        if ctx.role() == Role::Passive {
            return;
        }

        let pollers = self.pollers.children().group::<Poller>().with_timeout(Duration::from_secs(1));
        let answers = pollers.call(PollerMessage::Totals).await;
        for (device, error) in answers.errors() {
            tracing::warn!(%device, error = error.to_string(), "a poller does not answer");
        }

        let count = answers
            .replies()
            .map(|(_, it)| if let PollerReply::Totals(it) = it { it.count } else { 0 })
            .sum();
        process_hub::mark("counted, not yet reported");

        if let Err(error) = ctx
            .clock()
            .timeout(TIMEOUT, feed::report(&self.site, ctx.token(), count))
            .await
            .flatten()
        {
            tracing::warn!(error = error.to_string(), "the report has failed");
        }
    }
}
