//! Searches the index of a kind, and brings it up to date. Both go to the store, and wake no child.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::sync::Arc;

use process_hub_typed::{ChildId, Runtime};
use serde::{Deserialize, Serialize};

use super::Durables;
use super::calling::TIMEOUT;
use super::catalog::{BATCH, load, require_own_store};
use crate::error::{DurableError, ErrorKind};
use crate::index::{Index, IndexVersions, Search, SearchPage};
use crate::machine::{Address, Maintenance};
use crate::record::Record;
use crate::store::{RowWrite, Write, Written};
use crate::tasks::DurableLayer;

/// How many children one step of a reindex looks at.
const PAGE: usize = 1_024;
/// How often a child is tried if it changes each time, and still lacks the index.
const ATTEMPTS: usize = 8;

/// One step of [`Durables::reindex`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reindexed {
    /// How many children have got a new index.
    pub written: usize,
    /// The children that could not be indexed, each with the reason.
    pub failed: Vec<(ChildId, String)>,
    /// Where the next step begins. `None` after the last one.
    pub next: Option<ChildId>,
}

impl Durables {
    /// Finds children by their [index](crate::Durable::index). A page shows every call that was acknowledged before it
    /// was asked for. Several pages are no snapshot: a child whose value changes can be on two of them, or on none.
    ///
    /// # Errors
    /// [`ErrorKind::IndexOutdated`]. When the kind is unknown or has no index, the search is invalid, the store fails,
    /// or a restore is under way.
    pub async fn search(&self, kind: &str, search: &Search) -> Result<SearchPage, DurableError> {
        let (node, kind) = self.with_index(kind)?;
        if let Some(reason) = self.maintenance().filter(|reason| *reason != Maintenance::Backup) {
            return Err(reason.error());
        }

        let config = &node.state.config;
        let read = search.read(config.kinds[kind].space.clone(), config.kinds[kind].index_version);
        let mut read = read.map_err(|problem| DurableError::new(ErrorKind::Invalid, problem))?;

        let busy =
            || DurableError::new(ErrorKind::Overloaded, "too many searches wait on this node: send fewer at once");
        let _permit = node
            .layer
            .within(TIMEOUT / 3, node.state.side_reads.permit_search())
            .await
            .ok_or_else(busy)?;

        let name = node.state.names[kind];
        let declared = node.state.kinds[kind].declared_index();
        read.versions = IndexVersions::default().alike(name, declared, &read.name);

        let mut found = node.ask_store(node.state.storage.index()?.search(&read)).await?;
        if found.is_partial {
            // Rule 88: a later release may have left this name unchanged.
            let control = node.state.storage.control(&node.layer).await?;
            let alike = control.unwrap_or_default().indexes.alike(name, declared, &read.name);
            if std::mem::replace(&mut read.versions, alike) != read.versions {
                found = node.ask_store(node.state.storage.index()?.search(&read)).await?;
            }
        }

        search.page(found, config, kind)
    }

    /// Gives this node's version of the index to the next children after `after` that lack it. Calls go on meanwhile.
    /// Repeat it with [`Reindexed::next`] until that is `None`. The nodes do this by themselves, unless the kind has
    /// turned [`AUTO_REINDEX`](crate::Durable::AUTO_REINDEX) off.
    ///
    /// # Errors
    /// When the kind is unknown or has no index, the store fails, or the hub is in maintenance. It is safe to
    /// repeat the step.
    pub async fn reindex(&self, kind: &str, after: Option<&ChildId>) -> Result<Reindexed, DurableError> {
        let (node, number) = self.with_index(kind)?;
        let ids = self.list(kind, after, PAGE).await?;
        let began = node.layer.now();
        let mut step = Reindexed::default();
        for batch in ids.chunks(BATCH) {
            self.maintenance().map_or(Ok(()), |reason| Err(reason.error()))?;
            reindex(node, number, batch.to_vec(), &mut step).await?;
            if node.layer.now().since(began).as_secs() >= 2 {
                return Ok(Reindexed { next: batch.last().cloned(), ..step });
            }
        }

        Ok(Reindexed { next: ids.get(PAGE - 1).cloned(), ..step })
    }

    fn with_index(&self, name: &str) -> Result<(&DurableLayer, usize), DurableError> {
        let (node, kind) = self.with_store(name)?;
        require_own_store(node)?;
        if node.state.config.kinds[kind].index_version == 0 {
            let text = format!("kind `{name}` has no index: give it `index`, and set its `INDEX_VERSION` to 1");
            return Err(DurableError::new(ErrorKind::Invalid, text));
        }

        Ok((node, kind))
    }
}

/// This node's index of a head's state, if the head has another. Even one of the same version can differ, after a
/// migration of the state.
pub(crate) async fn newer_index(node: &DurableLayer, kind: usize, head: &Record) -> Result<Option<Arc<Index>>, String> {
    let is_indexed = node.state.config.kinds[kind].index_version > 0;
    let Some(state) = head.state.clone().filter(|_| is_indexed) else { return Ok(None) };
    let index = node.layer.guard(TIMEOUT, async { node.state.kinds[kind].index(state) }).await;
    Ok(index
        .map_err(|error| error.to_string())??
        .filter(|index| Some(index) != head.index.as_ref()))
}

/// Rewrites the heads that lack the index. To an awake child that is a conflict like any other (rules 2 and 5).
async fn reindex(
    node: &DurableLayer,
    kind: usize,
    mut ids: Vec<ChildId>,
    step: &mut Reindexed,
) -> Result<(), DurableError> {
    for _ in 0..ATTEMPTS {
        let found = load(node, kind, &ids).await?;
        let terms = node.terms();
        let mut writes = Vec::new();
        for (id, (expected, body)) in ids.drain(..).zip(found).filter_map(|(id, found)| Some((id, found?))) {
            let indexed = async {
                let head = Record::decode(&body).map_err(|refusal| refusal.text)?;
                Ok(newer_index(node, kind, &head)
                    .await?
                    .map(|index| Record { index: Some(index), ..head }))
            };

            match indexed.await {
                Ok(Some(record)) => {
                    let key = node.state.config.key(&Address::new(kind, id));
                    let row = record.row(terms.wall_ms - terms.expiry_ms);
                    let head = Write { key, expected: Some(expected), version: node.new_version(), row };
                    writes.push(RowWrite { index: record.index, ..head.into() });
                }
                Ok(None) => {}
                Err(problem) => step.failed.push((id, problem)),
            }
        }

        let tried = Vec::from_iter(writes.iter().map(|write| write.head.key.id.clone()));
        let written = if writes.is_empty() {
            Vec::new()
        } else {
            node.state.storage.write(&node.layer, writes).await
        };

        for (id, written) in tried.into_iter().zip(written) {
            match written {
                Written::Done => step.written += 1,
                Written::Conflict => ids.push(id),
                Written::Unknown(error) => return Err(error.into()),
            }
        }

        if ids.is_empty() {
            break;
        }
    }

    let problem = "a node with another version of the index keeps changing it: upgrade that node";
    step.failed.extend(ids.into_iter().map(|id| (id, problem.to_owned())));
    Ok(())
}
