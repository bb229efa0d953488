//! What a driver needs to start a child once for callers on many nodes.

use alloc::vec::Vec;

use crate::hashing::Subject;
use crate::hub::Hub;
use crate::id::{ChildId, Member};
use crate::message::Phase;
use crate::registry::Key;
use crate::time::Time;

impl Hub {
    /// The member that declares a child of this name on behalf of all others, so that no two starts of it are concurrent. It is
    /// the child's owner where the name decides that.
    ///
    /// `None` while this node may lack a start by the starter of an earlier view: until the view is complete, until it has compared
    /// its declared set with each member's, and while another node has a copy of the child.
    #[must_use]
    pub fn starter(&self, id: &ChildId) -> Option<Member> {
        let key = Key::new(id);
        let has_copy = self.registry.record(&key).is_some_and(|record| record.theirs(&self.registry).next().is_some());
        let compared = self.pulls.deadline().is_none() || self.partners().all(|peer| peer.compared_at > Time::ZERO);
        if has_copy || !compared || self.phase == Phase::Joining || !self.view.is_complete() {
            return None;
        }
        let (hash, members) = (key.hash, self.view.members());
        let node = self.view.owners(&Subject::undeclared(hash)).first().copied().or_else(|| {
            let ready: Vec<_> = members.iter().filter(|(_, seat)| seat.phase == Phase::Ready).collect();
            Some(ready[hash.checked_rem(ready.len() as u64)? as usize].0)
        })?;
        Some(Member { node: node.clone(), boot: members.get(node)?.boot })
    }
}
