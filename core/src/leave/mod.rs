//! The decisions of a leave, from the request to the account. Every entry uses them: the handles, the signal handler,
//! the admin API, the simulations and embedded nodes.
//!
//! | stage | where | decides |
//! |---|---|---|
//! | prepare | `procedure` | when to announce the leave, to drain, to try again, to force it or to give up |
//! | wait for a turn | `node/attempts.rs` | whether the quorum and the children can do without the node |
//! | move | `node/leave.rs` | when a hub has left, and what happens at the deadline |
//! | account | `ledger` | which losses count, and which only warn |
//!
//! An entry that has nothing to prepare begins at a later stage: `try_leave` at the second, and `leave` at the third.

mod account;
mod ledger;
mod procedure;

pub use account::{Accounting, LeaveAccount};
pub(crate) use ledger::{Company, Ledger, Loss, Lost};
pub use procedure::{Action, Drained, Event, Outcome, Policy, Procedure, Situation};
