//! The oldest instance of each child that this node has listed since it joined. A watcher that arrives with an even
//! older mark has missed an end.

use alloc::collections::BTreeMap;

use crate::monitor::WatchMark;
use crate::registry::Key;

/// A node that has seen this many children change is unlikely to be younger than a watcher's snapshot.
const MAX_CHILDREN: usize = 8_192;

#[derive(Clone, Debug)]
pub(super) enum FirstMarks {
    /// The lowest mark that has left the registry, by the hash of its child.
    Complete(BTreeMap<u64, WatchMark>),
    /// The node may have listed any instance.
    Forgotten,
}

impl Default for FirstMarks {
    fn default() -> Self {
        Self::Complete(BTreeMap::new())
    }
}

impl FirstMarks {
    /// Records a mark whose instance has ended, or has got a new token.
    pub(super) fn mark_gone(&mut self, key: &Key, mark: WatchMark) {
        let Self::Complete(marks) = self else { return };
        let first = marks.entry(key.hash).or_insert(mark);
        *first = mark.min(*first);

        if marks.len() > MAX_CHILDREN {
            *self = Self::Forgotten;
        }
    }

    /// Whether the registry may once have had the marked instance, or an earlier one.
    pub(super) fn may_have_listed(&self, key: &Key, mark: WatchMark) -> bool {
        match self {
            Self::Complete(marks) => marks.get(&key.hash).is_some_and(|first| *first <= mark),
            Self::Forgotten => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::ChildId;

    #[test]
    fn a_full_table_rules_out_no_instance() {
        let key = |number: usize| Key::new(&ChildId::new(alloc::format!("c{number}")).unwrap());
        let mut marks = FirstMarks::default();
        for number in 0..MAX_CHILDREN {
            marks.mark_gone(&key(number), WatchMark(0, 5));
        }
        marks.mark_gone(&key(0), WatchMark(0, 9));
        assert_eq!([4, 5].map(|token| marks.may_have_listed(&key(0), WatchMark(0, token))), [false, true]);

        marks.mark_gone(&key(MAX_CHILDREN), WatchMark(0, 5));
        assert!(marks.may_have_listed(&key(0), WatchMark(0, 4)));
    }
}
