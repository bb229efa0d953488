//! The decisions of a leave, from the request to the account. Every entry uses them: the handles, the signal handler,
//! the admin API, the simulations and embedded nodes.
//!
//! | stage | where | decides |
//! |---|---|---|
//! | prepare | `exit` | for a process that must end: when to announce the leave, to try again, or to force it |
//! | | `drain` | for an operator: when to drain, to leave, or to stay |
//! | | the typed crate's `handle/departure.rs` | only waits for the activities of durable children, unless no node would take over |
//! | wait for a turn | `node/attempts.rs` | whether the quorum and the children can do without the node |
//! | | `membership/peers/departure.rs` | whether one hub's quorum needs the node, and the order of nodes that leave together |
//! | move | `node/leaving.rs` | when a hub has left, and what happens at the deadline |
//! | | `node/service.rs` | whether the node lingers, because its service still uses it |
//! | | `membership/peers/leave.rs` | whether a joining node needs the registry from this node first |
//! | | `migration/leaving.rs` | when the children stop waiting for successors, and their states are deposited |
//! | | `placement/deposits.rs` | which member keeps a state |
//! | account | `ledger` | which losses count, and which only warn |
//! | | `node/accounts.rs` | when an account opens, and when it is settled |
//! | afterwards | `quorum/leavers.rs` | which names of former members a majority may drop |
//!
//! An entry that has nothing to prepare begins at a later stage: `try_leave` at the second, and `leave` at the third.
//! `timeout` divides the time among the stages.

pub mod drain;
pub mod exit;
mod ledger;
mod situation;
mod timeout;

pub(crate) use ledger::{Company, Ledger};
pub use situation::Situation;
pub use timeout::{time_to_move, time_to_wait};
