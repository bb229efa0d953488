//! Starts a node: its core, its channels, its driver and the tasks of its links.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use process_hub_core::Node;
use process_hub_core::config::NodeConfig;
use process_hub_core::id::Boot;
use process_hub_core::wire::record::Beginning;
use tokio::sync::{mpsc, oneshot};
use tracing::Instrument;

use crate::event_loop::Driver;
use crate::event_loop::disk::persisting::Persister;
use crate::event_loop::disk::saving::Saver;
use crate::event_loop::inbox::Inbox;
use crate::event_loop::links::dialler::Dialler;
use crate::event_loop::movable::Movable;
use crate::links::transport::{Listener, Transport};
use crate::links::{self, Credentials};
use crate::observe::stats::Stats;
use crate::record::Recorder;
use crate::runtime::wait::unless;
use crate::runtime::watch;
use crate::runtime::{AnyRuntime, Runtime};
use crate::shared::error::StartNodeError;
use crate::shared::options::NodeOptions;
use crate::shared::{NodeShared, ServiceStage};

/// Capacity of the command channel. When it is full, callers wait.
const COMMAND_CAPACITY: usize = 1_024;
/// Capacity of the session event channel. Messages use up the [`links::ReadBudget`] long before it is full.
const SESSION_EVENT_CAPACITY: usize = 1 << 16;

/// Binds the node's address and spawns the driver and the tasks of its links.
pub(crate) async fn spawn<R: Runtime, T: Transport>(
    options: NodeOptions,
    runtime: R,
    transport: T,
) -> Result<Arc<NodeShared>, StartNodeError> {
    options.check()?;
    let listener = transport
        .listen(&options.listen)
        .await
        .map_err(|source| StartNodeError::Listen { addr: options.listen.clone(), source })?;
    let listens_at = listener.local_addr();
    let advertises = options.advertise.clone().unwrap_or_else(|| listens_at.clone());
    let mut config = NodeConfig::new(options.name.clone(), &advertises);
    config.join.clone_from(&options.join);
    if config.join.is_empty() && options.awaits_others {
        // With its own address as the only one to join, the node dials no peer, but waits for others to find it instead
        // of assuming that it is the first node.
        config.join.push(advertises.clone());
    }
    config.membership = options.membership.clone();
    config.weight = options.weight;
    config.labels = options.labels.clone();
    let boot = options.boot.unwrap_or_else(|| new_boot(&runtime));
    let seed = runtime.random_u64();
    let beginning = options
        .record
        .is_some()
        .then(|| Beginning { config: config.clone(), boot, seed });
    let node = Node::new(config, boot, seed)?;

    let credentials = Credentials::new(&options, node.member(), &advertises)?;
    let (commands, from_handles) = mpsc::channel(COMMAND_CAPACITY);
    let (reports, from_children) = mpsc::unbounded_channel();
    let shared = Arc::new(NodeShared {
        member: node.member().clone(),
        boot: AtomicU64::new(node.member().boot.0),
        cluster: options.cluster.clone(),
        listen_addr: listens_at,
        advertised_addr: advertises,
        started_at: runtime.now(),
        has_cancelled: Default::default(),
        is_recall_asked: Default::default(),
        failure: Default::default(),
        leave_account: Default::default(),
        service_stage: watch::Sender::new(ServiceStage::Serving),
        map_seed: runtime.random_u64(),
        mailbox_capacity: options.mailbox_capacity,
        has_store: options.store.is_some(),
        witness: options.witness.clone(),
        stall_guard: Default::default(),
        read_budget: Default::default(),
        urgent: Default::default(),
        runtime: AnyRuntime::new(runtime.clone()),
        commands,
        reports,
        members: watch::Sender::new(node.members().into()),
        handshake_members: watch::Sender::new(node.handshake_members().into()),
        hubs: Default::default(),
        stats: Stats::default(),
    });
    let (news, from_links) = mpsc::channel(SESSION_EVENT_CAPACITY);
    let (accepted, accepted_links) = mpsc::unbounded_channel();
    let (stop, stopped) = oneshot::channel();
    let links = links::Links::new(runtime.clone(), transport, shared.clone(), &options, credentials, (news, accepted));
    let links = Arc::new(links);
    let span = tracing::info_span!("node", node = %shared.member.node, boot = shared.member.boot.0);
    let dialler = Dialler { links: links.clone(), span: span.clone() };
    let mut driver = Driver::new(node, shared.clone(), Box::new(dialler), stop, accepted_links);
    let (written, from_store) = mpsc::unbounded_channel();
    driver.persister = options.store.clone().and_then(|store| Persister::new(store, written));
    driver.saver = options.store.map(Saver::new);
    driver.recorder = options
        .record
        .zip(beginning)
        .and_then(|(sink, beginning)| Recorder::begin(sink, beginning));
    driver.settings_monitor.configured = (options.weight, options.labels.clone());
    driver.hub_options.max_protocol = options.max_protocol;
    driver.begin_search(&options.join);
    for addr in &options.join {
        runtime.spawn(links::resolve_periodically(links.clone(), addr.clone()).instrument(span.clone()));
    }
    let inbox = Inbox::new(from_handles, from_children, from_links, from_store);
    let period = options.membership.keepalive;
    let driver = Movable::new(Box::pin(driver.run(inbox).instrument(span.clone())));
    let late_driver = Arc::downgrade(&driver);
    let accepts = async move {
        let rescue = || {
            if let Some(driver) = late_driver.upgrade() {
                driver.spawn(&links.runtime);
            }
        };

        let guard = links
            .node
            .stall_guard
            .run(&links.runtime, period, rescue, || links.node.stats.keepalives_late.increment());
        // The stall guard and the survey never complete; they are dropped when the accept loop ends.
        let endless = unless(guard, links::survey(&links));
        let _ = unless(links::accept(links.clone(), listener, stopped), endless).await;
    };
    runtime.spawn(accepts.instrument(span));
    driver.spawn(&runtime);
    Ok(shared)
}

/// Makes a boot from the wall clock, so that it exceeds this node's earlier boots. The high bits are milliseconds; 20
/// random low bits separate two starts within one millisecond.
fn new_boot(runtime: &impl Runtime) -> Boot {
    Boot(runtime.wall_clock_ms() << 20 | runtime.random_u64() >> 44)
}
