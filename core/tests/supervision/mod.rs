//! Supervision of child instances, and the hooks that fire as they start and stop.

mod alter;
mod hooks;
mod monitors;
