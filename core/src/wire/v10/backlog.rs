//! Keeps live members in the view although a link of protocol 10 has a backlog.
//!
//! Such a link has no lanes, so the news of a view and its marks wait behind users' data. These rules supplement rule
//! V4 in `docs/internals/placement.md`.

use core::time::Duration;

use super::VERSION;

/// For how many timeouts the news of a leave may wait behind the backlog between two other members.
const TIMEOUTS_FOR_NEWS: u32 = 8;

/// Whether a link of this version keeps all messages in one order, except probes. The goodbye of the previous release
/// relies on that order.
pub(crate) fn lacks_lanes(version: u16) -> bool {
    version == VERSION
}

/// How long after the barrier's probe a member without a mark stays, while another member leaves a hub of this version.
pub(crate) fn grace_in_leave(version: u16, has_answered_probe: bool, timeout: Duration) -> Option<Duration> {
    let timeouts = if has_answered_probe { TIMEOUTS_FOR_NEWS } else { 1 };
    lacks_lanes(version).then(|| timeout * timeouts)
}
