//! Runs an HTTP server: its connections and their limits, access control, event streams, and the stop.
//!
//! Nothing here knows a hub. The live page's files and the paths of the probes are here because the access checks and
//! the limits must recognise the requests for them.

pub(crate) mod connections;
pub(crate) mod guard;
pub(crate) mod offload;
pub(crate) mod page;
pub(crate) mod probe_requests;
pub(crate) mod slots;
pub(crate) mod stop;
pub(crate) mod streams;
