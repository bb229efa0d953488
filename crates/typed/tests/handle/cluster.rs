//! Several nodes on a network in memory, with tokio's clock paused.

use std::time::Duration;

use process_hub_typed::core::id::{Boot, NodeId};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::status::MemberState;
use process_hub_typed::{Channel, Closed, Cookie, SpecExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{self, Ask, Counter, Network, TestRuntime, cluster, id, node, options, until};

fn counters(count: usize) -> Vec<ChildSpec> {
    (0..count)
        .map(|n| ChildSpec::of::<Counter>(format!("c{n}"), n as i64).unwrap())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn three_nodes_share_and_call_all_children() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    let (_, first) = &nodes[0];
    let started = first.start_children(counters(300)).await.unwrap();
    assert_eq!(started.errors(), []);

    until("all see all", || nodes.iter().all(|(_, hub)| hub.children().running().len() == 300)).await;
    let dumps: Vec<_> = nodes.iter().map(|(_, hub)| hub.children().lookups()).collect();
    assert!(dumps.iter().all(|dump| *dump == dumps[0]));

    for (_, hub) in &nodes {
        let local = hub.children().local().running().len();
        assert!((50..=150).contains(&local), "{local}");

        for n in [0, 100, 299] {
            let child = id(&format!("c{n}"));
            let (value, pid) = hub.child(&child).typed::<Counter>().call(Ask::Add(1)).await.unwrap();
            assert!(value > n);
            assert_eq!(pid, hub.child(&child).pid().unwrap().to_string());
        }
    }
}

/// Sends casts (messages without a reply) addressed by child id and by pid, both from the child's node and from the
/// other nodes.
#[tokio::test(start_paused = true)]
async fn each_node_can_cast_to_all() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    nodes[0].1.start_children(counters(3)).await.unwrap();

    let see_all = || nodes.iter().all(|(_, hub)| hub.children().running().len() == 3);
    until("all see all", see_all).await;
    for (at, begins) in (0..3).map(|n| (id(&format!("c{n}")), n)) {
        let pid = nodes[0].1.child(&at).pid().unwrap();
        for (_, hub) in &nodes {
            hub.child(&at).typed::<Counter>().cast(Ask::Add(1)).await.unwrap();
            hub.child(&at)
                .typed::<Counter>()
                .with_pid(pid.clone())
                .cast(Ask::Add(10))
                .await
                .unwrap();

            // This call takes the same route as the casts, so its reply shows that they have been handled.
            hub.child(&at).typed::<Counter>().call(Ask::Get).await.unwrap();
        }

        assert_eq!(
            nodes[1].1.child(&at).typed::<Counter>().call(Ask::Get).await.unwrap(),
            (begins + 33, pid.to_string())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn children_rebalance_after_crash_and_return() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    let (_, first) = &nodes[0];
    first.start_children(counters(300)).await.unwrap();
    nodes[2].0.shutdown().await;

    let survivors = &nodes[..2];
    until("the survivors run all", || {
        survivors
            .iter()
            .map(|(_, hub)| hub.children().local().running().len())
            .sum::<usize>()
            == 300
    })
    .await;
    until("they agree", || survivors[0].1.children().lookups() == survivors[1].1.children().lookups()).await;

    let again = node(&network, "n3", &["n1"]).await;
    let hub = support::hub(&again).await;
    until("it has its share", || hub.children().local().running().len() > 50).await;
    until("all agree", || {
        survivors
            .iter()
            .all(|(_, other)| other.children().lookups() == hub.children().lookups())
    })
    .await;
    assert_eq!(hub.children().running().len(), 300);
}

#[tokio::test(start_paused = true)]
async fn a_lower_boot_is_raised_on_rejoin() {
    let network = Network::default();
    let first = node(&network, "n1", &[]).await;
    let hub = support::hub(&first).await;
    let second = |boot| {
        let mut options = options("n2", &["n1"]);
        options.boot = Some(Boot(boot));
        process_hub_typed::start(options, TestRuntime::current(), network.clone())
    };

    let before = second(5_000).await.unwrap();
    support::hub(&before).await;
    until("they meet", || hub.members().len() == 2).await;
    before.shutdown().await;

    let after = second(3_000).await.unwrap();
    let theirs = support::hub(&after).await;

    until("they meet again", || {
        hub.members()
            .iter()
            .any(|member| member.node.as_str() == "n2" && member.boot > Boot(5_000))
    })
    .await;

    hub.start_children(counters(40)).await.unwrap();
    until("both see all", || theirs.children().running().len() == 40).await;
    assert_eq!(hub.children().lookups(), theirs.children().lookups());

    let here = theirs.children().local().running();
    assert!(!here.is_empty());
    assert!(here.iter().all(|(_, pids)| pids[0].boot == Boot(3_000)), "pids keep the boot they were made in");

    for (child, _) in here {
        hub.child(&child).typed::<Counter>().call(Ask::Get).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_nodes_hand_off_their_children() {
    let network = Network::default();
    let nodes = cluster(&network, 3).await;
    nodes[0].1.start_children(counters(60)).await.unwrap();
    let remaining = nodes[1].0.leave(Duration::from_secs(10)).await.unwrap();
    assert_eq!(remaining, 0);

    let others = [&nodes[0].1, &nodes[2].1];
    until("the others run all", || {
        others.iter().map(|hub| hub.children().local().running().len()).sum::<usize>() == 60
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_cookie_or_cluster_gets_no_link() {
    let network = Network::default();
    let nodes = cluster(&network, 2).await;
    let mut wrong = options("x1", &["n1"]);
    wrong.cookies = vec![Cookie::new("another secret altogether").unwrap()];

    let mut foreign = options("x2", &["n1"]);
    foreign.cluster = "elsewhere".into();

    let mut strangers = Vec::new();
    for options in [wrong, foreign] {
        strangers.push(
            process_hub_typed::start(options, TestRuntime::current(), network.clone())
                .await
                .unwrap(),
        );
    }
    tokio::time::sleep(Duration::from_secs(20)).await;

    for stranger in &strangers {
        assert!(stranger.stats().handshakes_failed > 0);
        assert_eq!(stranger.stats().links_up, 0);
    }
    assert_eq!(nodes[0].0.members().len(), 2);
}

/// Simulates two TLS cases: a certificate for another name, and an intermediary with a separate channel to each node.
#[tokio::test(start_paused = true)]
async fn mismatched_channels_get_no_link() {
    let network = Network::default();
    let _first = node(&network, "n1", &[]).await;
    let certified = |name| Channel { certified: Some(vec![NodeId::new(name).unwrap()]), ..Channel::default() };
    let between = Channel { exporter: [1; 32], certified: None };
    let mut links = Vec::new();
    for (name, channel) in [("x1", certified("n1")), ("x2", certified("n2")), ("x3", between)] {
        let other = node(&network.secured(channel), name, &["n1"]).await;
        tokio::time::sleep(Duration::from_secs(20)).await;
        links.push(other.stats().links_up);
    }
    assert_eq!(links, [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn either_of_two_cookies_is_accepted() {
    let network = Network::default();
    let mut new = options("n1", &[]);
    new.cookies.insert(0, Cookie::new("the secret that comes next").unwrap());
    let new = process_hub_typed::start(new, TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let old = node(&network, "n2", &["n1"]).await;
    until("they meet", || new.members().len() == 2 && old.members().len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn garbage_and_silent_connections_are_closed() {
    let network = Network::default();
    let nodes = cluster(&network, 2).await;
    let mut silent = network.open("n1").unwrap();
    let mut noisy = network.open("n1").unwrap();
    noisy.write_all(b"GET / HTTP/1.1\r\nHost: n1\r\n\r\n").await.unwrap();

    let mut lying = network.open("n1").unwrap();
    lying.write_all(&[0x7f, 0xff, 0xff, 0xff]).await.unwrap();

    let mut received = Vec::new();
    for stream in [&mut silent, &mut noisy, &mut lying] {
        let cut = tokio::time::timeout(Duration::from_secs(3), stream.read_to_end(&mut received)).await;
        assert!(cut.is_ok(), "cut in time");
    }
    assert_eq!(nodes[0].0.stats().handshakes_failed, 3);
    assert!(nodes[0].1.members().len() == 2);
}

/// Regression: a caller that held the list of members blocked the node.
#[tokio::test(start_paused = true)]
async fn member_watchers_do_not_block_the_node() {
    let network = Network::default();
    let first = node(&network, "n1", &[]).await;
    let hub = support::hub(&first).await;
    hub.start_child(ChildSpec::of::<Counter>("c", 5).unwrap())
        .await
        .unwrap()
        .unwrap();

    let mut watch = first.watch_members();
    let alone = watch.now();
    let second = node(&network, "n2", &["n1"]).await;
    let both = watch.wait_for(|members| members.len() == 2).await.unwrap();
    assert_eq!((alone.len(), both[1].member.node.as_str()), (1, "n2"));
    assert_eq!(hub.child(&id("c")).typed::<Counter>().call(Ask::Get).await.unwrap().0, 5);

    second.shutdown().await;
    while watch
        .changed()
        .await
        .unwrap()
        .iter()
        .any(|info| info.state == MemberState::Up && info.member.node.as_str() == "n2")
    {}

    first.shutdown().await;
    assert_eq!(watch.wait_for(|_| false).await, Err(Closed));
}
