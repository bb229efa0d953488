//! The log lines and `explain` output that an operator sees for children that fail or move.

use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, Migration, Partition};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::{ChildError, Context, Hub, SpecExt, State};

use crate::support::{
    Ask, Counter, Network, Slow, cluster, cluster_of, cluster_with, config, hub, hub_with, id, log, node, until,
};

fn counter(name: &str, start: i64) -> ChildSpec {
    ChildSpec::of::<Counter>(name, start).unwrap()
}

async fn run(hub: &Hub, count: usize) {
    let children = (0..count).map(|child| counter(&format!("c{child}"), 0));
    assert!(hub.start_children(children).await.unwrap().errors.is_empty());
}

/// A child that starts only while `MAY` is set, and panics on every message.
mod moody {
    use std::sync::atomic::{AtomicBool, Ordering};

    use process_hub_typed::{Child, ChildError, Context};

    pub(super) static MAY: AtomicBool = AtomicBool::new(true);

    #[derive(Debug, thiserror::Error)]
    #[error("not in the mood")]
    struct Refusal(#[source] std::io::Error);

    #[derive(Debug)]
    pub(super) struct Flaky;

    impl Child for Flaky {
        const KIND: &'static str = "moody";
        type Args = ();
        type Message = ();
        type Reply = ();

        async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
            if MAY.load(Ordering::Relaxed) {
                Ok(Flaky)
            } else {
                Err(Refusal(std::io::Error::other("no coffee")).into())
            }
        }

        async fn handle(&mut self, (): (), _: &mut Context<Self>) {
            panic!("asked to");
        }
    }
}

/// The child's first start succeeds, so the hub keeps trying to run it, but every restart then fails. The failures are
/// logged with their causes at growing intervals, and the recovery is logged once.
#[tokio::test(start_paused = true)]
async fn restart_failures_and_recovery_are_logged() {
    use std::sync::atomic::Ordering::Relaxed;

    log::listen();
    let network = Network::default();
    let mut hubs = Vec::new();
    for name in ["n1", "n2"] {
        let node = node(&network, name, &["n1", "n2"]).await;
        hubs.push(node.hub(config()).child::<moody::Flaky>().start().await.unwrap());
    }
    until("both are there", || hubs.iter().all(|hub| hub.members().len() == 2)).await;

    let started = hubs[0].start_child(ChildSpec::of::<moody::Flaky>("m", ()).unwrap()).await;
    let at = started.unwrap().unwrap().node;
    moody::MAY.store(false, Relaxed);
    hubs[0].child(&id("m")).typed::<moody::Flaky>().cast(()).await.unwrap();
    until("it is gone", || hubs.iter().all(|hub| hub.child(&id("m")).pid().is_none())).await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    let lines = log::about("cannot be started");
    assert!((2..=5).contains(&lines.len()), "{lines:#?}");
    assert!(lines[0].starts_with("WARN"), "{lines:#?}");

    for part in ["hub=demo", "id=m", "kind=\"moody\"", "reason=\"not in the mood: no coffee\""] {
        assert!(lines[0].contains(part), "{part} is not in {:?}", lines[0]);
    }

    for hub in &hubs {
        let why = hub.operator().explain(&id("m")).await.unwrap();
        let failed = Obstacle::Failed { node: at.clone(), reason: "not in the mood: no coffee".into() };
        assert!(why.obstacles.contains(&failed), "{:?} knows of {:?}", hub.member(), why.obstacles);
    }

    moody::MAY.store(true, Relaxed);
    until("it runs", || hubs[0].child(&id("m")).pid().is_some()).await;
    tokio::time::sleep(Duration::from_secs(15)).await;

    let lines = log::about("the child runs again");
    assert_eq!(lines.len(), 1, "{lines:#?}");
    let why = hubs[1].operator().explain(&id("m")).await.unwrap();
    assert_eq!(why.obstacles, [], "it is forgotten");
}

/// A caller that awaits a start gets the failures in the result. If no caller waits, only the log reports them.
#[tokio::test(start_paused = true)]
async fn unawaited_start_failures_are_logged() {
    log::listen();
    let hub = cluster(&Network::default(), 1).await.remove(0).1;
    hub.start_children([counter("never", i64::MIN)]).initiate().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;

    let lines = log::about("never");
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(lines[0].starts_with("WARN") && lines[0].contains("cannot count from there"), "{lines:#?}");
}

#[tokio::test(start_paused = true)]
async fn crash_loops_do_not_flood_the_log() {
    log::listen();
    let hub = cluster(&Network::default(), 1).await.remove(0).1;
    run(&hub, 1).await;

    for _ in 0..50 {
        let _ = hub.child(&id("c0")).typed::<Counter>().call(Ask::Panic).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }

    let lines = log::about("c0");
    assert!(lines.iter().any(|line| line.contains("asked to")), "{lines:#?}");
    assert!((1..=4).contains(&lines.len()), "{lines:#?}");

    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(log::about("the child runs again").len(), 1);
}

/// Each node logs one line with how many children came from, or went to, which nodes.
#[tokio::test(start_paused = true)]
async fn nodes_log_how_many_children_come_and_go() {
    log::listen();
    let network = Network::default();
    let mut nodes = cluster(&network, 2).await;
    run(&nodes[0].1, 60).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(log::about("children have moved"), [""; 0], "they were only started");

    let joined = node(&network, "n3", &["n1"]).await;
    let hub = hub(&joined).await;
    let local = || hub.children().local().running().len();
    until("all is in place", || nodes[0].1.members().len() == 3 && local() > 5).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let share = local();
    let lines = log::about("children have moved");
    assert_eq!(lines.len(), 3, "{lines:#?}");
    let number = |line: &str, name: &str| -> usize {
        let (_, rest) = line
            .split_once(&format!(" {name}="))
            .unwrap_or_else(|| panic!("{name} is not in {line}"));
        rest.split(' ').next().unwrap().parse().unwrap()
    };
    let (here, there): (Vec<&String>, Vec<&String>) = lines.iter().partition(|line| line.contains("went=0"));
    assert!(here[0].contains(" from=\"") && !here[0].contains(" to=\""), "{}", here[0]);
    assert_eq!(number(here[0], "came") + number(here[0], "others"), share, "{}", here[0]);
    assert_eq!(there.iter().map(|line| number(line, "went")).sum::<usize>(), share, "{there:#?}");
    assert!(there.iter().all(|line| line.contains("came=0") && line.contains(" n3\"")), "{there:#?}");

    // n3 is lost. The other nodes log the loss and how many children they took over.
    let before = [0, 1].map(|at| nodes[at].1.children().local().running().len());
    joined.shutdown().await;
    until("all run", || nodes[0].1.children().running().len() == 60).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let after = [0, 1].map(|at| nodes[at].1.children().local().running().len());
    let lines = log::about("");
    for (before, after) in before.into_iter().zip(after) {
        let came = format!("came={} from=\"{} n3\"", after - before, after - before);
        assert!(lines.iter().any(|line| line.contains(&came)), "{came} is not in {lines:#?}");
    }
    assert_eq!(
        lines
            .iter()
            .filter(|line| line.contains("has lost a node") && line.contains("node=n3"))
            .count(),
        2
    );

    // A leaving node logs how many children it has handed off before it ends.
    let (leaver, hub) = nodes.remove(1);
    let share = hub.children().local().running().len();
    assert_eq!(leaver.leave(Duration::from_secs(10)).await.unwrap(), 0);
    let lines = log::about("children have moved");
    let gone = format!("went={share} to=\"{share} n1\"");
    assert!(lines.iter().any(|line| line.contains(&gone)), "{gone} is not in {lines:#?}");
}

/// Hands a state over, and starts only on the node n1.
struct Homesick;

impl process_hub_typed::Child for Homesick {
    const KIND: &'static str = "homesick";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        (ctx.pid().node.as_str() == "n1")
            .then_some(Self)
            .ok_or_else(|| ChildError::new("no connection"))
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&7).map(Some)
    }
}

#[tokio::test(start_paused = true)]
async fn aborted_moves_are_not_logged_as_moves() {
    log::listen();
    for migration in [Migration::cold_swap().without_handover(), Migration::cold_swap().with_handover()] {
        let network = Network::default();
        let config = HubConfig { migration, ..config() };
        let nodes = cluster_of::<Homesick>(&network, 1, config.clone()).await;
        let specs = (0..20).map(|number| ChildSpec::of::<Homesick>(format!("h{number}"), ()).unwrap());
        nodes[0].1.start_children(specs).await.unwrap();

        let joined = node(&network, "n2", &["n1"]).await;
        let _hub = joined.hub(config).child::<Homesick>().start().await.unwrap();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(nodes[0].0.stats().children_ended > 0, "no move has begun");
        assert_eq!(log::about("children have moved"), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_kind_without_handover_is_logged_and_moves_no_state() {
    log::listen();
    let migration = Migration::hot_swap().with_handover();
    let nodes = cluster_with(&Network::default(), 2, HubConfig { migration, ..config() }).await;
    run(&nodes[0].1, 20).await;
    assert_eq!(nodes[1].0.leave(Duration::from_secs(10)).await.unwrap(), 0);

    tokio::time::sleep(Duration::from_secs(15)).await;
    let lines = log::about("");
    let count = |words: &str| lines.iter().filter(|line| line.contains(words)).count();
    assert_eq!(count("a kind has no handover"), 1, "{lines:#?}");
    assert!(count("with_state=") >= 2 && count("with_state=") == count("with_state=0"), "{lines:#?}");
}

/// When the hub loses its quorum and locks, it logs that with the number of children that it stops. It also logs when
/// it unlocks again.
#[tokio::test(start_paused = true)]
async fn quorum_loss_and_recovery_are_logged() {
    log::listen();
    let network = Network::default();
    let partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: false };
    let config = HubConfig { partition, first_start: true, ..config() };
    let nodes = cluster_with(&network, 2, config.clone()).await;
    let (first, hub) = &nodes[0];
    run(hub, 20).await;

    let here = hub.children().local().running().len();
    let _ = log::about("");
    nodes[1].0.shutdown().await;
    until("it is locked", || hub.is_locked()).await;

    let lines = log::about("the hub is locked");
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(lines[0].starts_with("WARN") && lines[0].contains(&format!("children={here}")), "{here}: {lines:#?}");

    let second = node(&network, "n2", &["n1"]).await;
    let _theirs = hub_with(&second, config).await;
    until("it is unlocked", || !hub.is_locked()).await;
    until("that is logged", || log::about("the hub is unlocked").iter().any(|line| line.starts_with("INFO"))).await;
    assert!(first.is_alive());
}

#[tokio::test(start_paused = true)]
async fn a_late_start_is_not_logged_as_failed() {
    log::listen();
    let (_node, hub) = cluster_of::<Slow>(&Network::default(), 1, config()).await.remove(0);
    let late = ChildSpec::of::<Slow>("tardy", Some(2_000)).unwrap();
    hub.start_children([late]).timeout(Duration::from_secs(1)).await.unwrap();

    let lines = log::about("tardy");
    assert!(matches!(&lines[..], [line] if line.contains("the child stays declared, and may run")), "{lines:#?}");
    until("it runs", || hub.child(&id("tardy")).pid().is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn only_lasting_absence_makes_a_child_down() {
    let (node, hub) = cluster_of::<Slow>(&Network::default(), 1, config()).await.remove(0);
    let down = async || {
        let hub = node.checkup().await.unwrap().hubs.remove(0);
        (hub.down_children, hub.down_child)
    };
    let start = |name: String, ms| hub.start_children([ChildSpec::of::<Slow>(&name, Some(ms)).unwrap()]).initiate();

    // Each start takes 3 s and one begins every 300 ms, so ten children are starting at any moment.
    for number in 0..100 {
        start(format!("quick{number}"), 3_000).await.unwrap();
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(down().await, (0, None));
    }

    start("slow".to_owned(), 60_000).await.unwrap();
    tokio::time::sleep(Duration::from_secs(25)).await;
    assert_eq!(down().await, (1, Some(id("slow"))));

    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!((down().await, node.checkup().await.unwrap().stalls), ((0, None), 0));
}
