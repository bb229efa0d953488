//! The fault scenarios. Each causes a fault, waits for its alerts to fire, applies the remedy, and waits until the
//! alerts have cleared.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, sleep};
use std::time::{Duration, SystemTime};

use metrics_exporter_prometheus::PrometheusBuilder;
use process_hub_admin::Admin;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_typed::prelude::*;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use rcgen::{CertificateParams, Issuer, KeyPair, SanType};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Job;
use crate::support::certificates::Certificates;
use crate::support::cluster::{CHILDREN, agreed, meet, start_counters};
use crate::support::links::{Doors, Links};
use crate::support::process::{Node, assert_prints, run};
use crate::support::until;

const MAJORITY: [&str; 2] = ["--partition", "majority:3"];

fn lone(job: &Job<'_>, args: &[&str]) -> Node {
    let node = job.node(1, 1, args);
    node.ready();
    job.scrape(1);
    node
}

/// Calls `act` repeatedly while `body` runs on another thread.
fn meanwhile(act: impl Fn() + Sync, body: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let body = scope.spawn(body);
        while !body.is_finished() {
            act();
        }
    });
}

pub(super) fn all_nodes_die(job: &Job<'_>) {
    lone(job, &[]).kill();
    job.fires(&["ClusterDown", "NodeUnreachable"]);

    // Remove the node from Prometheus's targets, as service discovery does when a pod is gone. The alert must keep
    // firing.
    job.discover(0);
    sleep(Duration::from_secs(60));
    job.fires(&["ClusterDown"]);

    let _node = job.node(1, 1, &[]);
    job.discover(1);
    job.clears();
}

pub(super) fn the_scraper_lacks_the_token(job: &Job<'_>) {
    fs::write(job.path("token"), "a-token-that-prometheus-does-not-have").unwrap();
    let node = job.node(1, 1, &["--admin-token-file", &job.path("token")]);
    job.discover(1);
    job.fires(&["NodeUnreachable"]);
    let _node = node.restart(&[]);
    job.clears();
}

pub(super) fn one_node_dies(job: &Job<'_>) {
    let [n1, n2, n3] = [1, 2, 3].map(|node| job.node(node, 3, &MAJORITY));
    for node in [&n1, &n2, &n3] {
        assert_prints(node, &["ready", "--wait"], "");
    }

    job.scrape(3);
    n3.kill();
    job.fires(&["NodeLost", "NoMargin", "NodeUnreachable"]);
    job.doctor_finds(1, "no_margin");

    let _n3 = job.node(3, 3, &MAJORITY);
    job.clears();
}

pub(super) fn a_node_has_another_cookie(job: &Job<'_>) {
    let _n1 = lone(job, &[]);
    fs::write(job.path("cookie"), "a cookie that the other node does not have").unwrap();

    let n2 = job.node(2, 2, &["--cookie-file", &job.path("cookie")]);
    job.scrape(2);
    job.fires(&["NodeNotReady"]);
    job.doctor_finds(2, "not_ready");
    n2.kill();

    let _n2 = job.node(2, 2, &[]);
    job.clears();
}

/// Starts a cluster with children, and cuts n1 off until the alerts in `during` fire and `doctor` reports `check`. Then
/// heals the network, and waits for the alerts in `after` to fire and clear.
fn cut(job: &Job<'_>, names: &[&str], args: &[&str], (during, check): (&[&str], &str), after: &[&str]) {
    let mut doors = Doors::new(names);
    let nodes =
        Vec::from_iter((0..names.len()).map(|at| doors.start(at, &[args, &["--admin", &job.admin(at + 1)]].concat())));
    let all = Vec::from_iter(&nodes);
    meet(&all);

    for node in nodes.iter() {
        assert_prints(node, &["ready", "--wait"], "");
    }

    start_counters(&nodes[0], "c", 20);
    agreed(&all, 20);
    job.scrape(names.len());
    doors.cut(&names[..1], &names[1..], &mut ChaCha8Rng::seed_from_u64(1));
    job.fires(during);
    job.doctor_finds(1, check);
    doors.heal();
    job.fires(after);
    job.clears();
}

pub(super) fn a_minority_is_cut_off(job: &Job<'_>) {
    let args = [&MAJORITY[..], &["--migration", "hot"]].concat();
    cut(
        job,
        &["n1", "n2", "n3"],
        &args,
        (&["Locked", "Partitioned"], "locked"),
        &["WasLocked", "StatesLost"],
    );
}

pub(super) fn both_sides_serve(job: &Job<'_>) {
    cut(job, &["n1", "n2"], &[], (&["Partitioned"], "node_down"), &["ChildrenRanTwice"]);
}

pub(super) fn no_node_has_a_label(job: &Job<'_>) {
    let node = lone(job, &["--label", "ssd"]);
    let children = json!({"children": [{"id": "c", "kind": "counter", "requires": ["ssd"]}]});
    assert_eq!(node.post(CHILDREN, &children).1["status"], "ok");

    let label = |label: &str| assert_eq!(node.post("/v1/hubs/demo/labels", &json!({"labels": [label]})).0, 200);
    label("hdd");
    job.fires(&["ChildrenDown"]);
    job.doctor_finds(1, "children_down");
    label("ssd");
    job.clears();
}

static HAS_BUGS: AtomicBool = AtomicBool::new(true);

/// A child type, usable as both an ordinary and a durable kind, whose handlers fail while [`HAS_BUGS`] is set.
#[derive(Default, Serialize, Deserialize)]
struct Buggy {}

impl Child for Buggy {
    const KIND: &'static str = "buggy";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self {})
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {
        if HAS_BUGS.load(Relaxed) {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("a bug"));
        }
    }
}

impl Durable for Buggy {
    const KIND: &'static str = "reminder";
    type Message = ();
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, (): (), ctx: &mut Turn<Self>) {
        ctx.set_alarm("now", Duration::ZERO);
    }

    fn query(&self, (): ()) {}

    async fn alarm(&mut self, _: &str, _: &mut Turn<Self>) -> Result<(), ChildError> {
        if HAS_BUGS.load(Relaxed) {
            Err(ChildError::new("a bug"))
        } else {
            Ok(())
        }
    }
}

/// A durable kind with a large state, whose messages always fail. They are parked unless it `BLOCKS`.
#[derive(Default, Serialize, Deserialize)]
struct Hoarder<const BLOCKS: bool>(String);

impl<const BLOCKS: bool> Durable for Hoarder<BLOCKS> {
    const KIND: &'static str = if BLOCKS { "blocker" } else { "parker" };
    const MESSAGE_ATTEMPTS: Option<u32> = if BLOCKS { None } else { Some(1) };
    /// How many bytes to keep, or `None` to fail.
    type Message = Option<usize>;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, bytes: Option<usize>, ctx: &mut Turn<Self>) {
        self.0 = "x".repeat(bytes.unwrap_or_else(|| std::panic::resume_unwind(Box::new("a bug"))));
        ctx.send::<Self>("other", None).unwrap();
    }

    fn query(&self, (): ()) {}
}

/// Provokes alerts with failing handlers. The node runs inside the test process, as it would in a user's program.
pub(super) fn a_program_has_bugs(job: &Job<'_>) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let recorder = PrometheusBuilder::new().install_recorder().unwrap();
    let hub = runtime.block_on(async {
        let node = process_hub_tcp::Node::builder("n1")
            .listen(job.listen(1))
            .start()
            .await
            .unwrap();
        let hub = node.hub(HubConfig::new("shop".parse().unwrap())).child::<Buggy>();
        let hub = hub.state_store(Sqlite::open(job.path("store.db"))).durable::<Buggy>();

        let hub = hub
            .durable::<Hoarder<true>>()
            .durable::<Hoarder<false>>()
            .start()
            .await
            .unwrap();

        let listener = tokio::net::TcpListener::bind(job.admin(1)).await.unwrap();
        Admin::new(node).metrics(move || recorder.render()).serve(listener).unwrap();
        hub.start_child(ChildSpec::of::<Buggy>("b", ()).unwrap())
            .await
            .unwrap()
            .unwrap();
        hub
    });

    job.scrape(1);
    let id = ChildId::new("b").unwrap();
    let reminder = hub.durable_ref::<Buggy>("r").unwrap();
    runtime.block_on(async { reminder.call(()).await }).unwrap();
    runtime.block_on(async {
        hub.durable_ref::<Hoarder<true>>("h")
            .unwrap()
            .call(Some(600_000))
            .await
            .unwrap();
        hub.durable_ref::<Hoarder<false>>("h").unwrap().call(Some(0)).await.unwrap();
    });

    let call = || {
        let _ = runtime.block_on(async { hub.child(&id).typed::<Buggy>().call(()).await });
        sleep(Duration::from_secs(2));
    };
    meanwhile(call, || {
        job.fires(&["RecordNearlyFull"]);
        job.doctor_finds(1, "record_nearly_full");
        job.fires(&["AlarmsFailing"]);
        job.doctor_finds(1, "alarms_failing");
        job.fires(&["MessagesStuck", "MessagesParked"]);

        for kind in ["blocker", "parker"] {
            assert_eq!(runtime.block_on(hub.durables().drop_message(kind, "h", 0)), Ok(true));
        }

        job.fires(&["ChildrenFailing", "CallsFailing"]);
        job.doctor_finds(1, "calls_failing");
        HAS_BUGS.store(false, Relaxed);
        job.clears();
    });
}

pub(super) fn the_store_is_gone(job: &Job<'_>) {
    fs::create_dir(job.path("mounted")).unwrap();
    let _node = lone(job, &["--store", &format!("sqlite:{}", job.path("mounted/store.db"))]);
    fs::rename(job.path("mounted"), job.path("away")).unwrap();
    job.fires(&["StoreDown"]);
    job.doctor_finds(1, "store_down");
    fs::rename(job.path("away"), job.path("mounted")).unwrap();
    job.clears();
}

/// Makes writes to the store fail while reads still pass: another client holds SQLite's write lock when a
/// durable child's alarm is due.
pub(super) fn the_store_refuses_writes(job: &Job<'_>) {
    let node = lone(job, &["--store", &format!("sqlite:{}", job.path("store.db"))]);
    assert_prints(&node, &["durable", "call", "tally", "t", r#"{"later":{"add":3,"after_ms":10000}}"#], "");

    let other = rusqlite::Connection::open(job.path("store.db")).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    job.fires(&["StoreDown", "StoreWritesFailing", "AlarmsOverdue"]);
    job.doctor_finds(1, "store_down");
    job.doctor_finds(1, "alarms_overdue");
    drop(other);
    job.clears();
    assert_prints(&node, &["durable", "query", "tally", "t", r#"{"get":null}"#], r#"{"value":3}"#);
}

pub(super) fn a_record_is_damaged(job: &Job<'_>) {
    let node = lone(job, &["--store", &format!("sqlite:{}", job.path("store.db"))]);
    let call = || node.post("/v1/hubs/demo/durable/tally/t/call", &json!({"add": 1})).0;
    assert_eq!(call(), 200);

    let damage = "UPDATE process_hub_children SET body = x'00', version = randomblob(16) WHERE id = 't'";
    rusqlite::Connection::open(job.path("store.db"))
        .unwrap()
        .execute_batch(damage)
        .unwrap();
    assert_eq!(call(), 500);

    job.fires(&["Finding"]);
    job.doctor_finds(1, "record_unreadable");
    job.clears();
}

pub(super) fn a_certificate_runs_out(job: &Job<'_>) {
    let certificates = Certificates::new();
    let tls = certificates.make("n1");
    let _node = lone(job, &["--tls", &tls]);
    let read = |file: &str| fs::read_to_string(format!("{tls}/{file}")).unwrap();
    let key = |file: &str| KeyPair::from_pem(&read(file)).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("authority.pem"), key("../authority/authority.key")).unwrap();

    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI("processhub://default/n1".try_into().unwrap())];
    params.not_after = (SystemTime::now() + Duration::from_secs(180)).into();
    fs::write(format!("{tls}/node.pem"), params.signed_by(&key("node.key"), &issuer).unwrap().pem()).unwrap();
    job.fires(&["CertificateExpiring"]);
    job.doctor_finds(1, "certificate_expiring");
    job.fires(&["CertificateExpired"]);
    job.doctor_finds(1, "certificate_expired");

    // Renew the certificate for only one day. Although it expires soon, a newly issued certificate must not trigger an
    // alert.
    let renew =
        ["certificate", "--name", "n1", "--days", "1", "--out", &tls, "--authority", &format!("{tls}/../authority")];
    assert!(run(&renew).status.success());

    job.clears();
    sleep(Duration::from_secs(90));
    job.scrape(1);
}

pub(super) fn disk_and_descriptors_run_out(job: &Job<'_>) {
    let node = lone(job, &["--data-dir", &job.path("data")]);
    start_counters(&node, "c", 1);
    let saved = until("the hub is saved", || {
        let mut files = fs::read_dir(job.path("data")).unwrap().map(|entry| entry.unwrap().path());
        files
            .find(|path| path.extension().is_some_and(|extension| extension == "phsaved"))
            .ok_or("no file")
    });
    // A directory at the path of the temporary file makes saves fail.
    let obstacle = saved.with_added_extension("new");
    until("the obstacle is there", || fs::create_dir(&obstacle));
    start_counters(&node, "d", 1);
    job.fires(&["NotSaved"]);
    job.doctor_finds(1, "not_saved");
    fs::remove_dir(obstacle).unwrap();
    job.clears();

    let pid = Pid::from_raw(node.os_pid().cast_signed());
    let usual = getrlimit(Resource::Nofile);
    let tighten = || {
        let open = fs::read_dir(format!("/proc/{}/fd", node.os_pid())).unwrap().count() as u64;
        prlimit(pid, Resource::Nofile, Rlimit { current: Some(open + 2), ..usual }).unwrap();
        sleep(Duration::from_secs(1));
    };
    meanwhile(tighten, || job.fires(&["DescriptorsLow"]));
    prlimit(pid, Resource::Nofile, usual).unwrap();
    job.clears();
}

/// The process runs only in short bursts, as under a tight CPU limit.
pub(super) fn a_node_is_throttled(job: &Job<'_>) {
    let [node, peer] = [1, 2].map(|node| job.node(node, 2, &[]));
    meet(&[&node, &peer]);
    job.scrape(2);

    let throttle = || {
        for (signal, ms) in [(Signal::STOP, 2_000), (Signal::CONT, 500)] {
            node.signal(signal);
            sleep(Duration::from_millis(ms));
        }
    };

    meanwhile(throttle, || {
        job.fires(&["NodeStalling", "NodeOverloaded"]);
        job.doctor_finds(1, "overloaded");
    });
    job.clears();
}
