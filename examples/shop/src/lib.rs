//! A shop. `kinds` has all its logic; begin with `kinds/order.rs`. The other modules stand in for a payment provider.

#![allow(missing_docs)]

pub mod bank;
pub mod kinds;
pub mod provider;
