//! The parts of a backup and a move that a simulation needs. They may change in any release.

use rand::SeedableRng;
use rand_chacha::ChaCha12Rng;

use super::{Archive, INBOX, Pause, inbox, invalid, refused};
use crate::error::DurableError;
use crate::record::Record;
use crate::record::export::{End, Exported, Part, unseal};
use crate::record::import::data;
use crate::record::rows::Area;
use crate::store::memory::Tables;
use crate::store::{Key, Memory};

/// [`Archive::open`] with the simulation's randomness and wall clock.
///
/// # Errors
/// The same as for `Archive::open`.
pub async fn open_archive(store: Memory, pause: &Pause, seed: u64, wall_ms: u64) -> Result<Archive, DurableError> {
    Archive::open_at(store, &pause.origin, &pause.kinds, ChaCha12Rng::seed_from_u64(seed), wall_ms).await
}

/// The kind and id of the child that an exported message of the inbox is for.
#[must_use]
pub fn receiver_of(record: &[u8]) -> Option<(String, String)> {
    inbox::decode(record).ok().map(|message| (message.kind, message.id))
}

/// The data of a child that a copy must keep: its state, alarms, keys, messages, requests, maps, logs and inbox. The
/// default is a child without a record.
#[derive(Clone, Debug, Default)]
pub struct Content {
    head: Record,
    rows: Vec<Exported>,
    /// The number and the text of each message.
    inbox: Vec<(u64, String)>,
}

impl Content {
    /// A child as it is stored. A damaged one counts as absent.
    #[must_use]
    pub fn stored(tables: &Tables, key: &Key) -> Self {
        let head = tables
            .heads
            .get(key)
            .and_then(|(_, row)| Record::decode(&row.body).ok())
            .unwrap_or_default();
        let mut rows = Vec::new();
        if let Some((prefix, table)) = head.rows.key_in(Area::Data, &[]).zip(tables.rows.get(key)) {
            let current = table.entries().filter(|entry| entry.key.starts_with(&prefix));
            rows.extend(current.filter_map(|entry| head.exported(entry.clone())));
        }

        Self {
            head,
            rows: data(&rows).cloned().collect(),
            inbox: tables.inbox.of_child(key).map(|it| (it.number, it.message.clone())).collect(),
        }
    }

    /// Adds the next record of the child's export.
    ///
    /// # Errors
    /// When an import could not read the record.
    pub fn add(&mut self, kind: &str, id: &str, record: &[u8]) -> Result<(), DurableError> {
        if kind == INBOX {
            return inbox::decode(record).map(|it| self.inbox.push((it.number, it.message)));
        }

        let part = Part::decode(unseal(kind, id, record).map_err(invalid)?.unwrap_or(record)).map_err(refused)?;
        self.rows.extend(data(&part.rows).cloned());
        if let End::Head(head, _) = part.end {
            self.head = *head;
        }

        Ok(())
    }
}

impl PartialEq for Content {
    fn eq(&self, other: &Self) -> bool {
        (&self.rows, &self.inbox) == (&other.rows, &other.inbox)
            && self.head.matches(&other.head, 0)
            && other.head.matches(&self.head, 0)
    }
}
