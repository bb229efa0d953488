//! Host names that resolve to several nodes, and processes that share a node name.

use std::collections::HashMap;
use std::future::{Future, pending};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::id::{Addr, Boot};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::status::MemberState;
use process_hub_typed::{ConnectError, Connection, NodeFailure, NodeHandle, SpecExt, Transport};

use crate::support::{Counter, Network, TestRuntime, config, log, options, until};

/// A network with a name service, whose records may change.
#[derive(Clone, Default)]
struct Named {
    network: Network,
    /// The addresses of each name. `None` simulates a name server that never answers.
    names: Arc<Mutex<HashMap<Addr, Option<Vec<Addr>>>>>,
    /// The number of name lookups and of connection attempts.
    counts: Arc<[AtomicUsize; 2]>,
}

/// An address at which connection attempts hang forever.
const SILENT: &str = "silent";

impl Named {
    fn name(&self, name: &str, addrs: &[&str]) {
        let addrs = addrs.iter().map(Addr::new).collect();
        self.names.lock().unwrap().insert(Addr::new(name), Some(addrs));
    }

    /// The number of lookups and of connection attempts since the last call.
    fn counted(&self) -> [usize; 2] {
        self.counts.each_ref().map(|count| count.swap(0, Ordering::Relaxed))
    }

    /// Starts a node whose only address to join is `join`.
    async fn node(&self, name: &str, join: &str) -> NodeHandle {
        process_hub_typed::start(options(name, &[join]), TestRuntime::current(), self.clone())
            .await
            .unwrap()
    }
}

impl Transport for Named {
    type Stream = <Network as Transport>::Stream;
    type Incoming = <Network as Transport>::Incoming;
    type Listener = <Network as Transport>::Listener;

    fn listen(&self, addr: &Addr) -> impl Future<Output = io::Result<Self::Listener>> + Send {
        self.network.listen(addr)
    }

    async fn resolve(&self, addr: &Addr) -> io::Result<Vec<Addr>> {
        let found = self.names.lock().unwrap().get(addr).cloned();
        if found.is_some() {
            self.counts[0].fetch_add(1, Ordering::Relaxed);
        }

        match found {
            Some(Some(addrs)) if addrs.is_empty() => Err(io::Error::other("no such name")),
            Some(Some(addrs)) => Ok(addrs),
            Some(None) => pending().await,
            None => Ok(vec![addr.clone()]),
        }
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        self.counts[1].fetch_add(1, Ordering::Relaxed);
        match addr.as_str() {
            SILENT => pending().await,
            _ => self.network.connect(addr).await,
        }
    }

    fn establish(&self, incoming: Self::Incoming) -> impl Future<Output = io::Result<Connection<Self::Stream>>> + Send {
        self.network.establish(incoming)
    }
}

fn sees(node: &NodeHandle, count: usize) -> bool {
    node.members().iter().filter(|info| info.state == MemberState::Up).count() == count
}

/// All nodes join through the host name `all`, which resolves to every node, including the node that looks it up.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn one_host_name_forms_one_cluster() {
    for count in crate::size(vec![2, 3, 6], vec![2, 3, 5, 40]) {
        let network = Named::default();
        let names: Vec<String> = (0..count).map(|n| format!("n{n:02}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        network.name("all", &names);

        let mut nodes = Vec::new();
        for name in &names {
            nodes.push(network.node(name, "all").await);
        }

        until("all see all", || nodes.iter().all(|node| sees(node, count))).await;
        if count > crate::size(2, 5) {
            continue;
        }

        let links: Vec<u64> = nodes.iter().map(|node| node.stats().links_up).collect();
        tokio::time::sleep(Duration::from_secs(300)).await;
        network.counted();
        tokio::time::sleep(Duration::from_secs(300)).await;

        let [looked, dialled] = network.counted();
        assert!(
            looked <= count * 25 && dialled == 0,
            "{looked} look-ups by {count}, {dialled} dials of linked nodes"
        );
        let now: Vec<u64> = nodes.iter().map(|node| node.stats().links_up).collect();
        assert!(nodes.iter().all(|node| sees(node, count)) && now == links, "{links:?} {now:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn own_name_to_join_is_no_news_in_a_cluster() {
    log::listen();
    let network = Named::default();
    network.name("first", &["a"]);

    let nodes = [network.node("a", "first").await, network.node("b", "first").await];
    until("they meet", || nodes.iter().all(|node| sees(node, 2))).await;
    assert_eq!(log::about("resolves only to this node").len(), 1, "a was alone at first");

    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(log::about("resolves only to this node").len(), 0);
}

/// Two separate clusters merge once a name resolves to nodes of both.
#[tokio::test(start_paused = true)]
async fn records_that_come_late_are_found() {
    log::listen();
    let network = Named::default();
    network.name("all", &[]);

    let mut nodes = vec![network.node("a", "all").await];
    tokio::time::sleep(Duration::from_secs(60)).await;
    // The name is looked up every few seconds, but the failure is logged at growing intervals.
    assert_eq!(log::about("no such name").len(), 3);

    network.name("all", &["a"]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(log::about("resolves only to this node").len(), 3);

    network.name("all", &["a", "b"]);
    nodes.push(network.node("b", "all").await);
    network.name("others", &["c", "d"]);
    nodes.push(network.node("c", "others").await);
    nodes.push(network.node("d", "others").await);
    until("there are two clusters", || nodes.iter().all(|node| sees(node, 2))).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    network.name("others", &["c", "d", "a"]);
    until("there is one cluster", || nodes.iter().all(|node| sees(node, 4))).await;
}

#[tokio::test(start_paused = true)]
async fn bad_addresses_do_not_block_others() {
    let network = Named::default();
    let stranger = {
        let mut options = options("stranger", &[]);
        options.cluster = "another".into();
        process_hub_typed::start(options, TestRuntime::current(), network.clone())
            .await
            .unwrap()
    };
    network.name("all", &[SILENT, "nobody", "stranger", "b", "a"]);

    let nodes = [network.node("a", "all").await, network.node("b", "all").await];
    let begin = tokio::time::Instant::now();
    until("both see both", || nodes.iter().all(|node| sees(node, 2))).await;
    assert!(begin.elapsed() < Duration::from_secs(1), "{:?}", begin.elapsed());
    assert!(sees(&stranger, 1));
}

/// A hanging name lookup must not be repeated: a lookup cannot always be cancelled, and occupies a thread of the
/// process until it ends.
#[tokio::test(start_paused = true)]
async fn hanging_lookups_are_not_repeated() {
    log::listen();
    let network = Named::default();
    network.names.lock().unwrap().insert(Addr::new("all"), None);

    let node = network.node("a", "all").await;
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!((network.counted(), log::about("do the name servers answer?").len()), ([1, 0], 1));
    assert!(node.is_alive());
}

/// Starts a node of this name that listens at `addr`, with the incarnation `boot`.
async fn process(network: &Network, name: &str, addr: &str, boot: u64, join: &[&str]) -> NodeHandle {
    let mut options = options(name, join);
    options.listen = Addr::new(addr);
    options.boot = Some(Boot(boot));
    process_hub_typed::start(options, TestRuntime::current(), network.clone())
        .await
        .unwrap()
}

/// Waits until the node has ended because the process at `addr` has its name.
async fn is_refused(node: &NodeHandle, addr: &str) {
    tokio::time::timeout(Duration::from_secs(20), node.closed()).await.unwrap();
    let failure = node.failure();
    assert!(
        matches!(&failure, Some(NodeFailure::NameTaken { addr: at, .. }) if at.as_str() == addr),
        "{failure:?}"
    );
}

/// Of two processes with the same node name, the later one ends, even if its boot is higher. The first process is not
/// disturbed.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn peers_refuse_a_duplicate_node_name() {
    // Either the second process dials a third node, or it dials no node and the third node dials both.
    for (third, second) in [(&[][..], &["n1"][..]), (&["x1", "x2"], &[])] {
        for boots in [[1_000, 2_000], [2_000, 1_000]] {
            let network = Network::slow(Duration::from_millis(1));
            let n1 = process(&network, "n1", "n1", 5, third).await;
            let first = process(&network, "x", "x1", boots[0], &["n1"]).await;
            until("the first is known", || sees(&n1, 2) && sees(&first, 2)).await;

            // Both nodes may have dialled. Wait until only one of the two links is left.
            tokio::time::sleep(Duration::from_secs(5)).await;

            let links = [&n1, &first].map(|node| node.stats().links_up);
            let later = process(&network, "x", "x2", boots[1], second).await;
            let hub = later.hub(config()).child::<Counter>();
            let hub = hub
                .static_children([ChildSpec::of::<Counter>("c", 1).unwrap()])
                .start()
                .await
                .unwrap();

            let runs = async {
                loop {
                    assert!(
                        second.is_empty() || hub.children().local().running().is_empty(),
                        "the duplicate started children as if it were alone"
                    );
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            };

            tokio::select! {
                () = is_refused(&later, "x1") => {}
                () = runs => {}
            }
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert_eq!([&n1, &first].map(|node| node.stats().links_up), links, "{boots:?}");
            assert!(sees(&n1, 2) && sees(&first, 2) && first.failure().is_none());
        }
    }
}

/// Covers each process dialling the other, and both dialling.
#[tokio::test(start_paused = true)]
async fn the_younger_of_two_namesakes_ends() {
    for joins in [[&[][..], &["x1"][..]], [&["x2"], &[]], [&["x2"], &["x1"]]] {
        for boots in [[1_000, 2_000], [2_000, 1_000]] {
            let network = Network::slow(Duration::from_millis(1));
            let first = process(&network, "x", "x1", boots[0], joins[0]).await;
            tokio::time::sleep(Duration::from_millis(500)).await;

            let later = process(&network, "x", "x2", boots[1], joins[1]).await;
            is_refused(&later, "x1").await;
            tokio::time::sleep(Duration::from_secs(60)).await;
            assert!(first.is_alive(), "{boots:?}");
        }
    }
}

/// Two processes with one name start at once, as when all replicas of a service get the same name. The other nodes
/// cannot know which was first.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn one_of_two_simultaneous_namesakes_survives() {
    for joins in [[&["n1"][..], &["n2"][..]], [&["n1", "x2"], &["x1", "n2"]], [&["x2", "n1"], &["n1"]]] {
        for boots in [[1_000, 2_000], [2_000, 1_000]] {
            let network = Network::slow(Duration::from_millis(1));
            let n1 = process(&network, "n1", "n1", 5, &[]).await;
            let n2 = process(&network, "n2", "n2", 5, &["n1"]).await;
            until("the others are there", || sees(&n1, 2) && sees(&n2, 2)).await;

            let [x1, x2] = [("x1", boots[0], joins[0]), ("x2", boots[1], joins[1])]
                .map(|(addr, boot, join)| process(&network, "x", addr, boot, join));
            let (x1, x2) = tokio::join!(x1, x2);
            tokio::time::sleep(Duration::from_secs(60)).await;

            let up: Vec<_> = [("x1", &x1), ("x2", &x2)]
                .into_iter()
                .filter(|(_, node)| node.is_alive())
                .collect();
            let [(addr, node)] = up[..] else { panic!("{} go on: {joins:?} {boots:?}", up.len()) };
            assert!(sees(node, 3) && sees(&n1, 3) && sees(&n2, 3), "{joins:?} {boots:?}");
            assert!(n2.members().iter().any(|info| info.addr == addr), "{joins:?} {boots:?}");
        }
    }
}

/// The first process has just been killed. Its replacement at another address is admitted once the others detect the
/// loss.
#[tokio::test(start_paused = true)]
async fn a_node_can_be_restarted_at_another_address() {
    for boots in [[1_000, 2_000], [2_000, 1_000]] {
        let network = Network::slow(Duration::from_millis(1));
        let n1 = process(&network, "n1", "n1", 5, &[]).await;
        let n2 = process(&network, "n2", "n2", 5, &["n1"]).await;
        let first = process(&network, "x", "x1", boots[0], &["n1"]).await;
        until("the first is known", || [&n1, &n2, &first].into_iter().all(|node| sees(node, 3))).await;

        let (_, later) = tokio::join!(first.shutdown(), process(&network, "x", "x2", boots[1], &["n1"]));
        let is_there = |node: &NodeHandle| {
            node.members()
                .iter()
                .any(|info| info.addr == "x2" && info.state == MemberState::Up)
        };
        until("the new incarnation is known", || is_there(&n1) && is_there(&n2) && sees(&later, 3)).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(later.is_alive() && sees(&n1, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_name_gets_no_advice_to_found_a_cluster() {
    log::listen();
    let network = Network::slow(Duration::from_millis(1));
    let n1 = process(&network, "n1", "n1", 5, &[]).await;
    let first = process(&network, "x", "x1", 1_000, &["n1"]).await;
    until("the first is known", || sees(&n1, 2) && sees(&first, 2)).await;

    let later = process(&network, "x", "x2", 2_000, &["n1"]).await;
    let _hub = later.hub(config()).child::<Counter>().start().await.unwrap();
    is_refused(&later, "x1").await;

    let lines = log::about("not ready");
    let is_right = |line: &String| line.contains("another name") && !line.contains("first_start");
    assert!(!lines.is_empty() && lines.iter().all(is_right), "{lines:#?}");
}
