//! Starts, stops and calls.

mod answers;
mod calls;
mod limits;
mod races;
mod restarted_names;
