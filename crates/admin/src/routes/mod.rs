//! The routes for nodes, hubs and ordinary children.
//!
//! A route reads its request, acts through the driver's handles, and builds the answer. Code that other folders need
//! too belongs further down: a parameter or an error in `http`, and the description of a hub or a child in `reports`.

pub(crate) mod children;
pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod leave_hub;
pub(crate) mod listing;
pub(crate) mod metadata;
pub(crate) mod metrics;
pub(crate) mod probe;
pub(crate) mod read;
pub(crate) mod steer;
pub(crate) mod subscribe;
pub(crate) mod traffic;
