//! The handlers that a program registers for a hub's events.

mod before_action;
mod handlers;
