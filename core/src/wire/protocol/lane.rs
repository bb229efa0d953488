//! The lane that each message takes on a link. `node/links/lanes.rs` says how the lanes share the link.

use super::{HandoverStep, HubMessage, Message};
use crate::driver::Lane;
use crate::membership::swim::is_goodbye;

impl Message {
    /// The lane that keeps this message in order with those that it relies on.
    #[must_use]
    pub fn lane(&self) -> Lane {
        match self {
            // The receiver drops all messages that arrive after the sender's goodbye.
            Message::Swim(bytes) if is_goodbye(bytes) => Lane::Mail,
            Message::Keepalive | Message::Ping | Message::Swim(_) | Message::Refused { .. } => Lane::Probe,
            Message::RelayFailed { .. } => Lane::Hub,
            Message::Part { is_state: true, .. } => Lane::State,
            Message::Part { is_state: false, .. } => Lane::Mail,
            Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } => body.lane(),
        }
    }
}

impl HubMessage {
    /// The lane of this message, unless its sender chooses [`Lane::Probe`].
    #[must_use]
    pub fn lane(&self) -> Lane {
        match self {
            Self::Call(_) | Self::CallReply { .. } | Self::Mail { .. } | Self::Datagram { .. } => Lane::Mail,
            // It has a call's number, and so must not overtake too many calls.
            Self::StartOnce { .. } => Lane::Mail,
            // These show that the earlier mail has arrived. So a watcher gets an instance's last reply before its end.
            Self::CallInquiry(_) | Self::CallReport(_) | Self::Ended { .. } | Self::Bye => Lane::Mail,

            // The answer to a repeated offer shows which chunks are missing, so an offer stays behind them.
            Self::Handover {
                step: HandoverStep::Offer(_) | HandoverStep::Chunk { .. } | HandoverStep::Abort, ..
            } => Lane::State,

            Self::Handover { .. }
            | Self::Hello(_)
            | Self::Batch { .. }
            | Self::BatchAck { .. }
            | Self::Resync { .. }
            | Self::Pull { .. }
            | Self::Same { .. }
            | Self::Digests { .. }
            | Self::PullRange { .. }
            | Self::Listing { .. }
            | Self::Rumor { .. }
            | Self::LeaseAsk { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRelease { .. }
            | Self::Memory(_)
            | Self::Load(_)
            | Self::Reset(_)
            | Self::Finishing { .. }
            | Self::Departure { .. }
            | Self::Retire { .. }
            | Self::HistoryAsk { .. }
            | Self::History { .. }
            | Self::BackOff { .. }
            | Self::Leavers { .. }
            | Self::Watch { .. }
            | Self::MailKept { .. }
            | Self::LeaveAccount(_)
            | Self::Depositing
            | Self::Suspects(_) => Lane::Hub,
        }
    }
}
