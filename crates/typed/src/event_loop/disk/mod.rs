//! The loop's work for the disk: when to write, when to repeat a write, and how to read the data back.
//!
//! The stores themselves, and all access to files, belong in [`crate::saved`]. The records of durable children belong
//! in the crate `process-hub-durable`.
//!
//! | file | job |
//! |---|---|
//! | `saving` | saves the list of children that each hub should run, part by part |
//! | `restoring` | restores a newly opened hub from that list |
//! | `persisting` | writes each hub's small saved state, and confirms the write to the core |

pub(super) mod persisting;
pub(super) mod restoring;
pub(super) mod saving;
