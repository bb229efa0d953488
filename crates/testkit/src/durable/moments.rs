//! The check of [`Promise::ConsistentBackup`]. It follows the writes that land, and does not rely on the store's snapshot.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_durable::__private::simulation::{Content, Tables, key};
use process_hub_durable::store::Key;

use super::oracle::named;
use crate::failure::Promise;
use crate::invariants::Verdict;

pub(super) type Contents = BTreeMap<Key, Content>;

pub(super) fn stored_by_child(tables: &Tables) -> Contents {
    let inbox = tables
        .inbox
        .0
        .iter()
        .filter_map(|((hub, _), it)| Some(key(hub, &it.kind, it.id.parse().ok()?)));

    tables
        .heads
        .keys()
        .cloned()
        .chain(inbox)
        .map(|key| (key.clone(), Content::stored(tables, &key)))
        .collect()
}

fn holds(all: &Contents, key: &Key, content: &Content) -> bool {
    content == all.get(key).unwrap_or(&Content::default())
}

pub(super) fn differing(one: &Contents, other: &Contents) -> BTreeSet<Key> {
    let changed = one
        .iter()
        .chain(other)
        .filter(|(key, it)| !holds(one, key, it) || !holds(other, key, it));
    changed.map(|(key, _)| key.clone()).collect()
}

/// The store when a backup began, and each write since then.
pub(super) struct Moments {
    first: Contents,
    changes: Vec<(Key, Content)>,
}

impl Moments {
    pub(super) fn new(tables: &Tables) -> Self {
        Self { first: stored_by_child(tables), changes: Vec::new() }
    }

    pub(super) fn changed(&mut self, tables: &Tables, key: &Key) {
        self.changes.push((key.clone(), Content::stored(tables, key)));
    }

    pub(super) fn check(self, backup: &Contents) -> Verdict {
        let mut wrong = differing(&self.first, backup);
        for (key, content) in self.changes {
            if wrong.is_empty() {
                break;
            }
            wrong.remove(&key);
            wrong.extend((!holds(backup, &key, &content)).then_some(key));
        }

        wrong.first().map_or(Ok(()), |key| {
            let text = format!("the store has not equalled a backup at any moment: at its end, {} differs", named(key));
            Err((Promise::ConsistentBackup, text))
        })
    }
}
