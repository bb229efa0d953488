//! Nodes that join, leave and come back.

mod incarnations;
mod joining;
mod leaving;
mod nodes;
mod readiness;
mod restoring;
