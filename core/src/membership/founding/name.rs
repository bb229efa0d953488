//! Two processes with one node name: the process that the members keep rejecting must end.

use core::time::Duration;

use crate::config::MembershipConfig;
use crate::id::{Addr, Member};
use crate::time::Time;

/// Tracks for how long members have rejected this node because another process has its name.
#[derive(Debug)]
pub(crate) struct NameConflict {
    /// How long rejections are tolerated. The other process may have just ended, and its peers need time to notice.
    grace: Duration,
    /// The times of the first and the latest rejection.
    rejection_span: Option<(Time, Time)>,
    /// The address of the other process, once the rejections have outlasted the grace period.
    winner: Option<Addr>,
}

impl NameConflict {
    pub(crate) fn new(config: &MembershipConfig) -> Self {
        // Peers drop a silent node after three keep-alive periods and the suspicion timeout. Allow two more dials.
        let grace = config.keepalive * 3 + config.suspicion + config.redial_max * 2;
        Self { grace, rejection_span: None, winner: None }
    }

    /// Whether this process keeps its name against `holder`, given that some peer has accepted this process. Both have
    /// then started at once, and all peers will keep the higher boot. The holder's own rejection proves nothing.
    pub(crate) fn keeps_name(me: &Member, holder: &Member, by: &Member) -> bool {
        by == holder || me.boot > holder.boot
    }

    /// Records a rejection in favour of the process at `other`.
    pub(crate) fn record_rejection(&mut self, now: Time, other: Addr) {
        let lately = self.rejection_span.filter(|(_, last)| now.since(*last) <= self.grace);
        let first = lately.map_or(now, |(first, _)| first);
        self.rejection_span = Some((first, now));

        if lately.is_none() {
            crate::util::log::warn!(%other, seconds = self.grace.as_secs(),
                "another process has this node's name: this one ends unless the other does within these seconds");
        } else if now.since(first) >= self.grace {
            self.winner = Some(other);
        }
    }

    /// Whether a member has lately rejected this node because of its name.
    pub(crate) fn is_ongoing(&self, now: Time) -> bool {
        self.rejection_span.is_some_and(|(_, last)| now.since(last) <= self.grace)
    }

    pub(crate) fn winner(&self) -> Option<&Addr> {
        self.winner.as_ref()
    }
}
