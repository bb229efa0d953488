//! How many nodes a quorum can spare, why a hub locks, and how nodes leave in turn to preserve the quorum.

use std::time::Duration;

use process_hub_core::Hub;
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::testing::Host;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{HubId, RequestId};
use process_hub_core::internals::HubMessage;
use process_hub_core::status::{Lock, NotReady, Stayed};
use process_hub_core::steering::Steer;

use super::nodes::Net;
use crate::world::build::{children, config, start, steer};
use crate::world::{World, hub_id, node};

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
const SECOND: Duration = Duration::from_secs(1);

fn founding(partition: &str) -> HubConfig {
    config(&[("partition", partition), ("first_start", "true")])
}

/// A hub of `nodes` nodes with a majority quorum and six children.
fn majority(nodes: usize) -> Net {
    let mut net = Net::new(&NAMES[..nodes]);
    open(&mut net, &NAMES[..nodes], &founding(&format!("majority:{nodes}")));
    net.ask("n1", start(children(6)));
    net
}

fn open(net: &mut Net, names: &[&str], config: &HubConfig) {
    for name in names {
        net.request(name, Request::open_hub(config.clone()));
    }
    net.0.run(5 * SECOND);
}

fn try_leave(net: &mut Net, at: &str, seconds: u32) -> RequestId {
    net.request(at, Request::TryLeave { hub: None, deadline: seconds * SECOND, guards_last_copies: true })
}

fn hub<'a>(net: &'a Net, at: &str) -> &'a Hub {
    net.node(at).hub(&hub_id()).unwrap()
}

/// Lets these nodes try to leave at one instant. Returns those that have left three seconds later.
fn leave_together<'a>(net: &mut Net, names: &[&'a str]) -> Vec<&'a str> {
    let asked: Vec<_> = names.iter().map(|name| (*name, try_leave(net, name, 60))).collect();
    net.0.run(3 * SECOND);
    asked
        .into_iter()
        .filter(|(name, id)| net.reply(name, *id) == Some(Reply::Left(0)))
        .map(|(name, _)| name)
        .collect()
}

#[test]
fn leave_waits_until_a_replacement_counts() {
    let mut net = Net::new(&NAMES[..4]);
    open(&mut net, &NAMES[..3], &founding("majority:3"));
    net.ask("n1", start(children(6)));
    assert_eq!(leave_together(&mut net, &["n1"]), ["n1"]);

    let id = try_leave(&mut net, "n2", 60);
    net.0.run(3 * SECOND);
    assert_eq!((net.reply("n2", id), hub(&net, "n2").readiness()), (None, Err(NotReady::NeededForQuorum)));
    assert_eq!(hub(&net, "n2").local_len() + hub(&net, "n3").local_len(), 6);

    // The replacement has a new name, so the quorum is now three of four nodes, and n2 is still needed.
    open(&mut net, &["n4"], &config(&[("partition", "majority:3")]));
    assert_eq!(net.reply("n2", id), None);

    let at = net.index("n1");
    let mut again = NodeConfig::new(node("n1"), "n1");
    again.join = vec!["n3".into()];
    net.0.replace(at, Host::new(again, 9));
    net.0.run(3 * SECOND);
    open(&mut net, &["n1"], &config(&[("partition", "majority:3")]));
    net.0.run(20 * SECOND);
    assert_eq!(net.reply("n2", id), Some(Reply::Left(0)));
    assert_eq!(hub(&net, "n3").lock_cause(), None);
}

#[test]
fn needed_node_stays_and_is_ready_again() {
    let mut net = majority(3);
    net.0.kill(0);

    // n2 has not noticed n1's crash yet. It must not count n1, which does not answer, towards the quorum that would
    // remain.
    let id = try_leave(&mut net, "n2", 9);
    net.0.run(5 * SECOND);
    assert_eq!(net.reply("n2", id), None);

    net.0.run(2 * SECOND);
    let Some(Reply::Stayed(Stayed::Quorum(needed))) = net.reply("n2", id) else { panic!("it has left") };
    let words = "hub `h` needs 2 nodes for its quorum, and would keep 1 without this one (absent: n1)";
    assert_eq!(needed.iter().map(ToString::to_string).collect::<Vec<_>>(), [words]);
    assert_eq!(hub(&net, "n2").readiness(), Ok(()));
    // n2 has given up its leave, so n3's leave must not look like a shutdown of the whole cluster.
    assert_eq!(leave_together(&mut net, &["n3"]), [""; 0]);
}

#[test]
fn simultaneous_leaves_use_up_only_the_margin() {
    for (nodes, wishing) in [(3, 2), (5, 3), (5, 4)] {
        let mut net = majority(nodes);
        net.0.latency = 1_000..40_000;
        let left = leave_together(&mut net, &NAMES[..wishing]);
        assert_eq!(left.len(), nodes / 2, "{wishing} of {nodes}");
        let last = hub(&net, NAMES[nodes - 1]);
        assert_eq!((last.is_locked(), last.margin().unwrap().spare()), (false, 0));
    }
}

/// If each hub ordered the leaving nodes differently, the two nodes would wait for each other.
#[test]
fn turns_have_one_order_in_all_hubs() {
    let mut net = majority(3);
    let other = HubId::new("other").unwrap();
    open(&mut net, &NAMES[..3], &HubConfig { id: other.clone(), ..founding("majority:3") });
    net.0.latency = 10_000..20_000;
    assert_eq!(leave_together(&mut net, &["n2", "n1"]), ["n1"]);
    assert!(net.node("n3").hubs().all(|hub| !hub.is_locked()));
}

#[test]
fn whole_cluster_stops_without_waiting() {
    let mut net = majority(5);
    net.0.latency = 1_000..40_000;
    assert_eq!(leave_together(&mut net, &NAMES), NAMES);

    // Second case: n2 is waiting to leave because the quorum needs it, and n3 runs the last copies. Once n3 leaves too,
    // both may go.
    let mut net = majority(3);
    leave_together(&mut net, &["n1"]);
    net.ask("n2", steer(Steer::Drain { deadline: SECOND }));
    let first = try_leave(&mut net, "n2", 60);
    net.0.run(2 * SECOND);
    assert_eq!(leave_together(&mut net, &["n3"]), ["n3"]);
    assert_eq!(net.reply("n2", first), Some(Reply::Left(0)));
}

#[test]
fn forced_leave_answers_a_waiting_one() {
    let mut net = majority(3);
    leave_together(&mut net, &["n1"]);
    let waiting = try_leave(&mut net, "n2", 60);
    assert_eq!(net.ask("n2", Request::Leave { deadline: 5 * SECOND }), Reply::Left(0));
    assert_eq!(net.reply("n2", waiting), Some(Reply::Left(0)));

    net.0.run(SECOND);
    assert_eq!(leave_together(&mut net, &["n3"]), ["n3"], "a lost quorum keeps no node");
}

#[test]
fn margin_counts_the_nodes_that_may_fail() {
    for (partition, spare, after_loss) in
        [("majority:5", 2, 1), ("static:4:startup_confirm=false", 1, 0), ("dynamic:60", 2, 1)]
    {
        let mut world = World::with(&NAMES, founding(partition));
        world.run_for(2_000);
        assert_eq!(world.hubs["n1"].margin().unwrap().spare(), spare, "{partition}");

        world.crash("n5");
        let margin = world.hubs["n1"].margin().unwrap();
        assert_eq!((margin.spare(), &margin.absent), (after_loss, &vec![node("n5")]), "{partition}");
        assert_eq!(margin.spare_without(&node("n5")), after_loss);
        assert_eq!(margin.spare_without(&node("n4")), after_loss - 1, "{partition}");
    }
    assert_eq!(World::new(&["n1"]).hubs["n1"].margin(), None);
}

#[test]
fn lock_names_its_cause() {
    let mut world = World::with(&NAMES[..3], founding("majority:3"));
    world.run_for(2_000);
    assert_eq!(world.hubs["n1"].lock_cause(), None);

    world.loses = Some(|_, _, body| matches!(body, HubMessage::LeaseGrant { .. }));
    world.run_for(u64::try_from(world.config.lease.as_millis()).unwrap() + 500);
    assert!(matches!(world.hubs["n1"].lock_cause(), Some(Lock::NoLease(margin)) if margin.counting.len() == 3));
    world.loses = None;

    world.crash("n2");
    world.crash("n3");
    let lock = world.hubs["n1"].lock_cause().unwrap();
    assert_eq!(lock.to_string(), "it needs 2 nodes for its quorum and reaches 1 (absent: n2, n3)");
    assert!(lock.remedy().starts_with("start or reconnect n2, n3"), "{}", lock.remedy());

    world.config.first_start = false;
    world.join("n2", 2, false);
    for at in ["n1", "n2"] {
        let lock = world.hubs[at].lock_cause().unwrap();
        assert!(matches!(&lock, Lock::Restarting(margin) if margin.waiting == [node("n2")]), "{at}: {lock}");
        assert!(lock.remedy().contains("start n3"), "{at}: {}", lock.remedy());
    }
}
