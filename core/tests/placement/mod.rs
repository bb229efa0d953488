//! Where children run.

mod cordons;
mod deferrals;
mod failing;
mod grants;
mod notices;
mod operators;
mod pins;
mod races;
mod ring;
mod roles;
mod shards;
mod unreadable;
