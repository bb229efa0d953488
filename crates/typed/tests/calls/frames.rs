//! What starts and remote calls cost a cluster of three, in frames and in inputs of the cores.

use std::time::Duration;

use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::{Hub, NodeHandle, SpecExt};
use tokio::time::sleep;

use crate::support::{Ask, Counter, Network, cluster};

const TIMES: u64 = 200;

/// The frames and inputs of all nodes so far, including those of probes and keep-alives.
fn counts(nodes: &[(NodeHandle, Hub)]) -> (u64, u64) {
    let stats = nodes.iter().map(|(node, _)| node.stats());
    stats.fold((0, 0), |(frames, inputs), stats| (frames + stats.frames_sent, inputs + stats.inputs))
}

/// Each start finds the cluster idle. The deferred acknowledgements ride on the next starts, and those of the last one
/// are counted too.
#[tokio::test(start_paused = true)]
async fn awaited_start_takes_at_most_five_frames() {
    let nodes = cluster(&Network::default(), 3).await;
    sleep(Duration::from_secs(5)).await;

    let before = counts(&nodes);
    for at in 0..TIMES {
        let result = nodes[0]
            .1
            .start_children([ChildSpec::of::<Counter>(format!("c{at}"), 0).unwrap()])
            .await;
        assert_eq!(result.unwrap().errors, []);
        sleep(Duration::from_millis(5)).await;
    }
    sleep(Duration::from_millis(100)).await;

    let (frames, inputs) = counts(&nodes);
    let frames = frames - before.0;
    let inputs = inputs - before.1;
    assert!(
        frames <= 5 * TIMES && inputs <= 10 * TIMES,
        "{frames} frames and {inputs} inputs for {TIMES} starts"
    );
}

#[tokio::test(start_paused = true)]
async fn remote_call_takes_two_frames_and_no_input() {
    let nodes = cluster(&Network::default(), 3).await;
    let child = nodes[0].1.get_or_start::<Counter>("c", 0).await.unwrap();
    let host = nodes[0].1.child(child.id()).pid().unwrap().node;
    let (_, hub) = nodes.iter().find(|(node, _)| node.member().node != host).unwrap();
    let child = hub.get_or_start::<Counter>("c", 0).await.unwrap();
    sleep(Duration::from_secs(5)).await;

    let before = counts(&nodes);
    for _ in 0..TIMES {
        child.call(Ask::Get).await.unwrap();
    }

    let (frames, inputs) = counts(&nodes);
    assert_eq!(((frames - before.0) / TIMES, (inputs - before.1) / TIMES), (2, 0));
}
