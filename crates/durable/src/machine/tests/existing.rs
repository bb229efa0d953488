//! Calls that demand a child that exists.

use super::*;

fn call_existing(bench: &mut Bench, call: CallId, key: &str) {
    let op = Op::Call { key: CallKey::Named(key.into()), message: Bytes::new() };
    bench.input(Input::Call(
        0,
        call,
        Request { wait_ms: 1_000, must_exist: true, ..Request::new(address("a").id, op) },
    ));
}

#[test]
fn a_missing_child_refuses_without_a_turn_or_a_write() {
    let mut bench = Bench::new(|_| {});
    call_existing(&mut bench, 1, "x");
    bench.loaded(&["a"], &Loaded::Absent);
    bench.wait(3_000);
    assert_eq!(bench.take(), ["load a", "refuse 1 NotFound false"]);
}

#[test]
fn a_child_that_another_node_has_created_is_not_missing() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    call_existing(&mut bench, 1, "x");
    assert_eq!(bench.take(), ["load a"]);
    bench.found("a", &Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() });
    assert_eq!(bench.take(), ["run a"]);
}

#[test]
fn a_call_that_queues_behind_a_deletion_does_not_revive_the_child() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");
    bench.call(1, "a", "x");
    bench.ran("a", 1, Vec::new());
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["run a", "write a", "answer 1"]);

    call_existing(&mut bench, 2, "delete");
    call_existing(&mut bench, 3, "y");
    bench.ran("a", 1, vec![Order::Delete]);
    assert_eq!(bench.take(), ["run a", "write a"]);
    bench.written(&["a"], &Written::Done);
    // A repeat of the deleting call gets its reply.
    call_existing(&mut bench, 4, "delete");
    assert_eq!(bench.take(), ["answer 2", "refuse 3 NotFound false", "answer 4"]);
}
