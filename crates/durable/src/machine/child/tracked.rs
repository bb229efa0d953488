//! The record of a draft. Access for a change counts that change, so no code can forget the write.

use std::ops::Deref;

use crate::record::Record;

#[derive(Debug)]
pub(super) struct Tracked {
    record: Record,
    changes: u64,
}

impl Deref for Tracked {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

impl Tracked {
    pub(super) fn new(record: Record) -> Self {
        Self { record, changes: 0 }
    }

    /// A number that starts at 0, and grows with each change.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// The record, for a change. The child writes the change, and later answers wait for that write.
    pub(super) fn change(&mut self) -> &mut Record {
        self.changes += 1;
        &mut self.record
    }

    /// Like [`Tracked::change`], if `edit` returns true.
    pub(super) fn change_if(&mut self, edit: impl FnOnce(&mut Record) -> bool) {
        if edit(&mut self.record) {
            self.change();
        }
    }

    /// Asks for a write of the record as it is.
    pub(super) fn touch(&mut self) {
        self.change();
    }

    /// The record, for upkeep that needs no write of its own: a move between the head and the rows, the preparation of
    /// a write, or work that the child would repeat after the next load.
    pub(super) fn upkeep(&mut self) -> &mut Record {
        &mut self.record
    }
}
