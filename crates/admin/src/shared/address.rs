//! Decides whether other machines can reach an address.

use std::net::SocketAddr;

/// Whether `addr` can be reached from this machine only.
pub fn is_loopback(addr: &SocketAddr) -> bool {
    addr.ip().to_canonical().is_loopback()
}
