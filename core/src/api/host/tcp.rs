//! The timing and the limits of a link on TCP.

use core::time::Duration;

/// The delay before the next address is tried in parallel, as RFC 8305 (Happy Eyeballs) recommends.
pub const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// How long a link that this node has closed keeps reading, while it waits for the peer to close it too. Closing a
/// socket with unread data resets the connection, and discards unsent data (RFC 1122, 4.2.2.13).
pub const LINGER: Duration = Duration::from_millis(500);

/// The limit on unsent bytes in the kernel. A backlog so stays in the link's own send queue, where the hub's own
/// messages and small calls can overtake it. The bytes in flight have no limit, so a distant link stays fast.
pub const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// How long after the attempt with this number the next attempt to connect begins. The first has the number 0.
///
/// The kernel repeats a lost SYN only after a second or more, by which time the node's lease may have expired. So a
/// second attempt runs alongside the first, and is restarted at short intervals.
#[must_use]
pub fn repeat_delay(attempt: u32) -> Duration {
    Duration::from_millis(if attempt <= 10 { 150 } else { 1_000 })
}
