//! The items that only ProcessHub's own simulators use. They can change in any release.

pub mod shrink;
pub mod story;

use process_hub_core::id::ChildId;

use crate::checks::Part;
use crate::checks::contract::Premises;

/// Records that a node of this part keeps messages for the child, which only a test that sees the core can know.
pub fn keeps_messages_for(part: &mut Part, child: &ChildId) {
    part.keeps_messages_for(child);
}

/// Declares that the history shows each cast that a fault puts at risk.
pub fn show_all_risks(premises: &mut Premises) {
    premises.shows_all_risks = true;
}
