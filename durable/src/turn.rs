//! The context of one callback of a durable child.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use process_hub::layer::{self, Layer, MAX_EVENT};
use process_hub::{ChildId, MissingResource, Publisher, Runtime};

use crate::error::{DurableError, ErrorKind};
use crate::kind::Durable;
use crate::record::{Order, millis};
use crate::rows::{Log, LogRef, Map, MapRef, Rows};
use crate::wire::MAX_MESSAGE;

/// The context of one callback. The changes requested through it are stored together with the state, or not at all.
pub struct Turn<D> {
    id: ChildId,
    layer: Layer,
    kinds: Arc<[&'static str]>,
    /// The sequence number of the last event that the child has published.
    published: u64,
    pub(crate) orders: Vec<Order>,
    pub(crate) rows: Rows,
    kind: PhantomData<fn() -> D>,
}

impl<D: Durable> Turn<D> {
    pub(crate) fn new(id: ChildId, layer: Layer, kinds: Arc<[&'static str]>, published: u64, rows: Rows) -> Self {
        Self { id, layer, kinds, published, orders: Vec::new(), rows, kind: PhantomData }
    }

    /// The child's id.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.id
    }

    /// This node's wall clock; virtual in a simulation.
    #[must_use]
    pub fn wall_clock(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.layer.wall_clock_ms())
    }

    /// Waits for `span`. The child handles nothing else meanwhile.
    pub fn sleep(&self, span: Duration) -> impl Future<Output = ()> + Send + 'static + use<D> {
        let layer = self.layer.clone();
        async move { layer.sleep_until(layer.now() + span).await }
    }

    /// The value of type `T` that was passed to [`HubBuilder::resource`](process_hub::HubBuilder::resource).
    ///
    /// # Errors
    /// When the hub has no resource of this type. That cannot happen for a type that [`Durable::needs`] lists.
    pub fn resource<T: Any + Send + Sync>(&self) -> Result<Arc<T>, MissingResource> {
        self.layer.resource(D::KIND)
    }

    /// One of the child's maps. The kind must set [`Durable::ROWS`], or the build fails.
    pub fn map<K, V>(&mut self, map: Map<K, V>) -> MapRef<&mut Rows, K, V> {
        const { assert!(D::ROWS, "a kind with a map needs `const ROWS: bool = true;`") };
        MapRef { rows: &mut self.rows, map }
    }

    /// One of the child's logs. The kind must set [`Durable::ROWS`], or the build fails.
    pub fn log<V>(&mut self, log: Log<V>) -> LogRef<&mut Rows, V> {
        const { assert!(D::ROWS, "a kind with a log needs `const ROWS: bool = true;`") };
        LogRef { rows: &mut self.rows, log }
    }

    /// Makes [`Durable::alarm`] run after `span`, on whichever node has the child then. Replaces an alarm of this name.
    pub fn set_alarm(&mut self, name: impl AsRef<str>, span: Duration) {
        let at_ms = self.layer.wall_clock_ms().saturating_add(millis(span));
        self.orders.push(Order::SetAlarm { name: name.as_ref().into(), at_ms });
    }

    /// Like [`Turn::set_alarm`], but takes a wall-clock time. An alarm in the past fires at once.
    pub fn set_alarm_at(&mut self, name: impl AsRef<str>, at: SystemTime) {
        let at_ms = millis(at.duration_since(UNIX_EPOCH).unwrap_or_default());
        self.orders.push(Order::SetAlarm { name: name.as_ref().into(), at_ms });
    }

    /// Cancels an alarm, if it is set.
    pub fn cancel_alarm(&mut self, name: impl AsRef<str>) {
        self.orders.push(Order::CancelAlarm(name.as_ref().into()));
    }

    /// Sends a message to a durable child of this hub, once this turn is stored. Messages to one child arrive in
    /// order, and the reply is dropped. Each takes effect once, or is parked and reported to [`Durable::undelivered`]:
    /// after [`Durable::MESSAGE_ATTEMPTS`] failures of the receiver's handler, an hour of refusals, or 15 days without
    /// an answer.
    ///
    /// # Errors
    /// When the id is invalid, the hub lacks the kind, or the message cannot be encoded. Nothing is sent then.
    pub fn send<R: Durable>(&mut self, id: impl AsRef<str>, message: R::Message) -> Result<(), DurableError> {
        if !self.kinds.contains(&R::KIND) {
            return Err(DurableError::unknown_kind(R::KIND, &self.kinds));
        }
        let id = ChildId::new(id).map_err(|error| DurableError::new(ErrorKind::Invalid, error))?;
        let message =
            layer::encode(&message, MAX_MESSAGE).map_err(|error| DurableError::new(ErrorKind::Invalid, error))?;
        self.orders.push(Order::Send { kind: R::KIND.into(), id, message });
        Ok(())
    }

    /// Publishes an event to the child's subscribers once this turn is stored, and returns the event's number.
    /// Numbering starts at 1, and continues across moves, crashes and sleep.
    ///
    /// # Errors
    /// When the event cannot be encoded, or is too large. Nothing is published then.
    pub fn publish(&mut self, event: &D::Event) -> Result<u64, DurableError>
    where
        D: Publisher,
    {
        let event = layer::encode(event, MAX_EVENT).map_err(|error| DurableError::new(ErrorKind::Invalid, error))?;
        let kept_until_ms = self.layer.wall_clock_ms().saturating_add(millis(D::KEEP_KEYS.max(D::KEEP_EVENTS)));
        self.orders.push(Order::Publish { event, kept_until_ms });
        self.published = self.published.saturating_add(1);
        Ok(self.published)
    }

    /// Discards the state, the maps and the logs at the end of this turn, and cancels the alarms that are set so far.
    /// Messages that the child has sent are still delivered, and its subscribers get a gap. The next call finds the
    /// default state.
    pub fn delete(&mut self) {
        self.orders.push(Order::Delete);
    }
}

impl<D> fmt::Debug for Turn<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").field("id", &self.id).finish_non_exhaustive()
    }
}
