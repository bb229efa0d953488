//! Two nodes on the runtime and the transport under test.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use process_hub_core::id::Addr;

use super::{DUTY_TIMEOUT, DutyResult, DutyRunner, NODES, Timer, ensure};
use crate::prelude::*;
use crate::runtime::wait::unless;
use crate::{Cookie, NodeHandle, NodeId, NodeOptions, Runtime, Transport};

/// Both nodes call each child, so half of the calls cross the network wherever the children run.
const CHILDREN: usize = 16;
const MESSAGE: usize = 100_000;

/// Counts the bytes of its messages.
struct ByteCounter(usize);

impl Child for ByteCounter {
    const KIND: &'static str = "scale";
    type Args = ();
    type Message = Bytes;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self(0))
    }

    async fn handle(&mut self, message: Bytes, ctx: &mut Context<Self>) -> usize {
        ctx.sleep(Duration::from_millis(1)).await;
        self.0 += message.len();
        self.0
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

pub(super) async fn check<T: Transport>(suite: &mut DutyRunner, runtime: &impl Runtime, ends: [(T, Addr); 2]) {
    let timer = suite.timer.clone();
    let mut nodes = Vec::new();
    let rule = "two nodes must meet, call each other's children, and hand them over in a leave";
    suite
        .check_duty("nodes", rule, run_workload(runtime, &timer, ends, &mut nodes))
        .await;

    for node in nodes {
        let _ = unless(timer.sleep(DUTY_TIMEOUT), node.shutdown()).await;
    }
}

async fn run_workload<T: Transport>(
    runtime: &impl Runtime,
    timer: &Timer,
    ends: [(T, Addr); 2],
    nodes: &mut Vec<NodeHandle>,
) -> DutyResult {
    let mut secret = [0; 32];
    runtime.fill(&mut secret);
    let mut config = HubConfig::new(HubId::new("conformance")?);

    // A slow machine must not split the cluster.
    config.migration = Migration::hot_swap();
    config.barrier_timeout = DUTY_TIMEOUT;

    let mut hubs = Vec::new();
    for (name, (transport, addr)) in NODES.into_iter().zip(ends) {
        let mut options = NodeOptions::new(NodeId::new(name)?, addr);
        options.join.extend(nodes.first().map(|first| first.advertises().clone()));
        options.cookies.push(Cookie::new(secret)?);
        options.membership.suspicion = DUTY_TIMEOUT;

        let node = crate::start(options, runtime.clone(), transport).await?;
        nodes.push(node.clone());
        hubs.push(node.hub(config.clone()).child::<ByteCounter>().start().await?);
    }

    while hubs
        .iter()
        .any(|hub| hub.readiness().is_err() || hub.members().len() < NODES.len())
    {
        timer.sleep(Duration::from_millis(10)).await;
    }

    call_all(&hubs[0], 1).await?;
    call_all(&hubs[1], 2).await?;
    let left = nodes[0].leave(DUTY_TIMEOUT / 2).await?;
    ensure(left == 0, format_args!("{left} children have not moved"))?;
    call_all(&hubs[1], 3).await
}

/// Calls each child for the `nth` time, and starts it if necessary.
async fn call_all(hub: &Hub, nth: usize) -> DutyResult {
    let call = |number| async move {
        let id = format!("c{number}");
        let child = hub.get_or_start::<ByteCounter>(&id, ()).await?.with_timeout(DUTY_TIMEOUT / 2);
        let total = child.call(vec![7; MESSAGE].into()).await?;
        ensure(total == nth * MESSAGE, format_args!("{id} counted {total} bytes in {nth} calls of {MESSAGE}"))
    };

    try_join_all((0..CHILDREN).map(call)).await.map(drop)
}
