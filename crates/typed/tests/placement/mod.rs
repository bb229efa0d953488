//! The strategies, options and operators that decide where children run.

mod custom_strategies;
mod distributor;
mod health;
mod options;
mod steering;
mod takeover_delay;
