//! The simulator: virtual time, hosts, network and child drivers around real core nodes.

mod carry;
pub(crate) mod child;
mod codec;
pub(crate) mod dice;
mod disk;
mod event;
mod hooked;
pub(crate) mod host;
mod insider;
mod links;
mod look;
pub(crate) mod moment;
pub(crate) mod moving;
mod names;
mod neighbour;
pub(crate) mod net;
pub(crate) mod newcomer;
mod parts;
mod process;
pub(crate) mod random;
mod release;
mod rollout;
mod settings;
mod size;
mod slowly;
mod steered;
mod stray;
mod trace;
mod version;
pub(crate) mod world;

pub use event::HostId;
