//! Starts, stops and calls.

mod calls;
