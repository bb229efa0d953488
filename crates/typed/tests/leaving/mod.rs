//! Nodes that leave their cluster.

mod leave_account;
mod successors;
