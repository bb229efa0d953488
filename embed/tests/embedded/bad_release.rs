//! Embedded nodes refuse the children that they cannot take.

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::spec::ChildSpec;
use process_hub_core::status::NotReady;
use process_hub_embed::{BoxError, Children, Instance};

use crate::net::{Cluster, NODES};

/// Children whose state names the node that has first started them.
struct Birthplaces {
    node: u8,
    loads: bool,
}

impl Children for Birthplaces {
    type Child = u8;

    fn start(&mut self, _: &Instance) -> Result<u8, BoxError> {
        Ok(self.node)
    }

    fn handle(&mut self, _: &mut u8, _: &[u8]) -> Result<Vec<u8>, BoxError> {
        Ok(vec![])
    }

    fn save(&mut self, child: &mut u8) -> Result<Vec<u8>, BoxError> {
        Ok(vec![*child])
    }

    fn load(&mut self, child: &mut u8, state: &[u8]) -> Result<(), BoxError> {
        if !self.loads {
            return Err("a field is missing".into());
        }

        *child = state[0];
        Ok(())
    }
}

fn specs(numbers: std::ops::Range<usize>) -> impl Iterator<Item = ChildSpec> {
    numbers.map(|number| ChildSpec::new(format!("c{number}").parse().unwrap(), "room".parse().unwrap(), []))
}

/// Runs the first nodes, as many as `loads` has entries.
fn run(cluster: &mut Cluster, seconds: u64, loads: &[bool]) {
    let mut children = Vec::from_iter((0..).zip(loads).map(|(node, loads)| Birthplaces { node, loads: *loads }));
    cluster.run_with(Duration::from_secs(seconds), &mut children);
}

/// The birthplaces of all children that serve, sorted.
fn birthplaces(cluster: &mut Cluster) -> Vec<u8> {
    let mut all = Vec::from_iter(
        cluster
            .nodes
            .iter_mut()
            .flat_map(|node| node.serving().map(|(_, child)| *child)),
    );
    all.sort_unstable();
    all
}

#[test]
fn a_node_that_cannot_load_is_not_ready_and_gets_no_child_until_it_can() {
    for migration in ["hot:handover", "cold:handover"] {
        let mut cluster = Cluster::new(&NODES, |setup| {
            setup.hub.set("partition", "divergence").unwrap();
            setup.hub.set("migration", migration).unwrap();
            setup.node.join = vec!["n1".into()];
        });
        run(&mut cluster, 8, &[true, true]);
        cluster.nodes[0].start(specs(0..30));
        run(&mut cluster, 1, &[true, true]);

        run(&mut cluster, 5, &[true, true, false]);
        assert_eq!(cluster.nodes[2].readiness(), Err(NotReady::UndecodableStates), "{migration}");
        cluster.nodes[0].start(specs(30..50));
        run(&mut cluster, 1, &[true, true, false]);
        let before = birthplaces(&mut cluster);
        assert!(before.len() == 50 && !before.contains(&2), "{migration}: {before:?}");

        cluster.nodes[1].leave(Duration::from_secs(15));
        run(&mut cluster, 5, &[true, true, false]);
        assert!(cluster.nodes[1].has_left() && cluster.nodes[0].readiness().is_ok());

        run(&mut cluster, 20, &[true, true, true]);
        assert_eq!(cluster.nodes[2].readiness(), Ok(()), "{migration}");
        assert!(cluster.nodes[2].serving().count() > 2);
        assert_eq!(birthplaces(&mut cluster), before, "{migration}");
    }
}

#[test]
fn children_start_on_the_node_that_names_their_kind() {
    let mut cluster = Cluster::new(&NODES, |setup| {
        let has_kind = setup.node.name.as_str() == "n2";
        setup.options.kinds = Some(BTreeSet::from([if has_kind { "room" } else { "other" }.parse().unwrap()]));
    });
    run(&mut cluster, 12, &[true; 3]);
    cluster.nodes[0].start(specs(0..12));
    run(&mut cluster, 2, &[true; 3]);

    assert_eq!(birthplaces(&mut cluster), [1; 12]);
    assert!(cluster.is_formed());
}
