//! Checks that Prometheus metrics and log lines match the operations performed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Instant;

use process_hub_typed::core::config::HubConfig;
use process_hub_typed::core::id::{ChildId, HubId};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::steering::Obstacle;
use process_hub_typed::{Child, ChildError, Context, SpecExt};

use crate::support::cluster::{add, agreed, cluster_with, settled, start_counters};
use crate::support::process::{Node, eventually_prints};
use crate::support::{WAIT_TIMEOUT, http, until, when};

const PAGE: &str = include_str!("../../../docs/reference/metrics.md");

/// A node's scraped metrics: the value of each series and the type of each metric.
#[derive(Debug)]
pub(crate) struct Metrics {
    series: BTreeMap<String, f64>,
    kinds: BTreeMap<String, String>,
}

impl Metrics {
    /// Scrapes `node`'s metrics.
    ///
    /// # Panics
    /// If a line is not in the Prometheus text format.
    pub(crate) fn of(node: &Node) -> Self {
        let text = http::text(&format!("{}/metrics", node.admin));
        let mut series = BTreeMap::new();
        let mut kinds = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            if let Some(words) = line.strip_prefix("# TYPE ") {
                let (name, kind) = words.split_once(' ').unwrap();
                assert!(kinds.insert(name.to_owned(), kind.to_owned()).is_none(), "{name} appears twice");
            } else if !line.starts_with("# HELP ") {
                let (name, value) = line.rsplit_once(' ').unwrap();
                let value = value.parse().unwrap_or_else(|_| panic!("{line} has no number"));
                assert!(series.insert(name.to_owned(), value).is_none(), "{name} appears twice");

                let metric = name.split('{').next().unwrap();
                let is_of = |kind: &String| kind == "histogram";
                let parts = ["_bucket", "_sum", "_count"]
                    .iter()
                    .filter_map(|part| metric.strip_suffix(part));
                assert!(
                    kinds.contains_key(metric) || parts.into_iter().any(|name| kinds.get(name).is_some_and(is_of)),
                    "{line} comes before its type"
                );
            }
        }

        Self { series, kinds }
    }

    /// Returns the value of the only series of `metric` that has all of `labels`, in any order.
    pub(crate) fn get(&self, metric: &str, labels: &[&str]) -> f64 {
        let its = |name: &str| {
            let (found, rest) = name.split_once('{').unwrap_or((name, ""));
            found == metric && labels.iter().all(|label| rest.contains(label))
        };
        let found: Vec<_> = self.series.iter().filter(|(name, _)| its(name)).collect();
        assert_eq!(found.len(), 1, "{metric} {labels:?}: {found:?}");

        *found[0].1
    }
}

fn is(found: f64, wanted: usize) -> bool {
    found.to_string() == wanted.to_string()
}

/// The lines of `node`'s log that contain all of `parts`.
fn lines(node: &Node, parts: &[&str]) -> Vec<String> {
    node.log()
        .into_iter()
        .filter(|line| parts.iter().all(|part| line.contains(part)))
        .collect()
}

/// Asserts that a problem that has lasted since `began` was logged once, apart from reminders ten seconds apart.
fn assert_logged_once(node: &Node, parts: &[&str], began: Instant) {
    node.logs(parts);
    let lines = lines(node, parts);
    assert!(lines.len() as u64 <= 1 + began.elapsed().as_secs() / 10, "{lines:#?}");
}

#[test]
fn manual_lists_exactly_the_exported_metrics() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start("n1", &["--data-dir", dir.path().to_str().unwrap()]);
    start_counters(&node, "c", 3);

    let exported = Metrics::of(&node).kinds;
    let rows = PAGE.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    let rows = rows.filter(|(name, _)| name.starts_with("process_") && !name.contains([' ', '{']));
    // This node has no store. The tests of the guide compare the durable metrics.
    let rows = rows.filter(|(name, _)| !name.starts_with("process_hub_durable_"));
    let listed: BTreeMap<String, String> = rows
        .map(|(name, rest)| (name.to_owned(), rest.split(' ').next().unwrap().to_owned()))
        .collect();
    let names = |of: &BTreeMap<String, String>| of.keys().cloned().collect::<BTreeSet<_>>();
    let missing = &names(&exported) - &names(&listed);
    let invented = &names(&listed) - &names(&exported);
    assert!(
        missing.is_empty() && invented.is_empty(),
        "docs/reference/metrics.md lacks {missing:#?} and invents {invented:#?}"
    );
    assert_eq!(exported, listed, "docs/reference/metrics.md says another kind");
}

#[test]
fn metrics_match_the_operations_performed() {
    let nodes = cluster_with(["n1", "n2"], &["--migration", "hot"]);
    start_counters(&nodes[0], "c", 40);
    let places = agreed(&nodes.each_ref(), 40);
    let share = places.values().filter(|(at, _)| at == "n1").count();
    for id in places.keys() {
        add(&nodes[0], id, 1);
    }
    let metrics = Metrics::of(&nodes[0]);
    let get = |metric: &str, labels: &[&str]| metrics.get(metric, &[&["node=\"n1\""], labels].concat());
    assert!(is(get("process_hub_members", &["state=\"up\""]), 2), "{metrics:#?}");
    assert!(is(get("process_hub_declared_children", &["hub=\"demo\""]), 40), "{metrics:#?}");
    assert!(is(get("process_hub_children", &["state=\"running\""]), share), "{share} of {metrics:#?}");
    assert!(is(get("process_hub_instances", &["on=\"n2\""]), 40 - share), "{metrics:#?}");
    assert!(is(get("process_hub_starts_total", &[]), share), "{metrics:#?}");
    assert!(is(get("process_hub_call_duration_seconds_count", &["kind=\"counter\""]), 40), "{metrics:#?}");
    assert!(get("process_hub_call_duration_seconds_sum", &["kind=\"counter\""]) > 0.0);
    let failures = metrics
        .series
        .iter()
        .filter(|(name, _)| name.starts_with("process_hub_call_failures_total{"));
    assert!(
        failures
            .map(|(_, count)| *count)
            .reduce(f64::max)
            .is_some_and(|most| is(most, 0)),
        "{metrics:#?}"
    );
    assert!(is(get("process_hub_locked", &[]), 0));
    assert!(is(get("process_hub_links", &[]), 1) && get("process_hub_sent_bytes_total", &[]) > 1_000.0);
    assert!(metrics.get("process_resident_memory_bytes", &[]) > 1e6);

    // A third node joins and receives its share of the children, with their state.
    let n3 = Node::start("n3", &["--migration", "hot", "--join", &nodes[0].listen]);
    settled(&[&nodes[0], &nodes[1], &n3], 40);
    let came = until("n3 has its share", || {
        let places = agreed(&[&nodes[0], &nodes[1], &n3], 40);
        let came = Metrics::of(&n3);
        let here = places.values().filter(|(at, _)| at == "n3").count();
        when(here > 0 && is(came.get("process_hub_moves_total", &["direction=\"in\""]), here), here)
    });
    let went = || {
        nodes
            .each_ref()
            .map(|node| Metrics::of(node).get("process_hub_moves_total", &["direction=\"out\""]))
    };
    until("all that came had gone", || when(is(went().iter().sum(), came), went()));
    assert!(Metrics::of(&n3).get("process_hub_handover_bytes_total", &["direction=\"in\""]) > 0.0);
    // A pause between two moves begins a new line.
    until("n3 logs all moves", || {
        let lines = lines(&n3, &[" INFO ", "children have moved", " went=0 "]);
        let count = |line: &String| line.split_once("with_state=")?.1.split(' ').next()?.parse::<usize>().ok();
        when(lines.iter().filter_map(count).sum::<usize>() == came, lines)
    });

    // Kill n3. The other nodes take over its children.
    n3.kill();
    agreed(&nodes.each_ref(), 40);
    for node in &nodes {
        node.logs(&["the hub has lost a node", "node=n3", "nodes=2"]);
        node.logs(&["children have moved", " n3\"", "with_state=0"]);
        until("it counts one member less", || {
            let metrics = Metrics::of(node);
            let up = metrics.get("process_hub_members", &["state=\"up\""]);
            let on = metrics.get("process_hub_instances", &["on=\"n3\""]);
            when(is(up, 2) && is(on, 0), (up, on))
        });
    }
    // Accept a single measurement: the join and the kill count as one redistribution if they follow each other closely.
    // A redistribution is recorded when it ends.
    until("it was measured how long that took", || {
        let moved = Metrics::of(&nodes[0]).get("process_hub_redistribution_duration_seconds_count", &[]);
        when(moved >= 1.0, moved)
    });
}

#[test]
fn metrics_route_requires_the_token() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    fs::write(&file, http::bearer().trim_start_matches("Bearer ")).unwrap();

    let node = Node::start("n1", &["--admin-token-file", file.to_str().unwrap()]);
    let answer = http::raw("GET", &format!("{}/metrics", node.admin), &[], None);
    http::refused(&answer, 401, "unauthorized");
    assert!(is(Metrics::of(&node).get("process_hub_members", &["state=\"up\""]), 1));
}

/// A persistent save failure is logged once when it begins and once when it ends.
#[test]
#[ignore = "long"]
fn save_failure_and_recovery_log_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start("n1", &["--data-dir", dir.path().to_str().unwrap()]);
    start_counters(&node, "c", 1);

    let file = until("it is saved", || {
        let mut entries = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        entries
            .find(|path| path.extension().is_some_and(|extension| extension == "phsaved"))
            .ok_or("nothing is there")
    });

    // Make saves fail by creating a directory at the path of the temporary file.
    let in_the_way = file.with_added_extension("new");
    let began = Instant::now();
    until("it is in the way", || fs::create_dir(&in_the_way));
    start_counters(&node, "d", 1);

    let failures = |node: &Node| Metrics::of(node).get("process_hub_save_failures_total", &[]);
    until("it has failed some times", || when(failures(&node) >= 4.0, failures(&node)));
    let unsaved = Metrics::of(&node).get("process_hub_unsaved_seconds", &[]);
    assert!(unsaved > 2.0, "{unsaved}");
    assert_logged_once(&node, &["ERROR", "is not saved"], began);

    fs::remove_dir(&in_the_way).unwrap();
    node.logs(&[" INFO ", "is saved again", "hub=demo"]);

    let metrics = until("all is saved", || {
        let metrics = Metrics::of(&node);
        when(is(metrics.get("process_hub_unsaved_seconds", &[]), 0), metrics)
    });
    assert!(metrics.get("process_hub_last_save_timestamp_seconds", &[]) > 1.7e9);
    assert_eq!(lines(&node, &["is saved again"]).len(), 1);
}

/// A kind of child that the `process-hub` program does not know.
#[derive(Debug)]
struct Foreign;

impl Child for Foreign {
    const KIND: &'static str = "foreign";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

/// A node that lacks a child kind joins a user's program. It cannot start children of that kind, and both its log and
/// `explain` report the reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn start_failure_is_logged_and_explained() {
    let own = process_hub_tcp::Node::builder("own")
        .listen("127.0.0.1:0")
        .start()
        .await
        .unwrap();

    let hub = own
        .hub(HubConfig::new(HubId::new("demo").unwrap()))
        .child::<Foreign>()
        .start()
        .await
        .unwrap();

    let children: Vec<_> = (0..20)
        .map(|n| ChildSpec::of::<Foreign>(&format!("f{n}"), ()).unwrap())
        .collect();
    assert!(hub.start_children(children).await.unwrap().errors.is_empty());

    // Consistent hashing assigns some of the children to n1, which cannot run them. They move to n1 only when no other
    // node is left.
    let n1 = Node::start("n1", &["--join", own.listens_at()]);
    let program = if cfg!(target_os = "linux") { ", `program`" } else { "" };
    let cause = format!("unknown kind `foreign` on node `n1`, which knows: `counter`, `echo`{program}");
    let cause = cause.as_str();
    n1.logs(&[" WARN ", "cannot read a child's spec", cause]);
    n1.ready();

    let failed = |obstacle: &Obstacle| matches!(obstacle, Obstacle::Failed { reason, .. } if reason == cause);
    let mut is_explained = false;
    let began = Instant::now();
    while !is_explained {
        assert!(began.elapsed() < WAIT_TIMEOUT, "the other node does not say why");
        for id in (0..20).map(|n| ChildId::new(format!("f{n}")).unwrap()) {
            let why = hub.operator().explain(&id).await.unwrap();
            assert_eq!(why.copies[0].pid.node.as_str(), "own");
            is_explained |= why.obstacles.iter().any(failed);
        }
    }

    own.shutdown().await;
    n1.logs(&[" WARN ", "a child cannot be started", "hub=demo", "kind=\"foreign\"", cause]);
    let line = lines(&n1, &["a child cannot be started"]).remove(0);
    let id = line.split(" id=").nth(1).unwrap().split(' ').next().unwrap();
    eventually_prints(&n1, &["explain", id], &format!("it failed on n1: {cause}"));

    let failures = Metrics::of(&n1).get("process_hub_start_failures_total", &[]);
    assert!(failures >= 1.0, "{failures}");

    // Repeated start failures must not flood the log.
    until("it is tried again and again", || {
        let failures = Metrics::of(&n1).get("process_hub_start_failures_total", &[]);
        when(failures > 60.0, failures)
    });

    let about = lines(&n1, &["a child cannot be started", &format!(" id={id} ")]);
    assert!(about.len() <= 4, "{about:#?}");
}

/// Running out of file descriptors is logged once, not on every retry. The recovery is logged too.
#[cfg(target_os = "linux")]
#[test]
fn descriptor_exhaustion_is_logged_once() {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

    let node = Node::start("n1", &[]);
    let pid = Pid::from_raw(i32::try_from(node.os_pid()).unwrap()).unwrap();
    let open = fs::read_dir(format!("/proc/{}/fd", node.os_pid())).unwrap().count();
    let usual = getrlimit(Resource::Nofile);
    let began = Instant::now();
    prlimit(Some(pid), Resource::Nofile, Rlimit { current: Some(open as u64), ..usual }).unwrap();
    // These connections wait in the listen backlog until the node has descriptors to accept them.
    let waiting: Vec<_> = (0..4).map(|_| std::net::TcpStream::connect(&node.listen).unwrap()).collect();
    node.logs(&[" WARN ", "connections cannot be accepted", "Too many open files"]);
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_logged_once(&node, &["connections cannot be accepted"], began);
    prlimit(Some(pid), Resource::Nofile, usual).unwrap();
    node.logs(&[" INFO ", "connections are accepted again"]);
    drop(waiting);
}
