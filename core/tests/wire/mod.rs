//! Bytes on a link.

mod codec;
mod handshake;
mod versions;
