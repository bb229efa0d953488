//! Links to other nodes: opened or accepted, authenticated, then framed messages both ways.
//!
//! A link is a task that reads and a task that writes. The driver alone decides which links stay; what happens on
//! them reaches it as [`SessionEvent`], in order for each link.

mod accept;
mod addresses;
mod admission;
mod dial;
mod handshake;
mod keepalive;
mod link;
pub(crate) mod outbox;
pub(crate) mod urgent;
mod writer;

use std::sync::Arc;

use process_hub_core::DialFailure;
use process_hub_core::driver::Packet;
use process_hub_core::id::{Addr, Boot, Member};
use smol_str::SmolStr;
use tokio::sync::{mpsc, oneshot};

use crate::session::outbox::Outbox;
use crate::session::urgent::Urgent;

pub(crate) use process_hub_core::links::LinkId;

pub(crate) use crate::session::accept::{Links, Stop, accept};
pub(crate) use crate::session::dial::{dial, resolve_periodically};
pub(crate) use crate::session::handshake::Credentials;

/// What the links tell the driver.
#[derive(Debug)]
pub(crate) enum SessionEvent {
    /// A link is authenticated and waits for the driver's word whether it is to be kept.
    Opened(Opened),
    /// Messages arrived.
    Messages { link: LinkId, from: Member, messages: Vec<Packet> },
    /// Urgent messages arrived: they lie with the link.
    Urgent,
    /// The congested outbox of the link to this member has come below its low mark.
    Drained { link: LinkId, member: Member },
    /// The link is closed.
    Lost { link: LinkId, member: Member, why: SmolStr },
    /// A dial gave no link.
    Failed { addr: Addr, reason: DialFailure },
    /// `by` refuses this node: its name is that of `holder`, which is reached at `addr`.
    NameTaken { holder: Member, addr: Addr, by: Member },
    /// No more connections are accepted.
    NotListening,
}

/// An authenticated link.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) link: LinkId,
    pub(crate) member: Member,
    /// Where the member can be reached.
    pub(crate) addr: Addr,
    /// The highest boot the member knows of our name.
    pub(crate) known: Option<Boot>,
    /// The protocol version of the link.
    pub(crate) version: u16,
    /// How we came to dial; `None` if the member dialled us.
    pub(crate) dialled: Option<Dialled>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) urgent: Arc<Urgent>,
    pub(crate) keep: oneshot::Sender<bool>,
}

/// A dial that was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dialled {
    /// The address that was asked for.
    pub(crate) asked: Addr,
    /// One of those that it stands for: itself, unless it is a name.
    pub(crate) at: Addr,
}

impl Dialled {
    /// Whether nobody has asked for this very member: a link to it that is open already serves as well.
    pub(crate) fn is_chance(&self) -> bool {
        self.asked != self.at
    }
}

/// To the driver from the links: bounded, so that a driver that is behind slows the peers down.
pub(crate) type SessionEventSender = mpsc::Sender<SessionEvent>;
