//! Failures of the original ProcessHub with many children: registries that disagree after a join or a crash, and work
//! that grows faster than the number of children.

use std::time::Duration;

use process_hub_core::driver::Reply;
use process_hub_core::request::{OnFailure, StartOptions, StartOutcome, Status};
use process_hub_simtests::scenario::Cluster;

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

const MANY: usize = 15_000;

/// The increase of a counter since `before`, per thousand children.
fn per_mille(now: u64, before: u64, children: usize) -> u64 {
    (now - before) * 1_000 / children as u64
}

/// Failures 1 to 3 in `simtests/CONFORMANCE.md`: with many children, one node joins and one crashes. The registries
/// agree each time, the work is proportional to the children that move, and idle nodes send nothing about their
/// children.
#[test]
#[ignore = "long"]
fn f1_f2_f3_large_registries_converge_cheaply() {
    let mut c = Cluster::unbooted(4, |_| {});
    for node in &["n1", "n2", "n3"] {
        c.boot(node);
    }
    c.settle();
    let children = names("c", MANY);
    let inputs = c.inputs();
    let messages = c.messages();
    let started = c.start("n1", &children);
    assert_eq!((started.status, started.started.len()), (Status::Ok, MANY));
    c.settle();
    c.assert_converged();
    // Expect about one input per child, which reports that it is up, and far fewer messages, because one message
    // carries many children.
    let inputs = per_mille(c.inputs(), inputs, MANY);
    let messages = per_mille(c.messages(), messages, MANY);
    println!("start: {inputs} inputs and {messages} messages a thousand children");
    assert!(inputs < 2_000 && messages < 500, "{inputs} inputs, {messages} messages");

    let idle = c.messages();
    c.run_for_secs(30);
    let idle = (c.messages() - idle) / 30;
    println!("idle: {idle} messages a second");
    assert!(idle < 60, "{idle} messages a second between three idle nodes");

    let mut moves = |label: &str, change: fn(&mut Cluster), most: u64| {
        let inputs = c.inputs();
        let messages = c.messages();
        let runs = c.started();
        change(&mut c);

        let took = c.settle();
        c.assert_converged();
        let moved = c.started() - runs;
        assert!((MANY / 6..MANY / 3).contains(&moved), "{label}: {moved} moved");

        let inputs = per_mille(c.inputs(), inputs, moved);
        let messages = per_mille(c.messages(), messages, moved);
        println!("{label}: {took:?}, {moved} moved, {inputs} inputs and {messages} messages a thousand of them");
        assert!(inputs < most && messages < 1_000, "{label}: {inputs} inputs, {messages} messages");
    };
    moves("join", |c| c.boot("n4"), 4_000);
    moves("loss", |c| c.crash("n2"), 3_000);
    for node in c.up() {
        assert_eq!(c.declared(&node), MANY);
    }
}

/// Failure 7 in `simtests/CONFORMANCE.md`: a start of ten times as many children is no more than ten times the work.
#[test]
#[ignore = "long"]
fn f7_start_work_grows_linearly() {
    let work = |children: usize| {
        let mut c = Cluster::new(3);
        let inputs = c.inputs();
        let messages = c.messages();
        assert_eq!(c.start("n1", &names("c", children)).status, Status::Ok);
        (per_mille(c.inputs(), inputs, children), per_mille(c.messages(), messages, children))
    };

    let small = work(500);
    let large = work(5_000);
    println!("inputs and messages a thousand children: {small:?} of 500, {large:?} of 5000");
    assert!(large.0 <= small.0 * 11 / 10 && large.1 <= small.1 * 11 / 10, "{small:?}, then {large:?}");
}

/// A step visits only the children that its input concerns, plus one slice of background work (ROBUST in
/// `simtests/README.md`). A slice is 16 children here, so the simulator would notice a step that visits all.
#[test]
#[ignore = "long"]
fn a_step_never_goes_through_all_children() {
    let mut c = Cluster::unbooted(4, |hub| hub.slice = Some(16));
    for node in &["n1", "n2", "n3"] {
        c.boot(node);
    }
    c.settle();

    let children = names("c", 3_000);
    assert_eq!(c.start("n1", &children).status, Status::Ok);

    let changes: [fn(&mut Cluster); 4] =
        [|c| c.boot("n4"), |c| c.crash("n2"), |c| c.partition(&[&["n1", "n3"], &["n4"]]), |c| c.heal()];
    for change in changes {
        change(&mut c);
        c.run_for_secs(10);
    }

    c.settle();
    c.assert_converged();
    assert_eq!(c.declared("n1"), children.len());

    c.stop("n3", &children);
    c.settle();
    assert_eq!(c.declared("n1"), 0);
}

/// The work of each step stays bounded during three large requests: a start during which nodes leave and join and a
/// link breaks, a start that fails and is rolled back, and an operator's move of many children.
#[test]
#[ignore = "long"]
fn large_requests_run_in_bounded_steps() {
    let mut c = Cluster::unbooted(5, |hub| hub.slice = Some(8));
    for node in &["n1", "n2", "n3", "n5"] {
        c.boot(node);
    }
    c.settle();
    c.children_start_slowly(true);

    let done = |c: &mut Cluster, request| match c.answer("n1", request) {
        Reply::Start(Ok(StartOutcome::Done(result))) => (result.status, result.rollback),
        other => panic!("{other:?}"),
    };
    let all = c.ask_for("n1", &names("c", 3_000), StartOptions::default());

    c.run_for(Duration::from_millis(100));
    c.leave("n5");
    c.boot("n4");
    c.run_for(Duration::from_millis(100));
    c.cut("n1", "n2");
    c.run_for_secs(10);
    c.heal();
    assert_eq!(done(&mut c, all), (Status::Ok, false));

    c.starts_fail_on("n3", true);
    let undone = StartOptions { on_failure: OnFailure::Rollback, ..StartOptions::default() };
    let some = c.ask_for("n1", &names("d", 1_500), undone);
    assert_eq!(done(&mut c, some), (Status::Error, true));

    c.starts_fail_on("n3", false);
    c.settle();
    c.assert_converged();
    assert_eq!(c.declared("n2"), 3_000);

    c.migrate_all("n1", &names("c", 500), "n4");
    c.settle();
    c.assert_converged();
    let moved = names("c", 500).iter().filter(|child| c.host_of(child) == "n4").count();
    assert_eq!(moved, 500);
}
