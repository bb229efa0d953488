//! Carries an attempt to the server of its child: through the hub to the shard, or straight to a node.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use process_hub_typed::__private::layer::{Layer, decode, encode};
use process_hub_typed::core::config::limits;
use process_hub_typed::{CallError, CallRefusal, ChildId, IdError, NodeId};
use tokio::sync::Notify;

use super::rare::Rare;
use crate::machine::Config;
use crate::store::shard_of;
use crate::tasks::AnyKind;
use crate::tasks::shard::Range;
use crate::wire::{Answer, Refusal, Request, Why};

/// The service that takes a kind's name and a [`Request`], and replies with an [`Answer`].
pub(crate) const SERVICE: &str = "durable.call";

pub(crate) struct Routes {
    kinds: Vec<Arc<dyn AnyKind>>,
    /// The shards, by kind, whose calls go to a node. Absent while all is well.
    detours: Rare<BTreeMap<(usize, Range), NodeId>>,
    /// One for each stripe, because each attempt takes the lock of its list of waiters.
    changes: Vec<Changes>,
    /// For each kind and shard, the id of the ordinary child that hosts the shard.
    ids: Vec<Vec<ChildId>>,
}

#[derive(Default)]
#[repr(align(128))]
struct Changes(Notify);

impl Routes {
    pub(crate) fn new(kinds: &[Arc<dyn AnyKind>], Config { sizes, .. }: &Config) -> Result<Self, IdError> {
        let ids = |kind: &str| -> Result<Vec<ChildId>, IdError> {
            (0..=u8::MAX)
                .map(|shard| Range::around(shard, sizes.shards_together).id(kind))
                .collect()
        };

        Ok(Self {
            kinds: kinds.to_vec(),
            detours: Rare::default(),
            changes: (0..sizes.stripes).map(|_| Changes::default()).collect(),
            ids: kinds.iter().map(|kind| ids(kind.name())).collect::<Result<_, IdError>>()?,
        })
    }

    pub(super) fn set(&self, detours: BTreeMap<(usize, Range), NodeId>) {
        let detours = (!detours.is_empty()).then_some(detours);
        if self.detours.replace(detours.clone()) != detours {
            for changes in &self.changes {
                changes.0.notify_waiters();
            }
        }
    }

    pub(crate) fn to<'a>(&'a self, layer: &'a Layer, config: &Config, kind: usize, id: &ChildId) -> Route<'a> {
        let number = shard_of(id);
        let shard = (kind, Range::around(number, config.sizes.shards_together));
        let shard_id = &self.ids[kind][usize::from(number)];
        let changes = &self.changes[config.stripe(number)].0;
        Route { layer, routes: self, shard, shard_id, changes, detour: self.detour(shard) }
    }

    fn detour(&self, shard: (usize, Range)) -> Option<NodeId> {
        self.detours.map(|detours| detours.get(&shard).cloned())?
    }
}

/// The way to a child at one moment.
pub(crate) struct Route<'a> {
    layer: &'a Layer,
    routes: &'a Routes,
    shard: (usize, Range),
    shard_id: &'a ChildId,
    changes: &'a Notify,
    pub(crate) detour: Option<NodeId>,
}

fn moved(text: impl ToString, perhaps: bool) -> Answer {
    Answer::Refused { refusal: Refusal::new(Why::Moved, text), perhaps }
}

impl Route<'_> {
    /// Sends one attempt. It ends early if the route changes, since the former server may never answer.
    pub(crate) fn call(&self, request: Request, timeout: Duration) -> impl Future<Output = Result<Answer, CallError>> {
        // Outside the future, which would otherwise have room for a second copy of the request.
        let attempt = match &self.detour {
            None => self.routes.kinds[self.shard.0].call(self.layer, self.shard_id, request, timeout),
            Some(to) => Box::pin(self.call_node(to, request, timeout)),
        };
        async move {
            match select(attempt, pin!(self.changed())).await {
                Either::Left((answer, _)) => answer,
                Either::Right(_) => Ok(moved("another node has just taken it over: try again", true)),
            }
        }
    }

    pub(crate) async fn changed(&self) {
        loop {
            let change = self.changes.notified();
            if self.routes.detour(self.shard) != self.detour {
                return;
            }
            change.await;
        }
    }

    async fn call_node(&self, to: &NodeId, request: Request, timeout: Duration) -> Result<Answer, CallError> {
        let payload = encode(&(self.routes.kinds[self.shard.0].name(), request), limits::PAYLOAD)?;
        match self.layer.call_node(to, SERVICE, payload, timeout).await {
            Err(CallError::Refused(
                why @ (CallRefusal::NotFound(_) | CallRefusal::Timeout(_) | CallRefusal::Gone(_)),
            )) => {
                let text = format!("node {to}, which serves it, has not answered: try again");
                Ok(moved(text, why.may_have_been_handled()))
            }
            reply => Ok(decode(&reply?)?),
        }
    }
}
