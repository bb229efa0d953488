//! The books of a pretend payment provider.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The card that the bank declines.
pub const DECLINED: &str = "declined";

#[derive(Debug, Default)]
pub struct Bank(Mutex<Accounts>);

#[derive(Debug, Default)]
struct Accounts {
    /// The card and the cents under each key; `None` once the key is refunded.
    charges: BTreeMap<String, Option<(String, i64)>>,
    cards: BTreeMap<String, i64>,
}

impl Bank {
    /// Charges a card, unless the key is known. Returns whether a charge stands under that key.
    pub fn take(&self, key: &str, card: &str, cents: i64) -> bool {
        let Accounts { charges, cards } = &mut *self.accounts();
        if card == DECLINED {
            return false;
        }

        // Only a new key moves money. A known key keeps its charge, or its refund.
        let charge = charges.entry(key.to_owned()).or_insert_with(|| {
            *cards.entry(card.to_owned()).or_default() += cents;
            Some((card.to_owned(), cents))
        });
        charge.is_some()
    }

    /// Refunds the charge under a key, also one that arrives later.
    pub fn give_back(&self, key: &str) {
        let Accounts { charges, cards } = &mut *self.accounts();
        let standing = charges.insert(key.to_owned(), None).flatten();
        if let Some((card, cents)) = standing {
            *cards.entry(card).or_default() -= cents;
        }
    }

    /// The cents that a card has paid, less its refunds.
    pub fn taken(&self, card: &str) -> i64 {
        self.accounts().cards.get(card).copied().unwrap_or(0)
    }

    fn accounts(&self) -> MutexGuard<'_, Accounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
