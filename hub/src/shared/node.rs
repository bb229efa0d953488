//! The state of a node that handles, hubs, links and the driver share.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Duration;

use process_hub_core::id::{Addr, Boot, Member};
use process_hub_core::{MemberInfo, Time, links};
use smol_str::SmolStr;
use tokio::sync::{mpsc, watch};

use crate::error::NodeFailure;
use crate::runtime::AnyRuntime;
use crate::shared::{ChildReports, Command, HubSlot};
use crate::stats::Stats;

/// What the handles, the hubs, the links and the driver share of a node.
pub(crate) struct NodeShared {
    /// The node in the life that is in its pids.
    pub(crate) member: Member,
    /// The boot it goes by: above the one in its pids once it was raised.
    pub(crate) boot: AtomicU64,
    pub(crate) cluster: SmolStr,
    pub(crate) listens_at: Addr,
    pub(crate) advertises: Addr,
    /// Since when this process has gone by its name.
    pub(crate) started: Time,
    /// Why it has ended by itself.
    pub(crate) failure: OnceLock<NodeFailure>,
    pub(crate) map_seed: u64,
    pub(crate) mailbox_capacity: usize,
    pub(crate) has_store: bool,
    /// Each link carries something in each such period.
    pub(crate) keepalive: Duration,
    pub(crate) runtime: AnyRuntime,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) reports: ChildReports,
    pub(crate) members: watch::Sender<Arc<[MemberInfo]>>,
    pub(crate) hubs: RwLock<HubSlot>,
    pub(crate) stats: Stats,
}

impl NodeShared {
    /// The member that it is to others at present.
    pub(crate) fn current_member(&self) -> Member {
        Member { node: self.member.node.clone(), boot: Boot(self.boot.load(Ordering::Acquire)) }
    }

    /// Whether another live process has the name of `member`, which listens at `addr`.
    pub(crate) fn is_taken(&self, member: &Member, addr: &Addr) -> bool {
        links::holder(&self.members.borrow(), member, addr).is_some()
    }
}

impl fmt::Debug for NodeShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeShared").field("member", &self.member).finish_non_exhaustive()
    }
}
