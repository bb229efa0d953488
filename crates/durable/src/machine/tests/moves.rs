//! The work that a shard's move catches halfway.

use super::*;

fn written_record(bench: &Bench) -> Record {
    Record::decode(&bench.last_write().row.unwrap().body).unwrap()
}

#[test]
fn the_next_host_replaces_an_attempt_that_never_began() {
    // Either the write that takes the attempt back conflicts, or the attempt's own write lands and reports a conflict.
    for results in [vec![Written::Done, Written::Conflict], vec![Written::Conflict]] {
        let policy = Policy::for_test("pay", 30, 1, 1);
        let mut bench = Bench::new(|config| config.kinds[0].activities.push(policy));
        bench.enable_rows();
        let mut record = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
        record
            .pending
            .insert(1, Pending::new("pay", Bytes::new(), Target::Outside("key".into()), 0, 100_000));
        bench.ask(1, "a", Op::Settle(Box::new(Attempted::referral())));
        bench.found("a", &record);
        let running = written_record(&bench);
        bench.input(Input::Ended(0, 0..=255));
        for result in &results {
            bench.written(&["a"], result);
        }
        let referral = |effect| {
            if let Effect::Refer(_, permit, it) = effect {
                Some((permit, it))
            } else {
                None
            }
        };
        let (permit, attempted) = bench.effects.drain(..).find_map(referral).unwrap();
        assert_eq!(running.pending[&1].stage, Stage::Running(attempted.attempt));

        bench.input(Input::Referred(permit));
        bench.input(Input::Started(0, 0..=255));
        bench.ask(2, "a", Op::Settle(attempted));
        bench.found("a", &running);
        let replaced = written_record(&bench);
        assert_eq!((replaced.pending[&1].retry.attempts, replaced.pending[&1].perhaps), (1, false));
        bench.written(&["a"], &Written::Done);
        assert_eq!(bench.take(), ["load a", "write a", "answer 2", "attempt a"]);
    }
}

#[test]
fn a_shard_that_ends_leaves_its_senders_due() {
    for is_delivering in [false, true] {
        let mut bench = Bench::new(|_| {});
        bench.wake("a");
        bench.call(1, "a", "x");
        bench.ran("a", 1, vec![send("b", 1)]);
        assert_eq!(bench.last_write().row.unwrap().due_ms, Some(5_050));

        let mut inputs = [Input::Ended(0, 0..=255), Input::Written(vec![address("a")], vec![Written::Done])];
        inputs.rotate_left(usize::from(is_delivering));
        for input in inputs {
            bench.input(input);
        }
        assert_eq!(bench.last_write().row.unwrap().due_ms, Some(50));
        assert!(!bench.host.is_settled(0, 0..=255));

        bench.written(&["a"], &Written::Done);
        assert!(bench.host.is_settled(0, 0..=255));
    }
}

#[test]
fn an_ending_node_writes_a_queued_child_once_and_resumes_if_it_stays() {
    let mut bench = Bench::new(|config| config.kinds[0].activities.push(Policy::for_test("pay", 30, 1, 1)));
    let stopping = Runners { stopping: [0].into(), ..Runners::default() };
    bench.enable_rows();
    bench.input(Input::Runners(stopping.clone()));
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, vec![breaches::pay()]);
    assert_eq!(bench.last_write().row.unwrap().due_ms, Some(5_050));
    bench.written(&["a"], &Written::Done);

    bench.input(Input::Runners(Runners { is_ending: true, ..stopping }));
    assert_eq!(bench.last_write().row.unwrap().due_ms, Some(1_050));
    bench.written(&["a"], &Written::Done);
    bench.take();
    for _ in 0..5 {
        bench.wait(1_000);
        assert_eq!(bench.take(), ["load a"]);
        bench.loaded(&["a"], &Loaded::Unchanged);
    }

    bench.input(Input::Runners(Runners::default()));
    bench.wait(1_000);
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["write a", "attempt a"]);
}
