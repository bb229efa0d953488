//! The hub's integration tests, as one program: separate programs would each compile and link the whole hub again.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

extern crate process_hub as driver;

mod attached;
mod background;
mod bad_release;
mod before_action;
mod belongings;
mod blocked;
mod busy_children;
mod changed_types;
mod cluster;
mod compat;
mod crossings;
mod custom_strategies;
mod defects;
mod defer_move;
mod direct;
mod distributor;
mod ends;
mod frames;
mod get_or_start;
mod groups;
mod handover;
mod health;
mod hooks;
mod ignored_fields;
mod joining;
mod journal;
#[cfg(feature = "json")]
mod json;
mod kind_defaults;
mod leave_account;
mod leaving;
mod links;
mod log_levels;
mod lookup;
mod mailboxes;
mod monitors;
mod moving_mailboxes;
mod moving_subscriptions;
mod names;
mod one_node;
mod opening;
mod options;
mod overflow;
mod passivation;
mod record;
#[cfg(feature = "metrics")]
mod recorder;
mod resources;
mod results;
mod runtime_free;
mod saved;
mod saved_state;
mod shortcuts;
#[cfg(feature = "opentelemetry")]
mod spans;
mod start_cause;
mod starts;
mod static_children;
mod steering;
mod streamed_replies;
mod subscribing_children;
mod subscriptions;
mod support;
mod survival;
mod symptoms;
mod takeover_delay;
mod timers;
mod timers_left_behind;
mod watches;

/// The size of a test: `small` in `cargo test`, and `long` with `SIM_LONG=1`.
fn size<T>(small: T, long: T) -> T {
    if std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") {
        long
    } else {
        small
    }
}
