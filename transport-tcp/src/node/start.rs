//! Turns a builder's settings into the driver's options, opens the node's files, and starts the driver.

use std::io;
use std::pin::Pin;

use process_hub_codec::__private::user_secrets::UserSecret;
use process_hub_core::id::{Addr, NodeId};
use process_hub_typed::record::Sink;
use process_hub_typed::saved::Store;
use process_hub_typed::{Cookie, NodeHandle, NodeOptions, StartNodeError};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::addresses::{check_addr_syntax, check_exposure, first_bindable, resolve};
use super::error::StartError;
use super::{Data, NodeBuilder, Record, sigterm};
use crate::transport::busy_poll::BusyPoll;
use crate::{DataDir, DataDirError, RecordFiles, Tcp, Tokio};
#[cfg(feature = "tls")]
use crate::{Identity, Tls, TlsError, TlsFiles};

impl NodeBuilder {
    /// Starts the node on the current tokio runtime. When this returns, the node is listening and
    /// looking for its peers. Unlike `run`, this installs no signal handler.
    ///
    /// # Errors
    /// See [`StartError`]; nothing is left running then.
    ///
    /// # Panics
    /// Outside of a tokio runtime with timers and I/O. The handles of the started node work on any executor.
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
        let listen = Addr::new(&self.listen);
        let runtime = Tokio::current();
        warn_of_one_worker();
        let window = self.busy_poll;
        let options = self.options().await?;
        #[cfg(feature = "tls")]
        let started = match files {
            Some(files) => {
                let tls = load_tls(files, &options).await?;
                process_hub_typed::start(options, runtime, BusyPoll::new(tls, window)).await
            }
            None => process_hub_typed::start(options, runtime, BusyPoll::new(Tcp, window)).await,
        };

        #[cfg(not(feature = "tls"))]
        let started = process_hub_typed::start(options, runtime, BusyPoll::new(Tcp, window)).await;
        if let Ok(node) = &started {
            tokio::spawn(sigterm::report_while_unhandled(node.clone()));
            #[cfg(feature = "leave-on-signal")]
            super::run::keep_process_for(node.clone());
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
        options.awaits_others = self
            .awaits_others
            .unwrap_or_else(|| resolved.iter().all(|addr| addr.port() != 0));

        if options.cookies.is_empty() {
            options.cookies.push(user_cookie()?);
        }

        if let Some(cluster) = self.cluster {
            options.cluster = cluster.into();
        }

        options.membership = self.membership;
        options.weight = self.weight;
        options.labels = self.labels;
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
                let cluster = options.cluster.clone();
                let at = dir.clone();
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

fn user_cookie() -> Result<Cookie, StartError> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| StartError::NoRandomness(io::Error::other(error.to_string())))?;

    // One small file is read, so this needs no blocking task.
    let secret = UserSecret::Cookie.read_or_create(random);
    Cookie::new(secret).map_err(|error| StartError::Node(error.into()))
}

/// tokio rounds a quota of 1.5 processors down to one worker. A program that asks for `current_thread` knows its limit.
fn warn_of_one_worker() {
    let runtime = Handle::current();
    if runtime.runtime_flavor() == RuntimeFlavor::MultiThread && runtime.metrics().num_workers() == 1 {
        crate::log::warn!(
            "tokio has one worker, so one blocking callback stalls this node: set `worker_threads = 2`, or TOKIO_WORKER_THREADS=2"
        );
    }
}

#[cfg(feature = "tls")]
async fn load_tls(files: TlsFiles, options: &NodeOptions) -> Result<Tls, StartError> {
    let path = files.certificate.clone();
    let identity = Identity { cluster: options.cluster.clone(), node: options.name.clone() };
    let read = tokio::task::spawn_blocking(|| Tls::new(files, identity)).await;
    Ok(read.map_err(|error| TlsError::File { path, problem: error.to_string() })??)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use process_hub_core::config::HubConfig;
    use process_hub_core::id::HubId;
    use process_hub_typed::LinkLimits;

    use super::*;
    use crate::Node;

    async fn refusal(builder: NodeBuilder) -> String {
        builder.start().await.unwrap_err().to_string()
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
        let builder = Node::builder("n1")
            .mailbox_capacity(7)
            .limits(limits.clone())
            .awaits_others(true);
        let options = builder.options().await.unwrap();
        assert_eq!((options.mailbox_capacity, options.awaits_others, options.limits), (7, true, limits));
    }

    #[tokio::test]
    async fn custom_store_and_sink_replace_directories() {
        let dir = tempfile::tempdir().unwrap();
        let [unused, data, record] = ["unused", "data", "record"].map(|name| dir.path().join(name));
        let builder = Node::builder("n1").data_dir(&unused).record(&unused, 1 << 20);
        let builder = builder.saved_store(DataDir::open(&data, "default").unwrap());
        let node = builder
            .record_sink(RecordFiles::create(&record, 1 << 20).unwrap())
            .start()
            .await
            .unwrap();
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
