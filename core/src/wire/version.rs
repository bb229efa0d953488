//! The protocol versions that this build speaks.
//!
//! One version number covers all traffic on a link, both encoding and meaning, including membership datagrams. The
//! types in `protocol` are those of the newest version, and [`v10`] converts them for the version before.
//! `docs/internals/wire.md` explains how to change a message.

use alloc::format;
use alloc::string::String;
use core::ops::RangeInclusive;

use super::v10;
use crate::config::ConfigError;

/// The newest protocol version that this build speaks.
pub const PROTOCOL: u16 = 11;

/// The oldest protocol version that this build speaks: that of the previous release.
pub(crate) const OLDEST: u16 = v10::VERSION;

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
        let problem = format!("this release speaks protocol {spoken}: give one of those, or remove the setting");
        return Err(ConfigError::new("max_protocol", max_protocol, &problem));
    }
    Ok(OLDEST..=max_protocol)
}

/// A range of versions in words, such as `version 10` or `versions 10 to 11`.
pub(super) fn describe(versions: &RangeInclusive<u16>) -> String {
    let (oldest, newest) = (versions.start(), versions.end());
    if oldest == newest {
        format!("version {newest}")
    } else {
        format!("versions {oldest} to {newest}")
    }
}
