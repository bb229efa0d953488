//! The items that only the other crates of this workspace use. Any release may change them.

pub use crate::api::config::stored::spell_out_stored;
pub use crate::api::driver::held::Held;
pub use crate::api::host;
pub use crate::api::status::account::Accounting;
pub use crate::children::calls::shortcut;
pub use crate::children::monitors::list::WatchList;
pub use crate::migration::WaitingState;
pub use crate::migration::trials::RefusedState;
pub use crate::node::extensions::{HubExt, NodeExt};
pub use crate::node::leave;
pub use crate::node::links::inbox::{Inbox, Turn};
pub use crate::node::links::pulse::Pulse;
pub use crate::node::links::survey::Survey;
#[cfg(any(test, feature = "buggify"))]
pub use crate::placement::Grant;
pub use crate::util::invariant::CHECKS_INVARIANTS;
pub use crate::util::{causes, compact, duration, log, log_backoff};

/// The choice among a name's addresses.
pub mod choice {
    pub use crate::node::links::choice::*;
}

/// The layout of the files in a data directory.
pub mod files {
    pub use crate::api::saved::files::*;
}
