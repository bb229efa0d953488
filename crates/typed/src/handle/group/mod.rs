//! Groups: one message to many children, as a layer on calls and casts.

mod gathered;
mod lanes;

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::status::NotReady;
use smol_str::SmolStr;

pub use self::gathered::{Gathered, GroupError};
use self::lanes::Lanes;
use crate::child::Child;
use crate::child::messages::MessageFor;
use crate::handle::{CALL_TIMEOUT, ChildQuery, ChildRef};
use crate::shared::Hub;
use crate::shared::error::CallError;

const CONCURRENCY: usize = 256;

/// Sends one message to all children of the kind `C` that pass some filters. Returned by [`ChildQuery::group`].
///
/// Each send reads this node's registry again, so a group can be kept and reused. The group includes children that are
/// starting or moving: their messages wait, as any call does. A child with several copies gets the message once. If a
/// send's future is dropped, no further messages are sent. A child that *calls its own group* gets no answer from
/// itself.
///
/// ```
/// # use process_hub::prelude::*;
/// # use std::time::Duration;
/// async fn total<Meter: Child<Message = (), Reply = u64>>(hub: &Hub) -> u64 {
///     let floor = hub.children().tagged("floor-2").group::<Meter>().with_timeout(Duration::from_secs(1));
///     let readings = floor.call(()).await;
///     for (id, error) in readings.errors() {
///         println!("{id}: {error}");
///     }
///     readings.replies().map(|(_, reading)| reading).sum()
/// }
/// ```
pub struct Group<C> {
    hub: Hub,
    local: bool,
    only_kind: Option<SmolStr>,
    metadata: Vec<(SmolStr, SmolStr)>,
    timeout: Duration,
    concurrency: usize,
    kind: PhantomData<fn() -> C>,
}

impl ChildQuery<'_> {
    /// A handle that sends to all children of the kind `C` that pass this query's filters.
    #[must_use]
    pub fn group<C: Child>(&self) -> Group<C> {
        Group {
            hub: self.hub.clone(),
            local: self.local,
            only_kind: self.kind.map(SmolStr::new),
            metadata: self.metadata.iter().map(|&(key, text)| (key.into(), text.into())).collect(),
            timeout: CALL_TIMEOUT,
            concurrency: CONCURRENCY,
            kind: PhantomData,
        }
    }
}

impl<C: Child> Group<C> {
    /// Sets how long a send to the whole group may take. Default 5 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets how many messages of one send may be in flight at a time; at least 1. Default 256. The children's nodes
    /// share this number evenly, so one unresponsive node does not hold up the others.
    #[must_use]
    pub fn with_concurrency(self, messages: usize) -> Self {
        Self { concurrency: messages.max(1), ..self }
    }

    /// Calls each child once. Returns when all have a result, or at the deadline.
    pub async fn call(&self, message: C::Message) -> Gathered<C::Reply>
    where
        C::Message: Clone,
    {
        self.gather(message, |child, message| async move { child.call(message).await })
            .await
    }

    /// [Casts](ChildRef::cast) to each child once. Returns when each mailbox has its message, or at the deadline.
    pub async fn cast(&self, message: C::Message) -> Gathered<()>
    where
        C::Message: Clone,
    {
        self.gather(message, |child, message| async move { child.cast(message).await })
            .await
    }

    /// [`Group::cast`] that waits for no room, as [`ChildRef::cast_or_drop`].
    pub async fn cast_or_drop(&self, message: C::Message) -> Gathered<()>
    where
        C::Message: Clone,
    {
        self.gather(message, |child, message| async move { child.cast_or_drop(message).await })
            .await
    }

    /// [`Group::call`] for a message with its own reply type.
    pub async fn ask<M: MessageFor<C> + Clone>(&self, message: M) -> Gathered<M::Reply> {
        self.gather(message, |child, message| async move { child.ask(message).await })
            .await
    }

    /// [`Group::cast`] for a message with its own reply type.
    pub async fn tell<M: MessageFor<C> + Clone>(&self, message: M) -> Gathered<()> {
        self.gather(message, |child, message| async move { child.tell(message).await })
            .await
    }

    /// The group's children with their nodes, and a `Gathered` that has no results yet.
    fn members<T>(&self) -> (Vec<(Option<NodeId>, ChildId)>, Gathered<T>) {
        let is_current = matches!(
            self.hub.readiness(),
            Ok(())
                | Err(NotReady::NeededForQuorum
                    | NotReady::TryingStates
                    | NotReady::UndecodableStates
                    | NotReady::CannotServe
                    | NotReady::CannotStart)
        );
        // A node stays a member, and so keeps up with the registry, while its service finishes its requests.
        let is_stopping = crate::NodeHandle::from_shared(self.hub.shared().node.clone()).is_stopping();
        let is_current =
            is_current || is_stopping && self.hub.is_alive() && self.hub.readiness() == Err(NotReady::Leaving);

        let metadata = self.metadata.iter().map(|(key, text)| (key.as_str(), text.as_str())).collect();
        let query = ChildQuery { hub: &self.hub, local: self.local, kind: self.only_kind.as_deref(), metadata };
        let (children, is_locked) = self.hub.shared().view.select(&query.terms());
        let mut members = Vec::new();
        let mut other_kinds = Vec::new();
        for (spec, node) in children {
            if spec.kind.as_str() == C::KIND {
                members.push((node, spec.id.clone()));
            } else {
                other_kinds.push(spec.id.clone());
            }
        }

        (members, Gathered { results: BTreeMap::new(), other_kinds, stale: is_locked || !is_current })
    }

    async fn gather<M: Clone, T, F>(&self, message: M, send: impl Fn(ChildRef<C>, M) -> F) -> Gathered<T>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let runtime = self.hub.runtime();
        let deadline = runtime.now() + self.timeout;
        let (members, mut gathered) = self.members();
        let mut lanes = Lanes::new(members, self.concurrency);
        let mut open = FuturesUnordered::new();
        let mut expired = runtime.sleep_until(deadline);
        loop {
            let left = deadline.since(runtime.now());
            while !left.is_zero()
                && let Some((lane, id)) = lanes.admit()
            {
                let sent = send(ChildRef::new(self.hub.clone(), id.clone()).with_timeout(left), message.clone());
                gathered.results.insert(id.clone(), Err(GroupError::NoAnswer));
                open.push(async move { (lane, id, sent.await) });
            }

            // Enforce the group's deadline here: a message may wait for a busy driver beyond its own timeout.
            let next = poll_fn(|cx| match open.poll_next_unpin(cx) {
                Poll::Pending => expired.as_mut().poll(cx).map(|()| None),
                ready => ready,
            });
            let Some((lane, id, result)) = next.await else { break };
            lanes.release(lane);
            gathered.results.insert(id, result.map_err(GroupError::of));
        }

        gathered
            .results
            .extend(lanes.into_waiting().map(|id| (id, Err(GroupError::NotSent))));
        gathered
    }
}

impl<C> Clone for Group<C> {
    fn clone(&self) -> Self {
        Self {
            hub: self.hub.clone(),
            only_kind: self.only_kind.clone(),
            metadata: self.metadata.clone(),
            ..*self
        }
    }
}

impl<C> fmt::Debug for Group<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("hub", self.hub.id())
            .field("metadata", &self.metadata)
            .finish_non_exhaustive()
    }
}
