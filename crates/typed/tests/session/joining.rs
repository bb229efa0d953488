//! Joining through balancers and other proxies, and over links that break.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::id::Addr;
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::{ConnectError, Connection, Cookie, Hub, NodeHandle, NotReady, SpecExt, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep};

use crate::support::{Counter, Network, TestRuntime, hub, log, options, until};

/// A name that resolves to [`BALANCER`].
const NAME: &str = "hub";
const BALANCER: &str = "balancer";
const CHILDREN: usize = 5;

/// A network with a round-robin balancer, on which a proxy accepts every connection before it dials the node.
#[derive(Clone, Default)]
struct Proxied {
    network: Network,
    backends: Arc<Mutex<Vec<&'static str>>>,
    turn: Arc<AtomicUsize>,
    /// The proxy closes each new connection once it has passed this many bytes to the dialling node.
    closes_after: Arc<Mutex<Option<u64>>>,
    /// Bytes that the proxy sends ahead of the dialling node's.
    header: &'static [u8],
}

impl Proxied {
    fn balance(&self, backends: &[&'static str]) {
        *self.backends.lock().unwrap() = backends.to_vec();
        self.turn.store(0, Ordering::Relaxed);
    }

    fn close_after(&self, bytes: Option<u64>) {
        *self.closes_after.lock().unwrap() = bytes;
    }

    fn backend(&self, addr: &str) -> Option<DuplexStream> {
        if addr != BALANCER {
            return self.network.open(addr);
        }
        let backends = self.backends.lock().unwrap();
        self.network
            .open(backends[self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(backends.len())?])
    }

    async fn node(&self, name: &str, join: &[&str]) -> (NodeHandle, Hub) {
        let node = process_hub_typed::start(options(name, join), TestRuntime::current(), self.clone())
            .await
            .unwrap();
        let hub = hub(&node).await;
        (node, hub)
    }

    /// Starts the node `n1`, with children.
    async fn cluster(&self) -> NodeHandle {
        let (node, hub) = self.node("n1", &[]).await;
        let specs = (0..CHILDREN).map(|n| ChildSpec::of::<Counter>(format!("c{n}"), 0).unwrap());
        hub.start_children(specs).await.unwrap();
        node
    }
}

impl Transport for Proxied {
    type Stream = DuplexStream;
    type Incoming = DuplexStream;
    type Listener = <Network as Transport>::Listener;

    async fn listen(&self, addr: &Addr) -> io::Result<Self::Listener> {
        self.network.listen(addr).await
    }

    async fn resolve(&self, addr: &Addr) -> io::Result<Vec<Addr>> {
        Ok(vec![if addr.as_str() == NAME { Addr::new(BALANCER) } else { addr.clone() }])
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<DuplexStream>, ConnectError> {
        let (stream, near) = tokio::io::duplex(64 << 10);
        let header = self.header;
        let limit = self.closes_after.lock().unwrap().unwrap_or(u64::MAX);
        if let Some(mut far) = self.backend(addr) {
            tokio::spawn(async move {
                let _ = far.write_all(header).await;
                let (mut requests, mut to_near) = tokio::io::split(near);
                let (answers, mut to_far) = tokio::io::split(far);
                let mut answers = answers.take(limit);
                tokio::select! {
                    biased;
                    _ = tokio::io::copy(&mut answers, &mut to_near) => {}
                    _ = tokio::io::copy(&mut requests, &mut to_far) => {}
                }
            });
        }

        Ok(self.network.establish(stream).await?)
    }

    async fn establish(&self, incoming: DuplexStream) -> io::Result<Connection<DuplexStream>> {
        self.network.establish(incoming).await
    }
}

/// Waits until the node is ready, and returns the number of children that it knows at that moment.
async fn children_when_ready(hub: &Hub) -> usize {
    tokio::time::timeout(Duration::from_secs(120), hub.ready())
        .await
        .unwrap()
        .unwrap();
    hub.children().count()
}

async fn seconds_until_ready(hub: &Hub) -> u64 {
    let began = Instant::now();
    children_when_ready(hub).await;
    (began.elapsed() + Duration::from_millis(500)).as_secs()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_first_reaches_itself_finds_its_cluster() {
    for seed in [NAME, BALANCER] {
        let network = Proxied::default();
        let _n1 = network.cluster().await;
        network.balance(&[["n2"; 15].as_slice(), &["n1"]].concat());
        let (n2, hub) = network.node("n2", &[seed]).await;
        assert_eq!(children_when_ready(&hub).await, CHILDREN, "{seed}");
        assert_eq!(n2.stats().handshakes_failed, 0, "reaching itself is no failure");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_node_is_soon_ready() {
    for (backends, seconds) in [(&["n1"][..], 3), (&[], 9)] {
        let network = Proxied::default();
        network.balance(backends);
        let (n1, hub) = network.node("n1", &[NAME]).await;
        assert_eq!(seconds_until_ready(&hub).await, seconds, "{backends:?}");
        sleep(Duration::from_secs(60)).await;
        assert_eq!(n1.checkup().await.unwrap().silent_address, backends.is_empty().then(|| Addr::new(BALANCER)));
    }
}

/// Each node has a link to the node that last answered at the balancer, so the core dials no further.
#[tokio::test(start_paused = true)]
async fn pairs_that_have_formed_apart_merge() {
    let network = Proxied::default();
    let mut nodes = Vec::new();
    for pair in [["a", "b"], ["c", "d"]] {
        // Each pair has a balancer of its own at first.
        let side = Proxied { network: network.network.clone(), ..Proxied::default() };
        side.balance(&pair);
        for name in pair {
            nodes.push((side.node(name, &[BALANCER]).await, side.clone()));
        }
    }

    sleep(Duration::from_secs(60)).await;
    assert!(nodes.iter().all(|((_, hub), _)| hub.members().len() == 2));

    for (_, side) in &nodes {
        side.balance(&["c", "a", "d", "b"]);
    }
    sleep(Duration::from_secs(90)).await;
    until("there is one cluster", || nodes.iter().all(|((_, hub), _)| hub.members().len() == 4)).await;
}

#[tokio::test(start_paused = true)]
async fn reaching_itself_does_not_cancel_a_rejection() {
    let network = Proxied::default();
    let _n1 = network.cluster().await;
    network.balance(&["n1", "n2", "n2", "n2"]);
    let mut options = options("n2", &[BALANCER]);
    options.cookies = vec![Cookie::new("another secret altogether").unwrap()];

    let n2 = process_hub_typed::start(options, TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let hub = hub(&n2).await;
    sleep(Duration::from_secs(120)).await;
    assert_eq!(hub.readiness(), Err(NotReady::Rejected));
}

#[tokio::test(start_paused = true)]
async fn a_proxy_without_a_node_is_no_rejection() {
    log::listen();
    let network = Proxied::default();
    let nodes = [network.node("n1", &["n2", "n3"]).await, network.node("n2", &["n1", "n3"]).await];
    assert_eq!(seconds_until_ready(&nodes[0].1).await, 9);

    until("they share the hub", || nodes.iter().all(|(_, hub)| hub.members().len() == 2)).await;
    let lines = log::about("addr=");
    assert!(lines.iter().any(|line| line.contains("has no running node behind it")), "{lines:?}");
    assert!(!lines.iter().any(|line| line.contains("cookie")), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_for_the_health_checks_of_its_balancer() {
    let network = Proxied::default();
    let _n1 = network.cluster().await;
    let (_n2, hub) = network.node("n2", &[NAME]).await;
    sleep(Duration::from_secs(6)).await;
    network.balance(&["n1"]);
    assert_eq!(children_when_ready(&hub).await, CHILDREN);
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_adds_a_header_is_named() {
    log::listen();
    let network = Proxied { header: b"PROXY TCP4 10.0.0.2 10.0.0.1 50000 7401\r\n", ..Proxied::default() };
    let _n1 = network.cluster().await;
    let (_n2, hub) = network.node("n2", &["n1"]).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(hub.readiness(), Err(NotReady::Rejected));

    let lines = log::about("addr=");
    assert!(lines.iter().any(|line| line.contains("PROXY header")), "{lines:?}");
    assert!(!lines.iter().any(|line| line.contains("cookie")), "{lines:?}");
}

/// The link breaks within the handshake, before the hello, or within the registry.
#[tokio::test(start_paused = true)]
async fn a_half_working_link_founds_no_cluster() {
    for bytes in (1..1_000).step_by(70) {
        let network = Proxied::default();
        let n1 = network.cluster().await;
        network.close_after(Some(bytes));

        let (n2, hub) = network.node("n2", &["n1"]).await;
        let heal = async {
            sleep(Duration::from_secs(30)).await;
            network.close_after(None);
        };
        assert_eq!(tokio::join!(children_when_ready(&hub), heal).0, CHILDREN, "{bytes} bytes");
        tokio::join!(n1.shutdown(), n2.shutdown());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_met_a_member_waits_for_its_registry() {
    log::listen();
    let network = Network::slow(Duration::from_millis(100));
    let proxied = Proxied { network: network.clone(), ..Proxied::default() };
    let _n1 = proxied.cluster().await;

    let (_n2, hub) = proxied.node("n2", &["n1"]).await;
    until("n2 has met n1", || hub.readiness() == Err(NotReady::Comparing)).await;
    network.stall(true);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(hub.readiness(), Err(NotReady::Joining));
    assert!(!log::about("a member was lost before this node had its registry").is_empty());

    network.stall(false);
    assert_eq!(children_when_ready(&hub).await, CHILDREN);
}
