//! The small state that a node keeps on its disk for one hub, and restores after a restart.
//!
//! The driver saves the list of children lazily, but it writes this state on demand and confirms each write. Code that
//! must not act before a change is saved waits for the confirmation of the number that [`Disk::write`] returns.
//!
//! | file | its job |
//! |---|---|
//! | `state` | the content, and its encoding in named sections |
//! | `attributes` | the cordon, drain, weight and labels of this node |
//! | `answers` | operators' commands that wait for the disk |

mod answers;
mod attributes;
mod state;

use alloc::vec::Vec;

pub use state::SavedState;
pub(crate) use state::Sections;

use crate::driver::Effect;
use crate::id::{HubId, Member};
use crate::membership::peers::readiness::NotReady;
use crate::saved::SavedPart;
use crate::spec::Labels;
use crate::step::Step;
use crate::wire::protocol::Attributes;

/// A hub's access to the driver's storage. The default has no storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    is_present: bool,
    /// The state that an earlier incarnation of this node wrote last.
    restored: Option<SavedState>,
    /// The last state that this incarnation asked the driver to write. Its number is `last_requested_write`.
    last_requested_state: Option<SavedState>,
    last_requested_write: u64,
    last_confirmed_write: u64,
    /// Whether the driver has confirmed no write for too long. Only readiness reads this.
    is_overdue: bool,
    /// Whether the driver has restored this node's children, but has announced no disk. Only readiness reads this.
    is_missing: bool,
    /// The attributes that this node is configured with.
    configured_attributes: Attributes,
    /// The labels that describe a current capability of this node (`Steer::Offer`). They are not saved, because the
    /// program sets them again after a restart.
    offered_labels: Labels,
    pending_operator_answers: Vec<answers::PendingAnswer>,
}

impl Disk {
    /// Creates a `Disk` whose stored state is `last`. A state that belongs to another hub or node name is ignored,
    /// since it was copied from elsewhere or the node was renamed.
    pub(crate) fn with_saved(last: Option<SavedState>, hub: &HubId, me: &Member) -> Self {
        let restored = last.filter(|state| state.hub() == hub && state.by().node == me.node);
        Self { is_present: true, restored, ..Self::default() }
    }

    pub(crate) fn is_present(&self) -> bool {
        self.is_present
    }

    pub(crate) fn last_requested_write(&self) -> u64 {
        self.last_requested_write
    }

    pub(crate) fn last_confirmed_write(&self) -> u64 {
        self.last_confirmed_write
    }

    pub(crate) fn note_overdue(&mut self) {
        self.is_overdue = true;
    }

    pub(crate) fn note_restore(&mut self, part: &SavedPart, me: &Member) {
        self.is_missing |= !self.is_present && part.by().node == me.node;
    }

    /// Replaces the reason why a node is not ready, if the disk is its cause. `counts` is whether the node counts
    /// towards a quorum.
    pub(crate) fn explain_not_ready(&self, why: NotReady, counts: bool) -> NotReady {
        match why {
            NotReady::Joining | NotReady::Comparing if self.is_overdue => NotReady::AwaitsDisk,
            NotReady::Locked if self.is_missing && !counts => NotReady::NoDisk,
            _ => why,
        }
    }

    /// The state that an earlier incarnation of this node wrote last, confirmed or not.
    pub(crate) fn restored(&self) -> Option<&SavedState> {
        self.restored.as_ref()
    }

    /// The labels that describe a current capability of this node.
    pub(crate) fn offered_labels(&self) -> &Labels {
        &self.offered_labels
    }

    pub(crate) fn set_offered_labels(&mut self, offered: Labels) {
        self.offered_labels = offered;
    }

    /// Asks the driver to write `sections`, unless they are unchanged since the last request. Returns the number of the
    /// write that contains them. Without a disk it returns 0, which counts as confirmed.
    pub(crate) fn write(&mut self, step: &mut Step<'_>, me: &Member, sections: Sections) -> u64 {
        let state = SavedState::new(step.hub.clone(), me.clone(), sections);
        if self.is_present && self.last_requested_state.as_ref() != Some(&state) {
            self.last_requested_write += 1;
            self.last_requested_state = Some(state.clone());
            step.fx
                .push(Effect::Persist { number: self.last_requested_write, state: state.into() });
        }

        self.last_requested_write
    }

    /// Records the driver's confirmation of a write, and so of all earlier ones. Returns false if the number is
    /// outdated or was never requested.
    pub(crate) fn confirm(&mut self, step: &mut Step<'_>, number: u64) -> bool {
        let is_news = self.last_confirmed_write < number && number <= self.last_requested_write;
        if is_news {
            self.last_confirmed_write = number;
            self.is_overdue = false;
            self.answer_due(step, step.now);
        }

        is_news
    }
}
