//! What a driver needs to start a child once for callers on many nodes.

use crate::hub::Hub;
use crate::id::{ChildId, Member};
use crate::message::Phase;
use crate::registry::Key;

impl Hub {
    /// The member that declares a child of this name on behalf of all others, so that no two starts of it are concurrent. It is
    /// the child's home.
    ///
    /// `None` while this node may lack a start by the starter of an earlier view: until the view is complete, until it has compared
    /// its declared set with each member's, and while another node has a copy of the child.
    #[must_use]
    pub fn starter(&self, id: &ChildId) -> Option<Member> {
        let key = Key::new(id);
        let has_copy = self.registry.record(&key).is_some_and(|record| record.theirs(&self.registry).next().is_some());
        let compared = self.replication.pulls.deadline().is_none() || self.partners().all(|peer| peer.ever_compared);
        if has_copy || !compared || self.phase == Phase::Joining || !self.view.is_complete() {
            return None;
        }
        let (node, seat) = self.view.members().get_key_value(self.view.home(key.hash)?)?;
        (seat.phase == Phase::Ready).then(|| Member { node: node.clone(), boot: seat.boot })
    }
}
