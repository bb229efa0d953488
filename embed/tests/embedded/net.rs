//! Three nodes on connections in memory, with a name server and a virtual clock.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::{Effect, Reply, Request};
use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;
use process_hub_core::request::Target;
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::Steer;
use process_hub_embed::{Children, Embedded, Setup, SocketEvent, Sockets};

use crate::node::Counters;

pub(crate) const NODES: [&str; 3] = ["n1", "n2", "n3"];
const FRAME: Duration = Duration::from_millis(16);

type End = (usize, LinkId);

enum Arrival {
    Bytes(Vec<u8>),
    Addresses,
    Closed,
}

#[derive(Default)]
pub(crate) struct Net {
    /// The addresses of the name `all`. Each node finds its own first.
    pub(crate) records: Vec<Addr>,
    pub(crate) dials: usize,
    /// The node whose turn it is.
    node: usize,
    unaccepted: [Vec<End>; 3],
    peers: BTreeMap<End, End>,
    arrivals: [VecDeque<(LinkId, Arrival)>; 3],
}

impl Net {
    /// Breaks all connections of a node.
    pub(crate) fn break_links(&mut self, node: usize) {
        for ((end, link), _) in self.peers.extract_if(.., |from, to| from.0 == node || to.0 == node) {
            self.arrivals[end].push_back((link, Arrival::Closed));
        }
    }
}

impl Sockets for Net {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        for dialler in std::mem::take(&mut self.unaccepted[self.node]) {
            let accepted = (self.node, name().unwrap());
            self.peers.extend([(dialler, accepted), (accepted, dialler)]);
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        self.records.sort_by_key(|addr| addr != NODES[self.node]);
        for (link, arrival) in self.arrivals[self.node].drain(..) {
            match arrival {
                Arrival::Bytes(bytes) => report(SocketEvent::Received(link, &bytes)),
                Arrival::Addresses => report(SocketEvent::Resolved(link, &self.records)),
                Arrival::Closed => report(SocketEvent::Closed(link)),
            }
        }
    }

    fn look_up(&mut self, link: LinkId, addr: &str) -> bool {
        if addr == "all" {
            self.arrivals[self.node].push_back((link, Arrival::Addresses));
        }
        addr == "all"
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        self.dials += 1;
        self.unaccepted[NODES.iter().position(|name| *name == addr).unwrap()].push((self.node, link));
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let Some(&(peer, link)) = self.peers.get(&(self.node, link)) else { return 0 };
        self.arrivals[peer].push_back((link, Arrival::Bytes(bytes.into())));
        bytes.len()
    }

    fn close(&mut self, link: LinkId) {
        if let Some((peer, link)) = self.peers.remove(&(self.node, link)) {
            self.arrivals[peer].push_back((link, Arrival::Closed));
        }
    }
}

pub(crate) struct Cluster {
    pub(crate) nodes: [Embedded<u8>; 3],
    pub(crate) net: Net,
    pub(crate) children: [Counters; 3],
    /// The replies to the first node, and the most that one pump has returned.
    pub(crate) replies: Vec<Reply>,
    pub(crate) most_replies: usize,
    now: Time,
}

impl Cluster {
    /// Nodes with a quorum and handover, which join the name `all`.
    pub(crate) fn new(records: &[&str], change: impl Fn(&mut Setup)) -> Self {
        let nodes = NODES.map(|name| {
            let mut setup = crate::fuzz::setup("hub", name.as_bytes()[1]);
            setup.node.name = name.parse().unwrap();
            setup.node.advertise = name.into();
            setup.node.join = vec!["all".into()];
            setup.hub.set("partition", "majority:3").unwrap();
            setup.hub.set("migration", "hot:handover").unwrap();
            setup.hub.first_start = false;
            change(&mut setup);
            Embedded::without_disk(setup).unwrap()
        });
        let net = Net { records: records.iter().map(Addr::new).collect(), ..Net::default() };
        Self {
            nodes,
            net,
            children: Default::default(),
            replies: Vec::new(),
            most_replies: 0,
            now: Time::ZERO,
        }
    }

    pub(crate) fn run(&mut self, span: Duration) {
        let mut children = std::mem::take(&mut self.children);
        self.run_with(span, &mut children);
        self.children = children;
    }

    /// Runs as many nodes as there are `children`.
    pub(crate) fn run_with(&mut self, span: Duration, children: &mut [impl Children<Child = u8>]) {
        let end = self.now + span;
        while self.now < end {
            self.now += FRAME;
            for (index, (node, children)) in self.nodes.iter_mut().zip(&mut *children).enumerate() {
                self.net.node = index;
                let before = self.replies.len();
                for effect in node.pump(self.now, &mut self.net, children).unwrap() {
                    if let Effect::Reply { reply, .. } = effect {
                        self.replies.push(reply);
                    }
                }
                self.most_replies = self.most_replies.max(self.replies.len() - before);
                assert_eq!(node.node().breaches(), []);
            }
        }
    }

    pub(crate) fn is_formed(&self) -> bool {
        self.nodes
            .iter()
            .all(|node| node.readiness().is_ok() && node.hub().unwrap().view().len() == 3)
    }
}

#[test]
fn nodes_behind_one_name_form_one_cluster_and_then_dial_no_more() {
    for partition in ["majority:3", "divergence"] {
        let mut cluster = Cluster::new(&NODES, |setup| setup.hub.set("partition", partition).unwrap());
        cluster.run(Duration::from_secs(12));
        assert!(cluster.is_formed(), "{partition}");

        let dials = cluster.net.dials;
        cluster.run(Duration::from_secs(40));
        assert_eq!(cluster.net.dials, dials);
    }
}

/// Two nodes have found each other, so neither node's core asks for a further dial of the name.
#[test]
fn record_that_appears_late_is_found() {
    let mut cluster = Cluster::new(&NODES[..2], |setup| {
        if setup.node.name.as_str() == "n3" {
            setup.node.join.clear();
        }
    });
    cluster.run(Duration::from_secs(3));
    assert!(!cluster.is_formed());

    cluster.net.records.push("n3".into());
    cluster.run(Duration::from_secs(20));
    assert!(cluster.is_formed());
}

#[test]
fn casts_in_mailboxes_at_the_deadline_of_a_leave_are_counted() {
    let mut cluster = Cluster::new(&NODES, |_| {});
    cluster.run(Duration::from_secs(12));
    let spec = |number| ChildSpec::new(format!("c{number}").parse().unwrap(), "counter".parse().unwrap(), []);
    cluster.nodes[0].start((0..12).map(spec));
    cluster.run(Duration::from_secs(1));

    cluster.children[0].is_busy = true;
    let own = Vec::from_iter(cluster.nodes[0].serving().map(|(instance, _)| instance.spec.id.clone()));
    for id in own.iter().chain(&own) {
        let to = Target::Child(id.clone());
        cluster.nodes[0].request(Request::Cast { hub: "hub".parse().unwrap(), to, payload: "x".into() });
    }
    cluster.nodes[0].request(Request::Leave { deadline: Duration::ZERO });
    cluster.run(Duration::from_secs(1));

    let children = own.len() as u64;
    let account = cluster.nodes[0].node().leave_account().unwrap();
    assert!(children > 0 && cluster.nodes[0].has_left());
    assert_eq!([account.children(), account.states(), account.casts()], [children, children, children * 2]);
}

/// A cluster with twelve children, of which only the first node takes any.
fn without_takers() -> Cluster {
    let mut cluster = Cluster::new(&NODES, |setup| setup.node.weight = u32::from(setup.node.name.as_str() == "n1"));
    cluster.run(Duration::from_secs(12));

    let spec = |number| ChildSpec::new(format!("c{number}").parse().unwrap(), "counter".parse().unwrap(), []);
    cluster.nodes[0].start((0..12).map(spec));
    cluster.run(Duration::from_secs(1));
    cluster.replies.clear();
    cluster
}

#[test]
fn a_terminated_node_serves_for_a_third_of_its_timeout_and_then_deposits_its_states() {
    let mut cluster = without_takers();
    let id = cluster.nodes[0].terminate(Duration::from_secs(30));
    cluster.run(Duration::from_secs(9));
    assert_eq!(cluster.nodes[0].terminate(Duration::ZERO), id);
    assert_eq!((cluster.nodes[0].serving().count(), &cluster.replies[..]), (12, &[][..]));

    cluster.run(Duration::from_secs(3));
    assert!(cluster.nodes[0].has_left());
    assert_eq!(cluster.replies, [Reply::Left(0)]);

    let account = cluster.nodes[0].node().leave_account().unwrap();
    assert_eq!(account.keepers().values().sum::<u64>(), 12);
}

#[test]
fn a_terminated_node_leaves_as_soon_as_a_node_takes_its_children() {
    let mut cluster = without_takers();
    cluster.nodes[0].terminate(Duration::from_secs(30));
    cluster.run(Duration::from_secs(5));

    cluster.nodes[1].request(Request::Steer { hub: "hub".parse().unwrap(), act: Steer::Weight(1) });
    cluster.run(Duration::from_secs(5));
    assert_eq!((cluster.nodes[1].serving().count(), cluster.replies.last()), (12, Some(&Reply::Left(0))));
}
