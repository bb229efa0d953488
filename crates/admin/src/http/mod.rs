//! The parts from which any route is built: its parameters, headers and body, the type of its handler, and its errors.
//!
//! Code belongs here if it reads or refuses a single request, and serves several routes.

pub(crate) mod body;
pub(crate) mod error;
pub(crate) mod handler;
pub(crate) mod params;
pub(crate) mod refusals;
pub(crate) mod trace;
