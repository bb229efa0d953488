//! Subscriptions and streamed replies.

pub(crate) mod moving_subscriptions;
mod streamed_replies;
mod subscribing_children;
mod subscriptions;
