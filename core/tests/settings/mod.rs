//! Which settings the members of a hub share, and how these change.

mod changes;
mod guided;
mod persistence;
mod shared;
