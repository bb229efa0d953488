//! The wire format: encoding, frames, handshake, protocol versions and the steps of flight records.

mod codec;
mod handshake;
mod parts;
mod records;
mod versions;
