//! Nodes that join, leave and come back.

mod alone;
mod clocks;
mod datagrams;
mod departures;
mod forgetting;
mod hellos;
mod incarnations;
mod joining;
mod large_restores;
mod leaving;
mod nodes;
mod readiness;
mod restoring;
mod saved_changes;
mod search;
