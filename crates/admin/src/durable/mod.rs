//! The routes for durable children and their store, one file for each topic.
//!
//! Each topic has a function `routes`, which [`routes`] merges. `params`, `answers`, `archive` and `idempotency` have
//! no routes: they hold the code that the topics share. Without the feature `durable`, `absent.rs` replaces this file.

pub(crate) mod activities;
pub(crate) mod answers;
pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod children;
pub(crate) mod data;
pub(crate) mod events;
pub(crate) mod idempotency;
pub(crate) mod inbox;
pub(crate) mod messages;
pub(crate) mod params;
pub(crate) mod pending;
pub(crate) mod search;
pub(crate) mod serving;
pub(crate) mod snapshot;

use axum::Router;
use process_hub_typed::NodeHandle;

pub(crate) use self::children::starting_with;
pub(crate) use self::serving::{attempts_end_within, check_served};
use crate::server::streams::Streams;

pub(crate) fn routes(streams: Streams) -> Router<NodeHandle> {
    Router::new()
        .merge(children::routes())
        .merge(backup::routes(streams.clone()))
        .merge(search::routes())
        .merge(data::routes())
        .merge(messages::routes())
        .merge(inbox::routes())
        .merge(pending::routes())
        .merge(activities::routes())
        .merge(events::routes(streams))
}
