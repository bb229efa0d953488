//! A node founds a new cluster only if its search has shown that no cluster exists.

use std::time::Duration;

use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::testing::{Host, Network};
use process_hub_core::driver::{DialFailure, Input, LinkEvent, Reply, Request, SearchEvent};
use process_hub_core::id::{Boot, HubId, Member};
use process_hub_core::status::NotReady;

use crate::world::build::{children, config, start};
use crate::world::{hub_id, node};

/// The join address of machine 0, which never answers. The tests supply the outcomes of look-ups and handshakes for it.
const SEED: &str = "seed";

struct Net(Network<Host>);

impl Net {
    /// Starts the nodes, each with the join addresses `join`, and opens their hubs.
    fn new(names: &[&str], join: &[&str], hub: &HubConfig) -> Net {
        let mut net = Net(Network::new(0));
        net.0.add(SEED.into(), Host::new(NodeConfig::new(node(SEED), SEED), 0));
        net.0.silence(0);
        for name in names {
            net.add(name, join, hub);
        }

        net
    }

    fn add(&mut self, name: &str, join: &[&str], hub: &HubConfig) {
        let mut config = NodeConfig::new(node(name), name);
        config.join = join.iter().map(|addr| (*addr).into()).collect();
        let mut host = Host::new(config, self.0.machines.len() as u64);
        host.now = self.0.now;
        host.ask(Request::open_hub(hub.clone()));
        self.0.add(name.into(), host);
    }

    fn all(&mut self, input: &Input) {
        for at in 1..self.0.machines.len() {
            self.0.with(at, |host, now| {
                host.run_to(now);
                host.step(input.clone());
            });
        }
    }

    /// Runs the network for this many seconds, and gives every node `input` once a second.
    fn repeat(&mut self, input: &Input, seconds: u64) {
        for _ in 0..seconds {
            self.all(input);
            self.run(1);
        }
    }

    fn run(&mut self, seconds: u64) {
        self.0.run(Duration::from_secs(seconds));
    }

    fn readiness(&self, at: usize) -> Result<(), NotReady> {
        self.0.machines[at].node.hub(&hub_id()).unwrap().readiness()
    }
}

fn failed(addr: &str, reason: DialFailure) -> Input {
    Input::Link(LinkEvent::Failed { addr: addr.into(), reason, node: None })
}

fn look_up_failed() -> Input {
    Input::Search(SearchEvent::LookUpFailed { seed: SEED.into() })
}

fn obstacles() -> [(Input, NotReady); 4] {
    [
        (failed(SEED, DialFailure::Rejected), NotReady::Rejected),
        (Input::Search(SearchEvent::Rejected { seed: SEED.into(), at: "behind".into() }), NotReady::Rejected),
        (Input::Search(SearchEvent::LookingUp { seed: SEED.into() }), NotReady::LookingUp),
        (look_up_failed(), NotReady::LookUpFailed),
    ]
}

#[test]
fn an_obstructed_node_starts_nothing() {
    for (input, why) in obstacles() {
        let mut net = Net::new(&["n1", "n2"], &["n1", SEED], &config(&[]));
        net.0.with(1, |host, _| host.ask(start(children(3))));
        net.repeat(&input, 30);
        assert_eq!([net.readiness(1), net.readiness(2)], [Err(why); 2]);
        assert_eq!(net.0.machines[1].node.search_obstacle().map(|(obstacle, _)| obstacle), Some(why));
        assert!(net.0.machines.iter().all(|host| host.live().count() == 0));

        // The leave must not wait for the other joiner.
        let leave = net
            .0
            .with(1, |host, _| host.ask(Request::Leave { deadline: Duration::from_secs(60) }));
        net.repeat(&input, 1);
        assert_eq!(net.0.machines[1].replies.get(&leave), Some(&Reply::Left(0)));
        assert_eq!(net.readiness(2), Err(why));
    }
}

#[test]
fn absent_peers_and_other_addresses_are_no_obstacle() {
    let stranger = Input::Search(SearchEvent::RejectedIncoming { from: "far".into() });
    let inputs = [DialFailure::Refused, DialFailure::Unreachable].map(|reason| failed(SEED, reason));
    for input in inputs.into_iter().chain([failed("other", DialFailure::Rejected), stranger]) {
        let mut net = Net::new(&["n1"], &[SEED], &config(&[]));
        net.repeat(&input, 4);
        assert_eq!(net.readiness(1), Ok(()), "{input:?}");
    }
}

#[test]
fn an_unfinished_search_goes_on() {
    let mut net = Net::new(&["n1"], &[SEED], &config(&[]));
    net.repeat(&Input::Search(SearchEvent::Unfinished), 10);
    assert_eq!(net.readiness(1), Err(NotReady::Joining));
    net.run(SearchEvent::PERIOD.as_secs());
    assert_eq!(net.readiness(1), Ok(()));
}

#[test]
fn the_search_begins_again_when_its_obstacle_goes() {
    let resolved = Input::Search(SearchEvent::Resolved { seed: SEED.into() });
    let gone = failed(SEED, DialFailure::Refused);
    for (obstacle, end) in [(look_up_failed(), resolved), (failed(SEED, DialFailure::Rejected), gone)] {
        let mut net = Net::new(&["n1"], &[SEED], &config(&[]));
        net.repeat(&obstacle, 10);
        net.repeat(&end, 2);
        assert_eq!(net.readiness(1), Err(NotReady::Joining));
        net.repeat(&end, 2);
        assert_eq!(net.readiness(1), Ok(()));
    }
}

#[test]
fn a_rejection_outlasts_a_cut_but_not_for_ever() {
    let mut net = Net::new(&["n1"], &[SEED], &config(&[]));
    net.all(&failed(SEED, DialFailure::Rejected));
    net.repeat(&failed(SEED, DialFailure::Unreachable), 19);
    assert_eq!(net.readiness(1), Err(NotReady::Rejected));
    net.run(5);
    assert_eq!(net.readiness(1), Ok(()));
}

#[test]
fn a_node_without_seeds_heeds_the_peers_that_it_rejects() {
    let mut net = Net::new(&["n1"], &["n1"], &config(&[]));
    net.repeat(&Input::Search(SearchEvent::RejectedIncoming { from: "n2".into() }), 10);
    assert_eq!(net.readiness(1), Err(NotReady::Rejected));
}

#[test]
fn first_start_founds_a_cluster_that_others_join() {
    for (input, _) in obstacles() {
        let mut net = Net::new(&["n1"], &[SEED], &config(&[("first_start", "true")]));
        net.add("n2", &["n1", SEED], &config(&[]));
        net.repeat(&input, 5);
        assert_eq!([net.readiness(1), net.readiness(2)], [Ok(()); 2]);

        // n2 has joined its cluster now, so it may be the first node to open a new hub.
        let later = HubId::new("later").unwrap();
        net.0
            .with(2, |host, _| host.ask(Request::open_hub(HubConfig::new(later.clone()))));
        net.repeat(&input, 5);
        assert_eq!(net.0.machines[2].node.hub(&later).unwrap().readiness(), Ok(()));
    }
}

#[test]
fn a_quorum_serves_despite_an_obstacle() {
    let hub = config(&[("partition", "majority:3")]);
    let mut net = Net::new(&["n1"], &["n1", SEED], &hub);
    net.repeat(&look_up_failed(), 5);
    assert_eq!(net.readiness(1), Err(NotReady::LookUpFailed), "`Locked` would let a script restart the next node");

    for name in &["n2", "n3"] {
        net.add(name, &["n1", SEED], &hub);
    }
    net.repeat(&look_up_failed(), 20);
    assert_eq!([1, 2, 3].map(|at| net.readiness(at)), [Ok(()); 3]);
}

#[test]
fn an_empty_node_leaves_at_once_in_every_phase_of_joining() {
    for millis in (0..30).chain([100, 600, 1_500]).chain(2_995..3_010) {
        let mut net = Net::new(&["n1", "n2"], &["n1"], &config(&[]));
        net.0.run(Duration::from_millis(millis));

        let leave = net.0.with(2, |host, now| {
            host.run_to(now);
            host.ask(Request::TryLeave { hub: None, deadline: Duration::from_secs(15), guards_last_copies: true })
        });
        net.0.run(Duration::from_millis(300));
        assert_eq!(net.0.machines[2].replies.get(&leave), Some(&Reply::Left(0)), "after {millis} ms");

        net.0.kill(2);
        net.run(7);
        assert_eq!(net.readiness(1), Ok(()), "after {millis} ms");
    }
}

#[test]
fn weak_signs_of_a_cluster_extend_the_search() {
    let signs = [
        (SearchEvent::Stalled, 6),
        (SearchEvent::Silent { at: SEED.into() }, 9),
        (SearchEvent::BrokeOff { at: SEED.into() }, 21),
    ];

    for (sign, seconds) in signs {
        let mut net = Net::new(&["n1"], &[SEED], &config(&[]));
        net.all(&Input::Search(sign.clone()));
        net.run(seconds - 1);
        assert_eq!(net.readiness(1), Err(NotReady::Joining), "{sign:?}");
        net.run(2);
        assert_eq!(net.readiness(1), Ok(()), "{sign:?}");
    }
}

#[test]
fn a_node_yields_its_name_unless_a_peer_has_accepted_the_higher_boot() {
    let cases = [(&["n1"][..], Boot(0), true), (&["n1", "n2"], Boot::MAX, true), (&["n1", "n2"], Boot(0), false)];
    for (names, boot, yields) in cases {
        let mut net = Net::new(names, &["n1"], &config(&[]));
        let holder = Member { node: node("n1"), boot };
        let by = Member { node: node("n3"), boot };
        let taken = Input::Search(SearchEvent::NameTaken { holder, addr: "other".into(), by });
        net.repeat(&taken, 7);
        assert_eq!(net.0.machines[1].node.name_taken(), None, "the other process may have just ended");

        net.repeat(&taken, 2);
        assert_eq!(net.0.machines[1].node.name_taken().is_some(), yields, "{names:?} {boot}");
    }
}
