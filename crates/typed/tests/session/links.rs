//! Failing links: undecodable frames, and peers that stop reading for a while.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use process_hub_typed::core::config::{HubConfig, limits};
use process_hub_typed::core::spec::{ChildSpec, MetaValue, Metadata};
use process_hub_typed::core::{request, wire};
use process_hub_typed::{CallError, Child, ChildError, Context, Hub, NodeHandle, NodeOptions, SpecExt};

use crate::support::{Counter, Network, TestRuntime, config, hub_with, log, node, options, until};

/// Two nodes that each queue at most `outbound` bytes for the other, and have the given write timeout.
async fn pair(network: &Network, outbound: usize, write_timeout: Duration) -> [(NodeHandle, Hub); 2] {
    let mut nodes = Vec::new();
    for name in ["n1", "n2"] {
        let mut options = options(name, &["n1"]);
        options.limits.outbound_bytes = outbound;
        options.limits.write_timeout = write_timeout;
        let node = process_hub_typed::start(options, TestRuntime::current(), network.clone())
            .await
            .unwrap();
        let hub = node.hub(config()).child::<Counter>().child::<Meter>().start().await.unwrap();
        nodes.push((node, hub));
    }

    until("both see both", || nodes.iter().all(|(_, hub)| hub.members().len() == 2)).await;
    nodes.try_into().unwrap()
}

/// Specs with 10 KiB of metadata each.
fn large(batch: usize, count: usize) -> Vec<ChildSpec> {
    let pad = "x".repeat(10 << 10);
    let large = |n| {
        let mut spec = ChildSpec::of::<Counter>(format!("c{batch}-{n}"), n as i64).unwrap();
        spec.metadata = Metadata::from_iter([("pad".into(), MetaValue::Text(pad.clone().into()))]);
        spec
    };
    (0..count).map(large).collect()
}

async fn agree(nodes: &[(NodeHandle, Hub); 2], children: usize) {
    let [(_, one), (_, other)] = nodes;
    let agreed = || one.children().lookups() == other.children().lookups();
    until("both know all", || one.children().running().len() == children && agreed()).await;
    assert_eq!(one.children().local().running().len() + other.children().local().running().len(), children);
}

#[tokio::test]
async fn unusable_limits_are_refused() {
    for (field, change) in [
        (
            "outbound_bytes",
            (|options| options.limits.outbound_bytes = limits::WINDOW - 1) as fn(&mut NodeOptions),
        ),
        ("mailbox_capacity", |options| options.mailbox_capacity = 0),
        ("write_timeout", |options| options.limits.write_timeout = Duration::ZERO),
    ] {
        let mut options = options("n1", &[]);
        change(&mut options);
        let refused = process_hub_typed::start(options, TestRuntime::current(), Network::default())
            .await
            .unwrap_err();
        assert!(refused.to_string().contains(field), "{refused}");
    }
}

/// Replies with the length of each message.
#[derive(Debug)]
struct Meter;

impl Child for Meter {
    const KIND: &'static str = "meter";
    type Args = ();
    type Message = String;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Meter)
    }

    async fn handle(&mut self, text: String, _: &mut Context<Self>) -> usize {
        text.len()
    }
}

/// Messages beyond the queue's limit are dropped and counted, and their callers get an error. The link stays up, and
/// works once the peer reads again. Announcements of children that were declared meanwhile are not dropped, but sent
/// once the peer reads.
#[tokio::test(start_paused = true)]
async fn queues_for_slow_peers_are_bounded() {
    let network = Network::slow(Duration::from_millis(1));
    let nodes = pair(&network, limits::WINDOW, Duration::from_secs(10)).await;
    let meters = (0..20).map(|n| ChildSpec::of::<Meter>(format!("meter{n}"), ()).unwrap());
    nodes[0].1.start_children(meters).await.unwrap();
    agree(&nodes, 20).await;
    let links = nodes.each_ref().map(|(node, _)| node.stats().links_up);
    let there = nodes[1].1.children().local().running()[0].0.clone();

    network.stall(true);
    let calls: Vec<_> = (0..20)
        .map(|_| {
            let hub = nodes[0].1.clone();
            let there = there.clone();
            let call = async move { hub.child(&there).typed::<Meter>().call("x".repeat(400 << 10)).await };
            tokio::spawn(call)
        })
        .collect();
    nodes[0].1.start_children(large(1, 100)).initiate().await.unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(nodes[0].0.stats().messages_dropped > 0, "{:?}", nodes[0].0.stats());
    network.stall(false);
    let mut answered = 0;
    let mut refused = 0;
    for call in calls {
        match call.await.unwrap() {
            Ok(len) => answered += usize::from(len == 400 << 10),
            Err(CallError::Refused(request::CallError::Overloaded(_))) => refused += 1,
            // This call was already in flight when the first message was dropped.
            Err(error) => assert_eq!(error, CallError::Refused(request::CallError::Timeout(there.clone()))),
        }
    }
    assert!(refused > 0, "calls after the overflow are refused at once");
    assert!((8..=12).contains(&answered), "those that fitted were answered, and no others: {answered}");
    agree(&nodes, 120).await;
    assert_eq!(nodes[0].1.child(&there).typed::<Meter>().call("x".into()).await, Ok(1));
    assert_eq!(nodes.each_ref().map(|(node, _)| node.stats().links_up), links, "no link was lost");
}

/// A dialler that got no frame would hang up and dial again, and each new link would add to the backlog.
#[tokio::test(start_paused = true)]
async fn a_node_with_a_long_backlog_keeps_a_new_link() {
    // Together, these links deliver batches faster than the busy node handles them.
    const SENDERS: usize = 12;
    const EACH: usize = 300;
    static CHECKED: AtomicUsize = AtomicUsize::new(0);
    let takes_time = |_| {
        CHECKED.fetch_add(1, Ordering::Relaxed);
        tokio::time::advance(Duration::from_millis(1)).now_or_never();
        Ok(())
    };
    let network = Network::default();
    let busy = node(&network, "busy", &[]).await;
    let mut senders = Vec::new();
    for name in (0..SENDERS).map(|number| format!("n{number}")) {
        let sender = node(&network, &name, &["busy"]).await;
        let config = HubConfig::new(name.parse().unwrap());
        busy.hub(config.clone())
            .child::<Counter>()
            .precondition::<Counter>(takes_time)
            .start()
            .await
            .unwrap();
        senders.push((hub_with(&sender, config).await, sender));
    }
    until("all are ready", || {
        senders
            .iter()
            .all(|(hub, _)| hub.members().len() == 2 && hub.readiness().is_ok())
    })
    .await;
    let links = busy.stats().links_up;
    join_all(
        senders
            .iter()
            .map(|(hub, _)| async { hub.start_children(large(0, EACH)).initiate().await.unwrap() }),
    )
    .await;
    until("the backlog has grown", || CHECKED.load(Ordering::Relaxed) > EACH * 2).await;

    let _joiner = node(&network, "joiner", &["busy"]).await;
    until("the link is kept", || busy.stats().links_up > links).await;
    assert!(CHECKED.load(Ordering::Relaxed) < SENDERS * EACH / 2, "the link has waited for {CHECKED:?} children");
}

/// A peer that reads nothing for longer than the write timeout loses its link. The nodes reconnect when they can.
#[tokio::test(start_paused = true)]
async fn stalled_links_are_closed_and_reopened() {
    let network = Network::slow(Duration::from_millis(1));
    let nodes = pair(&network, 8 << 20, Duration::from_millis(300)).await;
    let links = nodes[0].0.stats().links_up;

    network.stall(true);
    nodes[0].1.start_children(large(0, 40)).initiate().await.unwrap();
    until("the link was given up", || nodes[0].0.stats().links_down > 0).await;
    network.stall(false);
    agree(&nodes, 40).await;
    assert!(nodes[0].0.stats().links_up > links);
}

/// Injects an undecodable frame and an oversized length into an authenticated link. Each closes the link once, and the
/// nodes reconnect.
#[tokio::test(start_paused = true)]
async fn bad_frames_close_links_without_loss() {
    let network = Network::slow(Duration::from_millis(1));
    let nodes = pair(&network, 8 << 20, Duration::from_secs(10)).await;
    nodes[0].1.start_children(large(0, 10)).await.unwrap();
    agree(&nodes, 10).await;

    let bad = || nodes.iter().map(|(node, _)| node.stats().frames_bad).sum::<u64>();
    let no_message = [&wire::prefix(5).unwrap()[..], &[0xff; 5]].concat();
    let too_long = u32::MAX.to_be_bytes().to_vec();
    for (number, junk) in [(1, no_message), (2, too_long)] {
        let links = nodes.each_ref().map(|(node, _)| node.stats().links_up);
        network.inject(junk);
        nodes[0].1.start_children(large(number, 10)).initiate().await.unwrap();
        until("it was found out", || bad() == number as u64).await;
        assert!(network.is_injected());

        agree(&nodes, 10 + number * 10).await;
        let again = nodes.each_ref().map(|(node, _)| node.stats().links_up);
        assert!(again[0] > links[0] && again[1] > links[1], "{links:?} {again:?}");
    }
    assert_eq!(bad(), 2);
}

/// After one slow write, a link splits large messages into parts, for as long as it also carries small calls.
#[tokio::test(start_paused = true)]
async fn slow_links_send_large_calls_in_parts() {
    let network = Network::slow(Duration::from_millis(1));
    let nodes = pair(&network, 4 * limits::WINDOW, Duration::from_secs(10)).await;
    let (node, hub) = &nodes[0];
    let mut remote = Vec::new();
    for number in 0..8 {
        let child = hub.get_or_start::<Meter>(format!("m{number}"), ()).await.unwrap();
        remote.extend(child.pid().filter(|pid| pid.node != hub.member().node).map(|_| child));
    }

    let frames_of_a_large_call = async || {
        assert_eq!(remote[0].call("small".to_owned()).await.unwrap(), 5);
        let before = node.stats().frames_sent;
        assert_eq!(remote[1].call("x".repeat(500_000)).await.unwrap(), 500_000);
        node.stats().frames_sent - before
    };
    assert!(frames_of_a_large_call().await < 8);

    network.stall(true);
    let resume = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        network.stall(false);
    };
    assert_eq!(tokio::join!(remote[1].call("x".repeat(500_000)), resume).0.unwrap(), 500_000);
    assert!(frames_of_a_large_call().await >= 8);
}

#[tokio::test(start_paused = true)]
async fn mixed_up_clusters_warn_once_for_each_cause() {
    log::listen();

    // First one node dials three strangers, and then they dial that node.
    let strangers = ["s1", "s2", "s3"];
    let cases: [(&[&str], &[&str], &str); 2] =
        [(&strangers, &[], "cannot be joined"), (&[], &["n1"], "from there was rejected")];
    for (ours, theirs, text) in cases {
        let network = Network::default();
        let mut nodes = vec![node(&network, "n1", ours).await];
        for name in strangers {
            let mut options = options(name, theirs);
            options.cookies = vec![process_hub_typed::Cookie::new("the secret of the other cluster").unwrap()];
            nodes.push(
                process_hub_typed::start(options, TestRuntime::current(), network.clone())
                    .await
                    .unwrap(),
            );
        }

        tokio::time::sleep(Duration::from_secs(4)).await;
        let lines = log::about(text);
        assert!(lines.len() >= 3, "{lines:#?}");
        assert_eq!(lines.iter().filter(|line| line.starts_with("WARN")).count(), 1, "{lines:#?}");
    }
}
