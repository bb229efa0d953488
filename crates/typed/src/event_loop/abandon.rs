//! The driver's share in the account of a leave: the kinds that have no state to lose, and the contents of the
//! instances that still run at the deadline.

use process_hub_core::__private::Accounting;
use process_hub_core::Time;
use process_hub_core::driver::{ChildEvent, Input};
use process_hub_core::id::HubId;

use crate::event_loop::Driver;
use crate::shared::Hub;

impl Driver {
    pub(super) fn accounting(&self, hub: &Hub) -> Accounting {
        let shared = hub.shared();
        let mut accounting = Accounting::default();
        accounting.saves_children = self.saver.is_some();
        accounting.answers_abandon = true;

        for kind in shared.kinds.names() {
            if shared.stateless_kinds.contains(&kind.as_str()) {
                accounting.stored_kinds.insert(kind.clone());
            } else if shared.kinds.get(kind).is_some_and(|it| !it.has_handover()) {
                accounting.kinds_without_handover.insert(kind.clone());
            }
        }

        accounting
    }

    /// Carries out `Effect::Abandon`. The answers are follow-ups, so no other input comes between them.
    pub(super) fn abandon(&mut self, now: Time, hub: HubId) {
        for remains in self.children.kill_for_account(&self.node, &hub) {
            let sequence = remains.sequence;
            let event = ChildEvent::Unhandled { queued: remains.unhandled };
            self.follow_ups.push_back(Input::Child { hub: hub.clone(), sequence, event });
        }

        self.report_cut_off(now);
        self.follow_ups.push_back(Input::Abandoned { hub });
    }
}
