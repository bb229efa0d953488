//! The audit's account of spilled queues. It adds each item that the child has read or written to the heads that it
//! compares, so that the other rules hold for these items as for those in a head.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use super::Audit;
use crate::record::rows::{Area, PREFIX};
use crate::record::spill::{Item, is_item, is_queued};
use crate::record::{Record, decode_value};
use crate::store::{RowPage, RowWrite};

/// The audit of a child ends once it has seen this many items.
const MOST_ITEMS: usize = 1_000;

impl Audit {
    /// An item that this child has not written is the same before and after the write under way.
    pub(super) fn read_items(&mut self, page: &RowPage) {
        let deletes = self.unconfirmed().any(|changes| changes.deletes);
        let Some((_, stored)) = &mut self.stored else { return };
        for row in page.entries.iter().filter(|row| is_queued(&row.key[PREFIX..])) {
            let Ok(item) = decode_value::<Item>(&row.value) else { continue };
            let Some(key) = stored.rows.key(&item.name()).filter(|key| key[..PREFIX] == row.key[..PREFIX]) else {
                continue;
            };
            if self.items.contains_key(&key) || deletes && Area::of(&key[PREFIX..]) == Area::Data {
                continue;
            }

            self.next.learn(&item);
            if let Some((_, record, _)) = &mut self.writing {
                record.move_in(item.clone());
            }
            stored.move_in(item.clone());
            self.items.insert(key, Some(item));
        }
    }

    /// Adds the known items to the head of a write.
    pub(super) fn with_items(&mut self, mut head: Record, write: &RowWrite) -> Record {
        let removed = write.removals.iter().map(|key| (key, None));
        let changed = removed.chain(write.puts.iter().map(|put| (&put.key, Some(&put.value))));
        for (key, value) in changed.filter(|(key, _)| is_item(&key[PREFIX..])) {
            self.items.insert(key.clone(), value.and_then(|value| decode_value(value).ok()));
        }
        self.is_over |= self.items.len() > MOST_ITEMS;

        rule!(96, head.spilled.is_none() || head.queues_size() == 0, "a head has items beside those in rows");

        for (key, item) in self.items.iter().filter_map(|(key, item)| Some((key, item.as_ref()?))) {
            if head.rows.key(&key[PREFIX..]).as_ref() == Some(key) {
                let is_counted = head.spilled.as_ref().is_some_and(|spilled| spilled.may_have(&key[PREFIX..]));
                rule!(97, is_counted, "the head does not count {item:?}");
                head.move_in(item.clone());
            }
        }

        head
    }
}
