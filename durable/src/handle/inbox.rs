//! An operator's view of the inbox.

use super::{Durables, Erasure, require_own_store};
use crate::backup::INBOX;
use crate::error::DurableError;
use crate::store::inbox::{InboxBacklog, InboxChange, InboxMessage, InboxRead};
use crate::tasks::DurableLayer;

impl Durables {
    /// How many messages wait in the inbox, for each kind that has any.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn inbox_backlog(&self) -> Result<Vec<InboxBacklog>, DurableError> {
        let node = self.inbox_node()?;
        Ok(node.ask_store(node.inbox()?.backlog(node.layer.hub().id().as_str())).await?)
    }

    /// The first flaw of the inbox's schema, and the SQL that mends all flaws.
    #[doc(hidden)]
    pub async fn inbox_repair(&self) -> Result<Option<(&'static str, String)>, DurableError> {
        let found = self.inbox_node()?.inspect_inbox().await?;
        Ok(found.flaw.map(|flaw| (flaw, found.sql)))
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
        self.inbox_node()?.inbox_page(Some(kind), "", only_parked, after).await
    }

    /// Gives those of these messages that have failed new attempts, at once. Returns their number.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn retry_inbox_messages(&self, numbers: &[u64]) -> Result<usize, DurableError> {
        Ok(self.inbox_node()?.change_inbox(&InboxChange::Retry(numbers.to_vec())).await?)
    }

    /// Removes these messages from the inbox. Returns how many were still there. Those never take effect.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn drop_inbox_messages(&self, numbers: &[u64]) -> Result<usize, DurableError> {
        Ok(self.inbox_node()?.change_inbox(&InboxChange::Drop(numbers.to_vec())).await?)
    }

    fn inbox_node(&self) -> Result<&DurableLayer, DurableError> {
        self.open_node().and_then(|node| require_own_store(node).map(|()| node))
    }
}

impl DurableLayer {
    async fn inbox_page(
        &self,
        kind: Option<&str>,
        prefix: &str,
        only_parked: bool,
        after: u64,
    ) -> Result<Vec<InboxMessage>, DurableError> {
        let (kind, prefix) = (kind.map(str::to_owned), prefix.to_owned());
        let read = InboxRead::List { after, kind, prefix, only_parked, limit: 1_000, bytes: 1 << 20 };
        Ok(self.ask_store(self.inbox()?.messages(self.layer.hub().id().as_str(), &read)).await?)
    }

    /// Counts the waiting and parked messages to the children that an erasure selects, and drops them if it is confirmed.
    /// The kind [`INBOX`] stands for all kinds that this node lacks.
    pub(crate) async fn erase_inbox(&self, kind: &str, erasure: &Erasure) -> Result<u64, DurableError> {
        if self.inbox().is_err() {
            return Ok(0);
        }
        let (kind, mut after, mut count) = ((kind != INBOX).then_some(kind), 0, 0);
        loop {
            let mut page = self.inbox_page(kind, &erasure.prefix, false, after).await?;
            let Some(last) = page.last() else { return Ok(count) };
            after = last.number;
            page.retain(|it| !erasure.exact || it.id == erasure.prefix);
            page.retain(|it| kind.is_some() || self.kind(&it.kind).is_err());
            let numbers: Vec<_> = page.iter().map(|it| it.number).collect();
            count += numbers.len() as u64;
            if erasure.confirmed && !numbers.is_empty() {
                self.change_inbox(&InboxChange::Drop(numbers)).await?;
            }
        }
    }
}
