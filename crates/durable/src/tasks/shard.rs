//! A shard: the ordinary child through which the hub places durable children and routes their calls.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::core::Time;
use process_hub_typed::{Child, ChildError, ChildId, Context, IdError, Needs, Runtime, StopCause};
use serde::{Deserialize, Serialize};
use smol_str::format_smolstr;

use super::DurableLayer;
use crate::kind::Durable;
use crate::machine::Input;
use crate::wire::{Answer, Refusal, Request, Why};

/// How long a stopping shard waits for its writes. After that, the callers retry on another node.
const FINISH: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// The shards that one child of the hub hosts: exactly one, except in simulations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Range {
    first: u8,
    last: u8,
}

impl Range {
    pub(super) fn around(shard: u8, together: u8) -> Self {
        let low_bits = together.max(1) - 1;
        Self { first: shard & !low_bits, last: shard | low_bits }
    }

    pub(super) fn all(together: u8) -> impl Iterator<Item = Self> {
        (0..=u8::MAX)
            .step_by(together.max(1).into())
            .map(move |first| Self::around(first, together))
    }

    /// The id of the ordinary child that hosts these shards.
    pub(super) fn id(self, kind: &str) -> Result<ChildId, IdError> {
        ChildId::new(format_smolstr!("{kind}.shard.{}", self.first))
    }

    pub(super) fn shards(self) -> RangeInclusive<u8> {
        self.first..=self.last
    }
}

/// Waits a moment for the calls and writes of shards that have ended here.
pub(super) async fn finish(node: &DurableLayer, kind: usize, shards: RangeInclusive<u8>, ended: Time) {
    while !node.state.host.is_settled(kind, shards.clone()) && node.layer.now() < ended + FINISH {
        node.sleep(CHECK_EVERY).await;
    }
}

pub(crate) struct Shard<D> {
    node: DurableLayer,
    kind: usize,
    /// The shards that this child hosts; `None` once their end has been reported to the node's `Host`.
    range: Option<Range>,
    state: PhantomData<fn() -> D>,
}

impl<D: Durable> Child for Shard<D> {
    const KIND: &'static str = D::KIND;
    type Args = Range;
    type Message = Request;
    type Reply = Answer;

    /// Rule 19: starting a shard does not touch the store, so that a store outage cannot make the hub remove the shard.
    async fn start(range: Range, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let node =
            DurableLayer::of(Layer::of(ctx.hub())).ok_or_else(|| ChildError::new("the hub has no durable kind"))?;
        let kind = node.kind(D::KIND)?;
        node.input(Input::Started(kind, range.shards()));
        Ok(Self { node, kind, range: Some(range), state: PhantomData })
    }

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.node.call(self.kind, request, ctx.reply_later());
        // The hub drops this placeholder: the real answer goes through `reply_later`.
        Answer::Refused { refusal: Refusal::new(Why::Other, ""), perhaps: true }
    }

    fn needs() -> Needs {
        D::needs()
    }

    async fn stop(&mut self, _: StopCause, ctx: &mut Context<Self>) {
        let Some(range) = self.range.take() else { return };
        self.node.input(Input::Ended(self.kind, range.shards()));
        finish(&self.node, self.kind, range.shards(), Layer::of(ctx.hub()).now()).await;
    }
}

impl<D> Drop for Shard<D> {
    fn drop(&mut self) {
        if let Some(range) = self.range.take() {
            self.node.input(Input::Ended(self.kind, range.shards()));
        }
    }
}
