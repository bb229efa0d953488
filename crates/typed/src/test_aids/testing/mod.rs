//! Unit tests of ordinary children: see [`TestChild`].

#[cfg(test)]
mod alone;
mod child;
mod executor;
mod fakes;
#[cfg(feature = "streams")]
mod published;

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use process_hub_core::id::{Addr, Boot, Member, NodeId, Token};
use smol_str::SmolStr;
use tokio::sync::mpsc;

#[cfg(test)]
pub(crate) use self::alone::*;
pub use self::child::TestChild;
pub use self::fakes::FakeChildren;
use crate::observe::stats::Stats;
use crate::runtime::watch;
use crate::runtime::{AnyRuntime, Runtime};
use crate::shared::{ChildReport, Command, NodeShared, ServiceStage};

#[track_caller]
fn or_panic<T>(problem: &str, result: Result<T, impl Display>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{problem}: {error}"),
    }
}

pub(crate) fn member(name: &str, boot: u64) -> Member {
    Member {
        node: or_panic("the node's name is invalid", NodeId::new(name)),
        boot: Boot(boot),
    }
}

pub(crate) fn token(counter: u64) -> Token {
    let Member { node, boot } = member("n1", 1);
    Token { lineage: 0, counter, node, boot }
}

/// The node `n1`, and the receiving ends of the channels that its driver would read.
fn node_without_driver(
    runtime: impl Runtime,
    mailbox_capacity: usize,
) -> (Arc<NodeShared>, mpsc::Receiver<Command>, mpsc::UnboundedReceiver<ChildReport>) {
    let (commands, from_handles) = mpsc::channel(8);
    let (reports, from_children) = mpsc::unbounded_channel();
    let node = Arc::new(NodeShared {
        member: member("n1", 1),
        boot: AtomicU64::new(1),
        cluster: SmolStr::new("default"),
        listen_addr: Addr::new("here"),
        advertised_addr: Addr::new("here"),
        started_at: process_hub_core::Time::ZERO,
        has_cancelled: Default::default(),
        is_recall_asked: Default::default(),
        failure: Default::default(),
        leave_account: Default::default(),
        service_stage: watch::Sender::new(ServiceStage::Serving),
        map_seed: 7,
        mailbox_capacity,
        has_store: false,
        witness: None,
        stall_guard: Default::default(),
        read_budget: Default::default(),
        urgent: Default::default(),
        runtime: AnyRuntime::new(runtime),
        commands,
        reports,
        members: watch::Sender::new(Arc::new([])),
        handshake_members: watch::Sender::new(Arc::new([])),
        hubs: Default::default(),
        stats: Stats::default(),
    });

    (node, from_handles, from_children)
}
