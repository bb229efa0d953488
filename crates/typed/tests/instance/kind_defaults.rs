//! A kind's default restart rule, and the wall clock in a child's context.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use process_hub_typed::Restart;
use process_hub_typed::prelude::*;

use crate::support::{Network, cluster_of, config, id, until};

/// Replies with the time, and ends.
struct Once;

impl Child for Once {
    const KIND: &'static str = "once";
    const RESTART: Restart = Restart::Transient;
    type Args = ();
    type Message = ();
    type Reply = SystemTime;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Once)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> SystemTime {
        ctx.stop();
        ctx.wall_clock()
    }
}

#[tokio::test(start_paused = true)]
async fn the_kinds_rule_applies_unless_the_spec_has_another() {
    let nodes = cluster_of::<Once>(&Network::slow(Duration::from_millis(1)), 2, config()).await;
    let hub = &nodes[0].1;
    hub.get_or_start::<Once>("plain", ()).await.unwrap().call(()).await.unwrap();
    until("the transient child is removed", || hub.child(&id("plain")).lookup().is_none()).await;

    let spec = ChildSpec::of::<Once>("kept", ()).unwrap().restart(Restart::Permanent);
    let kept = hub.get_or_start_spec::<Once>(spec, Duration::from_secs(10)).await.unwrap();
    for _ in 0..2 {
        kept.call(()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_wall_clock_is_the_runtimes() {
    let nodes = cluster_of::<Once>(&Network::slow(Duration::from_millis(1)), 1, config()).await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    let time = nodes[0].1.get_or_start::<Once>("c", ()).await.unwrap().call(()).await.unwrap();
    let seconds = time.duration_since(UNIX_EPOCH).unwrap().as_secs() - 1_700_000_000;
    assert!((600..610).contains(&seconds), "{seconds}");
}
