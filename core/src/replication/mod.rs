//! How members come to know the same: numbered streams of changes, comparisons of what is declared, and gossip.

pub(crate) mod apply;
pub(crate) mod compare;
pub(crate) mod outbox;
pub(crate) mod pulls;
pub(crate) mod recipients;
mod restore;
mod spread;
pub(crate) mod stream;
mod tell;
pub(crate) mod tombstones;
