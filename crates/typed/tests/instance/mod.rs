//! One running child: its mailbox, timers, tasks, watches and end.

mod attached;
mod background;
mod blocked;
mod casts;
mod ends;
mod first_reason;
mod kind_defaults;
mod mailboxes;
mod overflow;
mod passivation;
mod resources;
mod shared_context;
pub(crate) mod start_cause;
pub(crate) mod timers;
mod unreceived_errors;
mod watches;
