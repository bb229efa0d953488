//! Queries and ticks on one node, whose cost must not depend on the number of children.

use std::time::Duration;

use process_hub::core::config::HubConfig;
use process_hub::core::spec::{ChildSpec, Metadata};
use process_hub::prelude::*;
use process_hub::{Child, ChildError, Context, Hub};

use crate::Result;
use crate::typed::{Cluster, Counter};

const QUERIES: usize = 1_000;
const GROUP_SIZE: usize = 10;
const TICKS: usize = 10;
const PERIOD: Duration = Duration::from_millis(10);

/// Ticks [`TICKS`] times after its first message, and replies with its number of ticks.
pub struct Ticker(usize);

impl Child for Ticker {
    const KIND: &'static str = "ticker";
    type Args = ();
    /// Whether the message is a tick.
    type Message = bool;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> std::result::Result<Self, ChildError> {
        Ok(Ticker(0))
    }

    async fn handle(&mut self, is_tick: bool, ctx: &mut Context<Self>) -> usize {
        self.0 += usize::from(is_tick);
        if self.0 == 0 {
            ctx.set_interval("tick", PERIOD, true);
        } else if self.0 == TICKS {
            ctx.cancel_timer("tick");
        }
        self.0
    }
}

fn tag(group: usize) -> String {
    format!("group-{group}")
}

fn cluster_of<C: Child<Args = ()>>(children: usize) -> Result<Cluster> {
    let mut specs = Vec::new();
    for number in 0..children {
        let metadata = Metadata::new().with("tag", &tag(number / GROUP_SIZE));
        specs.push(ChildSpec::of::<C>(format!("c{number}"), ())?.metadata(metadata));
    }

    let cluster = Cluster::new(1, &HubConfig::new("bench".parse()?))?;
    cluster.runtime.block_on(async { cluster.hub.start_children(specs).await })?;
    Ok(cluster)
}

pub fn run(operation: &str, children: usize) -> Result<usize> {
    match operation {
        "list_by_tag" => queries(children, GROUP_SIZE, async |hub, tag| hub.children().tagged(tag).running().len()),
        "count_by_tag" => queries(children, GROUP_SIZE, async |hub, tag| hub.children().tagged(tag).count()),
        "call_by_tag" => queries(children, GROUP_SIZE, async |hub, tag| {
            hub.children().tagged(tag).group::<Counter>().call(1).await.replies().count()
        }),
        "count_local" => queries(children, children, async |hub, _| hub.children().local().count()),
        "tick" => ticks(children),
        _ => Err(format!("there is no operation `{operation}`").into()),
    }
}

/// Runs `query` for one tag after another. Each run must find `expected` children.
fn queries(children: usize, expected: usize, query: impl AsyncFn(&Hub, &str) -> usize) -> Result<usize> {
    let cluster = cluster_of::<Counter>(children)?;
    let tags = Vec::from_iter((0..children / GROUP_SIZE).map(tag));

    cluster.count(async || {
        for tag in tags.iter().cycle().take(QUERIES) {
            assert_eq!(query(&cluster.hub, tag).await, expected);
        }
        Ok(())
    })?;
    Ok(QUERIES)
}

/// Includes the call that sets each interval.
fn ticks(children: usize) -> Result<usize> {
    let cluster = cluster_of::<Ticker>(children)?;
    let all = cluster.hub.children().group::<Ticker>();

    cluster.count(async || {
        assert_eq!(all.call(false).await.replies().count(), children);
        tokio::time::sleep(2 * PERIOD * TICKS as u32).await;
        Ok(())
    })?;

    let counts = cluster.runtime.block_on(all.call(false));
    assert_eq!(counts.replies().map(|(_, ticks)| *ticks).sum::<usize>(), children * TICKS);
    Ok(children * TICKS)
}
