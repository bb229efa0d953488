//! Links to other nodes. A link is a connection that is dialled or accepted, is authenticated, and then carries framed
//! messages in both directions.
//!
//! A link has a reader task and a writer task. Only the driver decides which links are kept. It receives each link's
//! [`SessionEvent`]s in order.

mod accept;
mod addresses;
mod admission;
mod dial;
mod handshake;
pub(crate) mod keepalive;
mod link;
pub(crate) mod outbox;
mod shortcuts;
mod survey;
pub(crate) mod transport;
pub(crate) mod urgent;
mod writer;

use std::sync::Arc;

use process_hub_core::driver::{Packet, SearchEvent};
use process_hub_core::id::{Addr, Boot, Member};
use smol_str::SmolStr;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::links::outbox::Outbox;
use crate::links::urgent::Urgent;

pub(crate) use process_hub_core::links::LinkId;

pub(crate) use crate::links::accept::{Links, ListenGuard, accept};
pub(crate) use crate::links::dial::{NoLinkReason, dial, resolve_periodically};
pub(crate) use crate::links::handshake::Credentials;
pub(crate) use crate::links::survey::survey;

/// An event that a link sends to the driver.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// A dialled link is authenticated, and waits for the driver to decide whether to keep it.
    Opened(Opened),
    /// Messages arrived.
    Messages(Received),
    /// Urgent messages wait in a link's [`Urgent`] queue, or an accepted link waits in its own channel.
    Urgent,
    /// The congested outbox of the link to this member has fallen below its low-water mark.
    Drained { link: LinkId, member: Member },
    /// The link is closed.
    Down { link: LinkId, member: Member, why: SmolStr },
    /// A dial failed.
    DialFailed { addr: Addr, reason: NoLinkReason },
    /// Progress in the search for other nodes: a DNS look-up has ended, or a handshake has ended.
    Search(SearchEvent),
    /// No more connections are accepted.
    NotListening,
}

/// The messages of one read.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) link: LinkId,
    pub(crate) from: Member,
    /// The protocol version of the link.
    pub(crate) version: u16,
    pub(crate) messages: Vec<Packet>,
    /// Until the driver drops this, the link sends all later messages to the driver too.
    pub(crate) handled: Option<oneshot::Sender<()>>,
    /// The messages' part of the [`ReadBudget`].
    pub(crate) room: Option<OwnedSemaphorePermit>,
}

impl Received {
    /// Takes out the messages that may go ahead of earlier mail. The rest keeps `handled` and `room`, even if it is
    /// empty, since the driver handles it later.
    pub(crate) fn split_ahead(&mut self) -> Option<Self> {
        let version = self.version;
        let messages: Vec<_> = self.messages.extract_if(.., |message| message.goes_ahead(version)).collect();
        if messages.is_empty() {
            return None;
        }
        Some(Self {
            link: self.link,
            from: self.from.clone(),
            version,
            messages,
            handled: None,
            room: None,
        })
    }
}

/// An authenticated link.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) link: LinkId,
    pub(crate) member: Member,
    /// Where the member can be reached.
    pub(crate) addr: Addr,
    /// The highest incarnation number that the peer has seen for this node's name.
    pub(crate) known_boot: Option<Boot>,
    /// The protocol version of the link.
    pub(crate) version: u16,
    /// The addresses that this node dialled; `None` if the member opened the link.
    pub(crate) dialled: Option<Dialled>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) urgent: Arc<Urgent>,
    pub(crate) keep_reply: oneshot::Sender<bool>,
}

/// The addresses of a successful dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dialled {
    /// The address that the dial was requested for.
    pub(crate) requested: Addr,
    /// The address that answered. It differs from `requested` if that is a name that resolves to other addresses.
    pub(crate) reached: Addr,
}

impl Dialled {
    /// Whether the member was found by resolving a host name rather than dialled directly. If so, the new link is
    /// dropped when a link to that member already exists.
    pub(crate) fn is_from_lookup(&self) -> bool {
        self.requested != self.reached
    }
}

/// The room for messages that wait for the driver, in bytes. Without room the readers wait, which slows the peers down.
#[derive(Debug)]
pub(crate) struct ReadBudget(Arc<Semaphore>);

impl Default for ReadBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(256 * link::MAX_CHUNK_BYTES)))
    }
}

/// The channel from links to the driver.
pub(crate) type SessionEventSender = mpsc::Sender<SessionEvent>;

/// The channel of accepted links, which overtake the driver's backlog: the peer has kept such a link already, and hangs
/// up unless a frame arrives soon. Each entry has an authenticated connection that waits for the decision.
pub(crate) type AcceptedSender = mpsc::UnboundedSender<Opened>;
