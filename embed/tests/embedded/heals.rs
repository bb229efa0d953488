//! The right copy survives the stall of an embedded node.

use std::time::Duration;

use process_hub_core::spec::ChildSpec;
use process_hub_embed::{BoxError, Children, Instance};

use crate::net::{Cluster, NODES};

const CHILDREN: usize = 24;
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sums without a `merge`. An empty message reads a sum.
#[derive(Clone, Copy)]
struct Sums;

impl Children for Sums {
    type Child = u8;

    fn start(&mut self, _: &Instance) -> Result<u8, BoxError> {
        Ok(0)
    }

    fn handle(&mut self, sum: &mut u8, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        *sum += message.iter().sum::<u8>();
        Ok(vec![*sum])
    }

    fn only_reads(&mut self, _: &u8, message: &[u8]) -> bool {
        message.is_empty()
    }

    fn save(&mut self, sum: &mut u8) -> Result<Vec<u8>, BoxError> {
        Ok(vec![*sum])
    }

    fn load(&mut self, sum: &mut u8, state: &[u8]) -> Result<(), BoxError> {
        *sum = state[0];
        Ok(())
    }
}

/// Runs the first `nodes` nodes. The others stall.
fn run(cluster: &mut Cluster, seconds: u64, nodes: usize) {
    cluster.run_with(Duration::from_secs(seconds), &mut [Sums; 3][..nodes]);
}

fn call_all(cluster: &mut Cluster, message: &'static [u8]) {
    for number in 0..CHILDREN {
        cluster.nodes[0].call(format!("c{number}").parse().unwrap(), message, TIMEOUT);
    }
}

#[test]
fn a_takeover_replaces_the_stalled_copy_only_if_a_caller_has_changed_it() {
    for (message, expected, are_lost) in [(&[100][..], 100, true), (&[], 7, false)] {
        let mut cluster = Cluster::new(&NODES, |setup| {
            setup.hub.set("partition", "divergence").unwrap();
            setup.node.join = vec!["n1".into()];
        });
        run(&mut cluster, 8, 3);
        let spec = |number| ChildSpec::new(format!("c{number}").parse().unwrap(), "room".parse().unwrap(), []);
        cluster.nodes[0].start((0..CHILDREN).map(spec));
        run(&mut cluster, 1, 3);
        call_all(&mut cluster, &[7]);
        run(&mut cluster, 1, 3);

        run(&mut cluster, 15, 2);
        call_all(&mut cluster, message);
        run(&mut cluster, 1, 2);
        run(&mut cluster, 15, 3);

        let sums = Vec::from_iter(cluster.nodes[2].serving().map(|(_, sum)| *sum));
        assert!(!sums.is_empty() && sums.iter().all(|sum| *sum == expected), "{sums:?}");
        let lost: u64 = cluster.nodes.iter().map(|node| node.hub().unwrap().lost_states()).sum();
        assert_eq!(lost, if are_lost { sums.len() as u64 } else { 0 });
    }
}
