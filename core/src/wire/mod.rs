//! Bytes on a link: codec, framing and the opening handshake, all sans-IO.
//!
//! A link begins with a [`Handshake`], of which each step is one frame of at most [`HANDSHAKE_LIMIT`] bytes. After it,
//! each frame is one [`Message`](crate::Message), in the protocol version that the handshake has chosen.

pub(crate) mod bounded;
mod codec;
mod frame;
mod handshake;
pub mod message;
pub mod record;
pub(crate) mod version;

pub use codec::{DecodeError, EncodeError, decode, encode, encode_frame, encode_in};
pub use frame::{FrameError, FrameReader, PREFIX, prefix, write_frame};
pub use handshake::{
    Cookie, CookieError, HANDSHAKE_LIMIT, Handshake, HandshakeConfig, HandshakeError, Nonce, Peer, Step,
};
pub use version::{ENCODING, PROTOCOL, VERSIONS, versions_up_to};
