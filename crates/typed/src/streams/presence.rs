//! The API through which a child knows its subscribers.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;

use bytes::Bytes;
use futures_util::stream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::logs::CAPACITY_BYTES;
use super::seats::Change;
use super::wire::{Address, MAX_PRIVATE_EVENT, Position, SubscriberId, Topic, join_private};
use super::{Publisher, lock, pump, with_outlet};
use crate::child::codec::{self, CodecError};
use crate::child::context::Context;
use crate::child::{Child, ChildError};
use crate::instance::background::Event;
use crate::instance::beginning::Duty;
use crate::instance::sources::Source;
use crate::observe::witness::Narrator;

/// The most bytes of one subscriber's encoded value.
pub(crate) const MAX_VALUE: usize = 4 << 10;

/// A kind of child that knows the subscribers of [`ChildRef::subscribe_as`](crate::ChildRef::subscribe_as). While it has
/// one, the child is not [idle](Child::IDLE_TIMEOUT).
///
/// In the block of `#[process_hub::child]`, write `type Subscriber` and the callbacks that you need. A kind that
/// implements this trait by hand must also call [`Context::accept_subscribers`] in its `start`.
///
/// The subscribers move with the child's state, without a callback. At an instance that has not inherited them, as
/// after a crash, they arrive again by themselves.
///
/// ```
/// use process_hub::prelude::*;
///
/// #[derive(Default)]
/// struct Room;
///
/// #[process_hub::child(kind = "room")]
/// impl Room {
///     type Event = String;
///     type Subscriber = String;
///
///     fn subscriber_arrived(&mut self, id: SubscriberId, name: String, ctx: &mut Context<Self>) {
///         let greeting = format!("hello {name}, {} are here", ctx.subscribers().len());
///         ctx.send_to(id, &greeting).expect("a name is short");
///     }
/// }
///
/// async fn visit(room: ChildRef<Room>) -> Result<(), CallError> {
///     let mut updates = room.subscribe_as("Ada".to_owned()).await?;
///     println!("{:?}", updates.next().await);
///     Ok(())
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no `type Subscriber`, so it does not know its subscribers",
    note = "add `type Subscriber = YourValue;` to the block of the kind's macro, or implement `Presence` for `{Self}`"
)]
pub trait Presence: Child + Publisher {
    /// The value that a subscriber brings, such as its user. It is encoded with the names of its fields, in at most
    /// 4 KiB.
    type Subscriber: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;

    /// Called between two messages. The subscriber is in [`Context::subscribers`] already, and gets the events that this
    /// callback publishes.
    fn subscriber_arrived(
        &mut self,
        id: SubscriberId,
        value: Self::Subscriber,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ()> + Send {
        let _ = (id, value, ctx);
        async {}
    }

    /// Called between two messages, when the subscription was dropped or its node is lost. The subscriber is no longer
    /// in [`Context::subscribers`]. An instance that ends gets no such calls.
    fn subscriber_departed(
        &mut self,
        id: SubscriberId,
        value: Self::Subscriber,
        ctx: &mut Context<Self>,
    ) -> impl Future<Output = ()> + Send {
        let _ = (id, value, ctx);
        async {}
    }
}

type Values<C> = BTreeMap<SubscriberId, <C as Presence>::Subscriber>;
type Decode = fn(&mut dyn Any, SubscriberId, &[u8]) -> Result<(), CodecError>;

/// An instance's subscribers. The types are erased, because the instance's code knows only that its kind is a `Child`.
pub(crate) struct Roster {
    /// The kind's `Values`.
    values: Box<dyn Any + Send + Sync>,
    /// Adds an encoded value to `values`.
    decode: Decode,
    /// The events for single subscribers from a time in which the instance does not serve, and may never again.
    withheld: Vec<(SubscriberId, Bytes)>,
}

/// A subscriber that travels with a child's state.
#[derive(Serialize, Deserialize)]
pub(super) struct CarriedSubscriber {
    id: SubscriberId,
    address: Address,
    value: Bytes,
    /// The recent events for this subscriber alone, and the position before them.
    before: Position,
    events: Vec<Bytes>,
}

fn decode<C: Presence>(values: &mut dyn Any, id: SubscriberId, value: &[u8]) -> Result<(), CodecError> {
    if let Some(values) = values.downcast_mut::<Values<C>>() {
        values.insert(id, codec::decode(value)?);
    }
    Ok(())
}

/// # Subscribers
impl<C: Presence> Context<C> {
    /// Lets subscribers arrive at this instance. Call this in [`Child::start`], unless the macro writes your kind.
    pub fn accept_subscribers(&mut self) {
        if self.roster().is_some() {
            return;
        }

        let epoch = self.stream_epoch();
        let hub = self.hub().clone();
        lock(&hub.0.streams.outlet).seats.open(epoch);
        let roster = Roster { values: Box::new(Values::<C>::new()), decode: decode::<C>, withheld: Vec::new() };
        self.background.get_or_insert_default().roster = Some(Box::new(roster));

        let changes = stream::poll_fn(move |cx| {
            let change = lock(&hub.0.streams.outlet).seats.poll_change(epoch, cx.waker());
            change.map(|change| Some(Event::Await(Box::new(|child, ctx| Box::pin(apply(child, ctx, change))))))
        });
        self.sources().insert(Source::Subscription(Box::pin(changes)));
    }

    /// The subscribers that have arrived and not departed, each with its value, in no particular order.
    pub fn subscribers(&self) -> impl ExactSizeIterator<Item = (SubscriberId, &C::Subscriber)> {
        let values = self.values().map(BTreeMap::iter).unwrap_or_default();
        values.map(|(id, value)| (*id, value))
    }

    /// The value of one subscriber; `None` once it has departed.
    #[must_use]
    pub fn subscriber(&self, id: SubscriberId) -> Option<&C::Subscriber> {
        self.values()?.get(&id)
    }

    /// Sends an event to one subscriber, in order with the published events. The event takes no number of its own: it
    /// arrives with that of the last published event, or 0. This never waits, and does nothing if the subscriber has
    /// departed.
    ///
    /// # Errors
    /// When the event cannot be encoded, or is too large. Nothing is sent then.
    pub fn send_to(&mut self, id: SubscriberId, event: &C::Event) -> Result<(), CodecError> {
        let event = codec::encode_named(event, MAX_PRIVATE_EVENT)?;
        if self.subscriber(id).is_none() {
            return Ok(());
        }

        if let Some(observer) = &self.hub().0.streams.observer {
            observer.sent(id, &event);
        }
        let epoch = self.stream_epoch();
        let outlet = lock(&self.hub().0.streams.outlet);
        let event = join_private(outlet.logs.last_number(epoch), &event);
        let is_withheld = outlet.logs.is_withheld(epoch);
        drop(outlet);

        match self.roster() {
            Some(roster) if is_withheld => roster.withheld.push((id, event)),
            _ => with_outlet(self.hub(), |outlet, now| outlet.send_to(now, epoch, id, event)),
        }
        Ok(())
    }

    fn values(&self) -> Option<&Values<C>> {
        self.background.as_ref()?.roster.as_ref()?.values.downcast_ref()
    }

    fn values_mut(&mut self) -> Option<&mut Values<C>> {
        self.roster()?.values.downcast_mut()
    }
}

/// Runs the callback of a change.
async fn apply<C: Presence>(child: &mut C, ctx: &mut Context<C>, change: Change) {
    ctx.mailbox.note_activity();
    match change {
        Change::Arrives(id, value) => {
            if let Some(value) = admit(ctx, id, &value) {
                Narrator::of(ctx).note(format_args!("sees subscriber {id} arrive"));
                child.subscriber_arrived(id, value, ctx).await;
            }
        }
        Change::Departs(id) => {
            if let Some(value) = ctx.values_mut().and_then(|values| values.remove(&id)) {
                Narrator::of(ctx).note(format_args!("sees subscriber {id} depart"));
                child.subscriber_departed(id, value, ctx).await;
            }
        }
    }
}

/// Lists a subscriber, or refuses it if its value does not fit.
fn admit<C: Presence>(ctx: &mut Context<C>, id: SubscriberId, value: &[u8]) -> Option<C::Subscriber> {
    let epoch = ctx.stream_epoch();
    let value = match codec::decode::<C::Subscriber>(value) {
        Ok(value) => value,
        Err(error) => {
            let reason = format!("the value does not fit its `type Subscriber` there: {error}");
            with_outlet(ctx.hub(), |outlet, _| {
                if let Some(address) = outlet.seats.refuse(epoch, id) {
                    outlet.send_refusal(address, epoch, id, reason);
                }
            });
            return None;
        }
    };

    let start = Position { epoch: pump::new_id(ctx.hub()), number: 0 };
    with_outlet(ctx.hub(), |outlet, now| {
        outlet.seats.admit(epoch, id, start);
        outlet.logs.append(now, Topic::Subscriber { epoch, id }, start, None);
    });
    ctx.values_mut()?.insert(id, value.clone());
    Some(value)
}

impl<C: Child> Context<C> {
    fn roster(&mut self) -> Option<&mut Roster> {
        self.background.as_mut()?.roster.as_deref_mut()
    }

    /// Whether a subscriber has arrived, or waits to.
    pub(crate) fn has_subscribers(&mut self) -> bool {
        if self.roster().is_none() {
            return false;
        }

        let epoch = self.stream_epoch();
        lock(&self.hub().0.streams.outlet).seats.is_occupied(epoch)
    }

    /// Sends the withheld events of single subscribers. Call this before the published events are released, so that
    /// those cannot overtake them.
    pub(super) fn release_private_events(&mut self) {
        let Some(roster) = self.roster() else { return };
        let withheld = std::mem::take(&mut roster.withheld);
        let is_serving = self.duty == Duty::Serving;
        let epoch = self.stream_epoch();

        with_outlet(self.hub(), |outlet, now| {
            for (id, event) in withheld {
                outlet.send_to(now, epoch, id, event);
            }
            if is_serving {
                outlet.seats.begin_serving(epoch);
            }
        });
    }

    /// The subscribers for a successor. One whose recent events do not fit gets a gap if it has yet to receive them.
    pub(super) fn pack_subscribers(&mut self) -> Vec<CarriedSubscriber> {
        if self.roster().is_none() {
            return Vec::new();
        }

        let epoch = self.stream_epoch();
        let outlet = lock(&self.hub().0.streams.outlet);
        let mut room = CAPACITY_BYTES;
        let mut carried = Vec::new();
        for (id, seat, position) in outlet.seats.taken(epoch) {
            let mut events = outlet.logs.recent(&Topic::Subscriber { epoch, id });
            match room.checked_sub(events.iter().map(Bytes::len).sum()) {
                Some(left) => room = left,
                None => events.clear(),
            }

            let before = Position { number: position.number - events.len() as u64, ..position };
            carried.push(CarriedSubscriber {
                id,
                address: seat.address.clone(),
                value: seat.value.clone(),
                before,
                events,
            });
        }

        carried
    }

    /// Takes over a predecessor's subscribers, unless this kind accepts none. An error refuses the move, since the state
    /// may name a subscriber that could then never depart.
    pub(super) fn inherit_subscribers(&mut self, carried: Vec<CarriedSubscriber>) -> Result<(), ChildError> {
        let Some(roster) = self.roster() else { return Ok(()) };
        for subscriber in &carried {
            (roster.decode)(roster.values.as_mut(), subscriber.id, &subscriber.value).map_err(|error| {
                ChildError::new(format!("a subscriber's value does not fit `type Subscriber`: {error}"))
            })?;
        }

        let epoch = self.stream_epoch();
        with_outlet(self.hub(), |outlet, now| {
            for CarriedSubscriber { id, address, value, before, events } in carried {
                outlet.seats.inherit(epoch, id, address, value, before.plus(events.len()));
                outlet.logs.append(now, Topic::Subscriber { epoch, id }, before, events);
            }
        });
        Ok(())
    }
}

/// For `TestChild`, which plays a subscriber's node: claims a seat at an instance, or gives it up if `value` is `None`.
pub(crate) fn set_seat(hub: &crate::Hub, pid: &crate::Pid, id: SubscriberId, value: Option<Bytes>) {
    let epoch = Position::start_of(pid).epoch;
    let address = Address { node: pid.node.clone(), port: 0 };
    with_outlet(hub, |outlet, now| match value {
        Some(value) => outlet.claim_seat(now, epoch, id, address, value),
        None => outlet.seats.give_up(epoch, id),
    });
}
