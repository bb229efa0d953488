//! Pages of rows, and how changes that the store does not have yet are merged into them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use bytes::Bytes;

use crate::store::{Entry, Select};

/// Rows to put, or to remove (`None`), by their keys.
pub(crate) type Changes = BTreeMap<Bytes, Option<Entry>>;

/// The first rows of a [`Select`]. Removals can leave a page empty although more rows follow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    /// The last key that the page covers, if more rows may follow it.
    pub(crate) last: Option<Bytes>,
}

impl Page {
    /// Applies `layers`, the oldest first, to this page of a range. Keeps at most `limit` rows.
    pub(crate) fn under<'a>(self, select: &Select, limit: usize, layers: impl Iterator<Item = &'a Changes>) -> Self {
        let (covered, is_ascending) = match (select, &self.last) {
            (Select::Ascending(from, to) | Select::Descending(from, to), _) if from >= to => return Self::default(),
            (Select::Ascending(from, to), last) => {
                ((Included(from), last.as_ref().map_or(Excluded(to), Included)), true)
            }
            (Select::Descending(from, to), last) => ((Included(last.as_ref().unwrap_or(from)), Excluded(to)), false),
            (Select::Keys(_) | Select::Expiring, _) => return self,
        };

        let mut merged: Changes = self.entries.into_iter().map(|entry| (entry.key.clone(), Some(entry))).collect();
        for layer in layers {
            merged.extend(
                layer
                    .range::<Bytes, _>(covered)
                    .map(|(key, change)| (key.clone(), change.clone())),
            );
        }

        let mut entries: Vec<_> = merged.into_values().flatten().collect();
        if !is_ascending {
            entries.reverse();
        }
        if entries.len() <= limit {
            return Self { entries, last: self.last };
        }

        entries.truncate(limit);
        Self { last: entries.last().map(|entry| entry.key.clone()), entries }
    }

    /// The part of `select` that follows this page. `None` if the page covers all of it.
    pub(crate) fn rest(&self, select: Select) -> Option<Select> {
        let last = self.last.as_ref()?;
        match select {
            Select::Keys(keys) => Some(Select::Keys(keys.into_iter().skip_while(|key| key != last).skip(1).collect())),
            Select::Ascending(_, to) => Some(Select::Ascending([last, &b"\0"[..]].concat().into(), to)),
            Select::Descending(from, _) => Some(Select::Descending(from, last.clone())),
            Select::Expiring => None,
        }
    }
}
