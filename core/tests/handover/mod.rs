//! Migration of children and handover of their state.

mod broken_off;
mod ids;
mod kept;
mod locks;
mod lost;
mod room;
pub(crate) mod steps;
mod views;
