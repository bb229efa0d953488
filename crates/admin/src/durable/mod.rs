//! The routes for durable children and their store, one file for each topic.
//!
//! Each topic has a function `routes`, which the router merges. `params`, `answers` and `archive` have no routes: they
//! hold the code that the topics share.

pub(crate) mod activities;
pub(crate) mod answers;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod children;
pub(crate) mod data;
pub(crate) mod inbox;
pub(crate) mod messages;
pub(crate) mod params;
pub(crate) mod pending;
pub(crate) mod search;
pub(crate) mod snapshot;
