//! The attributes of this node that operators have changed.
//!
//! An operator's weight or labels are saved together with the configured value that they override. They are restored
//! only if the node is still configured with that value, so that a change of the configuration takes effect.

use super::{Disk, Sections};
use crate::hashing::MAX_WEIGHT;
use crate::wire::protocol::Attributes;

impl Disk {
    /// Returns the attributes with which the node starts: the `configured` ones, overridden by the operators' saved
    /// changes that still apply.
    pub(crate) fn restore_attributes(&mut self, configured: Attributes) -> Attributes {
        self.configured_attributes = configured.clone();
        let Some(saved) = self.restored().map(super::SavedState::sections) else { return configured };
        let weight = restore_override(&saved.weight, &configured.weight).filter(|weight| *weight <= MAX_WEIGHT);
        let labels = restore_override(&saved.labels, &configured.labels).filter(|labels| labels.are_within_limits());
        Attributes {
            cordoned: saved.cordoned,
            draining: saved.draining,
            weight: weight.unwrap_or(configured.weight),
            labels: labels.unwrap_or_else(|| configured.labels.clone()),
            ..configured
        }
    }

    /// Converts `attributes` to the sections in which they are saved on disk. All other sections keep their defaults.
    pub(crate) fn sections_of(&self, attributes: &Attributes) -> Sections {
        Sections {
            cordoned: attributes.cordoned,
            draining: attributes.draining,
            weight: override_of(&self.configured_attributes.weight, &attributes.weight),
            labels: override_of(&self.configured_attributes.labels, &attributes.labels.without(&self.offered_labels)),
            ..Sections::default()
        }
    }

    /// Whether the saved state overrides a configured weight or set of labels that has since changed. It must then be
    /// overwritten, or a return to the old configuration would bring the outdated values back.
    pub(crate) fn is_outdated(&self) -> bool {
        let Some(saved) = self
            .restored()
            .filter(|_| self.last_requested_write == 0)
            .map(super::SavedState::sections)
        else {
            return false;
        };

        saved
            .weight
            .as_ref()
            .is_some_and(|(replaced, _)| *replaced != self.configured_attributes.weight)
            || saved
                .labels
                .as_ref()
                .is_some_and(|(replaced, _)| *replaced != self.configured_attributes.labels)
    }
}

fn override_of<T: Clone + PartialEq>(configured: &T, present: &T) -> Option<(T, T)> {
    (configured != present).then(|| (configured.clone(), present.clone()))
}

fn restore_override<T: Clone + PartialEq>(saved: &Option<(T, T)>, configured: &T) -> Option<T> {
    saved
        .as_ref()
        .filter(|(replaced, _)| replaced == configured)
        .map(|(_, value)| value.clone())
}
