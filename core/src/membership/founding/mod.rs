//! Decides whether a node that has found no cluster may found one, and whether the node may keep its name.
//!
//! Finding no member does not prove that there is none. `node/search.rs` carries these decisions to the hubs.
//!
//! | module | knows | effect |
//! |---|---|---|
//! | `obstacles` | rejections, and names that do not resolve | the node founds nothing while one lasts |
//! | `leads` | addresses that are silent, or whose handshakes break | a [`SearchReason`] extends the search |
//! | `contacts` | the peers that the node has met, and its own stalls | the same |
//! | `name` | another process with this node's name | this process must end |
//! | `log` | the warnings so far | |

mod contacts;
mod leads;
mod log;
mod name;
mod obstacles;

use core::time::Duration;

pub(crate) use self::contacts::Contacts;
pub(crate) use self::leads::Leads;
pub(crate) use self::log::SearchLog;
pub(crate) use self::name::NameConflict;
pub(crate) use self::obstacles::Obstacles;
use crate::config::Partition;
use crate::id::Addr;

/// How long a broken link or handshake shows that a node is there. This span outlasts a dial's timeouts and back-off.
const BROKEN_LINK_TTL: Duration = Duration::from_secs(20);

/// A reason why a node that has found no member may not found a cluster yet, from the weakest to the strongest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SearchReason {
    /// The node has stalled, and so has not used its time to search.
    Stall,
    /// The driver looks for further nodes behind a load balancer.
    Survey,
    /// An address accepts connections, but sends nothing.
    Silence,
    /// A link is open, and the peer may yet send its hello or its registry.
    Meeting,
    /// The node at this address answers, but the handshake or the link breaks.
    BrokenLink(Addr),
    /// The member at this address served the hub, and was lost before its registry had arrived.
    LostMember(Addr),
}

/// Whether a hub serves on a node that is alone. Founding any other hub there does no harm, since the hub stays locked.
pub(crate) fn serves_alone(partition: &Partition) -> bool {
    !matches!(
        partition,
        Partition::MajorityQuorum { initial_cluster_size: 2.., .. }
            | Partition::StaticQuorum { quorum_size: 2.., startup_confirm: true }
    )
}
