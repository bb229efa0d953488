//! Tests the story (list of events) in a failure report, including lines that a test adds. Also tests children that
//! start on demand, and the output while a failure is shrunk.

use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use process_hub::{Child, ChildError, ChildRef, Context, Restart};
use process_hub_durable::{Durable, DurableBuilder, Results, Turn};
use serde::{Deserialize, Serialize};

use super::durable::{Account, Ask, accounts};
use super::families::{Probe, probes};
use crate::sim::{Cluster, Fault, Faults, Promise, Simulation, note};

/// A fake store of lines, shared by all simulated machines.
#[derive(Default)]
struct History(Mutex<Vec<String>>);

impl History {
    fn append(&self, line: String) {
        note(format_args!("the history stores {line}"));
        let mut lines = self.0.lock().unwrap();
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
}

/// Stores one line, replies with the time, and ends.
struct Room;

impl Child for Room {
    const KIND: &'static str = "room";
    const RESTART: Restart = Restart::Transient;
    type Args = ();
    type Message = String;
    type Reply = SystemTime;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, line: String, ctx: &mut Context<Self>) -> SystemTime {
        ctx.resource::<Arc<History>>().unwrap().append(line);
        ctx.stop();
        ctx.wall_clock()
    }
}

fn rooms() -> Simulation {
    Simulation::of(|hub| hub.child::<Room>()).resources(|hub, machine| hub.resource(machine.shared::<History>()))
}

async fn post(cluster: &Cluster, count: u64) -> Vec<String> {
    let post = async |number| {
        let line = format!("m{number}");
        cluster
            .call_or_start::<Room>(cluster.pick(number, &["red", "green", "blue"]), (), line.clone())
            .await;
        line
    };

    cluster.workload(count, post).await
}

#[test]
fn children_on_demand_answer_through_all_faults() {
    rooms().faults(Faults::any()).seeds(0..4).run(|cluster| async move {
        let posted = post(&cluster, 30).await;
        cluster.assert_applied_once(posted, cluster.shared::<History>().0.lock().unwrap().clone());
    });
}

#[test]
fn the_wall_clock_is_simulated() {
    rooms().nodes(1).seeds(0..1).run(|cluster| async move {
        let first = cluster.call_or_start::<Room>("red", (), "m0".into()).await;
        cluster.sleep(Duration::from_secs(20)).await;
        let second = cluster.call_or_start::<Room>("red", (), "m1".into()).await;
        assert_eq!(second.duration_since(first).unwrap().as_secs(), 20);
    });
}

#[test]
fn a_long_story_keeps_its_subject_its_faults_and_the_tests_lines() {
    let scenario = |cluster: Arc<Cluster>| async move {
        post(&cluster, 30).await;
        cluster.restart(1);
        note("half time\u{1b}[2J");
        post(&cluster, 30).await;
        panic!("m15 is wrong");
    };

    let failure = rooms().seeds(1..2).shrink_runs(0).try_run(scenario).unwrap_err();
    let report = failure.to_string();
    println!("{report}");
    assert!(failure.story.len() > 200 && report.lines().count() <= 42);

    for words in
        ["A caller sends \"m15\"", ": the history stores m15", "\"m15\" is acknowledged", "The test restarts n2."]
    {
        assert!(report.contains(words), "{words}");
    }
    assert!(report.contains(" s  half time\\u{1b}[2J\n"));
}

#[test]
fn a_durable_story_leaves_the_shards_out() {
    let scenario = |cluster: Arc<Cluster>| async move {
        cluster.call_durable::<Account<true>>("rent", Ask::Deposit(7)).await.unwrap();
        cluster.quiet().await;
        panic!("the end");
    };
    let failure = accounts()
        .faults(Faults::only([Fault::Restart]))
        .seeds(1..2)
        .shrink_runs(0)
        .try_run(scenario);
    let report = failure.unwrap_err().to_string();
    assert!(report.contains("A caller sends Deposit(7)") && report.contains("write by"), "{report}");
    assert!(!report.contains(".shard."), "{report}");
}

/// Runs the current test again with `INNER_TEST` set, and returns its standard error.
pub(super) fn in_another_process() -> String {
    let output = run_inner_test();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn run_inner_test() -> Output {
    let mut command = Command::new(std::env::current_exe().unwrap());
    for variable in ["RUST_TEST_NOCAPTURE", "SIM_CASE", "SIM_SEEDS", "MADSIM_TEST_SEED"] {
        command.env_remove(variable);
    }

    command
        .args(["--exact", std::thread::current().name().unwrap()])
        .env("INNER_TEST", "1")
        .output()
        .unwrap()
}

/// The test runs itself in another process. It passes there, so the test runner drops all captured output, and only
/// output that bypasses the capture remains.
#[test]
fn a_failing_seed_and_the_progress_get_past_the_test_runner() {
    if std::env::var_os("INNER_TEST").is_some() {
        // The failure needs all 5,000 operations, so shrinking it would take tens of thousands of runs.
        let scenario = |cluster: Arc<Cluster>| async move {
            assert!(cluster.workload(5_000, async |_| ()).await.len() < 5_000, "too many");
        };
        let simulation = rooms()
            .nodes(1)
            .seeds(5..99)
            .shrink_runs(usize::MAX)
            .shrink_time(Duration::from_millis(300));
        let failure = simulation.try_run(scenario).unwrap_err();
        assert_eq!((failure.promise, failure.seed), (Promise::Assertion, 5));
        return assert!(failure.to_string().contains("raise `shrink_time`"), "{failure}");
    }

    let name = std::thread::current().name().unwrap().to_owned();
    let printed = in_another_process();
    let lines: Vec<_> = printed.lines().collect();
    assert_eq!(lines[0], format!("{name}: seed 5 fails: too many. To repeat it: SIM_CASE=5:v4"));
    assert!(lines[1].contains("shrinking has left 5000 of 5000 faults and operations: SIM_CASE=5"), "{printed}");
}

#[test]
fn the_first_story_is_printed_before_shrinking() {
    if std::env::var_os("INNER_TEST").is_some() {
        let scenario = async |cluster: Arc<Cluster>| assert!(post(&cluster, 2).await.is_empty(), "red is in use");
        let run = || rooms().nodes(1).seeds(1..2).shrink_time(Duration::ZERO).run(scenario);
        return assert!(std::panic::catch_unwind(run).is_err());
    }

    let printed = in_another_process();
    let (before, _) = printed.split_once("shrinking has left").unwrap();
    assert!(before.contains("the story before shrinking:") && before.contains("A caller sends \"m"), "{printed}");
}

/// A run without its operation would last for a simulated day, and then fail in another way.
#[test]
fn the_time_for_shrinking_ends_a_run() {
    let has_waited = Arc::new(AtomicBool::new(false));
    let shared = has_waited.clone();
    let scenario = move |cluster: Arc<Cluster>| {
        let has_waited = shared.clone();
        async move {
            assert!(cluster.workload(1, async |_| ()).await.is_empty(), "an operation has run");
            cluster.sleep(Duration::from_secs(23 * 3_600)).await;
            has_waited.store(true, Ordering::Relaxed);
        }
    };

    let failure = rooms()
        .seeds(1..2)
        .shrink_time(Duration::from_millis(300))
        .try_run(scenario)
        .unwrap_err();
    assert!(failure.events == 1 && !has_waited.load(Ordering::Relaxed), "{failure}");
}

#[test]
fn a_wait_ends_at_the_users_limit() {
    let simulation = rooms().nodes(1).seeds(1..2).wait_limit(Duration::from_secs(3));
    let plain = simulation
        .clone()
        .try_run(async |cluster| cluster.until("it rains", || false).await);
    let polling = simulation
        .clone()
        .try_run(async |cluster| cluster.poll_until("it rains", async || false).await);
    let asking = simulation.try_run(async |cluster| cluster.until_async("it rains", async || false).await);
    for failure in [plain, polling, asking] {
        assert_eq!(failure.unwrap_err().message, "still not true after 3 simulated seconds: it rains");
    }
}

#[test]
fn a_stuck_run_is_shrunk_with_short_waits() {
    let polls = Arc::new(AtomicU64::new(0));
    let counted = polls.clone();
    let scenario = move |cluster: Arc<Cluster>| {
        let polls = counted.clone();
        async move {
            let done = cluster.workload(16, async |id| id).await;
            let is_done = || {
                polls.fetch_add(1, Ordering::Relaxed);
                !(done.contains(&3) && done.contains(&11))
            };
            cluster.until("it rains", is_done).await;
        }
    };

    let failure = rooms().nodes(1).seeds(1..2).try_run(scenario).unwrap_err();
    assert_eq!((failure.events, &*failure.message), (2, "still not true after two simulated minutes: it rains"));

    // Only three runs wait in full: the first, the one that confirms the smallest case, and the report's.
    let polls_of_a_full_wait = 120_000 / 5;
    assert!(polls.load(Ordering::Relaxed) < 4 * polls_of_a_full_wait, "{polls:?}");
}

#[test]
fn a_slow_run_does_not_replace_a_stuck_one() {
    let scenario = async |cluster: Arc<Cluster>| {
        let done = cluster.workload(4, async |id| id).await;
        let due = cluster.wall_clock() + Duration::from_secs(40);
        let is_done = async || cluster.wall_clock() > due && !done.contains(&2);
        cluster.poll_until("it rains", is_done).await;
    };

    let failure = rooms().nodes(1).seeds(1..2).try_run(scenario).unwrap_err();
    assert!(failure.case.ends_with(":o2") && failure.message.ends_with("it rains"), "{failure}");
}

#[test]
fn a_client_polls_during_the_faults() {
    let faults = Faults::only([Fault::Clock]).between(Duration::from_secs(4)..Duration::from_secs(5));
    let simulation = rooms().nodes(1).seeds(1..2).faults(faults).wait_limit(Duration::from_secs(1));
    simulation.run(async |cluster| {
        let began = cluster.wall_clock();
        let waited = || cluster.wall_clock().duration_since(began).unwrap().as_secs();
        cluster.poll_until("two seconds have passed", async || waited() >= 2).await;
        assert_eq!(waited(), 2);
    });
}

#[test]
fn a_story_names_the_message_of_an_ask_and_a_move_without_handover() {
    let scenario = async |cluster: Arc<Cluster>| {
        super::families::start(&cluster).await;
        cluster.ask("b", async |probe: ChildRef<Probe<1>>| probe.call(77).await).await;
        let host = cluster.hub(0).child_ref::<Probe<1>>("b").unwrap().pid().unwrap().node;
        let index = (0..3).find(|index| cluster.node(*index).member().node == host).unwrap();
        cluster.hub(index).operator().drain(Duration::from_secs(10)).await.unwrap();
        panic!("b has forgotten 77");
    };

    let simulation = probes(Faults::none()).hub(|config| config.set("migration", "cold:handover=false").unwrap());
    let report = simulation.try_run(scenario).unwrap_err().to_string();
    assert!(report.contains("A caller sends 77 to b") && report.contains("the hub has no handover"), "{report}");
}

#[derive(Default)]
struct Vase;

#[process_hub::child(kind = "vase", derive(Clone))]
impl Vase {
    #[call]
    fn knock(&mut self, knock: u8) {
        assert!(knock == 0, "knock {knock} breaks the vase");
    }

    #[call]
    fn wobble(&mut self) {
        assert!(std::panic::catch_unwind(|| panic!("the vase wobbles")).is_err());
    }

    #[call]
    fn fall(&mut self) {
        struct Shard;
        impl Drop for Shard {
            fn drop(&mut self) {
                panic!("a shard cuts");
            }
        }

        let _shard = Shard;
        panic!("the vase falls");
    }
}

#[test]
fn a_report_does_not_blame_a_panic_that_the_child_has_caught() {
    let scenario = async |cluster: Arc<Cluster>| {
        let vase = cluster.hub(0).get_or_start::<Vase>("ming", ()).await.unwrap();
        vase.wobble().await.unwrap();
        let _ = vase.knock(1).await;
    };

    let simulation = Simulation::of(|hub| hub.child::<Vase>()).nodes(1).seeds(1..2);
    let failure = simulation.try_run(scenario).unwrap_err();
    assert_eq!(failure.message, "ming panicked: knock 1 breaks the vase");
    assert!(failure.story.last().unwrap().ends_with("knock 1 breaks the vase."), "{failure}");
}

#[test]
fn a_double_panic_names_its_case_before_the_abort() {
    if std::env::var_os("INNER_TEST").is_some() {
        let simulation = Simulation::of(|hub| hub.child::<Vase>()).nodes(1).seeds(1..2);
        simulation.run(async |cluster| _ = cluster.call_or_start::<Vase>("ming", (), VaseMessage::Fall).await);
        return;
    }

    let printed = String::from_utf8(run_inner_test().stderr).unwrap();
    assert!(printed.contains("ming panicked: the vase falls") && printed.contains("SIM_CASE=1:"), "{printed}");
}

#[test]
fn a_report_names_the_first_panic_and_ends_there() {
    let scenario = async |cluster: Arc<Cluster>| {
        let vase = cluster.hub(0).get_or_start::<Vase>("ming", ()).await.unwrap();
        for knock in 0..3 {
            let _ = vase.knock(knock).await;
            cluster.sleep(Duration::from_secs(1)).await;
        }
    };

    let simulation = Simulation::of(|hub| hub.child::<Vase>()).nodes(1).seeds(1..2);
    let failure = simulation.try_run(scenario).unwrap_err();
    assert_eq!(failure.message, "ming panicked: knock 1 breaks the vase");
    assert!(failure.story.last().unwrap().ends_with("knock 1 breaks the vase."), "{failure}");
}

/// On `Greet(id)`, sends `Hello` as an ask to the child `id`.
#[derive(Default, Serialize, Deserialize)]
struct Greeter;

#[derive(Clone, Serialize, Deserialize)]
enum Greeting {
    Greet(String),
    Hello,
    Answered,
}

impl Durable for Greeter {
    const KIND: &'static str = "greeter";
    type Message = Greeting;
    type Query = ();
    type Reply = u8;

    fn results(on: &mut Results<Self>) {
        on.ask::<Self>(|_, _| Greeting::Answered);
    }

    async fn handle(&mut self, greeting: Greeting, ctx: &mut Turn<Self>) -> u8 {
        if let Greeting::Greet(id) = greeting {
            ctx.ask::<Self>(id, Greeting::Hello).unwrap();
        }
        7
    }

    fn query(&self, (): ()) -> u8 {
        0
    }
}

#[test]
fn story_names_each_ask_with_its_reply() {
    let greet = |cluster: Arc<Cluster>| async move {
        cluster
            .call_durable::<Greeter>("ann", Greeting::Greet("bob".into()))
            .await
            .unwrap();
        cluster.sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.query_durable::<Greeter>("ann", ()).await.unwrap(), 1);
    };

    let simulation = Simulation::of(|hub| hub.durable::<Greeter>()).nodes(1).faults(Faults::none());
    let failure = simulation.seeds(0..1).try_run(greet).unwrap_err();
    let result = r#"greeter "ann" handles the reply 7 to its ask "Hello" to greeter "bob""#;
    assert!(failure.story.iter().any(|line| line.contains(result)), "{failure}");
}
