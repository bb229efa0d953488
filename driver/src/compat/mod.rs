//! Deprecated methods of [`Hub`](crate::Hub) and of flight records (recordings of a node's inputs, for replay). They
//! keep their signatures and behaviour, so that existing programs compile, and are hidden from the documentation. Add
//! nothing here but adapters.

#![allow(deprecated, reason = "this module defines the deprecated items")]

mod hooks;
#[cfg(feature = "json")]
mod json;
mod lookup;
mod operator;
mod record;
mod send;

pub use lookup::ListScope;
pub(crate) use record::FrozenHash;
pub use record::{Item, Watch};
