//! The protocol versions that this build speaks.
//!
//! One version number covers all traffic on a link, both encoding and meaning, including membership datagrams. The
//! types in `protocol` are those of the newest version. While a build speaks two versions, this file lists all that the
//! older one lacks: code compares a version only with a *gate*, which is a constant `*_SINCE` here.
//! `docs/internals/wire.md` explains how to change a message.

use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::RangeInclusive;

use smol_str::format_smolstr;

use crate::config::ConfigError;
use crate::wire::protocol::{
    Act, Batch, CallRef, HandoverStep, HubMessage, Keeping, MailRequest, Message, WireFailure,
};

/// The newest protocol version that this build speaks.
pub const PROTOCOL: u16 = 10;

/// The oldest protocol version that this build speaks: that of the previous release.
pub(crate) const OLDEST: u16 = 9;

/// The first version in which a leaving node can deposit its states, and in which a batch has a list of waiting states
/// and the facts of its sender's kept states.
pub(crate) const DEPOSITS_SINCE: u16 = 10;

/// The first version in which a row can have a rank for a heal, and an offer has the past of its state.
pub(crate) const RANKS_SINCE: u16 = 10;

/// The first version in which members share the children whose starts may kill a node.
pub(crate) const SUSPECTS_SINCE: u16 = 10;

/// The first version in which a call says how long its caller waits.
const DEADLINES_SINCE: u16 = 10;

/// The first version in which casts can travel in bundles.
pub(crate) const BUNDLES_SINCE: u16 = 10;

/// The first version in which the datagrams of subscriptions form sessions. An older node polls, and must be polled.
pub const PUSHES_SINCE: u16 = 10;

/// Nodes append changes to their saved lists. An older release reads no such list, so a roll must still be able to turn back.
pub(crate) const SAVED_CHANGES_SINCE: u16 = 10;

/// Before [`DEPOSITS_SINCE`], a waiting state is a failed start whose reason begins with this text.
const STATE_WAITS: &str = "its state waits: ";

/// The protocol versions that this build speaks: its own, and that of the previous release. A link uses the highest
/// that both ends speak, and the handshake refuses a node that has none of them.
pub const VERSIONS: RangeInclusive<u16> = OLDEST..=PROTOCOL;

/// The first byte of a message in version [`PROTOCOL`]. Each version has its own, so a frame can be decoded without
/// knowing its link's version.
pub const ENCODING: u8 = first_byte(PROTOCOL);

/// The first byte of a message in `version`. The offset of 2 is part of the protocol.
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
        let spoken = describe(&VERSIONS);
        let problem = format!("this release speaks protocol {spoken}: give no other, or remove the setting");
        return Err(ConfigError::new("max_protocol", max_protocol, &problem));
    }
    Ok(OLDEST..=max_protocol)
}

/// A range of versions in words, such as `version 9` or `versions 9 to 10`.
pub(super) fn describe(versions: &RangeInclusive<u16>) -> String {
    let (oldest, newest) = (versions.start(), versions.end());
    if oldest == newest {
        format!("version {newest}")
    } else {
        format!("versions {oldest} to {newest}")
    }
}

impl HubMessage {
    /// The oldest of [`VERSIONS`] that has this message. Send it only to members that speak that version.
    #[must_use]
    pub(crate) fn since(&self) -> u16 {
        match self {
            HubMessage::Depositing | HubMessage::Handover { step: HandoverStep::Keeps, .. } => DEPOSITS_SINCE,
            HubMessage::Suspects(_) => SUSPECTS_SINCE,
            HubMessage::Mail { request: MailRequest::Bundle { .. }, .. } => BUNDLES_SINCE,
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
            | HubMessage::CallInquiry(_)
            | HubMessage::CallReport(_)
            | HubMessage::Finishing { .. }
            | HubMessage::Departure { .. }
            | HubMessage::Retire { .. }
            | HubMessage::HistoryAsk { .. }
            | HubMessage::History { .. }
            | HubMessage::TracedCall { .. }
            | HubMessage::Datagram { .. }
            | HubMessage::BackOff { .. }
            | HubMessage::Leavers { .. }
            | HubMessage::Watch { .. }
            | HubMessage::Ended { .. }
            | HubMessage::CallWithTerms { .. }
            | HubMessage::MailKept { .. }
            | HubMessage::Mail { .. }
            | HubMessage::LeaveAccount(_) => OLDEST,
        }
    }

    /// The form of this message in `version`, if that form differs.
    fn form_in(&self, version: u16) -> Option<Self> {
        if let Self::Handover { id, source, to, attempt, step } = self {
            let step = step.form_in(version)?;
            return Some(Self::Handover { id: id.clone(), source: *source, to: *to, attempt: *attempt, step });
        }
        if version < DEADLINES_SINCE
            && let Some(call) = self.as_call().filter(|call| call.timeout.is_some())
        {
            return Some(CallRef { timeout: None, ..call }.into_message());
        }

        let (Self::Batch { batch, .. } | Self::Rumor { batch, .. }) = self else { return self.start_as_call() };
        let older = batch.form_in(version)?;

        let mut message = self.clone();
        if let Self::Batch { batch, .. } | Self::Rumor { batch, .. } = &mut message {
            *batch = Arc::new(older);
        }
        Some(message)
    }
}

impl HandoverStep {
    /// The form of this step in `version`, if that form differs.
    fn form_in(&self, version: u16) -> Option<Self> {
        match self {
            Self::OfferWithPast { len, checksum, why, id, includes, belongings, sent_at, .. }
                if version < RANKS_SINCE =>
            {
                Some(Self::OfferWhole {
                    len: *len,
                    checksum: *checksum,
                    why: why.clone(),
                    id: *id,
                    includes: includes.clone(),
                    belongings: *belongings,
                    sent_at: *sent_at,
                })
            }
            _ => None,
        }
    }
}

impl Batch {
    /// The form of this batch in `version`, if that form differs. An older node takes a holder for a standby, and a
    /// deposit for any kept state. It is never the receiver of a `Hold`, and does not wait for a member's recovery.
    fn form_in(&self, version: u16) -> Option<Self> {
        let has_holds = || self.grants.iter().any(|grant| grant.act == Some(Act::Hold));
        if version >= DEPOSITS_SINCE || !(self.needs_version_10() || has_holds()) {
            return None;
        }

        let mut batch = self.clone();
        batch.deposits.clear();
        batch.ranks.clear();
        if let Some(refusals) = &mut batch.refusals {
            Arc::make_mut(refusals).keeping = Keeping::default();
        }
        batch.grants.retain(|grant| grant.act != Some(Act::Hold));
        for WireFailure { id, dot, reason } in core::mem::take(&mut batch.waiting) {
            batch
                .failures
                .push(WireFailure { id, dot, reason: format_smolstr!("{STATE_WAITS}{reason}") });
        }
        Some(batch)
    }

    /// Finds the waiting states among the failures that an older node has sent.
    fn restore_waiting(batch: &mut Arc<Self>) {
        if !batch.failures.iter().any(|failure| failure.reason.starts_with(STATE_WAITS)) {
            return;
        }

        let batch = Arc::make_mut(batch);
        for failure in core::mem::take(&mut batch.failures) {
            match failure.reason.strip_prefix(STATE_WAITS) {
                Some(reason) => batch.waiting.push(WireFailure { reason: reason.into(), ..failure }),
                None => batch.failures.push(failure),
            }
        }
    }
}

impl Message {
    /// The oldest of [`VERSIONS`] that has this message.
    #[must_use]
    pub(crate) fn since(&self) -> u16 {
        match self {
            Message::Keepalive
            | Message::Swim(_)
            | Message::Refused { .. }
            | Message::RelayFailed { .. }
            | Message::Ping
            | Message::Part { .. } => OLDEST,
            Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } => body.since(),
        }
    }

    /// Converts this message for a node that speaks `version`. Borrowed if it is unchanged; `None` if that version
    /// lacks the message.
    pub(super) fn in_version(&self, version: u16) -> Option<Cow<'_, Message>> {
        if self.since() > version {
            return None;
        }

        let (Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. }) = self else {
            return Some(Cow::Borrowed(self));
        };
        let Some(form) = body.form_in(version) else { return Some(Cow::Borrowed(self)) };

        let mut message = self.clone();
        if let Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } = &mut message {
            *body = form;
        }

        Some(Cow::Owned(message))
    }

    /// Converts a message that was decoded in an older `version` to the newest types.
    pub(super) fn restore_from(&mut self, version: u16) {
        if version < DEPOSITS_SINCE
            && let Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } = self
            && let HubMessage::Batch { batch, .. } | HubMessage::Rumor { batch, .. } = body
        {
            Batch::restore_waiting(batch);
        }
    }

    /// Converts a decoded message from its wire form back to the newest types: a `Call` that encodes a `StartOnce`
    /// becomes a `StartOnce` again.
    pub(crate) fn restore(&mut self) {
        if let Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. } = self {
            body.restore_start();
        }
    }
}
