//! Nodes that join, leave, fail and restart.

mod disks;
mod incarnations;
mod recovery;
mod rolling;
mod views;
