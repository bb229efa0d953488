//! The reasons of this node's latest ends, for questions that arrive afterwards.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use smol_str::SmolStr;

use crate::monitor::EndReason::{self, Failed, Finished, Idle, Left, Locked, Moved, Stopped, Superseded, Unknown};

/// Each reason takes four bytes.
const MAX_REASONS: u64 = 65_536;
/// Each text takes up to 1 KiB.
const MAX_TEXTS: u64 = 4_096;
/// The reasons by their codes.
static REASONS: [EndReason; 9] = [
    Unknown,
    Stopped,
    Finished,
    Moved,
    Idle,
    Superseded,
    Locked,
    Left,
    Failed(SmolStr::new_static("the error is no longer kept: see the log of the child's node")),
];

/// Both tables keep the last end for each remainder of a sequence number.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentReasons {
    /// The sequence number's quotient, and the reason's code.
    codes: Vec<(u16, u8)>,
    texts: BTreeMap<u64, (u64, SmolStr)>,
}

fn slot_and_quotient(sequence: u64) -> (usize, u16) {
    ((sequence % MAX_REASONS) as usize, (sequence / MAX_REASONS) as u16)
}

impl RecentReasons {
    pub(super) fn insert(&mut self, sequence: u64, reason: &EndReason) {
        let (slot, quotient) = slot_and_quotient(sequence);
        let code = REASONS
            .iter()
            .position(|it| core::mem::discriminant(it) == core::mem::discriminant(reason));
        self.codes.resize(self.codes.len().max(slot + 1), (0, 0));
        self.codes[slot] = (quotient, code.unwrap_or(0) as u8);

        if let Failed(text) = reason {
            self.texts.insert(sequence % MAX_TEXTS, (sequence, text.clone()));
        }
    }

    pub(super) fn get(&self, sequence: u64) -> EndReason {
        let (slot, quotient) = slot_and_quotient(sequence);
        match (self.texts.get(&(sequence % MAX_TEXTS)), self.codes.get(slot)) {
            (Some((of, text)), _) if *of == sequence => Failed(text.clone()),
            (_, Some(&(of, code))) if of == quotient => REASONS[usize::from(code)].clone(),
            _ => Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_outlasts_its_text_and_never_gets_a_later_reason() {
        let mut recent = RecentReasons::default();
        recent.insert(1, &Failed("first".into()));
        recent.insert(1 + MAX_TEXTS, &Failed("second".into()));
        assert_eq!(recent.get(1), REASONS[8]);
        recent.insert(1 + MAX_REASONS, &Idle);
        assert_eq!([0, 1, 1 + MAX_REASONS].map(|it| recent.get(it)), [Unknown, Unknown, Idle]);
    }
}
