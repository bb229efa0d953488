pub(crate) mod body;
pub(crate) mod error;
pub(crate) mod handler;
pub(crate) mod idempotency;
pub(crate) mod trace;
