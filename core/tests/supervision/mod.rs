//! Instances, and the hooks around them.

mod alter;
mod hooks;
