//! The builder for a node on tokio and TCP.

mod sigterm;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use driver::record::{RecordSink, Sink};
use driver::saved::{SavedStore, Store};
use driver::{Cookie, CookieError, LinkLimits, NodeHandle, NodeOptions, StartNodeError};
use process_hub_core::config::MembershipConfig;
use process_hub_core::id::{Addr, Boot, IdError, NodeId};
use process_hub_core::spec::Labels;

use crate::transport::busy_poll::BusyPoll;
use crate::{DataDir, DataDirError, RecordFiles, Tcp, Tokio};
#[cfg(feature = "tls")]
use crate::{Identity, Tls, TlsError, TlsFiles};

/// The default cookie (the cluster's secret). It is public and protects nothing, so nodes that use it listen on
/// loopback only.
pub const DEVELOPMENT_COOKIE: &str = "process-hub development cookie: public, for loopback only";

/// The entry point for starting a node: see [`Node::builder`].
///
/// ```no_run
/// # async fn example(secret: &str) -> Result<(), Box<dyn std::error::Error>> {
/// use process_hub::core::config::HubConfig;
/// use process_hub::core::id::HubId;
/// use process_hub_tcp::Node;
/// use process_hub_tcp::kinds::Counter;
///
/// let node = Node::builder("n1").listen("127.0.0.1:7401").join(["127.0.0.1:7402"]).cookie(secret).start().await?;
/// let hub = node.hub(HubConfig::new(HubId::new("my_hub")?)).child::<Counter>().start().await?;
/// # Ok(())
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
        }
    }
}

/// Configures and starts a node.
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
    /// A node with a fixed port and no join addresses may be known to peers from before a restart. So it waits up to
    /// three seconds for them to connect before it starts any child, unless a hub's configuration sets
    /// [`first_start`](process_hub_core::config::HubConfig::first_start).
    pub fn join<A: Into<String>>(mut self, addrs: impl IntoIterator<Item = A>) -> Self {
        for addrs in addrs {
            self.join.extend(addrs.into().split(',').map(str::to_owned));
        }
        self
    }

    /// The cluster's secret, ideally 32 random bytes: the log warns of a shorter one. Default: [`DEVELOPMENT_COOKIE`],
    /// on loopback only. To rotate it, call this twice: first with the new cookie, then with the previous one, which is
    /// still accepted. Further calls are ignored.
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
    /// in total. See [`driver::record`] and [`RecordFiles`]. Default: off.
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
    /// that they survive the loss of all nodes. See [`driver::saved`] and [`DataDir`]. Default: off.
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

    #[doc(hidden)]
    #[deprecated(note = "use `saved_store`")]
    pub fn store(self, store: impl SavedStore) -> Self {
        self.saved_store(store)
    }

    /// After a link has received bytes, keeps polling it for `window` (for example 100 µs), so that the thread is still
    /// awake when the next message arrives. This speeds up calls in quick succession, but uses up to a whole core
    /// during them. It helps only if each of tokio's threads has a core to itself. Default: zero, which turns it off.
    pub fn busy_poll(mut self, window: Duration) -> Self {
        self.busy_poll = window;
        self
    }

    /// Starts the node on the current tokio runtime. When this returns, the node is listening and
    /// looking for its peers.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left running then.
    pub async fn start(self) -> Result<NodeHandle, StartError> {
        self.start_boxed().await
    }

    /// Boxes the future of `start_driver`, which contains the whole generic driver. An `async fn` is compiled in each
    /// crate that awaits it; the boxed future is compiled once, in this crate and at this crate's optimisation level.
    #[inline(never)]
    fn start_boxed(self) -> Pin<Box<dyn Future<Output = Result<NodeHandle, StartError>> + Send>> {
        Box::pin(self.start_driver())
    }

    async fn start_driver(self) -> Result<NodeHandle, StartError> {
        #[cfg(feature = "tls")]
        let files = self.tls.clone();
        let (listen, runtime, window) = (Addr::new(&self.listen), Tokio::current(), self.busy_poll);
        let options = self.options().await?;
        #[cfg(feature = "tls")]
        let started = match files {
            Some(files) => {
                let tls = load_tls(files, &options).await?;
                driver::start(options, runtime, BusyPoll::new(tls, window)).await
            }
            None => driver::start(options, runtime, BusyPoll::new(Tcp, window)).await,
        };
        #[cfg(not(feature = "tls"))]
        let started = driver::start(options, runtime, BusyPoll::new(Tcp, window)).await;
        if let Ok(node) = &started {
            tokio::spawn(sigterm::report_while_unhandled(node.clone()));
        }
        started.map_err(|error| match error {
            StartNodeError::Listen { source, .. } if source.kind() == io::ErrorKind::AddrInUse => {
                StartError::PortInUse { addr: listen }
            }
            other => StartError::Node(other),
        })
    }

    #[cfg(feature = "tls")]
    fn is_secured(&self) -> bool {
        self.tls.is_some()
    }

    #[cfg(not(feature = "tls"))]
    fn is_secured(&self) -> bool {
        false
    }

    async fn options(self) -> Result<NodeOptions, StartError> {
        let mut options = NodeOptions::new(NodeId::new(&self.name)?, &self.listen);
        let may_leave = self.accept_plaintext || self.is_secured();
        options.cookies = self.cookies.map_err(|error| StartError::Node(error.into()))?;
        let resolved = resolve(&self.listen).await?;
        check_exposure(&self.listen, &resolved, may_leave, options.cookies.is_empty())?;
        let nowhere = resolved.iter().any(|addr| addr.ip().is_unspecified());
        if nowhere && self.advertise.is_none() {
            return Err(StartError::AdvertiseNeeded { addr: Addr::new(&self.listen) });
        }
        for addr in self.advertise.iter().chain(&self.join) {
            check_addr_syntax(addr)?;
        }
        // Bind the checked IP address, not the host name, which could resolve differently by now.
        options.listen = Addr::new(first_bindable(&resolved).to_string());
        options.advertise = self.advertise.as_deref().map(Addr::new);
        options.join = self.join.iter().map(Addr::new).collect();
        // By default, wait for former peers only on a fixed port. A port chosen by the system changes on each restart,
        // so they cannot reconnect to it.
        options.awaits_others = self.awaits_others.unwrap_or_else(|| resolved.iter().all(|addr| addr.port() != 0));
        if options.cookies.is_empty() {
            tracing::warn!("no cookie was given: using the public development cookie, on loopback only");
            let public = Cookie::new(DEVELOPMENT_COOKIE).map_err(|error| StartError::Node(error.into()))?;
            options.cookies.push(public);
        }
        if let Some(cluster) = self.cluster {
            options.cluster = cluster.into();
        }
        options.membership = self.membership;
        (options.weight, options.labels) = (self.weight, self.labels);
        options.max_protocol = self.max_protocol.unwrap_or(options.max_protocol);
        options.boot = self.boot;
        options.limits = self.limits;
        options.mailbox_capacity = self.mailbox_capacity.unwrap_or(options.mailbox_capacity);
        options.record = match self.record {
            Some(Record::Files { dir, limit }) => {
                Some(Sink::new(RecordFiles::create(&dir, limit).map_err(|source| StartError::Record { dir, source })?))
            }
            Some(Record::Custom(sink)) => Some(sink),
            None => None,
        };
        options.store = match self.data {
            Some(Data::Dir(dir)) => {
                let (cluster, at) = (options.cluster.clone(), dir.clone());
                let opened = tokio::task::spawn_blocking(move || DataDir::open(at, &cluster)).await;
                let data =
                    opened.map_err(|error| DataDirError::Io { path: dir, source: io::Error::other(error) })??;
                Some(Store::new(data))
            }
            Some(Data::Custom(store)) => Some(store),
            None => None,
        };
        Ok(options)
    }
}

/// A node could not be started. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node's name is invalid.
    #[error(transparent)]
    Name(#[from] IdError),
    /// An address is invalid.
    #[error("`{addr}` is not a valid address ({problem}): give HOST:PORT, such as 127.0.0.1:7401")]
    BadAddress {
        /// The address.
        addr: Addr,
        /// The reason why the address is invalid.
        problem: String,
    },
    /// The host of the listen address cannot be resolved. This may be temporary.
    #[error("the host of {addr} cannot be looked up ({source}): check the name, and that the name server answers")]
    Unresolved {
        /// The address.
        addr: Addr,
        /// The resolver's error.
        source: io::Error,
    },
    /// The port is in use.
    #[error("{addr} is in use: stop the process that listens there, or choose another port (0 takes a free one)")]
    PortInUse {
        /// The address.
        addr: Addr,
    },
    /// The node would listen on all interfaces, but has no address to advertise to its peers.
    #[error("{addr} is every address of this machine: say at which one others reach it (advertise)")]
    AdvertiseNeeded {
        /// The listen address.
        addr: Addr,
    },
    /// The node would listen beyond loopback without TLS, and [`NodeBuilder::accept_plaintext`] was not called.
    #[error(
        "{addr} can be reached from other machines, and its traffic is not encrypted: listen at 127.0.0.1, give files for TLS, or accept plaintext"
    )]
    PlaintextRefused {
        /// The listen address.
        addr: Addr,
    },
    /// The node would listen beyond loopback with the public development cookie.
    #[error("{addr} can be reached from other machines, and no cookie was given: give the cluster's secret")]
    CookieNeeded {
        /// The listen address.
        addr: Addr,
    },
    /// The directory for the recording of the node's inputs cannot be written to.
    #[error("{} cannot hold the node's record ({source}): name a directory that can be written to", dir.display())]
    Record {
        /// The directory.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The data directory cannot be read or written.
    #[error(transparent)]
    Data(#[from] DataDirError),
    /// The TLS files cannot be used.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Any other failure to start the node.
    #[error(transparent)]
    Node(StartNodeError),
}

#[cfg(feature = "tls")]
async fn load_tls(files: TlsFiles, options: &NodeOptions) -> Result<Tls, StartError> {
    let path = files.certificate.clone();
    let identity = Identity { cluster: options.cluster.clone(), node: options.name.clone() };
    let read = tokio::task::spawn_blocking(|| Tls::new(files, identity)).await;
    Ok(read.map_err(|error| TlsError::File { path, problem: error.to_string() })??)
}

/// Checks that an address has the form `HOST:PORT` with a nonzero port. Does not resolve the host.
fn check_addr_syntax(addr: &str) -> Result<(), StartError> {
    let problem = match addr.rsplit_once(':') {
        _ if addr.is_empty() => "it is empty",
        _ if addr.contains(char::is_whitespace) => "there is a blank in it",
        _ if addr.contains("://") => "it is a URL, and nodes do not speak HTTP to each other",
        _ if addr.contains('/') => "there is a `/` in it",
        None => "it has no port",
        Some(("", _)) => "it has no host",
        Some((_, port)) => match port.parse::<u16>() {
            Ok(0) => "port 0 cannot be connected to",
            Ok(_) => return Ok(()),
            Err(_) => "its port is not a number up to 65535",
        },
    };
    Err(StartError::BadAddress { addr: Addr::new(addr), problem: problem.to_owned() })
}

async fn resolve(addr: &str) -> Result<Vec<SocketAddr>, StartError> {
    let bad = |problem: String| StartError::BadAddress { addr: Addr::new(addr), problem };
    // Split at the last colon instead of testing for a leading one, because an IPv6 address without brackets, such as
    // `::1:7401`, also begins with a colon.
    if addr.rsplit_once(':').is_some_and(|(host, _)| host.is_empty()) {
        return Err(bad("it has no host".to_owned()));
    }
    let unresolved = |source| StartError::Unresolved { addr: Addr::new(addr), source };
    match tokio::net::lookup_host(addr).await.map(Vec::from_iter) {
        Ok(found) if found.is_empty() => Err(unresolved(io::Error::other("it has no address"))),
        Ok(found) => Ok(found),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Err(bad(error.to_string())),
        Err(error) => Err(unresolved(error)),
    }
}

/// Returns the first resolved address that this machine can bind. If there is none, returns the first address, so that
/// the later bind reports the error.
fn first_bindable(resolved: &[SocketAddr]) -> SocketAddr {
    let can_listen = |addr: &&SocketAddr| std::net::TcpListener::bind(addr).is_ok();
    let first = resolved[0];
    if resolved.len() == 1 { first } else { *resolved.iter().find(can_listen).unwrap_or(&first) }
}

fn check_exposure(addr: &str, resolved: &[SocketAddr], may_leave: bool, no_cookie: bool) -> Result<(), StartError> {
    if resolved.iter().all(|addr| addr.ip().to_canonical().is_loopback()) {
        return Ok(());
    }
    let addr = Addr::new(addr);
    if !may_leave {
        return Err(StartError::PlaintextRefused { addr });
    }
    if no_cookie {
        return Err(StartError::CookieNeeded { addr });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use process_hub_core::config::HubConfig;
    use process_hub_core::id::HubId;

    use super::*;

    async fn refusal(builder: NodeBuilder) -> String {
        builder.start().await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn ipv6_addresses_need_no_brackets() {
        assert_eq!(resolve("::1:7401").await.unwrap(), ["[::1]:7401".parse().unwrap()]);
    }

    #[tokio::test]
    async fn invalid_options_give_helpful_errors() {
        // The label is too long for DNS, so the lookup fails without querying a name server.
        let unresolvable = "x".repeat(70) + ".invalid:7401";
        for (builder, words) in [
            (Node::builder(""), "a node name must not be empty"),
            (Node::builder("n1").listen("127.0.0.1"), "give HOST:PORT"),
            (Node::builder("n1").listen(":7401"), "it has no host"),
            (Node::builder("n1").listen(unresolvable), "check the name, and that the name server answers"),
            (Node::builder("n1").listen("0.0.0.0:0"), "accept plaintext"),
            (Node::builder("n1").listen("0.0.0.0:0").accept_plaintext(), "give the cluster's secret"),
            (Node::builder("n1").listen("0.0.0.0:0").accept_plaintext().cookie("long enough"), "say at which one"),
            (Node::builder("n1").cookie("x"), "a cookie of 1 bytes is too short"),
            (Node::builder("n1").mailbox_capacity(0), "mailbox_capacity"),
            (Node::builder("n1").join(["somewhere"]), "it has no port"),
            (Node::builder("n1").join([":7401"]), "it has no host"),
            (Node::builder("n1").join([""]), "`` is not a valid address (it is empty): give HOST:PORT"),
            (Node::builder("n1").join(["host:7401,"]), "it is empty"),
            (
                Node::builder("n1").join(["host:7401, host:7402"]),
                "` host:7402` is not a valid address (there is a blank in it)",
            ),
            (Node::builder("n1").join(["host:7401,host"]), "`host` is not a valid address (it has no port)"),
            (Node::builder("n1").join(["http://host:7401"]), "it is a URL"),
            (Node::builder("n1").join(["host/hub:7401"]), "there is a `/` in it"),
            (Node::builder("n1").join(["host:seven"]), "not a number up to 65535"),
            (Node::builder("n1").advertise("host:0"), "port 0"),
        ] {
            let message = refusal(builder).await;
            assert!(message.contains(words), "{message:?} lacks {words:?}");
        }
    }

    /// The node must bind the IP address that it has checked. Resolving the host name again could yield an unchecked
    /// address that is not loopback.
    #[tokio::test]
    async fn node_binds_the_checked_address() {
        let options = Node::builder("n1").listen("localhost:0").options().await.unwrap();
        let addr: SocketAddr = options.listen.as_str().parse().unwrap();
        assert!(addr.ip().is_loopback() && addr.port() == 0);
        let node = Node::builder("n1").listen("localhost:0").start().await.unwrap();
        assert!(node.listens_at().as_str().parse::<SocketAddr>().unwrap().ip().is_loopback());
        node.shutdown().await;
    }

    #[tokio::test]
    async fn builder_passes_limits_to_the_options() {
        let default = Node::builder("n1").options().await.unwrap();
        assert_eq!((default.mailbox_capacity, default.awaits_others), (1_024, false));
        assert_eq!(default.limits, LinkLimits::default());

        let mut limits = LinkLimits::default();
        limits.strangers = 3;
        let builder = Node::builder("n1").mailbox_capacity(7).limits(limits.clone()).awaits_others(true);
        let options = builder.options().await.unwrap();
        assert_eq!((options.mailbox_capacity, options.awaits_others, options.limits), (7, true, limits));
    }

    #[tokio::test]
    async fn custom_store_and_sink_replace_directories() {
        let dir = tempfile::tempdir().unwrap();
        let [unused, data, record] = ["unused", "data", "record"].map(|name| dir.path().join(name));
        let builder = Node::builder("n1").data_dir(&unused).record(&unused, 1 << 20);
        let builder = builder.saved_store(DataDir::open(&data, "default").unwrap());
        let node = builder.record_sink(RecordFiles::create(&record, 1 << 20).unwrap()).start().await.unwrap();
        node.hub(HubConfig::new(HubId::new("h").unwrap())).start().await.unwrap();
        node.shutdown().await;
        // The data directory has a lock file and the hub's file.
        assert_eq!([data, record].map(|dir| std::fs::read_dir(dir).unwrap().count()), [2, 1]);
        assert!(!unused.exists());
    }

    #[tokio::test]
    async fn a_taken_port_is_named() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = taken.local_addr().unwrap().to_string();
        let message = refusal(Node::builder("n1").listen(&addr)).await;
        assert!(message.contains(&addr) && message.contains("is in use"), "{message}");
    }
}
