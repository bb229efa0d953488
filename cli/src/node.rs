//! `process-hub node`: runs one node of a cluster until it is asked to stop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use process_hub_admin::{AdminServer, Signals};
use process_hub_core::config::MembershipConfig;
use process_hub_core::request::ChildFailure;
use process_hub_core::status::MemberState;
use process_hub_durable::store::AnyStore;
use process_hub_tcp::kinds::Counter;
use process_hub_tcp::{Node, StartError};
use process_hub_typed::{Hub, NodeHandle, StartNodeError};

use crate::admin;
use crate::args::NodeArgs;
use crate::certificate;
use crate::echo::Echo;
use crate::failure::{Failure, Outcome};
use crate::gateway;
use crate::leaving;
use crate::manifest::{self, Manifest};
use crate::programs::Programs;
use crate::ready;
use crate::secret;
use crate::settings::{self, Settings};
use crate::store;
use crate::watched::WatchedFile;

/// The hub that a node joins if none is configured.
const DEFAULT_HUB: &str = "demo";
/// How many children of a manifest are started at a time.
const START_BATCH_SIZE: usize = 10_000;
/// How long to wait for one batch to start before logging its remaining children as late.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node that is shutting down waits for the tasks that use its store of durable children.
const STORE_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A manifest, with a watcher for edits to its file. There is no watcher if the manifest came from a pipe or standard
/// input.
type WatchedManifest = (Manifest, Option<WatchedFile>);

pub(crate) fn run(args: &NodeArgs) -> Outcome {
    let _flushed = crate::logging::start(args)?;
    crate::args::config::log_warnings(args);
    #[cfg(unix)]
    crate::descriptors::raise();

    if let Some(note) = certificate::cluster_name_warning(&args.cluster) {
        tracing::info!("{note}");
    }

    // Read the manifest first, so that an invalid one fails before the node starts.
    let file = args.children.as_deref().and_then(WatchedFile::new);
    let children = args
        .children
        .as_deref()
        .map(manifest::read_for_node)
        .transpose()?
        .map(|read| (read, file));

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    // With one worker, any blocking call would stall the node.
    let has_one_processor = std::thread::available_parallelism().is_ok_and(|count| count.get() == 1);
    if has_one_processor && std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        runtime.worker_threads(2);
    }
    let runtime = runtime.enable_all().build().map_err(Failure::failed)?;
    let store = runtime.block_on(async { store::configured_store(args) })?;
    let outcome = runtime.block_on(start_and_serve(args, store.as_ref(), children));

    // Wait for the runtime's tasks only if there is a store, because the store closes only once they have ended.
    // Otherwise do not wait: a pending read of standard input cannot be cancelled, and would delay the exit.
    runtime.shutdown_timeout(if store.is_some() { STORE_CLOSE_TIMEOUT } else { Duration::ZERO });
    outcome
}

async fn start_and_serve(args: &NodeArgs, store: Option<&AnyStore>, children: Option<WatchedManifest>) -> Outcome {
    // Install the handlers first: startup may be slow, and a container's first process ignores unhandled signals.
    let mut signals = Signals::new();
    tokio::select! {
        // A signal during startup is a requested stop, not a failure.
        why = signals.next() => {
            tracing::info!(why, "the node was stopped before it ran");
            Ok(())
        }
        node = start_services(args, store, children) => serve(args, node?, signals).await,
    }
}

/// A node that runs, with its admin API and its gateway.
struct Running {
    node: NodeHandle,
    admin_server: Option<admin::RunningApi>,
    gateway: Option<AdminServer>,
    readiness_probes: Arc<admin::Probes>,
    leave_timeout: Duration,
}

async fn start_services(
    args: &NodeArgs,
    store: Option<&AnyStore>,
    children: Option<WatchedManifest>,
) -> Outcome<Running> {
    let Settings { hubs, membership, programs } = settings::read(args, DEFAULT_HUB)?;
    let programs = Programs::new(programs, args, &hubs)?;
    let leave_timeout = leaving::timeout(args.leave_timeout, programs.allowed());

    if let Some((hub, (manifest, _))) = hubs.first().zip(children.as_ref()) {
        manifest.check_against_hub(hub)?;
    }

    let bound = admin::bind(args).await?;
    let gateway = gateway::bind(args.gateway.as_deref(), store.is_some()).await?;
    let node = start(args, membership).await?;
    tracing::info!(version = crate::args::VERSION, "the program starts");

    let mut first = None;
    for hub in hubs {
        let hub = node.hub(hub).startup_nodes(args.startup_nodes);
        let hub = programs.register(hub.child::<Counter>().child::<Echo>());
        let hub = store::register(hub, store, args).start().await.map_err(Failure::failed)?;
        programs.offer(&hub).await?;
        first.get_or_insert(hub);
    }

    // Other nodes show this one's health, even if its own admin API is off.
    process_hub_admin::__private::answer_peers(&node);

    let addr = bound.as_ref().map(|bound| format!("http://{}", bound.addr));
    let serving = bound.map(|bound| admin::serve(bound, node.clone())).transpose()?;
    let probes = serving
        .as_ref()
        .map(|serving| serving.readiness_probes.clone())
        .unwrap_or_default();
    let gateway = gateway
        .zip(first.clone())
        .map(|(bound, hub)| gateway::serve(bound, hub, Arc::clone(&probes)))
        .transpose()?;
    let member = node.member();
    let admin = addr.as_deref().unwrap_or("off");
    tracing::info!(node = %member.node, boot = %member.boot, listen = %node.listens_at(), admin, "the node runs");
    tokio::spawn(ready::announce(node.clone(), admin.to_owned()));

    if let Some((hub, (children, file))) = first.zip(children) {
        if let Some(file) = file {
            tokio::spawn(manifest::fit::warn_of_edits(hub.clone(), file));
        }
        let limit = (!args.join.is_empty()).then_some(args.join_timeout);
        tokio::spawn(start_children(node.clone(), hub, children, limit));
    }

    Ok(Running { node, admin_server: serving, gateway, readiness_probes: probes, leave_timeout })
}

async fn serve(args: &NodeArgs, running: Running, signals: Signals) -> Outcome {
    let Running { node, admin_server: serving, gateway, readiness_probes: probes, leave_timeout } = running;
    let outcome = leaving::until_left(&node, probes, args, leave_timeout, signals).await;
    for server in gateway.into_iter().chain(serving.map(|serving| serving.server)) {
        server.stop().await;
    }
    outcome
}

async fn start(args: &NodeArgs, membership: MembershipConfig) -> Outcome<NodeHandle> {
    // Commas are valid in these names, so only warn that the user may have meant a list.
    let flag_values = args
        .label
        .iter()
        .map(|name| ("--label", name))
        .chain(args.hub.iter().map(|name| ("--hub", name)));
    for (flag, name) in flag_values {
        if name.contains(',') {
            tracing::warn!(
                flag,
                name,
                "this is one name with a comma in it: give the flag once for each name if several are meant"
            );
        }
    }

    let mut builder = Node::builder(&args.name)
        .listen(&args.listen)
        .join(&args.join)
        .cluster(&args.cluster);
    builder = builder
        .membership(membership)
        .weight(args.weight)
        .labels(&args.label)
        .max_protocol(args.max_protocol);

    if let Some(advertise) = &args.advertise {
        builder = builder.advertise(advertise);
    }

    if let Some(path) = &args.cookie_file {
        let cookies = secret::cookies(path)?;
        // Reject a weak cookie if the node may listen beyond loopback, which requires TLS or `--accept-plaintext`.
        let leaves = args.accept_plaintext || args.tls.is_some();
        let exposed_weakness = cookies
            .access_warning
            .as_ref()
            .or(cookies.length_warning.as_ref())
            .filter(|_| leaves);
        if let Some(weakness) = exposed_weakness {
            return Err(Failure::usage(weakness).hint("beyond loopback, the cookie must be long and private"));
        }

        // Warn only about a cookie file that other users can access. The library itself warns about a short cookie.
        if let Some(exposed) = &cookies.access_warning {
            tracing::warn!("{exposed}");
        }

        builder = builder.cookie(cookies.current.expose());
        if let Some(previous) = &cookies.previous {
            builder = builder.cookie(previous.expose());
        }
    }

    if let Some(dir) = &args.tls {
        let files = process_hub_tcp::TlsFiles::in_dir(dir);
        if let Some(exposed) = secret::exposed(&files.key) {
            tracing::warn!("{exposed}");
        }
        builder = builder.tls(files);
    }

    if args.accept_plaintext {
        builder = builder.accept_plaintext();
    }
    if let Some(dir) = &args.record {
        builder = builder.record(dir, args.record_mb << 20);
    }

    if let Some(dir) = &args.data_dir {
        builder = builder.data_dir(dir);
    }

    builder.start().await.map_err(|error| {
        let text = error.to_string();
        let (message, hint) = text.rsplit_once(": ").unwrap_or((&text, ""));
        // A busy port or a failed DNS lookup depends on the environment. Treat all other errors as usage errors.
        let failure = match error {
            StartError::PortInUse { .. }
            | StartError::Unresolved { .. }
            | StartError::Node(StartNodeError::Listen { .. }) => Failure::failed(message),
            _ => Failure::usage(message),
        };

        failure.hint(flags_hint(&error).unwrap_or(hint))
    })
}

/// Returns a hint that names command-line flags, for errors whose own hint names library functions.
fn flags_hint(error: &StartError) -> Option<&'static str> {
    match error {
        StartError::AdvertiseNeeded { .. } => Some("say where others reach it: --advertise HOST:PORT"),
        StartError::PlaintextRefused { .. } => {
            Some("listen at 127.0.0.1, give --tls DIR, or trust the network with plaintext: --accept-plaintext")
        }
        StartError::CookieNeeded { .. } => Some("give the cluster's secret: --cookie-file FILE"),
        _ => None,
    }
}

/// Starts a manifest's children once the node has synchronized the hub's registry, so that running children are not
/// started again. `limit` bounds the search for other nodes, and is `None` without `--join`.
async fn start_children(node: NodeHandle, hub: Hub, manifest: Manifest, limit: Option<Duration>) {
    let find = async {
        let _ = hub.joined().await;
        until_peer_joined(&node, &hub).await;
    };
    if let Some(limit) = limit
        && tokio::time::timeout(limit, find).await.is_err()
        // A node that must not start a new cluster alone (because a `--join` name does not resolve, for example) keeps
        // waiting here, even after `limit`.
        && hub.joined().await.is_ok()
        && hub.members().len() <= 1
    {
        tracing::warn!(
            seconds = limit.as_secs(),
            "no other node was found; the manifest's children start nevertheless"
        );
    }

    // If the node has found others, wait until it has compared registries with them.
    if hub.joined().await.is_err() {
        return;
    }

    if hub.is_locked() {
        tracing::info!(hub = %hub.id(), "the manifest's children wait until the hub is unlocked");
    }

    let mapping = manifest.mapping.as_ref().map(admin::mapping).transpose();
    let mapping = mapping.map(|mapping| mapping.map(BTreeMap::from_iter));
    let (specs, mapping) = match admin::specs(&hub, &manifest.children).and_then(|specs| Ok((specs, mapping?))) {
        Ok(both) => both,
        Err(problem) => {
            tracing::error!(%problem, "none of the manifest's children was started");
            return;
        }
    };

    let mut started = 0;
    let mut existed = 0;
    let mut failed = 0;

    let mut late = 0;
    for batch in specs.chunks(START_BATCH_SIZE) {
        let mut start = hub
            .start_children(batch.iter().cloned())
            .check_existing(false)
            .wait_for_quorum(true)
            .timeout(BATCH_TIMEOUT);

        if let Some(mapping) = &mapping {
            let of_batch = batch.iter().filter_map(|spec| mapping.get_key_value(&spec.id));
            start = start.child_mapping(of_batch.map(|(id, nodes)| (id.clone(), nodes.clone())));
        }

        match start.disable_logging(true).await {
            Ok(result) => {
                started += result.started.len();
                for failure in result.errors {
                    if matches!(failure.reason, ChildFailure::AlreadyStarted | ChildFailure::Superseded) {
                        existed += 1;
                    } else if failure.reason == ChildFailure::Timeout {
                        late += 1;
                        tracing::warn!(id = %failure.id, "a start was not confirmed in time: the child stays declared, and may run");
                    } else {
                        failed += 1;
                        tracing::warn!(id = %failure.id, reason = %failure.reason, "a child of the manifest does not run");
                    }
                }
            }
            Err(process_hub_typed::StartError::Closed(_)) => {
                return tracing::info!(hub = %hub.id(), "the node stops before all of the manifest's children run");
            }
            Err(error) => {
                failed += batch.len();
                tracing::error!(%error, "a batch of the manifest was refused");
            }
        }
    }

    manifest::fit::warn_of_differing_specs(&hub, &specs);
    tracing::info!(hub = %hub.id(), started, existed, failed, late, "the manifest's children were started");
}

/// Waits until another member is up and has joined the hub.
async fn until_peer_joined(node: &NodeHandle, hub: &Hub) {
    let mut members = node.watch_members();
    let me = node.member().clone();
    let other_is_up = |infos: &[process_hub_core::status::MemberInfo]| {
        infos.iter().any(|info| info.member != me && info.state == MemberState::Up)
    };
    if members.wait_for(other_is_up).await.is_err() {
        return;
    }

    let mut events = hub.events();
    while hub.members().iter().all(|member| member.node == hub.member().node) {
        if events.next().await.is_none() {
            return;
        }
    }
}
