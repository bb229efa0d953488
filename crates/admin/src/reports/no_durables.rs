//! Replaces `durables.rs` in a build without the feature `durable`, with the facts of a hub without durable kinds.

use process_hub_typed::Hub;

use crate::shared::api::checkup::HubCheckupRow;
use crate::shared::api::traffic::NodeWork;

pub(crate) fn kinds(_: &Hub) -> Vec<&'static str> {
    Vec::new()
}

pub(crate) fn running_attempts(_: &Hub) -> usize {
    0
}

pub(crate) fn work(_: &Hub) -> Vec<NodeWork> {
    Vec::new()
}

pub(crate) fn checkup(_: &Hub) -> HubCheckupRow {
    HubCheckupRow::default()
}
