//! The state of a node that handles, hubs, links and the driver share.

use std::fmt;
use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, RwLock};

use process_hub_core::id::{Addr, Boot, Member, NodeId};
use process_hub_core::status::MemberInfo;
use process_hub_core::{Time, links};
use smol_str::SmolStr;
use tokio::sync::mpsc;

use crate::instance::presence::PeerWatch;
use crate::links::ReadBudget;
use crate::links::keepalive::StallGuard;
use crate::links::urgent::UrgentMembers;
use crate::observe::stats::Stats;
use crate::observe::witness::Witness;
use crate::runtime::AnyRuntime;
use crate::runtime::watch;
use crate::shared::error::NodeFailure;
use crate::shared::{ChildReports, Command, HubSlot};

/// The state of a node that its handles, hubs, links and driver share.
pub(crate) struct NodeShared {
    /// The node's name and the boot that it started with, as they appear in the `Pid`s of its instances.
    pub(crate) member: Member,
    /// The node's current incarnation number. It starts as the number in `member`. If peers know a higher number for
    /// this node's name, the core raises the current number above theirs.
    pub(crate) boot: AtomicU64,
    pub(crate) cluster: SmolStr,
    pub(crate) listen_addr: Addr,
    pub(crate) advertised_addr: Addr,
    /// When this node started.
    pub(crate) started_at: Time,
    /// Whether a caller has dropped a get-or-start future since the driver last checked.
    pub(crate) has_cancelled: AtomicBool,
    /// Whether a [`Report::ShortcutUsed`](crate::shared::Report::ShortcutUsed) was sent since the last periodic recall.
    pub(crate) is_recall_asked: AtomicBool,
    /// The failure that made the node shut itself down, if any.
    pub(crate) failure: OnceLock<NodeFailure>,
    /// Set once the node has left the cluster.
    pub(crate) leave_account: OnceLock<process_hub_core::status::LeaveAccount>,
    pub(crate) service_stage: watch::Sender<ServiceStage>,
    pub(crate) map_seed: u64,
    pub(crate) mailbox_capacity: usize,
    pub(crate) has_store: bool,
    pub(crate) witness: Option<Arc<dyn Witness>>,
    pub(crate) stall_guard: StallGuard,
    pub(crate) read_budget: ReadBudget,
    pub(crate) urgent: UrgentMembers,
    pub(crate) runtime: AnyRuntime,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) reports: ChildReports,
    pub(crate) members: watch::Sender<Arc<[MemberInfo]>>,
    /// `members` and the forgotten members.
    pub(crate) handshake_members: watch::Sender<Arc<[MemberInfo]>>,
    pub(crate) hubs: RwLock<HubSlot>,
    pub(crate) stats: Stats,
}

/// How far `run` has stopped the service of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceStage {
    Serving,
    /// The probes fail, but the service still accepts requests.
    Unready,
    /// The service should accept no further requests.
    Closing,
}

impl NodeShared {
    /// This node's name and current incarnation number, as its peers know them.
    pub(crate) fn current_member(&self) -> Member {
        Member { node: self.member.node.clone(), boot: Boot(self.boot.load(Ordering::Acquire)) }
    }

    /// Whether a live process other than `member` already uses the same node name. `addr` is the address at which
    /// `member` listens.
    pub(crate) fn is_name_taken(&self, member: &Member, addr: &Addr) -> bool {
        links::holder(&self.members.borrow(), member, addr).is_some()
    }

    /// Completes when the present incarnation of another node is lost.
    #[cfg_attr(not(feature = "streams"), expect(dead_code, reason = "only streamed replies need this"))]
    pub(crate) fn loss_of(&self, node: &NodeId) -> impl Future<Output = ()> + Send + use<> {
        let known = self.members.borrow().iter().find(|info| info.member.node == *node).cloned();
        let peer = known.and_then(|info| self.watch_peer(&info.member));
        async move {
            let Some(peer) = peer else { return pending().await };
            peer.lost().await;
        }
    }

    /// `None` if `member` is this node.
    pub(crate) fn watch_peer(&self, member: &Member) -> Option<PeerWatch> {
        (member.node != self.member.node).then(|| PeerWatch::new(self.members.subscribe(), member.clone()))
    }
}

impl fmt::Debug for NodeShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeShared")
            .field("member", &self.member)
            .finish_non_exhaustive()
    }
}
