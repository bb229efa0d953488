//! Which side of a partition serves.

mod admission;
mod reset;
