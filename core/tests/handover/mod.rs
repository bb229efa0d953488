//! How a child moves, and its state with it.

mod broken_off;
mod kept;
mod lost;
mod room;
pub(crate) mod steps;
mod views;
