//! Handles two processes with the same node name: the newer one shuts down.

use std::time::Duration;

use process_hub_core::config::MembershipConfig;
use process_hub_core::driver::{Input, LinkEvent};
use process_hub_core::id::{Addr, Member};
use process_hub_core::{DialFailure, Time};

use crate::error::NodeFailure;
use crate::event_loop::Driver;

const LOG: &str = "process_hub::driver::name_conflict";

/// Tracks for how long members have rejected this node because another process has its name.
#[derive(Debug)]
pub(super) struct NameConflict {
    /// How long rejections are tolerated. The other process may have just ended, and its peers need time to notice.
    grace: Duration,
    /// The times of the first and the latest rejection.
    refused: Option<(Time, Time)>,
}

impl NameConflict {
    pub(super) fn new(config: &MembershipConfig) -> Self {
        // Peers drop a silent node after three keep-alive periods and the suspicion timeout. Allow two more dials after
        // that.
        let grace = config.keepalive * 3 + config.suspicion + config.redial_max * 2;
        Self { grace, refused: None }
    }

    /// Records a rejection. Returns for how long rejections have continued, and whether the grace period is over.
    fn refused(&mut self, now: Time) -> (Duration, bool) {
        let lately = self.refused.filter(|(_, last)| now.since(*last) <= self.grace);
        let first = lately.map_or(now, |(first, _)| first);
        self.refused = Some((first, now));
        let lasts = now.since(first);
        (lasts, lasts >= self.grace)
    }
}

impl Driver {
    /// Handles a rejection by the member `by`, which knows another process (`holder`, at `addr`) under this node's
    /// name. If that process has ended, the rejections soon stop. If they outlast the grace period, this node shuts
    /// down.
    pub(super) fn name_taken(&mut self, now: Time, holder: Member, addr: Addr, by: &Member) {
        let me = self.shared.current_member();
        if self.links.any() && (*by == holder || me.boot > holder.boot) {
            // Both processes started at once, and some peers accepted this process. All peers will eventually keep the
            // process with the higher boot (incarnation number), so this rejection is no reason to shut down.
            tracing::debug!(target: LOG, %by, other = %addr, "one node knows another process under this node's name; others do not");
            return;
        }
        let node = Some(me.node.clone());
        let failed = LinkEvent::Failed { addr: addr.clone(), reason: DialFailure::Rejected, node };
        self.handle(now, Input::Link(failed));
        let (lasts, too_long) = self.name_conflict.refused(now);
        if too_long {
            let failure = NodeFailure::NameTaken { node: me.node, addr };
            tracing::error!(target: LOG, "{failure}");
            let _ = self.shared.failure.set(failure);
            self.stopping = true;
        } else if lasts.is_zero() {
            tracing::warn!(target: LOG, other = %addr, seconds = self.name_conflict.grace.as_secs(),
                "another process has this node's name: this one ends unless the other does within these seconds");
        }
    }
}
