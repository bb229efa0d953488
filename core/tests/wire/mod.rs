//! The wire format: encoding, frames, handshake, protocol versions and the steps of flight records.

mod codec;
mod handshake;
mod parts;
mod protocol_10;
mod records;
mod versions;
