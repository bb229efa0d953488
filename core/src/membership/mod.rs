//! Which nodes form the cluster and each hub, and what its members agree on.
//!
//! | module | answers |
//! |---|---|
//! | `swim` | which nodes of the cluster are up |
//! | `founding` | whether a node that finds no cluster may found one, and may keep its name |
//! | `peers` | which nodes are in this hub |
//! | `view` | which members this node acts on, and who owns what among them |
//! | `settings` | which shared settings are in effect, and how they change |
//! | `disk` | what this node remembers across a restart, and whether that is on the disk yet |
//! | `changes` | how the peers, the view, the quorum and the settings change each other |

mod changes;
pub(crate) mod disk;
pub(crate) mod founding;
pub(crate) mod peers;
pub(crate) mod settings;
pub(crate) mod swim;
pub(crate) mod view;

pub(crate) use changes::{Fact, Membership, Update, ViewChange};
