//! An operator's view of the inbox.

use super::{Durables, Erasure, require_own_store};
use crate::backup::INBOX;
use crate::error::DurableError;
use crate::store::inbox::{InboxBacklog, InboxChange, InboxMessage, InboxRead};
use crate::tasks::DurableLayer;
use crate::tasks::inbox_health::inspect_inbox;

impl Durables {
    /// How many messages wait in the inbox, for each kind that has any.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn inbox_backlog(&self) -> Result<Vec<InboxBacklog>, DurableError> {
        let node = self.inbox_node()?;
        Ok(node
            .ask_store(node.state.storage.inbox()?.backlog(node.layer.hub().id().as_str()))
            .await?)
    }

    /// A page of the inbox's messages for a kind, with numbers above `after`. Begin with 0. The last page is empty.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn inbox_messages(
        &self,
        kind: &str,
        only_parked: bool,
        after: u64,
    ) -> Result<Vec<InboxMessage>, DurableError> {
        inbox_page(self.inbox_node()?, Some(kind), "", only_parked, after).await
    }

    /// Gives those of these messages that have failed new attempts, at once. Returns their number.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn retry_inbox_messages(&self, numbers: &[u64]) -> Result<usize, DurableError> {
        let node = self.inbox_node()?;
        Ok(node
            .state
            .storage
            .change_inbox(&node.layer, &InboxChange::Retry(numbers.to_vec()))
            .await?)
    }

    /// Removes these messages from the inbox. Returns how many were still there. Those never take effect.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn drop_inbox_messages(&self, numbers: &[u64]) -> Result<usize, DurableError> {
        let node = self.inbox_node()?;
        Ok(node
            .state
            .storage
            .change_inbox(&node.layer, &InboxChange::Drop(numbers.to_vec()))
            .await?)
    }

    fn inbox_node(&self) -> Result<&DurableLayer, DurableError> {
        self.open_node().and_then(|node| require_own_store(node).map(|()| node))
    }
}

/// The first flaw of the inbox's schema, and the SQL that mends all flaws.
pub async fn inbox_repair(durables: &Durables) -> Result<Option<(&'static str, String)>, DurableError> {
    let found = inspect_inbox(durables.inbox_node()?).await?;
    Ok(found.flaw.map(|flaw| (flaw, found.sql)))
}

async fn inbox_page(
    node: &DurableLayer,
    kind: Option<&str>,
    prefix: &str,
    only_parked: bool,
    after: u64,
) -> Result<Vec<InboxMessage>, DurableError> {
    let kind = kind.map(str::to_owned);
    let read = InboxRead::List {
        after,
        kind,
        prefix: prefix.to_owned(),
        only_parked,
        limit: 1_000,
        bytes: 1 << 20,
    };

    Ok(node
        .ask_store(node.state.storage.inbox()?.messages(node.layer.hub().id().as_str(), &read))
        .await?)
}

/// Counts the waiting and parked messages to the children that an erasure selects, and drops them if it is confirmed.
/// The kind [`INBOX`] stands for all kinds that this node lacks.
pub(crate) async fn erase_inbox(node: &DurableLayer, kind: &str, erasure: &Erasure) -> Result<u64, DurableError> {
    if node.state.storage.inbox().is_err() {
        return Ok(0);
    }

    let kind = (kind != INBOX).then_some(kind);
    let mut after = 0;
    let mut count = 0;
    loop {
        let mut page = inbox_page(node, kind, &erasure.prefix, false, after).await?;
        let Some(last) = page.last() else { return Ok(count) };
        after = last.number;
        page.retain(|it| !erasure.exact || it.id == erasure.prefix);
        page.retain(|it| kind.is_some() || node.kind(&it.kind).is_err());

        let numbers: Vec<_> = page.iter().map(|it| it.number).collect();
        count += numbers.len() as u64;
        if erasure.confirmed && !numbers.is_empty() {
            node.state
                .storage
                .change_inbox(&node.layer, &InboxChange::Drop(numbers))
                .await?;
        }
    }
}
