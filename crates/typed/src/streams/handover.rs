//! The events and subscriptions that travel with a child's state.

use bytes::Bytes;
use process_hub_core::__private::Held;
use process_hub_core::id::NodeId;
use serde::{Deserialize, Serialize};

use super::inbox::{Bookmark, Key};
use super::logs::{CAPACITY_BYTES, History};
use super::presence::CarriedSubscriber;
use super::wire::{Address, Body, LOGS_PORT, Position};
use super::{PublishGuard, lock, port, with_outlet};
use crate::child::codec::{self, Encoding};
use crate::child::context::Context;
use crate::child::{Child, ChildError};

/// The most bytes of unread events that move with one child.
const MAX_UNREAD_BYTES: usize = 4 * CAPACITY_BYTES;

/// Encoded with its field names, so a later release may add fields that have defaults.
#[derive(Serialize, Deserialize)]
struct Packed {
    from: NodeId,
    published: Option<History>,
    subscriptions: Vec<(Key, Bookmark)>,
    /// The subscriptions from `start` that the child has ended.
    closed: Vec<Key>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    subscribers: Vec<CarriedSubscriber>,
}

/// The recent events and the subscribers of a predecessor on the node `from`.
pub(crate) struct Published {
    from: NodeId,
    history: History,
    subscribers: Vec<CarriedSubscriber>,
}

/// A predecessor's events, and the subscriptions that it holds or has ended.
#[derive(Default)]
pub(crate) struct CarriedEvents {
    pub(crate) published: Option<Published>,
    pub(crate) subscriptions: Vec<(Key, Option<Bookmark>)>,
}

impl CarriedEvents {
    /// Events and positions describe the state. Without that state, subscribers and subscriptions begin with a gap.
    pub(crate) fn decode(bytes: &[u8], has_state: bool) -> Result<Self, ChildError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }

        let Packed { from, published, subscriptions, closed, subscribers } = codec::decode_state(bytes)?;
        let position = |bookmark| if has_state { bookmark } else { Bookmark::default() };
        let open = subscriptions.into_iter().map(|(key, bookmark)| (key, Some(position(bookmark))));
        let ended = closed.into_iter().map(|key| (key, None));
        let published = if has_state { published } else { None };
        Ok(Self {
            published: published.map(|history| Published { from, history, subscribers }),
            subscriptions: open.chain(ended).collect(),
        })
    }
}

impl<C: Child> Context<C> {
    /// Returns no bytes for a child without events, subscribers and subscriptions. If the child `has_state`, the next
    /// instance continues its numbers, so this one withholds its further events.
    pub(crate) fn pack_events(&mut self, has_state: bool) -> Result<Bytes, ChildError> {
        let is_followed = || lock(&self.hub().0.streams.outlet).is_followed(Position::start_of(&self.pid()).epoch);
        let has_log = self.background.as_ref().is_some_and(|it| it.publishing.is_some()) || is_followed();
        let epoch = has_log.then(|| self.stream_epoch());

        // The state includes the events of a try to resume that has failed.
        self.release_private_events();
        let published = epoch.map(|epoch| {
            with_outlet(self.hub(), |outlet, now| {
                outlet.logs.release(now, epoch);
                if has_state {
                    outlet.logs.withhold(epoch);
                }
                outlet.logs.hand_over(epoch)
            })
        });
        let subscribers = if has_state { self.pack_subscribers() } else { Vec::new() };

        let all = self
            .background
            .as_ref()
            .and_then(|it| it.inbox.as_ref())
            .map(|inbox| &inbox.held);
        let mut room = MAX_UNREAD_BYTES;
        let subscriptions: Vec<_> = all
            .into_iter()
            .flat_map(|all| &all.open)
            .map(|(key, it)| (key.clone(), it.bookmark(&mut room)))
            .collect();
        let closed: Vec<_> = all.into_iter().flat_map(Held::ended).cloned().collect();
        if published.is_none() && subscriptions.is_empty() && closed.is_empty() {
            return Ok(Bytes::new());
        }

        let packed = Packed {
            from: self.hub().member().node.clone(),
            published,
            subscriptions,
            closed,
            subscribers,
        };
        Ok(codec::encode_state(&packed, Encoding::MessagePack)?)
    }

    /// Continues a predecessor's events and their numbers, and takes over its subscribers.
    pub(crate) fn inherit_events(&mut self, published: Published) -> Result<(), ChildError> {
        let Published { from, history, subscribers } = published;

        // Subscribers may have seen the numbers of an instance that has served.
        if !self.is_starting() {
            self.publish_gap();
            return Ok(());
        }

        let epoch = self.stream_epoch();
        let head = history.head;

        if let Some(observer) = &self.hub().0.streams.observer {
            observer.continued(self.id(), head, epoch);
        }
        with_outlet(self.hub(), |outlet, now| {
            outlet.logs.inherit(now, epoch, history);
            outlet.logs.withhold(epoch);
        });

        if let Some(publishing) = self.publishing() {
            publishing.predecessor = Some(Box::new((from, head.epoch)));
        }
        self.inherit_subscribers(subscribers)
    }

    /// Runs when the core lets this instance serve, at the end of a move or after an aborted one. Subscribers get the
    /// withheld events, and a successor names itself to those that still follow its predecessor.
    pub(crate) fn announce_events(&mut self) {
        let Some(publishing) = self.publishing() else { return };
        let predecessor = publishing.predecessor.take();
        let own_epoch = self.stream_epoch();
        self.release_private_events();
        with_outlet(self.hub(), |outlet, now| outlet.logs.release(now, own_epoch));

        if let Some((node, epoch)) = predecessor.map(|boxed| *boxed) {
            let notice = Body::Continued { epoch, by: self.pid() };
            port::send(self.hub(), LOGS_PORT, &Address { node, port: LOGS_PORT }, notice);
        }
    }

    fn publishing(&mut self) -> Option<&mut PublishGuard> {
        self.background.as_mut()?.publishing.as_mut()
    }
}
