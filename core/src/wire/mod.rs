//! Bytes on a link: codec, framing and the opening handshake, all sans-IO.
//!
//! A link begins with a [`Handshake`], of which each step is one frame of at most [`HANDSHAKE_LIMIT`] bytes. After it,
//! each frame is one [`Packet`](crate::driver::Packet), in the protocol version that the handshake has chosen.

pub(crate) mod codec;
mod frame;
mod handshake;
pub(crate) mod protocol;
pub mod record;
pub(crate) mod tail;
pub(crate) mod v10;
pub(crate) mod version;

pub use codec::{DecodeError, EncodeError};
pub use frame::{FrameError, FrameReader, PREFIX, prefix, write_frame};
pub use handshake::{
    Cookie, CookieError, HANDSHAKE_LIMIT, Handshake, HandshakeConfig, HandshakeError, Nonce, Peer, Step,
};
pub use version::{ENCODING, PROTOCOL, VERSIONS, versions_up_to};

// The recorded definitions of the protocol name the bounds by this path.
pub(crate) use crate::api::bounded;
