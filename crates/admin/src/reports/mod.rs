//! Descriptions of a node, a hub or a child, in the JSON types of `shared::api`.
//!
//! A description belongs here if several routes show it, or if other nodes ask for it. `peers` asks those nodes, and
//! `services` answers them. This folder has no routes, and leaves all judgement to `findings`.

pub(crate) mod checkup;
#[cfg_attr(not(feature = "durable"), path = "no_durables.rs")]
pub(crate) mod durables;
pub(crate) mod encode;
pub(crate) mod explain;
pub(crate) mod instances;
pub(crate) mod peers;
pub(crate) mod quorum;
pub(crate) mod remaining;
pub(crate) mod rows;
pub(crate) mod scan;
pub(crate) mod services;
pub(crate) mod traffic;
