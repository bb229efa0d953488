//! Subscriptions to durable children. The hub carries the events. This module reads from the store how many events a
//! child has published (its position), so that the hub can detect missed ones.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::layer::{Position, Task};
use process_hub::{CallError, Subscription};
use serde::de::DeserializeOwned;

use super::Durables;
use super::calling::TIMEOUT;
use super::catalog::{require_own_store, unreadable};
use crate::driver::{Node, lock};
use crate::error::{DurableError, ErrorKind};
use crate::machine::Address;
use crate::record::Record;
use crate::store::{Loaded, Read, StateStore, Version};

/// The version and event position of a record when it was last read. Given that version, the store does not send an
/// unchanged record again.
type Known = Option<(Version, Position)>;

impl Durables {
    /// Like [`DurableRef::subscribe`](crate::DurableRef::subscribe), but takes the kind's name. `E` may be any type
    /// that the events can be decoded into, such as a JSON value.
    ///
    /// # Errors
    /// The same as for `DurableRef::subscribe`.
    pub async fn subscribe<E>(&self, kind: &str, id: &str) -> Result<Subscription<E>, DurableError>
    where
        E: DeserializeOwned + Send + Sync + 'static,
    {
        let (node, address) = self.address(kind, id)?;
        node.subscribe(&address, TIMEOUT).await
    }
}

impl Node {
    pub(super) async fn subscribe<E>(
        &self,
        address: &Address,
        timeout: Duration,
    ) -> Result<Subscription<E>, DurableError>
    where
        E: DeserializeOwned + Send + Sync + 'static,
    {
        let kind = self.state.names[address.kind];
        let about = |error: DurableError| error.about(kind, address.id.as_str());
        let shard =
            self.shard_id(kind, &address.id).map_err(|error| about(DurableError::new(ErrorKind::Invalid, error)))?;
        let (node, child, known) = (self.clone(), address.clone(), Arc::new(Mutex::new(Known::None)));
        let check = move || -> Task<Option<Position>> {
            let (node, child, known) = (node.clone(), child.clone(), known.clone());
            Box::pin(async move { node.stored_position(&child, &known).await.ok() })
        };
        let error = match self.layer.subscribe(&shard, (kind, &address.id), check, timeout).await {
            Ok(subscription) => return Ok(subscription),
            Err(CallError::Closed(_)) => {
                DurableError::new(ErrorKind::Closed, "this node has left the hub: ask another node")
            }
            // Read the store once more, to find out why subscribing failed.
            Err(_) => {
                let read = self.layer.within(timeout / 4, self.stored_position(address, &Mutex::default())).await;
                let slow = || DurableError::new(ErrorKind::Store, "the store has not answered in time: try again");
                read.and_then(Result::err).unwrap_or_else(slow)
            }
        };
        Err(about(error))
    }

    /// Reads from the store how many events the child has published. Rule 22: subscribers compare that with their own
    /// position, since a node may crash after a write and before it sends the events.
    async fn stored_position(&self, address: &Address, known: &Mutex<Known>) -> Result<Position, DurableError> {
        require_own_store(self)?;
        let before = *lock(known);
        let read = Read { key: self.state.config.key(address), known: before.map(|(version, _)| version) };
        let after = match self.ask_store(self.state.store.load(&[read])).await?.pop() {
            Some(Loaded::Found(..)) if before.is_some() && sabotaged!(self.state.config, CheckPositionOnce) => {
                return Err(DurableError::new(ErrorKind::Store, "the rule is broken"));
            }
            Some(Loaded::Found(version, body)) => {
                Some((version, Record::decode(&body).map_err(unreadable)?.position()))
            }
            Some(Loaded::Absent) => None,
            Some(Loaded::Unchanged) | None => before,
        };
        *lock(known) = after;
        Ok(after.map_or_else(Position::default, |(_, position)| position))
    }
}
