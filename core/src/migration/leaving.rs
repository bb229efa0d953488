//! Keeps the copies of a leaving node serving while no member can take their states. The node has checked for such a
//! member before it began to leave, but that member may since have been cordoned or drained, be leaving too, or have
//! failed on a child.

use crate::driver::StopReason;
use crate::membership::view::ViewMember;
use crate::migration::Migrations;
use crate::placement::Prospect;
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::time::Time;
use crate::wire::protocol::{Act, Phase, RowState};

/// The wait of a leaving node's copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TakerWait {
    /// The copies wait for any change, such as a new member.
    ForAnyTaker { until: Time },
    /// The leave is forced, so the copies wait only for the members that keep trying them.
    ForRetries { until: Time },
}

impl TakerWait {
    pub(super) fn until(self) -> Time {
        let (Self::ForAnyTaker { until } | Self::ForRetries { until }) = self;
        until
    }
}

impl Migrations {
    pub(crate) fn await_takers(&mut self, wait: TakerWait) {
        self.taker_wait = Some(wait);
    }

    /// Ends the wait if its deadline has passed. Returns whether it has ended now.
    pub(crate) fn end_wait_for_takers(&mut self, now: Time) -> bool {
        self.taker_wait.take_if(|wait| wait.until() <= now).is_some()
    }

    pub(crate) fn taker_wait(&self) -> Option<TakerWait> {
        self.taker_wait
    }

    /// Whether an order to end a serving copy must wait: the order would drop a state, and a member that stays may yet
    /// take that state.
    pub(crate) fn awaits_taker(
        &self,
        site: &Site,
        key: &Key,
        mine: &Row,
        act: &Act,
        prospect: impl FnOnce() -> Prospect,
    ) -> bool {
        let Some(wait) = self.taker_wait else { return false };
        let drops_state = (mine.state, act) == (RowState::Running, &Act::End(StopReason::Leaving))
            && site.move_settings(key).hands_over;
        if !drops_state || site.peers.accepted().all(|peer| peer.phase() == Some(Phase::Leaving)) {
            return false;
        }

        let takes = |seat: &ViewMember| seat.has_share() && !seat.attributes.cordoned;
        match (prospect(), wait) {
            (Prospect::Retries, _) => true,
            (Prospect::OtherRelease | Prospect::NoOwner, TakerWait::ForRetries { .. }) => false,
            (Prospect::OtherRelease, TakerWait::ForAnyTaker { .. }) => true,
            // If a member takes other children, labels or a mapping tie this child to this node.
            (Prospect::NoOwner, TakerWait::ForAnyTaker { .. }) => !site.view.members().values().any(takes),
        }
    }
}
