//! Distribution: which nodes each child belongs to.

mod balancer;
mod moved;
mod ring;
mod spread;
mod subject;

pub(crate) use balancer::Balancer;
pub use balancer::Score;
pub use moved::{MovedRange, moved, moved_owners};
pub use ring::{Owners, Ring};
pub use spread::Spread;
pub(crate) use subject::Subject;

pub use crate::config::node::MAX_WEIGHT;
pub use crate::util::hash::stable_hash;
