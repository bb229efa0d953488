//! An operator's view of the inbox.

use super::{Durables, require_own_store};
use crate::driver::Node;
use crate::error::DurableError;
use crate::store::inbox::{InboxBacklog, InboxChange, InboxMessage, InboxRead};

impl Durables {
    /// How many messages wait in the inbox, for each kind that has any.
    ///
    /// # Errors
    /// When the store fails, or has no inbox.
    pub async fn inbox_backlog(&self) -> Result<Vec<InboxBacklog>, DurableError> {
        let node = self.inbox_node()?;
        Ok(node.ask_store(node.inbox()?.backlog(node.layer.hub().id().as_str())).await?)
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
        let (node, kind) = (self.inbox_node()?, Some(kind.to_owned()));
        let read = InboxRead::List { after, kind, only_parked, limit: 1_000, bytes: 1 << 20 };
        Ok(node.ask_store(node.inbox()?.messages(node.layer.hub().id().as_str(), &read)).await?)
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

    fn inbox_node(&self) -> Result<&Node, DurableError> {
        self.open_node().and_then(|node| require_own_store(node).map(|()| node))
    }
}
