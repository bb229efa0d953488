//! Children that move, and their states.

mod budget;
mod locks;
mod migration;
mod moves;
