//! Children that move, and their states.

mod budget;
mod merges;
mod migration;
mod moves;
mod states;
