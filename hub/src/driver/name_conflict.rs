//! Two processes of one name: the one that came later ends.

use std::time::Duration;

use process_hub_core::config::MembershipConfig;
use process_hub_core::driver::{Input, LinkEvent};
use process_hub_core::id::{Addr, Member};
use process_hub_core::{DialFailure, Time};

use crate::driver::Driver;
use crate::error::NodeFailure;

/// That members refuse this node, since its name belongs to another process.
#[derive(Debug)]
pub(super) struct NameConflict {
    /// How long that may be so because a former process of this name has just ended, and others have yet to find out.
    grace: Duration,
    /// The first and the last refusal.
    refused: Option<(Time, Time)>,
}

impl NameConflict {
    pub(super) fn new(config: &MembershipConfig) -> Self {
        // A machine that fell silent is given up after three keep-alives, and refutes no suspicion; then two more dials at most.
        let grace = config.keepalive * 3 + config.suspicion + config.redial_max * 2;
        Self { grace, refused: None }
    }

    /// One more refusal: for how long there have been some, and whether that is too long.
    fn refused(&mut self, now: Time) -> (Duration, bool) {
        let lately = self.refused.filter(|(_, last)| now.since(*last) <= self.grace);
        let first = lately.map_or(now, |(first, _)| first);
        self.refused = Some((first, now));
        let lasts = now.since(first);
        (lasts, lasts >= self.grace)
    }
}

impl Driver {
    /// `by` refuses this node, since `holder` has its name and is reached at `addr`. A process that has just ended is soon forgotten; one
    /// that goes on keeps the name, and this node ends.
    pub(super) fn name_taken(&mut self, now: Time, holder: Member, addr: Addr, by: &Member) {
        let me = self.shared.current_member();
        if self.links.any() && (*by == holder || me.boot > holder.boot) {
            // Both came at the same time, and others have let this one in. They agree on the higher boot, and refuse the other process.
            tracing::debug!(%by, other = %addr, "one node knows another process under this node's name; others do not");
            return;
        }
        let node = Some(me.node.clone());
        let failed = LinkEvent::Failed { addr: addr.clone(), reason: DialFailure::Rejected, node };
        self.handle(now, Input::Link(failed));
        let (lasts, too_long) = self.name_conflict.refused(now);
        if too_long {
            let failure = NodeFailure::NameTaken { node: me.node, addr };
            tracing::error!("{failure}");
            let _ = self.shared.failure.set(failure);
            self.stopping = true;
        } else if lasts.is_zero() {
            tracing::warn!(other = %addr, seconds = self.name_conflict.grace.as_secs(),
                "another process has this node's name: this one ends unless the other does within these seconds");
        }
    }
}
