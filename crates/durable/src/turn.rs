//! The context of one callback of a durable child.

use std::any::{Any, TypeId};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use process_hub_typed::__private::layer::{self, MAX_EVENT};
use process_hub_typed::{ChildError, ChildId, MissingResource, Publisher};
use smol_str::SmolStr;

use crate::env::Env;
use crate::error::{DurableError, ErrorKind};
use crate::kind::Durable;
use crate::messages::MessageTo;
use crate::record::{Order, Pending, Receiver, Target, millis};
use crate::requests::{Activity, MAX_ACTIVITY, Results};
use crate::rewrite::encode_request;
use crate::rows::{Log, LogRef, Map, MapRef, Rows};
use crate::wire::MAX_KEY;

const DELETE_LATER: &str = "delete the child when it handles that result";

/// The context of one callback. The changes requested through it are stored together with the state, or not at all.
/// To run a callback in a unit test, use a [`TestChild`](crate::testing::TestChild).
pub struct Turn<D> {
    id: ChildId,
    pub(crate) env: Env,
    sender: Option<Receiver>,
    pub(crate) principal: Option<SmolStr>,
    /// The sequence number of the last event that the child has published.
    published: u64,
    /// The names of the child's alarms before this turn. `None` if rows must be read for them.
    pub(crate) alarms: Option<Vec<SmolStr>>,
    /// The alarm that this turn handles.
    pub(crate) firing: Option<SmolStr>,
    pub(crate) orders: Vec<Order>,
    pub(crate) rows: Rows,
    pub(crate) failure: Option<ChildError>,
    pub(crate) is_err_final: bool,
    kind: PhantomData<fn() -> D>,
}

impl<D: Durable> Turn<D> {
    pub(crate) fn begin(id: ChildId, env: Env, sender: Option<Receiver>, published: u64, rows: Rows) -> Self {
        Self {
            id,
            env,
            sender,
            principal: None,
            published,
            alarms: None,
            firing: None,
            orders: Vec::new(),
            rows,
            failure: None,
            is_err_final: false,
            kind: PhantomData,
        }
    }

    /// The child's id.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.id
    }

    /// The kind and the id of the child that has sent this message, or that was asked for this result. `None` for other
    /// turns.
    #[must_use]
    pub fn sender(&self) -> Option<(&str, &ChildId)> {
        self.sender.as_ref().map(|sender| (sender.kind.as_str(), &sender.id))
    }

    /// The principal of the gateway's token that has made this call, or the one that a program has named with
    /// [`DurableRef::on_behalf_of`](crate::DurableRef::on_behalf_of). No part of an HTTP request can set it.
    ///
    /// `None` if it is unknown: for an operator's call, a program's plain call, a message from another child, a
    /// result and an alarm. So do not take `None` as a sign of a trusted caller.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        self.principal.as_deref()
    }

    /// This node's wall clock; virtual in a simulation.
    #[must_use]
    pub fn wall_clock(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.env.wall_ms())
    }

    /// Waits for `span`. The child handles nothing else meanwhile.
    pub fn sleep(&self, span: Duration) -> impl Future<Output = ()> + Send + 'static + use<D> {
        self.env.clone().sleep(span)
    }

    /// The value of type `T` that was passed to [`HubBuilder::resource`](process_hub_typed::HubBuilder::resource).
    ///
    /// # Errors
    /// When the hub has no resource of this type. That cannot happen for a type that [`Durable::needs`] lists.
    pub fn resource<T: Any + Send + Sync>(&self) -> Result<Arc<T>, MissingResource> {
        self.env.resource(D::KIND)
    }

    /// One of the child's maps. The kind must set [`Durable::ROWS`], or the build fails.
    pub fn map<K, V>(&mut self, map: Map<K, V>) -> MapRef<&mut Rows, K, V> {
        const { assert!(D::ROWS, "a kind with a map needs `const ROWS: bool = true;`") };
        MapRef::new(&mut self.rows, map)
    }

    /// One of the child's logs. The kind must set [`Durable::ROWS`], or the build fails.
    pub fn log<V>(&mut self, log: Log<V>) -> LogRef<&mut Rows, V> {
        const { assert!(D::ROWS, "a kind with a log needs `const ROWS: bool = true;`") };
        LogRef::new(&mut self.rows, log)
    }

    /// Makes [`Durable::alarm`] run after `span`, on whichever node has the child then. Replaces an alarm of this name.
    pub fn set_alarm(&mut self, name: impl AsRef<str>, span: Duration) {
        let at_ms = self.env.wall_ms().saturating_add(millis(span));
        self.orders.push(Order::SetAlarm { name: name.as_ref().into(), at_ms });
    }

    /// Like [`Turn::set_alarm`], but takes a wall-clock time. An alarm in the past fires at once.
    pub fn set_alarm_at(&mut self, name: impl AsRef<str>, at: SystemTime) {
        let at_ms = millis(at.duration_since(UNIX_EPOCH).unwrap_or_default());
        self.orders.push(Order::SetAlarm { name: name.as_ref().into(), at_ms });
    }

    /// Sets an alarm for the next time that matches a cron expression with a time zone, such as
    /// `0 3 * * * Europe/Berlin`, and returns that time. Call this again in [`Durable::alarm`] to repeat it. Times that
    /// pass while no node runs then fire once.
    ///
    /// A daily time fires once a day, also when the clocks skip or repeat that time. The fields are minute, hour, day,
    /// month, weekday and zone. `docs/durable/cron.md` in the project's source has the syntax and the rules.
    ///
    /// # Errors
    /// When the expression is invalid, its zone is unknown to the system, or it matches no time in the next 40 years.
    /// The alarm is unchanged then.
    #[cfg(feature = "cron")]
    pub fn set_alarm_cron(&mut self, name: impl AsRef<str>, cron: &str) -> Result<SystemTime, DurableError> {
        let at_ms = crate::cron::next_ms(cron, jiff::tz::db(), self.env.wall_ms()).map_err(invalid)?;
        let at = UNIX_EPOCH + Duration::from_millis(at_ms);
        self.set_alarm_at(name, at);
        Ok(at)
    }

    /// Whether an alarm of this name is set, after this turn's own changes. An alarm is no longer set in the turn that
    /// handles it. Only a child with very many alarms or messages reads the store for this.
    pub async fn has_alarm(&self, name: &str) -> bool {
        let own_change = self.orders.iter().rev().find_map(|order| match order {
            Order::SetAlarm { name: set, .. } if set == name => Some(true),
            Order::CancelAlarm(cancelled) if cancelled == name => Some(false),
            Order::Delete => Some(false),
            _ => None,
        });

        match (own_change, &self.alarms) {
            (Some(is_set), _) => is_set,
            _ if self.firing.as_deref() == Some(name) => false,
            (None, Some(alarms)) => alarms.iter().any(|alarm| alarm == name),
            (None, None) => self.rows.has_alarm(name).await,
        }
    }

    /// Cancels an alarm, if it is set.
    pub fn cancel_alarm(&mut self, name: impl AsRef<str>) {
        self.orders.push(Order::CancelAlarm(name.as_ref().into()));
    }

    /// Sends a message to a durable child of this hub, once this turn is stored. Messages to one child arrive in
    /// order, and the reply is dropped. Each takes effect once, or is parked and reported to [`Durable::undelivered`]:
    /// after [`Durable::MESSAGE_ATTEMPTS`] failures of the receiver's handler, an hour of refusals, or 15 days without
    /// an answer. An `Err` from the receiver parks the message at once: see [`Durable::HANDLES_REJECTIONS`].
    ///
    /// # Errors
    /// When the id is invalid, the hub lacks the kind, or the message cannot be encoded. Nothing is sent then.
    pub fn send<R: Durable>(&mut self, id: impl AsRef<str>, message: R::Message) -> Result<(), DurableError> {
        self.post::<R>(id.as_ref(), &message).map(drop)
    }

    /// [`Turn::send`] for a message that [`messages!`](crate::messages!) has declared.
    ///
    /// # Errors
    /// The same as for `send`.
    pub fn tell<R: Durable>(&mut self, id: impl AsRef<str>, message: impl MessageTo<R>) -> Result<(), DurableError> {
        self.send::<R>(id, message.into_message())
    }

    /// Like [`Turn::send`], but the reply returns as the message that [`Durable::results`] declares for `R`. Nothing
    /// waits meanwhile, so children may ask each other.
    ///
    /// Without a reply the result is a [`Failure`](crate::Failure). After [`Durable::ASK_TIMEOUT`] the message goes on
    /// as an ordinary one, so a later message can undo it.
    ///
    /// # Errors
    /// As for `send`, and when `results` lacks `R`, or this turn has deleted the child.
    pub fn ask<R: Durable>(&mut self, id: impl AsRef<str>, message: R::Message) -> Result<(), DurableError> {
        self.check_request(Results::<D>::declared().asked_kinds().any(|kind| kind == R::KIND), "ask", R::KIND)?;
        let (id, message) = self.post::<R>(id.as_ref(), &message)?;
        self.request(self.env.random(), R::KIND, message, Target::Child(id, 0), D::ASK_TIMEOUT);
        Ok(())
    }

    /// Starts an activity once this turn is stored, and returns its idempotency key. Its result returns as the message
    /// that [`Durable::results`] declares for `A`.
    ///
    /// # Errors
    /// When `results` lacks `A`, the activity is over 256 KiB or cannot be encoded and read back, or its key is invalid.
    /// Nothing is started then. Also when this turn has [deleted](Turn::delete) the child, which fails the whole turn.
    pub fn run<A: Activity>(&mut self, activity: A) -> Result<String, DurableError> {
        let is_declared = Results::<D>::declared().activities().any(|it| it.type_id == TypeId::of::<A>());
        if self.orders.contains(&Order::Delete) {
            self.fail_for_deletion(A::NAME);
        }
        self.check_request(is_declared, "activity", A::NAME)?;

        let bytes = layer::encode(&activity, MAX_ACTIVITY).map_err(invalid)?;
        layer::decode::<A>(&bytes)
            .map_err(|error| invalid(format!("`{}` could not be read back: {error}", A::NAME)))?;

        let id = self.env.random();
        let key = activity.key().unwrap_or_else(|| format!("{id:032x}"));
        if !(1..=MAX_KEY).contains(&key.len()) {
            return Err(invalid(format!(
                "the key of `{}` has {} bytes: give one of 1 to {MAX_KEY}",
                A::NAME,
                key.len()
            )));
        }

        self.request(id, A::NAME, bytes, Target::Outside(key.as_str().into()), A::RETRY_FOR);
        Ok(key)
    }

    /// Prevents further attempts of the pending activities with this key. An attempt that is running goes on, and the
    /// result still arrives. **It may be a success**, which the child must then undo.
    pub fn cancel(&mut self, key: &str) {
        self.orders.push(Order::Cancel(key.into()));
    }

    fn post<R: Durable>(&mut self, id: &str, message: &R::Message) -> Result<(ChildId, Bytes), DurableError> {
        self.env.require_kind(R::KIND)?;
        let id = ChildId::new(id).map_err(invalid)?;
        let message = encode_request::<R, _>(message, &[]).map_err(invalid)?;
        self.orders
            .push(Order::Send { kind: R::KIND.into(), id: id.clone(), message: message.clone() });
        Ok((id, message))
    }

    fn check_request(&self, is_declared: bool, sort: &str, name: &str) -> Result<(), DurableError> {
        match is_declared {
            false => Err(unhandled::<D>(name, &format!("add `on.{sort}(…)` for it to `Durable::results`"))),
            true if self.orders.contains(&Order::Delete) => Err(unhandled::<D>(name, DELETE_LATER)),
            true => Ok(()),
        }
    }

    /// A deletion would drop the activity before its first attempt, although the call succeeds.
    fn fail_for_deletion(&mut self, activity: &str) {
        self.failure
            .get_or_insert_with(|| unhandled::<D>(activity, DELETE_LATER).into());
    }

    fn request(&mut self, id: u128, name: &str, request: Bytes, target: Target, limit: Duration) {
        let wall_ms = self.env.wall_ms();
        let pending = Pending::new(name, request, target, wall_ms, wall_ms.saturating_add(millis(limit)));
        self.orders.push(Order::Request(id, Box::new(pending)));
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
        let event = layer::encode(event, MAX_EVENT).map_err(invalid)?;
        let kept_until_ms = self.env.wall_ms().saturating_add(millis(D::KEEP_KEYS.max(D::KEEP_EVENTS)));
        self.orders.push(Order::Publish { event, kept_until_ms });
        self.published = self.published.saturating_add(1);
        Ok(self.published)
    }

    /// Makes this turn fail when its callback returns, as a panic would. Nothing of the turn is stored. A caller gets
    /// [`ErrorKind::Failed`] with this text, and a result, an alarm or another child's message is retried.
    pub fn fail(&mut self, error: impl Into<ChildError>) {
        self.failure = Some(error.into());
    }

    /// Declares that an `Err` from this turn needs no attention. The turn is still [rolled back](Durable::rolls_back),
    /// but a message from another child or the inbox counts as handled, and is not parked. `#[call(final_err)]` calls
    /// this for each turn of a method.
    pub fn make_err_final(&mut self) {
        self.is_err_final = true;
    }

    /// Discards the state, maps, logs and stored events at the end of this turn, and cancels the alarms set so far.
    /// Its activities get no further attempt, and no result is handled. Messages that the child has sent are still
    /// delivered, and its subscribers get a gap. The next call finds the default state.
    ///
    /// A turn that also [runs](Turn::run) an activity fails, in either order. Delete the child when it handles the result.
    pub fn delete(&mut self) {
        let activity = self.orders.iter().find_map(|order| match order {
            Order::Request(_, pending) if pending.key().is_some() => Some(pending.name.clone()),
            _ => None,
        });
        if let Some(name) = activity {
            self.fail_for_deletion(&name);
        }

        self.orders.push(Order::Delete);
    }
}

/// The error for a request whose result would find no handler.
fn unhandled<D: Durable>(request: &str, remedy: &str) -> DurableError {
    invalid(format!("kind `{}` could not handle the result from `{request}`: {remedy}", D::KIND))
}

fn invalid(text: impl ToString) -> DurableError {
    DurableError::new(ErrorKind::Invalid, text)
}

impl<D> fmt::Debug for Turn<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").field("id", &self.id).finish_non_exhaustive()
    }
}
