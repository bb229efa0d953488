//! The choice among the addresses of a host name. All drivers share these rules.

use alloc::vec::Vec;
use core::time::Duration;

use crate::driver::{DialFailure, LinkEvent};
use crate::id::Addr;

/// The most addresses dialled per look-up. The rest are dialled after a later look-up, or learned from peers.
const MAX_DIALS: usize = 32;

/// How often the host name of a seed is resolved again. Its DNS records may appear late, and may change. A node
/// `is_searching` while it has no links, or is not ready.
#[must_use]
pub fn look_up_period(is_searching: bool) -> Duration {
    Duration::from_secs(if is_searching { 5 } else { 30 })
}

/// Why an address need not be dialled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// This node listens there.
    Myself,
    /// A member with an open link listens there.
    Linked,
}

/// Why a dial gave no link. When a name resolves to several addresses, the last of their reasons in this order is
/// reported: an existing link, or else the failure that most suggests that a node is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the other variants are those of `DialFailure`")]
pub enum NoLinkReason {
    Myself,
    Refused,
    Unreachable,
    /// The connection was accepted, and then closed or fell silent during the handshake.
    Unanswered,
    Rejected,
    Duplicate,
}

impl NoLinkReason {
    /// The event that ends the core's dial of `addr`.
    #[must_use]
    pub fn event(self, addr: Addr) -> LinkEvent {
        let reason = match self {
            Self::Myself => DialFailure::Myself,
            Self::Refused => DialFailure::Refused,
            Self::Unreachable => DialFailure::Unreachable,
            Self::Unanswered => return LinkEvent::Unanswered { addr },
            Self::Rejected => DialFailure::Rejected,
            Self::Duplicate => DialFailure::Duplicate,
        };

        LinkEvent::Failed { addr, reason, node: None }
    }

    pub(super) fn of(failure: DialFailure) -> Self {
        match failure {
            DialFailure::Myself => Self::Myself,
            DialFailure::Refused => Self::Refused,
            DialFailure::Unreachable => Self::Unreachable,
            DialFailure::Rejected => Self::Rejected,
            DialFailure::Duplicate => Self::Duplicate,
        }
    }
}

/// The addresses in `found` to dial, and the dial's result if there are none.
pub fn choose(
    found: Vec<Addr>,
    listener: impl Fn(&Addr) -> Option<Listener>,
    random: impl FnOnce() -> u64,
) -> (Vec<Addr>, NoLinkReason) {
    let mut failure = if found.is_empty() {
        NoLinkReason::Unreachable
    } else {
        NoLinkReason::Myself
    };
    let mut strangers = Vec::new();
    for at in found {
        match listener(&at) {
            Some(Listener::Myself) => {}
            Some(Listener::Linked) => failure = NoLinkReason::Duplicate,
            None => strangers.push(at),
        }
    }

    // Begin at a random address, so that later look-ups reach the others even if the first ones never answer.
    if strangers.len() > MAX_DIALS {
        let first = random() % strangers.len() as u64;
        strangers.rotate_left(usize::try_from(first).unwrap_or_default());
        strangers.truncate(MAX_DIALS);
    }

    (strangers, failure)
}
