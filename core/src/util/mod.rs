//! Small maps, logs and macros, which know nothing of the protocol.

// Declared first, so that all later modules can use their macros.
#[macro_use]
pub(crate) mod invariant;
#[macro_use]
pub(crate) mod rare;

pub(crate) mod backoff;
pub mod causes;
pub mod compact;
pub mod duration;
pub(crate) mod few;
pub(crate) mod hash;
pub mod log;
pub mod log_backoff;
pub(crate) mod ordered;
pub(crate) mod sabotage;
pub(crate) mod small_map;
pub(crate) mod uncompared;
