//! Children that move, and their states.

mod budget;
mod migration;
mod moves;
