//! The logs, metrics, spans and symptoms of a node.

mod journal;
mod log_levels;
#[cfg(feature = "metrics")]
mod recorder;
#[cfg(feature = "opentelemetry")]
mod spans;
pub(crate) mod symptoms;
