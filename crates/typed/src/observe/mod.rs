//! The ways to watch a node.
//!
//! | module | serves |
//! |---|---|
//! | `checkup`, `vitals` | the admin API: the node's report on itself, and the recent results of its work |
//! | `stats`, `timing` | metrics: counters and durations |
//! | `spans`, `log_backoff` | traces and logs |
//! | `record` | the flight recorder |
//! | `witness` | simulations |

pub(crate) mod checkup;
pub(crate) mod log_backoff;
pub mod record;
pub(crate) mod spans;
pub(crate) mod stats;
pub(crate) mod timing;
pub(crate) mod vitals;
pub(crate) mod witness;
