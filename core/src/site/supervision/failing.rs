//! Recent failure reasons of children. They are kept for operators, and as hints for a node's trials.

use alloc::collections::BTreeMap;

use smol_str::SmolStr;

use crate::id::NodeId;
use crate::registry::Key;
use crate::site::supervision::Supervisor;

/// The maximum number of remembered failures. Each reason takes up to 1 KiB.
const MAX_FAILURES: usize = 1_024;

/// The last failure of each child that has not come up since. Equality and hashing ignore the contents.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastFailures(BTreeMap<Key, (NodeId, SmolStr)>);

impl LastFailures {
    /// Records a child's failure on a node. A full table evicts another child, which is recorded again at its next
    /// failure.
    pub(crate) fn note(&mut self, key: &Key, node: &NodeId, reason: SmolStr) {
        if self.0.len() >= MAX_FAILURES && !self.0.contains_key(key) {
            self.0.pop_first();
        }
        self.0.insert(key.clone(), (node.clone(), reason));
    }

    /// Clears a child's failure if it happened on `node`, where a copy now serves.
    pub(crate) fn clear_on(&mut self, key: &Key, node: &NodeId) {
        if self.of(key).is_some_and(|(failed, _)| failed == node) {
            self.0.remove(key);
        }
    }

    /// Where a child failed last, and why.
    pub(crate) fn of(&self, key: &Key) -> Option<&(NodeId, SmolStr)> {
        self.0.get(key)
    }
}

impl PartialEq for LastFailures {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LastFailures {}

impl core::hash::Hash for LastFailures {
    fn hash<H: core::hash::Hasher>(&self, _: &mut H) {}
}

impl Supervisor {
    pub(crate) fn note_failure(&mut self, key: &Key, node: &NodeId, reason: SmolStr) {
        self.last_failures.note(key, node, reason);
    }

    /// Notes a failure after which the child's state waits on `node`.
    pub(crate) fn note_waiting_state(&mut self, key: &Key, node: &NodeId, reason: SmolStr) {
        self.waiting_states.note(key, node, reason.clone());
        self.last_failures.note(key, node, reason);
    }

    pub(crate) fn last_failure_with_state(&self, key: &Key) -> Option<&(NodeId, SmolStr)> {
        self.waiting_states.of(key)
    }

    pub(crate) fn clear_failure(&mut self, key: &Key, node: &NodeId) {
        self.waiting_states.clear_on(key, node);
        self.last_failures.clear_on(key, node);
        self.failed_handovers.reasons.clear_on(key, node);
    }

    pub(crate) fn last_failure(&self, key: &Key) -> Option<&(NodeId, SmolStr)> {
        self.last_failures.of(key)
    }

    /// Forgets the failures of a child that is no longer declared.
    pub(crate) fn child_undeclared(&mut self, key: &Key) {
        self.forget_restarts(key);
        self.last_failures.0.remove(key);
        self.waiting_states.0.remove(key);
        self.failed_handovers.reasons.0.remove(key);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::id::ChildId;

    #[test]
    fn failure_reasons_are_bounded_keeping_the_latest() {
        let mut failing = LastFailures::default();
        let node = NodeId::new("n1").unwrap();
        let key = |child: usize| Key::new(&ChildId::new(alloc::format!("c{child}")).unwrap());
        for child in 0..2 * MAX_FAILURES {
            failing.note(&key(child), &node, "broken".into());
            assert!(failing.of(&key(child)).is_some());
        }
        assert_eq!(failing.0.len(), MAX_FAILURES);

        failing.clear_on(&key(2 * MAX_FAILURES - 1), &NodeId::new("n2").unwrap());
        assert!(failing.of(&key(2 * MAX_FAILURES - 1)).is_some(), "a copy on another node does not clear it");
        failing.clear_on(&key(2 * MAX_FAILURES - 1), &node);
        assert!(failing.of(&key(2 * MAX_FAILURES - 1)).is_none());
    }
}
