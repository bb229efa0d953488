//! The protocol version, and the conversion of messages to older versions.
//!
//! One version number covers all traffic on a link, both encoding and meaning, including membership datagrams. The
//! types in `protocol` are those of the newest version. This file lists everything that older versions lack: code
//! compares a protocol version only with a *gate*, which is one of the constants `*_SINCE` here.
//! `docs/internals/wire.md` explains how to change a message.

use alloc::borrow::Cow;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::config::ConfigError;
use crate::protocol::{Batch, HandoverStep, HubMessage, Message, Prompt};

/// The newest protocol version that this build speaks.
pub const PROTOCOL: u16 = 9;

/// The oldest protocol version that this build speaks.
pub(crate) const OLDEST: u16 = 2;

/// The protocol versions that this build speaks, always including the previous one. A link uses the highest that both
/// ends speak, and the handshake refuses a node that has none of them.
pub const VERSIONS: RangeInclusive<u16> = OLDEST..=PROTOCOL;

// The gates, sorted by version and name. Each is the first protocol version in which its sentence holds.
// The public ones are for the other crates of this workspace.

/// A hub's shared settings can change.
pub(crate) const CHANGING_SETTINGS_SINCE: u16 = 3;
/// The frozen message types of `compat` can be encoded without a conversion.
pub(crate) const FROZEN_TYPES_SINCE: u16 = 3;
/// A hello names its sender's protocol version.
pub(crate) const HELLO_VERSIONS_SINCE: u16 = 3;
/// A batch has the field `unreadable`.
pub(crate) const UNREADABLE_SINCE: u16 = 3;

/// Members exchange datagrams.
pub(crate) const DATAGRAMS_SINCE: u16 = 4;
/// A node announces its wish to leave, so that members take turns.
pub(crate) const DEPARTURES_SINCE: u16 = 4;
/// A node announces its finishing instances.
pub(crate) const FINISHING_SINCE: u16 = 4;
/// Members report their history.
pub(crate) const HISTORY_SINCE: u16 = 4;
/// A node can ask about its unanswered calls.
pub(crate) const INQUIRIES_SINCE: u16 = 4;
/// A hello identifies the instances that its sender started before it met another node.
pub(crate) const LONE_STARTS_SINCE: u16 = 4;
/// Nodes forward operators' orders to each other.
pub(crate) const ORDERS_SINCE: u16 = 4;
/// A message can travel in parts.
pub(crate) const PARTS_SINCE: u16 = 4;
/// A `Ping` differs from a `Keepalive`.
pub(crate) const PINGS_SINCE: u16 = 4;
/// A vote counts only within one epoch of the quorum, so the quorum can shrink.
pub(crate) const QUORUM_EPOCHS_SINCE: u16 = 4;
/// An operator's removal of a name reaches the other members as `Retire`.
pub(crate) const RETIREMENTS_SINCE: u16 = 4;
/// The answer to a round distinguishes a grant from a vote, and a ballot from a saved one.
pub(crate) const SAVED_BALLOTS_SINCE: u16 = 4;
/// An offer identifies its state by an id.
pub(crate) const STATE_IDS_SINCE: u16 = 4;
/// A call carries its trace context.
pub(crate) const TRACES_SINCE: u16 = 4;

/// Members can ask a node that has crashed repeatedly to stay out of the view.
pub(crate) const BACK_OFFS_SINCE: u16 = 5;
/// A batch can allow and carry deferred acknowledgements.
pub(crate) const DEFERRED_ACKS_SINCE: u16 = 5;
/// Nodes read the durable records of a store whose mark is `Rows`.
pub const DURABLE_ROWS_SINCE: u16 = 5;
/// A batch reports failing children.
pub(crate) const FAILING_SINCE: u16 = 5;
/// Members name the nodes that have left but still count in the size of the quorum.
pub(crate) const LEAVERS_SINCE: u16 = 5;
/// A call can go to a node's service.
pub(crate) const SERVICES_SINCE: u16 = 5;
/// A stand-in can serve the durable children of a shard.
pub const STAND_INS_SINCE: u16 = 5;

/// Nodes read the further stored fields of a store whose mark is `Six`.
pub const DURABLE_FIELDS_SINCE: u16 = 6;
/// The shards of a durable kind are spread evenly, and not by the ring alone.
pub(crate) const SPREAD_SINCE: u16 = 6;

/// Nodes read all durable records of this build.
pub const DURABLE_RECORDS_SINCE: u16 = 7;
/// A node reports why its instances have ended.
pub(crate) const END_REASONS_SINCE: u16 = 7;
/// Programs read a backup with settings, and know the maintenance `held`.
pub const HELD_RESTORES_SINCE: u16 = 7;
/// Batches, listings and digests have changed metadata.
pub(crate) const METADATA_SINCE: u16 = 7;
/// A cast can wait for room on another node. Only this one version uses the service `offer` for that.
pub const OFFERS_SINCE: u16 = 7;
/// A node sets the label `store-idle` before its store moves.
pub const STORE_IDLE_SINCE: u16 = 7;

/// Changed metadata may have as many keys as its spec.
pub(crate) const SPEC_KEYS_SINCE: u16 = 8;
/// A hello shows whether its sender remembers an older node.
pub(crate) const VOUCHING_SINCE: u16 = 8;
/// A child moves with its mailbox and its belongings.
pub(crate) const WHOLE_MOVES_SINCE: u16 = 8;

/// A successor reads the intervals among its predecessor's timers.
pub const INTERVALS_SINCE: u16 = 9;
/// A node keeps the casts that are offered to it for a child without an instance.
pub(crate) const KEEPERS_SINCE: u16 = 9;
/// A leaving node sends the account of its losses.
pub(crate) const LEAVE_ACCOUNTS_SINCE: u16 = 9;
/// A batch names the children that its sender cannot take.
pub(crate) const REFUSALS_SINCE: u16 = 9;

/// The first byte of a message in version [`PROTOCOL`]. Each version has its own, so a frame can be decoded without
/// knowing its link's version.
pub const ENCODING: u8 = first_byte(PROTOCOL);

/// The first byte of a message in `version`. The offset of 2 skips the bytes of two older encodings.
pub(super) const fn first_byte(version: u16) -> u8 {
    version.to_be_bytes()[1].wrapping_add(2)
}

/// The version of a message that begins with this byte, if this build speaks it.
pub(crate) fn of_first_byte(byte: u8) -> Option<u16> {
    VERSIONS.into_iter().find(|version| first_byte(*version) == byte)
}

/// The range of protocol versions from the oldest up to `max_protocol`, for
/// [`HandshakeConfig::versions`](super::HandshakeConfig::versions).
///
/// # Errors
/// When `max_protocol` is not among [`VERSIONS`].
pub fn versions_up_to(max_protocol: u16) -> Result<RangeInclusive<u16>, ConfigError> {
    if !VERSIONS.contains(&max_protocol) {
        let problem = format!("this release speaks protocol versions {OLDEST} to {PROTOCOL}: name one of them");
        return Err(ConfigError::new("max_protocol", max_protocol, &problem));
    }
    Ok(OLDEST..=max_protocol)
}

impl HubMessage {
    /// The oldest of [`VERSIONS`] that has this message. Send it only to members that speak that version.
    #[must_use]
    pub(crate) fn since(&self) -> u16 {
        match self {
            HubMessage::Handover { step: HandoverStep::OfferWhole { .. }, .. }
            | HubMessage::MailKept { .. }
            | HubMessage::Mail { .. } => WHOLE_MOVES_SINCE,
            HubMessage::Hello(_)
            | HubMessage::Batch { .. }
            | HubMessage::BatchAck { .. }
            | HubMessage::Resync { .. }
            | HubMessage::Pull { .. }
            | HubMessage::Same { .. }
            | HubMessage::Digests { .. }
            | HubMessage::PullRange { .. }
            | HubMessage::Listing { .. }
            | HubMessage::Call { .. }
            | HubMessage::CallReply { .. }
            | HubMessage::Rumor { .. }
            | HubMessage::LeaseAsk { .. }
            | HubMessage::LeaseGrant { .. }
            | HubMessage::LeaseRelease { .. }
            | HubMessage::Memory(_)
            | HubMessage::Load(_)
            | HubMessage::Bye
            | HubMessage::Handover { .. }
            | HubMessage::Reset(_)
            | HubMessage::StartOnce { .. }
            // Older versions encode these as a `Call`, so any relay can forward them.
            | HubMessage::CallWithTerms { .. }
            | HubMessage::TracedCall { .. } => OLDEST,
            HubMessage::CallInquiry(_) | HubMessage::CallReport(_) => INQUIRIES_SINCE,
            HubMessage::Finishing { .. } => FINISHING_SINCE,
            HubMessage::Departure { .. } => DEPARTURES_SINCE,
            HubMessage::Retire { .. } => RETIREMENTS_SINCE,
            HubMessage::HistoryAsk { .. } | HubMessage::History { .. } => HISTORY_SINCE,
            HubMessage::Datagram { .. } => DATAGRAMS_SINCE,
            HubMessage::BackOff { .. } => BACK_OFFS_SINCE,
            HubMessage::Leavers { .. } => LEAVERS_SINCE,
            HubMessage::Watch { .. } | HubMessage::Ended { .. } => END_REASONS_SINCE,
            HubMessage::LeaveAccount(_) => LEAVE_ACCOUNTS_SINCE,
        }
    }

    /// This offer without the id of its state; `None` for any other message.
    fn without_state_id(&self) -> Option<HubMessage> {
        let HubMessage::Handover { id, source, to, attempt, step } = self else { return None };
        let HandoverStep::OfferWithId { len, checksum, why, .. } = step else { return None };
        let step = HandoverStep::Offer { len: *len, checksum: *checksum, why: why.clone() };
        Some(HubMessage::Handover { id: id.clone(), source: *source, to: *to, attempt: *attempt, step })
    }

    /// This message without the fields of its batch or listing that `version` lacks; `None` if it uses none of them.
    fn with_batch_in(&self, version: u16) -> Option<HubMessage> {
        let older = |batch: &Batch| {
            let mut batch = Cow::Borrowed(batch);
            // `failing` came in the same version as the deferred acknowledgements.
            if version < DEFERRED_ACKS_SINCE && batch.needs_version_5() {
                let batch = batch.to_mut();
                batch.prompt = Prompt::All;
                batch.acks = Vec::new();
                batch.failing = Vec::new();
            }

            if version < REFUSALS_SINCE && batch.refusals.is_some() {
                batch.to_mut().refusals = None;
            }
            if version < METADATA_SINCE && !batch.metadata.is_empty() {
                batch.to_mut().metadata.clear();
            }
            if version < UNREADABLE_SINCE && !batch.unreadable.is_empty() {
                batch.to_mut().unreadable.clear();
            }

            if let Cow::Owned(batch) = batch { Some(Arc::new(batch)) } else { None }
        };

        Some(match self {
            HubMessage::Batch { epoch, number, batch } => {
                HubMessage::Batch { epoch: *epoch, number: *number, batch: older(batch)? }
            }
            HubMessage::Rumor { origin, view, told: bitmap, batch } => {
                HubMessage::Rumor { batch: older(batch)?, origin: origin.clone(), view: *view, told: bitmap.clone() }
            }
            HubMessage::Listing { assigns, .. } if version < METADATA_SINCE && !assigns.metadata.is_empty() => {
                let mut listing = self.clone();
                if let HubMessage::Listing { assigns, .. } = &mut listing {
                    assigns.metadata.clear();
                }
                listing
            }
            _ => return None,
        })
    }
}

impl Message {
    /// The oldest of [`VERSIONS`] that has this message.
    #[must_use]
    pub(crate) fn since(&self) -> u16 {
        match self {
            // Older versions encode this as a `Keepalive`.
            Message::Ping => OLDEST,
            Message::Part { .. } => PARTS_SINCE,
            Message::Keepalive | Message::Swim(_) | Message::Refused { .. } | Message::RelayFailed { .. } => OLDEST,
            Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } => body.since(),
        }
    }

    /// Converts this message for a node that speaks `version`. Borrowed if it is unchanged; `None` if that version
    /// lacks the message.
    pub(super) fn in_version(&self, version: u16) -> Option<Cow<'_, Message>> {
        if self.since() > version {
            return None;
        }
        if version < PINGS_SINCE && matches!(self, Message::Ping) {
            return Some(Cow::Owned(Message::Keepalive));
        }

        let (Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. }) = self else {
            return Some(Cow::Borrowed(self));
        };
        let is_converted = match body {
            HubMessage::CallWithTerms { .. } => version < WHOLE_MOVES_SINCE,
            HubMessage::TracedCall { .. } => version < TRACES_SINCE,
            _ => false,
        };

        let call = is_converted.then(|| body.as_call()).flatten();
        let older = call
            .map(|call| call.into_message(version))
            .or_else(|| body.with_batch_in(version));
        let older = older.or_else(|| (version < STATE_IDS_SINCE).then(|| body.without_state_id()).flatten());
        let Some(older) = older.or_else(|| body.start_as_call()) else {
            return Some(Cow::Borrowed(self));
        };
        let mut message = self.clone();
        if let Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } = &mut message {
            *body = older;
        }

        Some(Cow::Owned(message))
    }

    /// Converts a decoded message from its wire form back to the newest types: a `Call` that encodes a `StartOnce`
    /// becomes a `StartOnce` again.
    pub(crate) fn restore(&mut self) {
        if let Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } = self {
            body.restore_start();
        }
    }
}
