//! After random operator commands and faults, every child ends up where it belongs: no node wants to start, stop or
//! move a copy any more.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Redundancy, Signal};
use process_hub_core::driver::Request;
use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::{ChildSpec, Labels};
use process_hub_core::steering::Steer;
use process_hub_core::strategy::{Candidate, Distribute, Replicate};
use process_hub_simtests::scenario::Cluster;
use proptest::prelude::*;
use proptest::sample::select;

const NODES: usize = 5;
const CHILDREN: usize = 8;

fn node(at: usize) -> String {
    format!("n{}", at % NODES + 1)
}

fn node_id(at: usize) -> NodeId {
    NodeId::new(node(at)).expect("a name")
}

fn child(at: usize) -> ChildId {
    ChildId::new(format!("c{at}")).expect("a name")
}

/// A custom distribution: the members with a positive weight, rotated by the child's name.
struct InTurn;

impl Distribute for InTurn {
    fn name(&self) -> &'static str {
        "in-turn"
    }

    fn owners(&self, child: &ChildSpec, members: &[Candidate], _copies: usize) -> Vec<NodeId> {
        let mut nodes: Vec<_> = members
            .iter()
            .filter(|member| member.weight > 0)
            .map(|member| member.node.clone())
            .collect();
        let at = child.id.as_str().bytes().map(usize::from).sum::<usize>() % nodes.len().max(1);
        nodes.rotate_left(at);
        nodes
    }
}

/// A custom redundancy with half as many copies as there are members. One copy is active.
struct Half;

impl Replicate for Half {
    fn name(&self) -> &'static str {
        "half"
    }

    fn copies(&self, members: usize) -> usize {
        members / 2
    }

    fn model(&self) -> Model {
        Model::ActivePassive
    }
}

/// One operator command, fault or other event in a test run.
#[derive(Clone, Debug)]
enum Act {
    /// An operator sends a steering request to a node.
    Steer(usize, Steer),
    /// A node crashes, and restarts after this many seconds.
    Lose(usize, u64),
    /// The children in the bit mask are declared through a node.
    Declare(usize, u8),
    /// The nodes in the bit mask are cut off from the others until the next `Wait`.
    Part(u8),
    /// All links heal, and the cluster comes to rest.
    Wait,
}

fn some_act() -> impl Strategy<Value = Act> {
    let cordon = Steer::Cordon;
    let drain = Steer::Drain { deadline: Duration::from_secs(1) };
    let labels = |some: &[&str]| Steer::Labels(some.iter().collect::<Labels>());
    let plain =
        [cordon.clone(), cordon, drain.clone(), drain, Steer::Uncordon, Steer::Undrain, Steer::Pause, Steer::Resume];
    let set = [Steer::Weight(0), Steer::Weight(1), Steer::Weight(3), labels(&[]), labels(&["fast"]), labels(&["fast"])];
    let steer = select([&plain[..], &set].concat());
    let moves = (0..CHILDREN, 0..NODES).prop_map(|(id, to)| Steer::Migrate {
        id: child(id),
        to: node_id(to),
        timeout: Duration::from_secs(1),
    });

    prop_oneof![
        6 => (0..NODES, steer).prop_map(|(at, act)| Act::Steer(at, act)),
        3 => (0..NODES, moves).prop_map(|(at, act)| Act::Steer(at, act)),
        1 => (0..NODES, 1..20_u64).prop_map(|(at, seconds)| Act::Lose(at, seconds)),
        1 => (0..NODES, any::<u8>()).prop_map(|(at, which)| Act::Declare(at, which)),
        1 => (1..1_u8 << (NODES - 1)).prop_map(Act::Part),
        4 => Just(Act::Wait),
    ]
}

fn some_hub() -> impl Strategy<Value = (Distribution, Redundancy, Migration)> {
    let copies =
        |copies, model| Redundancy::Replication { factor: Factor::Copies(copies), model, signal: Signal::None };
    let balancer = Distribution::CentralizedLoadBalancer(LoadBalancer::default());
    let distributions = vec![
        Distribution::ConsistentHashing,
        Distribution::ConsistentHashing,
        Distribution::Guided,
        balancer,
        Distribution::Custom(Arc::new(InTurn)),
    ];

    let one = (
        Just(Redundancy::Singularity),
        select(vec![
            Migration::cold_swap().without_handover(),
            Migration::cold_swap().with_handover(),
            Migration::hot_swap().without_handover(),
            Migration::hot_swap().with_handover(),
            Migration::Autonomous,
        ]),
    );

    let several = select(vec![
        copies(2, Model::ActiveActive),
        copies(2, Model::ActivePassive),
        copies(3, Model::ActivePassive),
        Redundancy::Custom(Arc::new(Half)),
    ]);

    let several = (
        several,
        select(vec![Migration::cold_swap().without_handover(), Migration::hot_swap().without_handover()]),
    );
    (select(distributions), prop_oneof![one, several])
        .prop_map(|(distribution, (redundancy, migration))| (distribution, redundancy, migration))
}

/// Declares the children in the bit mask `which`. Every second child requires a label.
fn declare(c: &mut Cluster, at: usize, which: u8, guided: bool, copies: usize) {
    let wanted: Vec<usize> = (0..CHILDREN).filter(|child| which & (1 << child) != 0).collect();
    let specs = wanted.iter().map(|id| {
        let spec = c.spec(child(*id).as_str());
        if id % 2 == 1 { spec.requires(["fast"]) } else { spec }
    });
    let children: Vec<_> = specs.collect();
    let mapping = wanted
        .iter()
        .map(|id| (child(*id), (0..copies).map(|copy| node_id(id + copy)).collect()))
        .collect();
    let options = StartOptions { wait: false, child_mapping: guided.then_some(mapping), ..StartOptions::default() };
    c.ask(&node(at), Request::Start { hub: HubId::new("hub").expect("a name"), children, options });
}

proptest! {
    // A tenth of the usual number of cases: `PROPTEST_CASES=10000` runs a thousand.
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: ProptestConfig::default().cases / 10, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "long"]
    fn nothing_is_left_to_grant_at_rest(
        (distribution, redundancy, migration) in some_hub(), acts in prop::collection::vec(some_act(), 1..16),
    ) {
        let guided = distribution == Distribution::Guided;
        let copies = redundancy.copies(NODES);
        let mut c = Cluster::with(NODES, |hub: &mut HubConfig| {
            hub.distribution = distribution;
            hub.redundancy = redundancy;
            hub.migration = migration;
        });

        c.steer("n1", Steer::Labels(["fast"].into_iter().collect())).expect("it may have labels");
        c.steer("n2", Steer::Labels(["fast"].into_iter().collect())).expect("it may have labels");
        declare(&mut c, 0, 0b111_1111, guided, copies);

        for act in acts {
            match act {
                Act::Steer(at, act) => drop(c.ask(&node(at), Request::Steer { hub: HubId::new("hub").expect("a name"), act })),
                Act::Declare(at, which) => declare(&mut c, at, which, guided, copies),
                Act::Lose(at, seconds) => {
                    c.crash(&node(at));
                    c.run_for_secs(seconds);
                    c.boot(&node(at));
                    c.run_for_secs(1);
                }
                Act::Part(side) => {
                    let (one, other): (Vec<_>, Vec<_>) = (0..NODES).partition(|at| side & (1 << at) != 0);
                    for one in &one {
                        for other in &other {
                            c.cut(&node(*one), &node(*other));
                        }
                    }
                    c.run_for_secs(15);
                }
                Act::Wait => {
                    c.heal();
                    let wants = c.pending_grants_when_idle();
                    prop_assert!(wants.is_empty(), "{wants:#?}");
                }
            }
            c.run_for(Duration::from_millis(300));
        }

        c.heal();
        let wants = c.pending_grants_when_idle();
        prop_assert!(wants.is_empty(), "{wants:#?}");
    }
}
