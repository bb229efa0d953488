//! The part of a child's keys that outlasts an erasure.
//!
//! Rule 111: named keys go, since users choose their names. Callers and senders keep their numbers without any reply, so
//! that a late repeat of a call or message neither revives the child nor takes effect twice.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;

use super::keys::Caller;
use super::rows::Name;
use super::{Keys, Outcome, Record, decode_value, encode_value, rejection};

impl Caller {
    fn erase(&mut self) {
        for outcome in self.outcomes.values_mut() {
            match outcome {
                Outcome::Reply(reply) => *reply = Bytes::new(),
                Outcome::Failed(text) if rejection::is_rejection(text) => *text = rejection::labelled(""),
                Outcome::Failed(text) => text.clear(),
            }
        }

        if let Some(failing) = &mut self.failing {
            failing.error.clear();
        }
    }
}

impl Keys {
    pub(super) fn erase(&mut self) {
        self.named.clear();
        self.callers.values_mut().for_each(Caller::erase);
    }
}

/// The value of a key's row after an erasure. `None` if the row is removed: it has a named key, or cannot be read.
pub(crate) fn erased_row(name: &[u8], value: &[u8]) -> Option<Bytes> {
    let Some(Name::Caller(_)) = Name::of(name) else { return None };
    let mut caller: Caller = decode_value(value).ok()?;
    caller.erase();
    Some(encode_value(&caller))
}

impl Record {
    /// Whether the head has no state, work, named key or reply. Rows may still hold keys and events.
    pub(crate) fn is_erased(&self) -> bool {
        let has_work = self.queued() > 0 || self.outbox.parked_len() > 0 || self.spilled.is_some();
        if self.state.is_some() || has_work {
            return false;
        }

        let mut keys = self.keys.clone();
        keys.erase();
        keys == self.keys
    }
}
