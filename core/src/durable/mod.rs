//! The small state that a node keeps on its disk for one hub, and restores after a restart.
//!
//! The driver saves the list of children lazily, but it writes this state on demand and confirms each write. Code that
//! must not act before a change is durable calls [`Hub::persist`], and waits until [`Hub::persisted`] reaches the
//! returned write number. `write_confirmed` runs whenever the confirmed number rises.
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

pub use state::DurableState;
pub(crate) use state::Sections;

use crate::driver::Effect;
use crate::hub::{Hub, Step};
use crate::id::{HubId, Member};
use crate::protocol::Attributes;

/// A hub's access to the driver's storage. The default has no storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    is_present: bool,
    /// The state that an earlier incarnation of this node wrote last.
    restored: Option<DurableState>,
    /// The last state that this incarnation asked the driver to write. Its number is `requested`.
    latest: Option<DurableState>,
    requested: u64,
    confirmed: u64,
    /// The attributes that this node is configured with.
    configured: Attributes,
    /// The labels that describe a current capability of this node (`Steer::Offer`). They are not saved, because the
    /// program sets them again after a restart.
    pub(crate) offered: crate::spec::Labels,
    answers: Vec<answers::Waiting>,
}

impl Disk {
    /// Creates a `Disk` whose stored state is `last`. A state that belongs to another hub or node name is ignored,
    /// since it was copied from elsewhere or the node was renamed.
    pub(crate) fn holding(last: Option<DurableState>, hub: &HubId, me: &Member) -> Self {
        let restored = last.filter(|state| state.hub() == hub && state.by().node == me.node);
        Self { is_present: true, restored, ..Self::default() }
    }

    pub(crate) fn is_present(&self) -> bool {
        self.is_present
    }

    /// The state that an earlier incarnation of this node wrote last, confirmed or not.
    pub(crate) fn restored(&self) -> Option<&DurableState> {
        self.restored.as_ref()
    }
}

impl Hub {
    /// Whether the driver stores this hub's [`DurableState`].
    #[must_use]
    pub fn has_disk(&self) -> bool {
        self.disk.is_present
    }

    /// Asks the driver to write the current state, unless it is unchanged since the last request. Returns the number of
    /// the write that contains this state. Without a disk it returns 0, which counts as confirmed.
    pub(crate) fn persist(&mut self, step: &mut Step<'_>) -> u64 {
        if !self.has_disk() {
            return 0;
        }
        let state = DurableState::new(self.config.id.clone(), self.me.clone(), self.sections());
        if self.disk.latest.as_ref() != Some(&state) {
            self.disk.requested += 1;
            self.disk.latest = Some(state.clone());
            step.fx.push(Effect::Persist { number: self.disk.requested, state: state.into() });
        }
        self.disk.requested
    }

    /// The number of the last write that is durable. A write replaces all earlier ones.
    pub(crate) fn persisted(&self) -> u64 {
        self.disk.confirmed
    }

    /// Collects the values to save from placement, settings, quorum and this node's attributes.
    fn sections(&self) -> Sections {
        Sections {
            pause: self.placement.pause().clone(),
            settings: self.settings.saved(),
            quorum: self.quorum.promises(),
            ..self.disk.sections_of(&self.attributes)
        }
    }

    /// Overwrites the saved state if a changed configuration has made it outdated. Otherwise a return to the old
    /// configuration would bring the outdated values back.
    pub(crate) fn replace_outdated_state(&mut self, step: &mut Step<'_>) {
        if self.disk.requested == 0 && self.disk.has_outdated_attributes() {
            self.persist(step);
        }
    }

    /// Handles the driver's confirmation. It ignores a number that is outdated or was never requested.
    pub(crate) fn confirm_write(&mut self, step: &mut Step<'_>, number: u64) {
        if self.disk.confirmed < number && number <= self.disk.requested {
            self.disk.confirmed = number;
            self.write_confirmed(step);
        }
    }

    /// Continues everything that waits for [`Hub::persisted`] to rise.
    fn write_confirmed(&mut self, step: &mut Step<'_>) {
        self.answer_saved(step, step.now);
        self.promises_saved(step);
    }
}
