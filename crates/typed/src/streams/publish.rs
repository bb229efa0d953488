//! The API through which children publish events.

use bytes::Bytes;
use process_hub_core::id::{ChildId, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::wire::{MAX_EVENT, Position, Topic};
use super::with_outlet;
use crate::child::Child;
use crate::child::codec::{self, CodecError};
use crate::child::context::Context;
use crate::layer::Layer;
use crate::shared::Hub;

/// A kind of child, ordinary or durable, that publishes events to subscribers on any node.
///
/// ```
/// use process_hub::prelude::*;
///
/// struct Sensor;
///
/// impl Publisher for Sensor {
///     type Event = f32;
/// }
///
/// impl Child for Sensor {
///     const KIND: &'static str = "sensor";
///     type Args = ();
///     type Message = f32;
///     type Reply = bool;
///
///     async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
///         Ok(Sensor)
///     }
///
///     async fn handle(&mut self, degrees: f32, ctx: &mut Context<Self>) -> bool {
///         ctx.publish(&degrees).is_ok()
///     }
/// }
///
/// async fn watch(sensor: ChildRef<Sensor>) -> Result<(), CallError> {
///     let mut updates = sensor.subscribe().await?;
///     while let Some(update) = updates.next().await {
///         match update {
///             Update::Event(number, degrees) => println!("reading {number}: {degrees}"),
///             Update::Gap => println!("readings may be missing"),
///         }
///     }
///     Ok(())
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no `type Event`, so it cannot publish events",
    note = "add `type Event = YourEvent;` to the block of the kind's macro, or implement `Publisher` for `{Self}`"
)]
pub trait Publisher {
    /// The type of the events. They are encoded with the names of their fields, in at most 256 KiB each.
    type Event: Serialize + DeserializeOwned + Send + Sync + 'static;
}

/// Held by an instance that has published. Dropping it marks the instance's log as complete.
pub(crate) struct PublishGuard {
    hub: Hub,
    stream_epoch: u64,
    /// Until a successor serves: its predecessor's node and epoch.
    pub(super) predecessor: Option<Box<(NodeId, u64)>>,
}

impl Drop for PublishGuard {
    fn drop(&mut self) {
        with_outlet(&self.hub, |outlet, now| {
            outlet.seats.close(self.stream_epoch);
            outlet.logs.end(now, self.stream_epoch);
        });
    }
}

/// # Publishing
impl<C: Child> Context<C> {
    /// Publishes an event to the child's subscribers, and returns its number. The numbers begin at 1, and continue
    /// through a handover. This never waits, however slow a subscriber is.
    ///
    /// # Errors
    /// When the event cannot be encoded, or is too large. Nothing is published then.
    pub fn publish(&mut self, event: &C::Event) -> Result<u64, CodecError>
    where
        C: Publisher,
    {
        let event = codec::encode_named(event, MAX_EVENT)?;
        let epoch = self.stream_epoch();
        let observed = self.hub().0.streams.observer.as_ref().map(|observer| (observer, event.clone()));
        let number = with_outlet(self.hub(), |outlet, now| outlet.logs.publish(now, epoch, Some(event)));
        if let Some((observer, event)) = observed {
            observer.published(self.id(), Position { epoch, number }, &event);
        }

        Ok(number)
    }

    /// Notifies the subscribers of a gap in the events. Used when the child's state has changed without any event that
    /// they could see.
    pub(crate) fn publish_gap(&mut self) {
        let epoch = self.stream_epoch();
        with_outlet(self.hub(), |outlet, now| outlet.logs.publish(now, epoch, None));
    }

    pub(super) fn stream_epoch(&mut self) -> u64 {
        if let Some(publishing) = self.background.as_ref().and_then(|background| background.publishing.as_ref()) {
            return publishing.stream_epoch;
        }

        let hub = self.hub().clone();
        let epoch = Position::start_of(&self.pid()).epoch;
        self.background.get_or_insert_default().publishing =
            Some(PublishGuard { hub, stream_epoch: epoch, predecessor: None });
        epoch
    }
}

impl Layer {
    /// Publishes `events` for a child whose events are numbered in a store; they follow the position `before`. The
    /// store must already hold the position after these events, and must keep each epoch (numbering of events) for at
    /// least a minute. If `events` is empty, this only reports the stored position.
    pub fn publish(&self, kind: &str, id: ChildId, before: Position, events: Vec<Bytes>) {
        let topic = Topic::Stored { kind: kind.into(), id };
        with_outlet(self.hub(), |outlet, now| outlet.logs.append(now, topic, before, events));
    }
}
