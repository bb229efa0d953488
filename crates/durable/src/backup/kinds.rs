//! Finds the kinds that a hub's store has, and retires a kind.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use process_hub_typed::__private::layer::Term;
use process_hub_typed::{ChildId, Hub};

use super::{Archive, INBOX, Maintenance, invalid};
use crate::error::{DurableError, ErrorKind};
use crate::handle::{BATCH, DurableHub, Erasure, erase_inbox, require_own_store};
use crate::index::Index;
use crate::machine::{Control, space};
use crate::record::Record;
use crate::record::rows::PREFIX;
use crate::store::{ListPage, RowPage, RowRead, RowWrite, Select, StateStore, Write, Written};
use crate::tasks::{DurableLayer, is_label_of, is_name, is_shard, is_store_label, one_each};

/// How many rows one write of a purge removes.
const PURGED_ROWS: usize = 1_024;

impl Archive {
    /// The kinds that may have children, sorted: those in the store, whether or not a node has them, and those of all
    /// nodes. The last is [`INBOX`], if the inbox has messages.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn kinds(&self) -> Result<Vec<String>, DurableError> {
        self.kinds_with(&self.control().await?.1).await
    }

    /// Lets this archive import kinds that neither a node nor the store has. Their children sleep until a node has
    /// their kind.
    #[must_use]
    pub fn with_any_kind(self) -> Self {
        Self { takes_any_kind: true, ..self }
    }

    /// Removes the children of a kind that no node has, with their rows, their unsent messages and their messages in the
    /// inbox. Begin with `None`. After some seconds the call returns the `after` of the next call, or `None` once all
    /// children are gone. A call that has failed or was dropped can be repeated.
    ///
    /// # Errors
    /// When a node has the kind or may have it, the hub is in maintenance, a child changes meanwhile, or the store fails.
    pub async fn purge(&self, kind: &str, after: Option<&ChildId>) -> Result<Option<ChildId>, DurableError> {
        let node = self
            .node()
            .ok_or_else(|| invalid("only a node purges a kind: start one on this store"))?;
        require_own_store(node)?;
        node.layer
            .hub()
            .joined()
            .await
            .map_err(|_| invalid("this node has left the hub: ask another node"))?;

        require_unused(node.layer.hub(), kind)?;
        require_known_kinds(node).await?;
        if after.is_none() {
            let all = Erasure { confirmed: true, ..Erasure::default() };
            erase_inbox(node, kind, &all).await?;
        }

        let archive = self.clone().with_any_kind();
        let mut after = after.cloned();
        let is_late = self.timer();
        loop {
            let ListPage { ids, next } = archive.list(kind, after.as_ref(), BATCH).await?;
            self.purge_children(node, kind, ids).await?;
            after = next;

            if after.is_none() {
                node.change_control(|control| _ = control.kinds.remove(kind)).await?;
            }
            if after.is_none() || is_late() {
                return Ok(after);
            }
        }
    }

    pub(super) async fn kinds_with(&self, control: &Control) -> Result<Vec<String>, DurableError> {
        let prefix = space(&self.hub, "");
        let spaces = self.ask(self.store.spaces(&prefix)).await?;
        let stored = spaces.iter().flatten().filter_map(|space| space.strip_prefix(prefix.as_str()));
        let mut kinds: BTreeSet<_> = stored.filter(|kind| is_name(kind)).map(str::to_owned).collect();
        kinds.extend(control.kinds.iter().cloned());
        kinds.extend(self.node().map(declared_kinds).unwrap_or_default());

        if self.has_messages().await? {
            kinds.insert(INBOX.to_owned());
        }

        Ok(kinds.into_iter().collect())
    }

    pub(super) async fn require_kind(&self, kind: &str) -> Result<(), DurableError> {
        let Some(Err(unknown)) = self.node().map(|node| node.kind(kind)).filter(|_| kind != INBOX) else {
            return Ok(());
        };
        let is_known = self.takes_any_kind && is_name(kind) || self.kinds().await?.iter().any(|known| known == kind);
        if is_known { Ok(()) } else { Err(unknown) }
    }

    /// Adds an imported kind to the control record, since no node may ever do that.
    pub(super) async fn register_kind(&self, kind: &str) -> Result<(), DurableError> {
        if let Some(node) = self.node().filter(|node| node.kind(kind).is_err())
            && self.control().await?.1.lacks_kinds(&[kind])
        {
            node.change_control(|control| control.add_kinds(&[kind])).await?;
        }
        Ok(())
    }

    /// No node cleans up after these children, so their rows are removed here. Rule 30: a head is removed with its last
    /// rows. Until then it refuses calls, like the head of an unfinished import.
    async fn purge_children(&self, node: &DurableLayer, kind: &str, mut ids: Vec<ChildId>) -> Result<(), DurableError> {
        let rows = self.store.rows().filter(|_| self.terms().has_rows);
        let unfinished = Record { is_importing: true, ..Record::default() }.row(0);
        let index = Index::change(&Index::unknown(), &None).filter(|_| rows.is_some());
        while !ids.is_empty() {
            let select = Select::Ascending(Bytes::new(), vec![0xff; PREFIX].into());
            let limit = PURGED_ROWS / ids.len();
            let read = |id| RowRead { key: self.key(kind, id), select: select.clone(), limit, value_bytes: None };
            let pages = match &rows {
                Some(rows) => {
                    let reads: Vec<_> = ids.iter().map(read).collect();
                    one_each(self.ask(rows.read(&reads)).await?, reads.len())?
                }
                None => {
                    let heads = self.load(kind, &ids).await?.into_iter();
                    heads
                        .map(|found| RowPage::new(found.map(|(version, _)| version), Vec::new()))
                        .collect()
                }
            };

            let mut writes = Vec::new();
            for (id, page) in std::mem::take(&mut ids)
                .into_iter()
                .zip(pages)
                .filter(|(_, page)| page.version.is_some())
            {
                let row = unfinished.clone().filter(|_| page.entries.len() == limit);
                let head = Write {
                    key: self.key(kind, &id),
                    expected: page.version,
                    version: node.new_version(),
                    row,
                };

                ids.extend(head.row.is_some().then_some(id));
                let removals = page.entries.into_iter().map(|entry| entry.key).collect();
                writes.push(RowWrite { removals, index: index.clone(), ..head.into() });
            }

            for written in node.state.storage.write(&node.layer, writes).await {
                match written {
                    Written::Done => {}
                    Written::Unknown(error) => return Err(error.into()),
                    Written::Conflict => {
                        let text =
                            format!("a node still writes children of kind `{kind}`: stop that node, and try again");
                        return Err(DurableError::new(ErrorKind::Overloaded, text));
                    }
                }
            }
        }

        Ok(())
    }
}

/// Stops the shards of a kind that no node has any more, and returns their number. The kind's children stay in the store
/// and in backups, and wake again if a node gets the kind. The hub needs no store.
///
/// # Errors
/// When a member has the kind, the hub is in maintenance, or the shards cannot be stopped.
pub async fn retire(hub: &Hub, kind: &str) -> Result<usize, DurableError> {
    require_unused(hub, kind)?;
    let ids = (0..=u8::MAX).filter_map(|number| ChildId::new(format!("{kind}.shard.{number}")).ok());
    let is_declared = |id: &ChildId| {
        hub.child(id)
            .lookup()
            .and_then(|it| it.spec)
            .is_some_and(|spec| is_shard(&spec))
    };

    let shards: Vec<_> = ids.filter(is_declared).collect();
    let count = shards.len();
    if count > 0 {
        hub.stop_children(shards)
            .await
            .map_err(|error| DurableError::new(ErrorKind::Timeout, error))?;
    }

    Ok(count)
}

/// This node's kinds, and the kinds that have shards.
pub(super) fn declared_kinds(node: &DurableLayer) -> BTreeSet<String> {
    let mut kinds: BTreeSet<_> = node.state.names.iter().map(ToString::to_string).collect();
    let _ = node.layer.page(&[Term::Shard], None, 0, |row| {
        kinds.extend(row.spec().map(|spec| spec.kind.to_string()));
        false
    });
    kinds
}

/// Fails unless the labels of every other node show its kinds. A node drops these labels when it loses its store.
async fn require_known_kinds(node: &DurableLayer) -> Result<(), DurableError> {
    let checkup = node.layer.checkup().await;
    // The protocol of a node that is down counts as 0.
    if let Some(absent) = checkup.as_ref().and_then(|checkup| checkup.nodes_below(1).next()) {
        return Err(invalid(format!(
            "node {absent} is down, and may have the kind: start it without the kind, or run `process-hub forget {absent}`"
        )));
    }

    let own = &node.layer.hub().member().node;
    let steering = node.layer.hub().operator().steering();
    let mut others = steering.nodes.iter().filter(|(name, _)| *name != own);
    others.find(|(_, it)| !it.labels.iter().any(|label| is_store_label(label))).map_or(Ok(()), |(name, _)| {
        Err(invalid(format!(
            "node {name} hosts no durable children now, so its kinds are unknown: let it reach the store, or stop and \
             forget it"
        )))
    })
}

fn require_unused(hub: &Hub, kind: &str) -> Result<(), DurableError> {
    if !is_name(kind) {
        return Err(invalid(format!("{kind:?} is no name of a durable kind: correct the name")));
    }

    let durables = hub.durables();
    let steering = hub.operator().steering();
    // In maintenance no node has the labels that show its kinds.
    durables.maintenance().map(Maintenance::error).map_or(Ok(()), Err)?;

    let offers = steering
        .nodes
        .iter()
        .find(|(_, it)| it.labels.iter().any(|label| is_label_of(label, kind)));
    let own = durables.kinds().contains(&kind).then(|| &hub.member().node);
    own.or(offers.map(|(node, _)| node)).map_or(Ok(()), |node| {
        Err(invalid(format!("node {node} has the kind `{kind}`: first restart every node without that kind")))
    })
}
