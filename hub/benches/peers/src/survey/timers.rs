//! The ticks of a named interval in each child. The size is the number of children.

use std::time::Duration;

use bytes::Bytes;
use process_hub::prelude::*;
use tokio::time::MissedTickBehavior;

use super::cluster::{Cluster, Outcome};
use super::run::Run;
use super::table::Beside::Figure;
use super::table::Unit::Time;
use super::{Group, LIMIT, tally};
use crate::Result;

const TICKS: usize = 10;
const PERIOD: Duration = Duration::from_millis(50);

pub const GROUP: Group = Group {
    size: 2_000,
    odd_size: 3_000,
    ours: &["intervals"],
    peers: &["tokio-intervals"],
    rows: &[("tick of a named interval", "tick", Time, Figure("tokio-tick", "tokio's interval"))],
};

/// Repeats its first message [`TICKS`] times, and counts the repeats.
struct Ticker {
    handled: usize,
}

impl Child for Ticker {
    const KIND: &'static str = "ticker";
    type Args = ();
    type Message = Bytes;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Outcome<Self> {
        Ok(Ticker { handled: 0 })
    }

    async fn handle(&mut self, payload: Bytes, ctx: &mut Context<Self>) {
        if self.handled == 0 {
            ctx.set_interval("tick", PERIOD, payload);
        } else {
            tally::add_one();
        }

        if self.handled == TICKS {
            ctx.cancel_timer("tick");
        }
        self.handled += 1;
    }
}

pub async fn ours(run: Run) -> Result<()> {
    let cluster = Cluster::of::<Ticker>(1).await?;
    cluster.start(run.specs::<Ticker>()?).await?;

    let all = cluster.hub().children().group::<Ticker>().with_timeout(LIMIT);
    assert!(all.call(run.payload()).await.is_complete());

    run.time_tally("tick", TICKS * run.size).await;
    Ok(())
}

pub async fn bare_tokio(run: Run) -> Result<()> {
    for _ in 0..run.size {
        tokio::spawn(async {
            let mut interval = tokio::time::interval(PERIOD);
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for _ in 0..=TICKS {
                interval.tick().await;
                tally::add_one();
            }

            // A child does not end after its last tick either.
            std::future::pending::<()>().await;
        });
    }

    // The first tick comes at once, and shows that its task has started.
    tally::reaches(run.size).await;
    run.time_tally("tokio-tick", (TICKS + 1) * run.size).await;
    Ok(())
}
