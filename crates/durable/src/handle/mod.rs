//! The handles that programs use: additions to the hub's builder and to the hub, and the handle of one child.

#[cfg(feature = "json")]
pub(crate) mod bulk;
mod calling;
pub(crate) mod catalog;
mod child_ref;
pub(crate) mod erasing;
pub(crate) mod inbox;
#[cfg(feature = "json")]
mod json;
pub(crate) mod limits;
mod messages;
mod prefixes;
mod requests;
mod searching;
pub(crate) mod stored_keys;
mod subscribing;

use std::marker::PhantomData;
use std::sync::Arc;

pub(crate) use catalog::{BATCH, read_head, require_own_store, unreadable};
pub use catalog::{Durables, ExportPage, Imported};
pub use child_ref::DurableRef;
pub use erasing::{Erasure, ErasurePage};
pub(crate) use inbox::erase_inbox;
pub use limits::ActivityInfo;
pub use messages::{MessageBacklog, SenderPage};
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::{Hub, HubBuilder};
pub use searching::Reindexed;
pub(crate) use searching::newer_index;

use crate::error::DurableError;
use crate::kind::Durable;
use crate::machine::Budget;
use crate::store::{AnyStore, StateStore};
use crate::tasks::{DurableLayer, Setup, Shard, Typed};

mod sealed {
    pub trait Sealed {}
    impl Sealed for process_hub_typed::Hub {}
    impl Sealed for process_hub_typed::HubBuilder {}
}

/// Adds durable children to a [`HubBuilder`].
pub trait DurableBuilder: sealed::Sealed {
    /// Sets the store of the hub's durable children. All nodes must name the same one.
    ///
    /// If the store refuses this node, the hub fails to start. If the store does not answer, the hub starts anyway, but
    /// hosts no durable children until the store answers.
    fn state_store(self, store: impl StateStore) -> Self;

    /// Registers a durable kind, so that this node can call and host its children.
    fn durable<D: Durable>(self) -> Self;

    /// Limits the memory of the hub's durable children on this node.
    fn durable_budget(self, budget: Budget) -> Self;
}

impl DurableBuilder for HubBuilder {
    fn state_store(self, store: impl StateStore) -> Self {
        self.extension(|setup: &mut Setup| setup.store = Some(AnyStore::new(store)))
    }

    fn durable<D: Durable>(self) -> Self {
        self.stateless_child::<Shard<D>>()
            .extension(|setup: &mut Setup| setup.kinds.push(Arc::new(Typed::<D>(PhantomData))))
    }

    fn durable_budget(self, budget: Budget) -> Self {
        self.extension(|setup: &mut Setup| setup.budget = budget)
    }
}

/// Adds durable children to a [`Hub`].
pub trait DurableHub: sealed::Sealed {
    /// Returns a handle to the durable child with this id. The child need not be created first: an unused id has the
    /// default state.
    ///
    /// # Errors
    /// When the id is invalid, or the kind is not registered on this node.
    fn durable_ref<D: Durable>(&self, id: impl AsRef<str>) -> Result<DurableRef<D>, DurableError> {
        let (node, address) = self.durables().address(D::KIND, id.as_ref())?;
        Ok(DurableRef::new(node, address))
    }

    /// Operations on the durable children of any kind: list, inspect, export and import.
    fn durables(&self) -> Durables;
}

impl DurableHub for Hub {
    fn durables(&self) -> Durables {
        Durables::new(DurableLayer::of(Layer::of(self)))
    }
}
