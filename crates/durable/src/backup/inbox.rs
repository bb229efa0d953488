//! The inbox in backups and moves, where it counts as one more kind. Each message is one record under its number: `PHI`,
//! the format's number in one byte, the message encoded like format 3 of a record, and the same hash as a record has.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;
use process_hub_typed::ChildId;
use process_hub_typed::core::hashing::stable_hash;

use super::{Archive, RecordPage, VersionPage, invalid};
use crate::error::DurableError;
use crate::handle::Imported;
use crate::record::{LATEST, decode_value, encode_value};
use crate::store::StateStore;
use crate::store::inbox::{InboxChange, InboxMessage, InboxRead};

/// The name of the inbox among the [kinds](Archive::kinds), while it has messages. It sorts last, so that an import
/// writes the children before their messages. Only an import that replaces takes messages, since they may have arrived.
pub const INBOX: &str = "~inbox";

const HEADER: &[u8; 4] = b"PHI\x01";

fn encode(message: &InboxMessage) -> Bytes {
    let mut bytes = [&HEADER[..], &encode_value(message)[..]].concat();
    bytes.extend(stable_hash(&bytes).to_le_bytes());
    bytes.into()
}

pub(super) fn decode(record: &[u8]) -> Result<InboxMessage, DurableError> {
    let intact = record
        .split_last_chunk()
        .filter(|(hashed, hash)| stable_hash(hashed) == u64::from_le_bytes(**hash));
    let message = intact.and_then(|(hashed, _)| decode_value::<InboxMessage>(hashed.strip_prefix(HEADER)?).ok());
    let problem = "a message of the inbox is damaged, or is from a later release: take another backup, or upgrade";
    message
        .filter(|it| (1..LATEST / 2).contains(&it.number))
        .ok_or_else(|| invalid(problem))
}

fn number(id: &[u8]) -> Result<u64, DurableError> {
    let number = str::from_utf8(id).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| invalid("that is no number of a message in the inbox"))
}

impl Archive {
    async fn read_inbox(&self, after: u64, limit: usize) -> Result<Vec<InboxMessage>, DurableError> {
        let rows = self.store.rows();
        let Some(inbox) = rows.as_deref().and_then(|rows| rows.inbox()) else { return Ok(Vec::new()) };
        let read = InboxRead::List {
            after,
            kind: None,
            prefix: String::new(),
            only_parked: false,
            limit,
            bytes: 4 << 20,
        };
        Ok(self.ask(inbox.messages(&self.hub, &read)).await?)
    }

    /// Rule 106: a copy includes the inbox.
    pub(super) async fn has_messages(&self) -> Result<bool, DurableError> {
        Ok(!self.read_inbox(0, 1).await?.is_empty())
    }

    pub(super) async fn export_inbox(&self, after: Option<&[u8]>) -> Result<RecordPage, DurableError> {
        let after = after.map_or(Ok(0), number)?;
        let mut page = RecordPage::default();
        for message in self.read_inbox(after, 1_024).await? {
            let id = ChildId::new(format!("{:020}", message.number)).map_err(invalid)?;
            page.digest = page.digest.wrapping_add(stable_hash(id.as_str().as_bytes()));
            page.next = Some(Bytes::from(id.to_string()));
            page.records.push((id, encode(&message)));
        }

        Ok(page)
    }

    pub(super) async fn inbox_versions(&self, after: Option<&ChildId>) -> Result<VersionPage, DurableError> {
        let RecordPage { records, digest, .. } = self.export_inbox(after.map(|id| id.as_str().as_bytes())).await?;
        let ids: Vec<_> = records.into_iter().map(|(id, _)| id).collect();
        Ok(VersionPage { next: ids.last().cloned(), ids, digest })
    }

    pub(super) fn check_inbox(&self, records: &[(ChildId, Bytes)]) -> Result<Vec<InboxMessage>, DurableError> {
        if self.store.rows().is_none_or(|rows| rows.inbox().is_none()) {
            return Err(invalid("the inbox has messages: they need SQLite or PostgreSQL"));
        }
        records.iter().map(|(_, record)| decode(record)).collect()
    }

    pub(super) async fn import_inbox(
        &self,
        records: &[(ChildId, Bytes)],
        replace: bool,
    ) -> Result<Imported, DurableError> {
        let messages = self.check_inbox(records)?;
        if !replace {
            let kept: Vec<_> = records.iter().map(|(id, _)| id.clone()).collect();
            return Ok(Imported { written: 0, differing: kept.clone(), kept });
        }

        self.change_inbox(InboxChange::Open).await?;
        Ok(Imported {
            written: self.change_inbox(InboxChange::Put(messages)).await?,
            ..Imported::default()
        })
    }

    pub(super) async fn erase_inbox(&self, ids: &[ChildId]) -> Result<(), DurableError> {
        let numbers = ids.iter().map(|id| number(id.as_str().as_bytes())).collect::<Result<_, _>>()?;
        self.change_inbox(InboxChange::Drop(numbers)).await.map(drop)
    }

    async fn change_inbox(&self, change: InboxChange) -> Result<usize, DurableError> {
        let rows = self.store.rows();
        let Some(inbox) = rows.as_deref().and_then(|rows| rows.inbox()) else { return Ok(0) };
        Ok(self.ask(inbox.change_inbox(&self.hub, &change)).await?)
    }
}
