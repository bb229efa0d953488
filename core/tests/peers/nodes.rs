//! Complete nodes, including membership, on lossless links. Not all members of the cluster run the hub.

use std::time::Duration;

use process_hub_core::Node;
use process_hub_core::config::{Factor, HubConfig, Model, NodeConfig, Redundancy, Signal};
use process_hub_core::driver::testing::{Host, Network};
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::request::{OnFailure, StartOptions, StartOutcome};
use process_hub_core::status::NotTaking;
use process_hub_core::steering::{Steer, Steered};

use crate::world::build::{children, config, custom_migration, start};
use crate::world::{hub_id, id, node, spec};

/// The id of a child that never finishes starting.
const HANGS: &str = "hangs";

pub(super) struct Net(pub(super) Network<Host>);

impl Net {
    /// Starts nodes that join each other but have no hub open.
    pub(super) fn new(names: &[&str]) -> Net {
        let mut network = Network::new(0);
        for (seed, name) in (0..).zip(names) {
            network.add((*name).into(), Self::host(name, names, seed));
        }
        network.run(Duration::from_secs(5));
        Net(network)
    }

    fn host(name: &str, names: &[&str], seed: u64) -> Host {
        let mut config = NodeConfig::new(node(name), name);
        config.join = names
            .iter()
            .filter(|other| **other != name)
            .map(|other| (*other).into())
            .collect();

        let mut host = Host::new(config, seed);
        host.hangs.insert(id(HANGS));
        host
    }

    pub(super) fn index(&self, name: &str) -> usize {
        self.0
            .machines
            .iter()
            .position(|host| host.node.member().node == node(name))
            .unwrap()
    }

    pub(super) fn node(&self, name: &str) -> &Node {
        &self.0.machines[self.index(name)].node
    }

    pub(super) fn request(&mut self, at: &str, request: Request) -> RequestId {
        self.0.with(self.index(at), |host, now| {
            host.run_to(now);
            host.ask(request)
        })
    }

    pub(super) fn reply(&self, at: &str, id: RequestId) -> Option<Reply> {
        self.0.machines[self.index(at)].replies.get(&id).cloned()
    }

    pub(super) fn ask(&mut self, at: &str, request: Request) -> Reply {
        let id = self.request(at, request);
        for _ in 0..100 {
            if let Some(reply) = self.reply(at, id) {
                return reply;
            }
            self.0.run(Duration::from_millis(200));
        }
        panic!("{at} does not answer");
    }

    pub(super) fn open_with(&mut self, at: &str, config: HubConfig) {
        self.ask(at, Request::open_hub(config));
        self.0.run(Duration::from_secs(10));
    }

    fn open(&mut self, at: &str) {
        self.open_with(
            at,
            HubConfig {
                redundancy: Redundancy::Replication {
                    factor: Factor::ClusterSize,
                    model: Model::ActiveActive,
                    signal: Signal::None,
                },
                ..config(&[])
            },
        );
    }

    /// The nodes on which a child has an instance.
    fn hosts(&self, child: &str) -> Vec<&str> {
        let hosts = self.0.machines.iter().filter(|host| host.live().any(|id| id.as_str() == child));
        hosts.map(|host| host.node.member().node.as_str()).collect()
    }
}

/// Its peers take a raised boot for a crash, and would start a second copy of each child that the node runs by then.
#[test]
fn node_with_a_reused_boot_starts_nothing_until_it_has_raised_it() {
    let names = ["n1", "n2", "n3"];
    let mut net = Net::new(&names);
    for name in &names {
        net.open_with(name, config(&[]));
    }
    net.ask("n1", start(children(12)));

    let boot = net.node("n3").member().boot;
    net.0.kill(2);
    net.0.run(Duration::from_secs(5));
    net.0.replace(2, Net::host("n3", &names, 7));
    net.request("n3", Request::open_hub(config(&[])));

    for _ in 0..2_000 {
        net.0.run(Duration::from_millis(1));
        let hub = net.node("n3").hub(&hub_id()).unwrap();
        assert!(net.node("n3").member().boot > boot || hub.registry().is_empty());
    }
    assert!(net.0.machines[2].running().count() > 0);
}

/// Defect 22 in `simtests/CONFORMANCE.md`: `Factor::ClusterSize` means one copy on each member of the hub, not on each
/// node of the cluster.
#[test]
fn d22_cluster_size_counts_only_hub_members() {
    let mut net = Net::new(&["n1", "n2", "n3"]);
    net.open("n1");
    net.open("n2");
    for at in ["n1", "n2", "n3"] {
        assert_eq!(net.node(at).members().len(), 3, "{at} knows all of them");
    }
    let children = children(10);
    let began = net.0.now;
    match net.ask("n1", start(children.clone())) {
        Reply::Start(Ok(StartOutcome::Done(result))) => {
            assert_eq!(result.errors, [], "the start does not wait for a third copy");
            assert!(result.started.iter().all(|(_, pids)| pids.len() == 2), "{result:?}");
        }
        other => panic!("{other:?}"),
    }
    assert!(net.0.now.since(began) < Duration::from_secs(1));
    assert!(children.iter().all(|child| net.hosts(child.id.as_str()) == ["n1", "n2"]));
    let owners = |net: &Net| {
        let hub = net.node("n2").hub(&hub_id()).unwrap();
        hub.owners(&id("c0")).len()
    };
    assert_eq!(owners(&net), 2);

    net.open("n3");
    assert!(
        children.iter().all(|child| net.hosts(child.id.as_str()) == ["n1", "n2", "n3"]),
        "it has the hub now"
    );
    assert_eq!(owners(&net), 3);

    // n3 leaves the hub but stays in the cluster.
    let leave = Request::LeaveHub { hub: hub_id(), deadline: Duration::from_secs(5) };
    assert!(matches!(net.ask("n3", leave), Reply::HubLeft(Ok(_))));
    net.0.run(Duration::from_secs(5));
    assert!(children.iter().all(|child| net.hosts(child.id.as_str()) == ["n1", "n2"]));
    assert_eq!(owners(&net), 2);
    assert_eq!(net.node("n1").members().len(), 3, "n3 is there still");
    assert_eq!(net.0.machines[2].killed, 0);
}

/// A node leaves while its start request is unfinished. The rollback must reach the children on other nodes, whether
/// they are up or still starting.
#[test]
fn leave_deadline_rolls_back_open_starts() {
    let mut net = Net::new(&["n1", "n2"]);
    net.open("n1");
    net.open("n2");

    let timeout = Duration::from_secs(60);
    let options = StartOptions { on_failure: OnFailure::Rollback, timeout, ..StartOptions::default() };
    let start = Request::Start { hub: hub_id(), children: vec![spec("c"), spec(HANGS)], options };
    let start = net.request("n1", start);

    net.0.run(Duration::from_secs(1));
    assert_eq!((net.hosts("c"), net.hosts(HANGS)), (vec!["n1", "n2"], vec!["n1", "n2"]));
    assert!(matches!(net.ask("n1", Request::Leave { deadline: Duration::from_secs(5) }), Reply::Left(_)));
    assert!(matches!(net.reply("n1", start), Some(Reply::Start(_))));

    net.0.run(Duration::from_secs(10));
    assert_eq!((net.0.machines[1].live().count(), net.0.machines[1].killed), (0, 0));
}

/// Changes gather while the only peer lags, and the leave's deadline comes first.
#[test]
fn a_rollback_at_the_leave_deadline_reaches_a_slow_peer() {
    let mut net = Net::new(&["n1", "n2"]);
    net.open("n1");
    net.open("n2");
    net.0.pause(1, Duration::from_millis(1_200));

    let options = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
    net.request("n1", Request::Start { hub: hub_id(), children: vec![spec("c"), spec(HANGS)], options });
    net.0.run(Duration::from_millis(600));
    net.request("n1", Request::Leave { deadline: Duration::from_millis(300) });
    net.0.run(Duration::from_secs(20));
    assert_eq!(net.node("n2").hub(&hub_id()).unwrap().registry().lookup(&id("c")), None);
}

/// `last_copies` reports how many children a leave would stop, and why each other node cannot take them.
#[test]
fn last_copies_are_reported_before_a_node_leaves() {
    let mut net = Net::new(&["n1", "n2", "n3"]);
    let custom = HubConfig { migration: custom_migration(), ..config(&[]) };
    net.open_with("n1", custom.clone());
    assert!(matches!(net.ask("n1", start(children(20))), Reply::Start(Ok(_))));
    let last = |net: &Net| {
        let last = net.node("n1").last_copies(&hub_id())?;
        Some((last.children, last.others.into_iter().map(|(_, why)| why).collect::<Vec<_>>()))
    };
    assert_eq!(last(&net), Some((20, vec![NotTaking::NotInHub; 2])));

    net.open_with("n2", config(&[("migration", "hot:handover=false"), ("max_restarts", "3")]));
    let differs =
        NotTaking::OtherSettings(vec![("migration".into(), "custom own v1".into(), "hot:handover=false".into())]);
    assert_eq!(last(&net), Some((20, vec![differs.clone(), NotTaking::NotInHub])));
    let theirs = net.node("n2").hub(&hub_id()).unwrap().mismatches();
    assert_eq!((theirs.len(), theirs[0].member.node.as_str()), (1, "n1"));
    assert_eq!(theirs[0].words(), "migration is hot:handover=false here and custom own v1 there");

    net.open_with("n3", HubConfig { max_restarts: 3, ..custom });
    assert_eq!(last(&net), None, "n3 takes them");
    let drain = Request::Steer { hub: hub_id(), act: Steer::Drain { deadline: Duration::from_secs(5) } };
    assert!(matches!(net.ask("n3", drain), Reply::Steered(Ok(Steered::Drained(0)))));
    assert_eq!(last(&net), Some((20, vec![differs, NotTaking::Draining])));
    // If all other nodes leave too, the children stop anyway, so nothing is reported.
    for at in ["n2", "n3"] {
        assert!(matches!(net.ask(at, Request::Leave { deadline: Duration::from_secs(5) }), Reply::Left(0)));
    }
    assert_eq!(last(&net), None);
}
