//! Keeps live members in the view although a link of protocol 10 has a backlog.
//!
//! Such a link has no lanes, so the news of a view and its marks wait behind users' data. These rules supplement rule
//! V4 in `docs/internals/placement.md`.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::VERSION;
use crate::driver::Lane;
use crate::id::Member;
use crate::time::Time;

/// A member gets at most one receipt in this time.
const RECEIPT_INTERVAL: Duration = Duration::from_millis(500);

/// For how many timeouts the news of a leave may wait behind the backlog between two other members.
const TIMEOUTS_FOR_NEWS: u32 = 8;

/// Whether a link of this version keeps all messages in one order, except probes. The goodbye of the previous release
/// relies on that order.
pub(crate) fn lacks_lanes(version: u16) -> bool {
    version == VERSION
}

/// Whether a mark may wait behind a message of this lane, which therefore counts as its sender's progress.
pub(crate) fn delays_marks(version: u16, lane: Lane) -> bool {
    lacks_lanes(version) && matches!(lane, Lane::State | Lane::Mail)
}

/// How long after the barrier's probe a member without a mark stays, while another member leaves a hub of this version.
pub(crate) fn grace_in_leave(version: u16, has_answered_probe: bool, timeout: Duration) -> Option<Duration> {
    let timeouts = if has_answered_probe { TIMEOUTS_FOR_NEWS } else { 1 };
    lacks_lanes(version).then(|| timeout * timeouts)
}

/// Shows a member that its plain casts keep arriving. Those get no reply, so the member would take this node for
/// silent while its own news waits behind them. A *receipt* is an empty `CallReport`, which it counts as progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Receipts(BTreeMap<Member, Time>);

impl Receipts {
    /// Whether to send a receipt for a plain cast that has arrived in this version.
    pub(crate) fn is_due(&mut self, now: Time, from: &Member, version: u16) -> bool {
        let is_due = lacks_lanes(version) && self.0.get(from).is_none_or(|last| *last + RECEIPT_INTERVAL <= now);
        if is_due {
            self.0.insert(from.clone(), now);
        }
        is_due
    }

    pub(crate) fn member_down(&mut self, member: &Member) {
        self.0.remove(member);
    }
}
