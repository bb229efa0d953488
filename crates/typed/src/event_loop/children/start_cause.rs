//! Derives an instance's [`StartCause`] from the child's history as this node has seen it.

use std::collections::HashSet;

use litemap::LiteMap;
use process_hub_core::id::{ChildId, HubId, Member};
use process_hub_core::registry::Lookup;
use process_hub_core::status::{MemberState, Phase};

use crate::child::StartCause;
use crate::event_loop::Driver;
use crate::shared::Hub;

/// Per hub, the children that existed before this node joined and that it has never seen running. They start as
/// [`StartCause::Recovered`]. Other children need no entry, because the read view knows their previous instance.
#[derive(Debug, Default)]
pub(crate) struct UnseenChildren(LiteMap<HubId, HashSet<ChildId>>);

impl UnseenChildren {
    pub(crate) fn update(&mut self, hub: &Hub, id: &ChildId, lookup: Option<&Lookup>) {
        if lookup.is_none_or(|lookup| !lookup.placements.is_empty()) {
            if let Some(ids) = self.0.get_mut(hub.id()) {
                ids.remove(id);
                if ids.is_empty() {
                    self.0.remove(hub.id());
                }
            }
        } else if *hub.shared().phase.borrow() == Some(Phase::Joining) {
            self.0.entry(hub.id().clone()).or_default().insert(id.clone());
        }
    }

    pub(crate) fn close(&mut self, hub: &HubId) {
        self.0.remove(hub);
    }
}

impl Driver {
    pub(crate) fn start_cause(&self, hub: &HubId, id: &ChildId, standby: bool) -> StartCause {
        if standby {
            return StartCause::Moved;
        }

        match self.children.hub(hub).and_then(|hub| hub.shared().view.predecessor(id)) {
            Some(member) if member == self.shared.member => StartCause::Restarted,
            Some(member) if self.is_lost(hub, &member) => StartCause::TakenOver,
            Some(_) => StartCause::Moved,
            None if self.unseen_children.0.get(hub).is_some_and(|ids| ids.contains(id)) => StartCause::Recovered,
            None => StartCause::New,
        }
    }

    fn is_lost(&self, hub: &HubId, member: &Member) -> bool {
        let in_view = self
            .node
            .hub(hub)
            .is_some_and(|core| core.registry().shown().any(|shown| shown == *member));
        !in_view
            && !self
                .shared
                .members
                .borrow()
                .iter()
                .any(|it| it.member == *member && it.state == MemberState::Left)
    }
}
