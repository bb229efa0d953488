//! Subscriptions and streamed replies.

mod failed_moves;
pub(crate) mod moving_subscriptions;
mod presence;
mod sessions;
mod streamed_replies;
mod subscribing_children;
mod subscriptions;
