//! One store under several releases of a kind.

#[cfg(feature = "json")]
mod carried;
#[cfg(feature = "json")]
pub(crate) mod checks;
#[cfg(feature = "json")]
mod conversions;
#[cfg(feature = "json")]
mod erased;
pub(crate) mod index;
mod keys;
mod methods;
mod requests;
mod rows;

use process_hub_durable::StateStore;
use process_hub_durable::prelude::*;
use process_hub_typed::{Hub, NodeHandle};

use crate::support::{node, shop};

async fn start<D: Durable>(store: impl StateStore) -> (NodeHandle, Hub, DurableRef<D>) {
    let node = node("n1", None).await;
    let hub = shop(&node, store).durable::<D>().start().await.unwrap();
    let child = hub.durable_ref("a").unwrap().with_timeout(std::time::Duration::from_secs(120));
    (node, hub, child)
}
