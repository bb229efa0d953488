//! Reads a child's record on the caller's node, to make up for the builds before protocol 6.

use super::{Durables, unreadable};
use crate::error::{DurableError, ErrorKind};
use crate::machine::Mark;
use crate::record::rows::{PREFIX, named_key};
use crate::record::{Record, Seen};
use crate::store::Select;
use crate::wire::{CallKey, Refusal};

impl Durables {
    /// Whether a call must use `key`, which is the name that builds before protocol 6 give its key: such builds may
    /// still serve the call, or the child has the key from that time.
    ///
    /// # Errors
    /// The same as for [`Durables::info`].
    #[doc(hidden)]
    pub async fn needs_older_key(&self, kind: &str, id: &str, key: &str) -> Result<bool, DurableError> {
        let record = self.record(kind, id).await?.unwrap_or_default();
        if self.address(kind, id)?.0.terms().mark < Mark::Six {
            return Ok(true);
        }
        // A key with an origin was stored later, so it is another key that has this name today.
        Ok(matches!(self.find_key(kind, id, record, key).await?, Some(Seen::Done(_, None | Some((_, None))))))
    }

    /// Fails unless the child has a state, or has handled a call under `key`. A host of protocol 5 does not check that.
    pub(super) async fn require_state(&self, kind: &str, id: &str, key: Option<&str>) -> Result<(), DurableError> {
        let record = self.record(kind, id).await?.unwrap_or_default();
        let is_found = match key {
            _ if record.state.is_some() => true,
            Some(key) => matches!(self.find_key(kind, id, record, key).await?, Some(Seen::Done(..))),
            None => false,
        };
        is_found
            .then_some(())
            .ok_or_else(|| DurableError::new(ErrorKind::NotFound, Refusal::not_found().text).about(kind, id))
    }

    async fn find_key(&self, kind: &str, id: &str, record: Record, key: &str) -> Result<Option<Seen>, DurableError> {
        let Record { mut keys, rows, .. } = record;
        let (node, address) = self.address(kind, id)?;
        let name = CallKey::Named(key.into());
        if let Some(row) = rows.key(&named_key(key))
            && keys.find(&name).is_none()
        {
            for entry in node.read_rows(&address, Select::Keys(vec![row]), 1).await?.entries {
                keys.move_in(&entry.key[PREFIX..], &entry.value).map_err(unreadable)?;
            }
        }

        keys.expire(node.terms().expiry_ms, 0);
        Ok(keys.find(&name))
    }
}
