//! The changes of one child's metadata: their part of `SURVIVES`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::NodeId;
use process_hub_core::metadata::MetadataChange;
use process_hub_core::spec::{MetaValue, Metadata};

use crate::checks::check::{Check, Verdict};
use crate::checks::event::Outcome;

/// A key, with its value or without one.
type Entry = (String, Option<MetaValue>);

#[derive(Debug, Default)]
pub(crate) struct Changes {
    nodes: BTreeMap<NodeId, Listed>,
    /// The entries that successful changes have replaced, by start.
    replaced: BTreeMap<u64, BTreeSet<Entry>>,
    /// The keys that any caller has asked to remove.
    removals: BTreeSet<String>,
}

/// The start that a node lists.
#[derive(Debug, Default)]
struct Listed {
    start: u64,
    metadata: Metadata,
    /// The entries that the node listed when each open change began.
    open_changes: BTreeMap<u64, Vec<Entry>>,
}

impl Changes {
    /// A node lists this start, or none. An open change may now concern either start, and so promises nothing.
    pub(crate) fn listed(&mut self, node: &NodeId, start: Option<u64>) {
        match start {
            Some(start) if self.nodes.get(node).is_some_and(|listed| listed.start == start) => {}
            Some(start) => drop(self.nodes.insert(node.clone(), Listed { start, ..Listed::default() })),
            None => drop(self.nodes.remove(node)),
        }
    }

    pub(crate) fn listed_metadata(&mut self, node: &NodeId, metadata: &Metadata) {
        if let Some(listed) = self.nodes.get_mut(node).filter(|listed| listed.metadata != *metadata) {
            listed.metadata = metadata.clone();
        }
    }

    pub(crate) fn requested(&mut self, node: &NodeId, request: u64, change: &MetadataChange) {
        self.removals.extend(
            change
                .iter()
                .filter(|(_, value)| value.is_none())
                .map(|(key, _)| key.to_string()),
        );

        if let Some(Listed { metadata, open_changes: open, .. }) = self.nodes.get_mut(node) {
            open.insert(
                request,
                change
                    .iter()
                    .map(|(key, _)| (key.to_string(), metadata.get(key).cloned()))
                    .collect(),
            );
        }
    }

    pub(crate) fn answered(&mut self, node: &NodeId, request: u64, outcome: Outcome) {
        let Some(listed) = self.nodes.get_mut(node) else { return };
        let Some(entries) = listed.open_changes.remove(&request) else { return };
        if outcome == Outcome::Succeeded {
            self.replaced.entry(listed.start).or_default().extend(entries);
        }
    }

    /// Judges the metadata of a start in a part that must know of every answered request.
    pub(crate) fn check_at_rest(&self, start: u64, metadata: &Metadata, verdict: &mut Verdict) {
        for (key, before) in self.replaced.get(&start).into_iter().flatten() {
            let holds = metadata
                .get(key)
                .map_or(self.removals.contains(key), |value| Some(value) != before.as_ref());
            verdict.check(Check::Survives, holds, || {
                format!("a successful change of `{key}` in start {start} is lost: the key has {:?}", metadata.get(key))
            });
        }
    }
}
