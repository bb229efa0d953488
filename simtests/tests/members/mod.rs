//! Nodes that join, leave, fail and restart.

mod cut_links;
mod disks;
mod incarnations;
mod recovery;
mod rolling;
mod views;
