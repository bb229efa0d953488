//! Which side of a partition serves.

mod leases;
mod partitions;
mod starved;
