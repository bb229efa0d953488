//! The wire format: encoding, frames, handshake and protocol versions.

mod codec;
mod handshake;
mod parts;
mod versions;
