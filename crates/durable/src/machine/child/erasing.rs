//! One step of an erasure: a deletion that also drops the messages in the head, and erases the keys in the head and in
//! the rows that the step names. Rule 110: each step is an ordinary turn, so the child is consistent between steps.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;

use super::Step;
use super::draft::Draft;
use crate::record::rows::Name;
use crate::record::{ENTRY, Order, erased_row};
use crate::store::Entry;
use crate::wire::CallKey;

impl Draft {
    /// The stored keys of the rows that a step rewrites, and must therefore read first.
    pub(super) fn rows_to_erase(&self, names: &[Bytes]) -> Vec<Bytes> {
        let callers = names.iter().filter(|name| matches!(Name::of(name), Some(Name::Caller(_))));
        callers.filter_map(|name| self.record.rows.key(name)).collect()
    }

    /// The orders of a step. `None` until memory has its rows. Messages in rows are dropped one by one instead.
    pub(super) fn erasure(&self, names: &[Bytes]) -> Option<Vec<Order>> {
        if self.rows_to_erase(names).iter().any(|key| self.layers.get(key).is_none()) {
            return None;
        }

        let outbox = &self.record.outbox;
        let mut orders = vec![Order::Delete];
        if self.record.spilled.is_none() {
            orders.extend(
                outbox
                    .messages
                    .keys()
                    .chain(outbox.parked.keys())
                    .copied()
                    .map(Order::DropMessage),
            );
        }

        orders.push(Order::EraseKeys(names.to_vec()));
        Some(orders)
    }

    pub(super) fn erase_key_rows(&mut self, names: Vec<Bytes>, step: &mut Step<'_>) {
        for name in names {
            let Some(key) = self.record.rows.key(&name) else { continue };
            self.unwritten_bytes += ENTRY + key.len();

            let kept = match (Name::of(&name), self.layers.get(&key)) {
                (Some(Name::Named(_)), _) => None,
                (Some(Name::Caller(caller)), Some(Some(row))) => {
                    // Rule 27: the head may have taken in a caller whose row had expired by another node's clock.
                    let any_call = CallKey::Numbered { caller, number: 0, floor: 0, is_send: false };
                    let is_kept = row.expires_ms > Some(step.expiry_ms()) && self.record.keys.find(&any_call).is_none();
                    erased_row(&name, &row.value)
                        .filter(|_| is_kept)
                        .map(|value| (value, row.expires_ms))
                }
                _ => continue,
            };

            match kept {
                Some((value, expires_ms)) => self.put(Entry::new(name, value, expires_ms), step),
                None => self.layers.remove(key),
            }
        }
    }
}
