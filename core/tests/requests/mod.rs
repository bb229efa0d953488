//! Starts, stops and calls.

mod answers;
mod calls;
mod get_or_start;
mod limits;
mod lost;
mod metadata;
mod races;
mod restarted_names;
mod stops;
mod traces;
