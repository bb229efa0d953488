//! The builder for a node on tokio and TCP.
//!
//! A setting belongs here, as a method of [`NodeBuilder`] that only stores it. `start` checks the settings and starts
//! the driver, `addresses` has its checks of addresses, `run` takes a node from its start to its leave, and `sigterm`
//! watches a program that does not.

mod addresses;
pub(crate) mod error;
#[cfg(feature = "leave-on-signal")]
mod run;
mod sigterm;
mod start;

use std::path::PathBuf;
use std::time::Duration;

use process_hub_core::config::MembershipConfig;
use process_hub_core::id::Boot;
use process_hub_core::spec::Labels;
use process_hub_typed::record::{RecordSink, Sink};
use process_hub_typed::saved::{SavedStore, Store};
use process_hub_typed::{Cookie, CookieError, LinkLimits};

#[cfg(feature = "tls")]
use crate::TlsFiles;

/// The entry point for starting a node: see [`Node::builder`].
///
/// ```no_run
/// # async fn example(secret: &str) -> Result<(), Box<dyn std::error::Error>> {
/// use process_hub::core::config::HubConfig;
/// use process_hub::core::id::HubId;
/// use process_hub_tcp::Node;
/// use process_hub_tcp::kinds::Counter;
///
/// let builder = Node::builder("n1").listen("127.0.0.1:7401").join(["127.0.0.1:7402"]).cookie(secret);
/// builder.run(async |node| {
///     node.hub(HubConfig::new(HubId::new("my_hub")?)).child::<Counter>().start().await?;
///     std::future::pending().await
/// }).await
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Node;

impl Node {
    /// Returns a builder for a node. `name` must be unique in the cluster.
    pub fn builder(name: impl Into<String>) -> NodeBuilder {
        NodeBuilder {
            name: name.into(),
            listen: "127.0.0.1:0".to_owned(),
            advertise: None,
            join: Vec::new(),
            cookies: Ok(Vec::new()),
            cluster: None,
            accept_plaintext: false,
            #[cfg(feature = "tls")]
            tls: None,
            membership: MembershipConfig::default(),
            weight: 1,
            labels: Labels::new(),
            max_protocol: None,
            awaits_others: None,
            limits: LinkLimits::default(),
            mailbox_capacity: None,
            boot: None,
            record: None,
            data: None,
            busy_poll: Duration::ZERO,
            #[cfg(feature = "leave-on-signal")]
            stop_times: run::StopTimes::default(),
        }
    }
}

/// Configures and starts a node. A service ends with `run`, which needs the feature `leave-on-signal`. A test, or a program
/// that decides by itself when its node leaves, ends with [`NodeBuilder::start`].
#[derive(Debug)]
#[must_use = "there is no node until it is started"]
pub struct NodeBuilder {
    name: String,
    listen: String,
    advertise: Option<String>,
    join: Vec<String>,
    cookies: Result<Vec<Cookie>, CookieError>,
    cluster: Option<String>,
    accept_plaintext: bool,
    #[cfg(feature = "tls")]
    tls: Option<TlsFiles>,
    membership: MembershipConfig,
    weight: u32,
    labels: Labels,
    max_protocol: Option<u16>,
    awaits_others: Option<bool>,
    limits: LinkLimits,
    mailbox_capacity: Option<usize>,
    boot: Option<Boot>,
    record: Option<Record>,
    data: Option<Data>,
    busy_poll: Duration,
    #[cfg(feature = "leave-on-signal")]
    stop_times: run::StopTimes,
}

// A custom store or sink would take these away from every builder. The builder never calls either before it is consumed.
impl std::panic::UnwindSafe for NodeBuilder {}
impl std::panic::RefUnwindSafe for NodeBuilder {}

/// Where the node records its inputs.
#[derive(Debug)]
enum Record {
    Files { dir: PathBuf, limit: u64 },
    Custom(Sink),
}

/// Where the node saves its declared children.
#[derive(Debug)]
enum Data {
    Dir(PathBuf),
    Custom(Store),
}

impl NodeBuilder {
    /// The address to listen on, as `HOST:PORT`. Port 0 picks a free port. Default: a free port on 127.0.0.1.
    pub fn listen(mut self, addr: impl Into<String>) -> Self {
        self.listen = addr.into();
        self
    }

    /// The address at which other nodes reach this node, if it differs from the listen address.
    pub fn advertise(mut self, addr: impl Into<String>) -> Self {
        self.advertise = Some(addr.into());
        self
    }

    /// Addresses of other nodes, as `HOST:PORT`; one string may hold several, separated by commas. The node retries
    /// them forever, so none has to be up. A host name may stand for several nodes, including this one: the node
    /// resolves it repeatedly and finds all of them.
    ///
    /// A node that has join addresses or a fixed port may belong to a running cluster. So it looks for a ready member
    /// before it starts any child, usually for three seconds, unless a hub's configuration sets
    /// [`first_start`](process_hub_core::config::HubConfig::first_start).
    pub fn join<A: Into<String>>(mut self, addrs: impl IntoIterator<Item = A>) -> Self {
        for addrs in addrs {
            self.join.extend(addrs.into().split(',').map(str::to_owned));
        }
        self
    }

    /// The cluster's secret, ideally 32 random bytes: the log warns of a shorter one. To rotate it, call this twice:
    /// first with the new cookie, then with the previous one, which is still accepted. Further calls are ignored.
    ///
    /// Default, on loopback only: the private cookie of the user who runs this process. That is the file `cookie` in
    /// `$PROCESS_HUB_SECRETS`, or else in `~/.process-hub`, and the first node makes it. If that file cannot be made or
    /// is not private, the node logs a warning, and only nodes of the same process can join it.
    pub fn cookie(mut self, secret: impl AsRef<[u8]>) -> Self {
        self.cookies = self.cookies.and_then(|mut cookies| {
            cookies.push(Cookie::new(secret)?);
            Ok(cookies)
        });
        self
    }

    /// The cluster's name. Nodes of other clusters are refused. Default `default`.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = Some(name.into());
        self
    }

    /// Allows listening beyond loopback without TLS, where others on the network can read and change the traffic.
    pub fn accept_plaintext(mut self) -> Self {
        self.accept_plaintext = true;
        self
    }

    /// Uses mutual TLS 1.3 with these files for all links. All nodes of a cluster must use TLS, or none.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, files: TlsFiles) -> Self {
        self.tls = Some(files);
        self
    }

    /// The timing of failure detection.
    pub fn membership(mut self, membership: MembershipConfig) -> Self {
        self.membership = membership;
        self
    }

    /// The node's relative share of the children under consistent hashing; 0 means none. Default 1, at most 64.
    pub fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Labels that children can require with [`ChildSpec::requires`](process_hub_core::spec::ChildSpec::requires).
    pub fn labels<L: AsRef<str>>(mut self, labels: impl IntoIterator<Item = L>) -> Self {
        self.labels = labels.into_iter().collect();
        self
    }

    /// The highest protocol version that the node uses. During an upgrade, set it to the previous release's version for
    /// as long as you may need to roll back. Default: [the newest](process_hub_core::wire::PROTOCOL).
    pub fn max_protocol(mut self, version: u16) -> Self {
        self.max_protocol = Some(version);
        self
    }

    /// Whether a node without addresses to [`join`](Self::join) waits up to 3 s for nodes that knew it before a
    /// restart. Default: it waits if it listens on a fixed port.
    pub fn awaits_others(mut self, awaits: bool) -> Self {
        self.awaits_others = Some(awaits);
        self
    }

    /// Limits on unauthenticated connections and slow peers. Default: [`LinkLimits::default`].
    pub fn limits(mut self, limits: LinkLimits) -> Self {
        self.limits = limits;
        self
    }

    /// The number of messages that can be queued for one child, at least 1. Default 1,024.
    pub fn mailbox_capacity(mut self, messages: usize) -> Self {
        self.mailbox_capacity = Some(messages);
        self
    }

    /// The node's incarnation number, which distinguishes this run of the node from earlier ones. It must exceed all
    /// earlier numbers for this node name. Default: derived from the wall clock and randomness.
    pub fn boot(mut self, boot: Boot) -> Self {
        self.boot = Some(boot);
        self
    }

    /// Records the node's inputs so that its run can be replayed. The files go into `dir`, and take about `limit` bytes
    /// in total. See [`process_hub_typed::record`] and [`RecordFiles`](crate::RecordFiles). Default: off.
    pub fn record(mut self, dir: impl Into<PathBuf>, limit: u64) -> Self {
        self.record = Some(Record::Files { dir: dir.into(), limit });
        self
    }

    /// Records the node's inputs to a custom sink. If both this method and [`record`](Self::record) are called, the
    /// later call applies.
    pub fn record_sink(mut self, sink: impl RecordSink) -> Self {
        self.record = Some(Record::Custom(Sink::new(sink)));
        self
    }

    /// Saves the declared children (those that should be running) in this directory and restores them from there, so
    /// that they survive the loss of all nodes. See [`process_hub_typed::saved`] and [`DataDir`](crate::DataDir). Default: off.
    pub fn data_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data = Some(Data::Dir(dir.into()));
        self
    }

    /// Saves the declared children (those that should be running) in a custom store. If both this method and
    /// [`data_dir`](Self::data_dir) are called, the later call applies.
    pub fn saved_store(mut self, store: impl SavedStore) -> Self {
        self.data = Some(Data::Custom(Store::new(store)));
        self
    }

    /// After a link has received bytes, keeps polling it for `window` (for example 100 µs), so that the thread is still
    /// awake when the next message arrives. This speeds up calls in quick succession, but uses up to a whole core
    /// during them. It helps only if each of tokio's threads has a core to itself. Default: zero, which turns it off.
    pub fn busy_poll(mut self, window: Duration) -> Self {
        self.busy_poll = window;
        self
    }

    /// After a signal, [`run`](Self::run) fails the node's [probes](process_hub_typed::NodeHandle::is_stopping), and keeps the
    /// service running for `delay`, so that load balancers can switch to other nodes. The environment variable
    /// `PROCESS_HUB_LEAVE_DELAY` overrides this. Default: zero.
    #[cfg(feature = "leave-on-signal")]
    pub fn leave_delay(mut self, delay: Duration) -> Self {
        self.stop_times.delay = delay;
        self
    }

    /// After a signal and the [delay](Self::leave_delay), lets the service of [`run`](Self::run) go on for up to
    /// `grace`, so that a server can finish its open requests. [`stop_signal`](process_hub_typed::NodeHandle::stop_signal) completes
    /// when the grace begins. The children move meanwhile, and the node leaves when the service returns, when `grace` has passed, or at a second signal.
    /// Default: 10 s if the program awaits `stop_signal`. Otherwise zero, which drops the service at once.
    ///
    /// ```no_run
    /// use process_hub::prelude::*;
    /// # use process_hub_tcp::Node;
    /// use std::time::Duration;
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let builder = Node::builder("n1").service_grace(Duration::from_secs(10));
    ///     builder.run(async |node| {
    ///         let hub = node.hub(HubConfig::new("games".parse()?)).start().await?;
    ///         let app = axum::Router::new().with_state(hub); // with your routes
    ///         let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    ///         Ok(axum::serve(listener, app).with_graceful_shutdown(node.stop_signal()).await?)
    ///     }).await
    /// }
    /// ```
    #[cfg(feature = "leave-on-signal")]
    pub fn service_grace(mut self, grace: Duration) -> Self {
        self.stop_times.grace = Some(grace);
        self
    }

    /// Limits the stop of [`run`](Self::run) after the [delay](Self::leave_delay): the service's grace, which gets two
    /// thirds at most, and the leave. Your service manager must wait longer than the delay plus this timeout. The
    /// environment variable `PROCESS_HUB_LEAVE_TIMEOUT` overrides this. Default: 15 s after the grace and the running
    /// activities of durable children have ended.
    #[cfg(feature = "leave-on-signal")]
    pub fn leave_timeout(mut self, timeout: Duration) -> Self {
        self.stop_times.timeout = Some(timeout);
        self
    }
}
