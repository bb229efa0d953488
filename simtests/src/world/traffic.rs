//! Counts the messages that the nodes send, by their sort.

use std::collections::BTreeMap;

use process_hub_core::internals::{HubMessage, Message, Snapshot};

/// The sort of a message, in the order of the rows of `process-hub-sim traffic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MessageClass {
    /// Probes, keep-alives and membership gossip.
    Membership,
    Hello,
    Comparison,
    /// A batch of the listing that opens a stream.
    Listing,
    /// A batch with a change of a child.
    Change,
    /// A batch with the sender's phase or attributes, and no change of a child.
    Phase,
    /// A batch with only a mark.
    Mark,
    Ack,
    Quorum,
    Other,
}

/// The number of messages of each sort.
pub(crate) type Traffic = BTreeMap<MessageClass, u64>;

impl MessageClass {
    pub(crate) fn of(message: &Message) -> Self {
        let (Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. }) = message else {
            return Self::Membership;
        };
        match body {
            HubMessage::Hello(_) => Self::Hello,
            HubMessage::Pull { .. }
            | HubMessage::Same { .. }
            | HubMessage::Digests { .. }
            | HubMessage::PullRange { .. }
            | HubMessage::Listing { .. } => Self::Comparison,
            HubMessage::Batch { batch, .. } | HubMessage::Rumor { batch, .. } => match batch {
                _ if batch.snapshot != Snapshot::Not => Self::Listing,
                _ if batch.changes() > 0 => Self::Change,
                _ if batch.phase.is_some() || batch.attributes.is_some() => Self::Phase,
                _ => Self::Mark,
            },
            HubMessage::BatchAck { .. } => Self::Ack,
            HubMessage::LeaseAsk { .. } | HubMessage::LeaseGrant { .. } | HubMessage::Memory(_) => Self::Quorum,
            _ => Self::Other,
        }
    }
}
