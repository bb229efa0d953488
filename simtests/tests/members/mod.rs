//! Nodes that join, leave, fail and restart.

mod crash_loops;
mod disks;
mod incarnations;
mod leavers;
mod links;
mod overload;
mod recovery;
mod rolling;
mod second_faults;
mod stalls;
mod suspects;
mod traffic;
mod views;
