//! Keeps the copies of a leaving node serving while no member can take their states. The node has checked for such a
//! member before it began to leave, but that member may since have been cordoned or drained, or be leaving too.

use crate::driver::StopReason;
use crate::migration::Migrations;
use crate::protocol::{Act, Phase, RowState};
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::time::Time;
use crate::view::ViewMember;

impl Migrations {
    pub(crate) fn await_takers(&mut self, until: Time) {
        self.awaits_takers_until = Some(until);
    }

    /// Ends the wait if its deadline is `by` or earlier. Returns whether it has ended now.
    pub(crate) fn end_wait_for_takers(&mut self, by: Time) -> bool {
        self.awaits_takers_until.take_if(|until| *until <= by).is_some()
    }

    /// Whether an order to end a serving copy must wait: the order would drop a state, and a member that stays may yet
    /// take that state. If a member takes other children, labels or a mapping tie this child to this node.
    /// `is_refused` says whether the order may instead rest on refusals of this child.
    pub(crate) fn awaits_taker(
        &self,
        site: &Site,
        key: &Key,
        mine: &Row,
        act: &Act,
        is_refused: impl FnOnce() -> bool,
    ) -> bool {
        let takes = |seat: &ViewMember| seat.has_share() && !seat.attributes.cordoned;
        self.awaits_takers_until.is_some()
            && (mine.state, act) == (RowState::Running, &Act::End(StopReason::Leaving))
            && site.move_settings(key).hands_over
            && site.peers.accepted().any(|peer| peer.phase() != Some(Phase::Leaving))
            && (!site.view.members().values().any(takes) || is_refused())
    }
}
