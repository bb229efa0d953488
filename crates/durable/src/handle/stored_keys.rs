//! Finds the keys that are stored under the literal text of an `Idempotency-Key` header, with its escapes and parameters.
//! Such a key has no origin. A repeat of its call must use the same name, or the call would run twice.

use super::{Durables, unreadable};
use crate::error::DurableError;
use crate::record::rows::{PREFIX, named_key};
use crate::record::{Record, Seen};
use crate::store::Select;
use crate::wire::CallKey;

impl Durables {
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

/// Whether the child has stored `key` as the literal text of a header.
///
/// # Errors
/// The same as for [`Durables::info`].
pub async fn has_literal_key(durables: &Durables, kind: &str, id: &str, key: &str) -> Result<bool, DurableError> {
    let record = durables.record(kind, id).await?.unwrap_or_default();
    // A key with an origin is another key, which was stored under its parsed name.
    Ok(matches!(
        durables.find_key(kind, id, record, key).await?,
        Some(Seen::Done(_, None | Some((_, None))))
    ))
}
