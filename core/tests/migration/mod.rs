//! Migration of children and handover of their state.

mod ids;
mod interrupted;
mod kept;
mod locks;
mod lost;
mod move_limits;
mod serving;
mod stand_ins;
pub(crate) mod steps;
mod views;
