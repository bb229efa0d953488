//! Erasures, and requests after which a child sleeps at once.

use super::*;

fn erase(number: u64) -> Op {
    Op::Erase {
        key: CallKey::Numbered { caller: 1, number, floor: number, is_send: false },
        rows: Vec::new(),
    }
}

#[test]
fn a_repeated_message_does_not_revive_an_erased_child() {
    let mut bench = Bench::new(|_| {});
    bench.enable_rows();
    bench.wake("a");
    let to = Receiver { kind: "k".into(), id: address("a").id };
    let delivery = Delivery { to, sender: 9, first: (0, Bytes::new()), batch: Batch::default() };
    let deliver = |call| Input::Call(0, call, Request { wait_ms: 1_000, ..delivery.request() });
    bench.input(deliver(1));
    bench.ran("a", 1, vec![send("b", 1)]);
    bench.written(&["a"], &Written::Done);
    bench.call(2, "a", "x");
    bench.ran("a", 1, Vec::new());
    bench.written(&["a"], &Written::Done);

    bench.ask(3, "a", erase(0));
    let head = Record::decode(&bench.last_write().row.unwrap().body).unwrap();
    assert!(head.is_erased(), "{head:?}");
    assert_eq!((head.keys.len(), head.outbox.next), (2, 1));
    bench.written(&["a"], &Written::Done);
    bench.take();
    bench.input(deliver(4));
    assert_eq!(bench.take(), ["receipt 4 1"]);
}

#[test]
fn a_brief_request_keeps_only_a_child_awake_that_has_other_calls() {
    let mut bench = Bench::new(|_| {});
    let brief = |call, id: &str| {
        Input::Call(0, call, Request { wait_ms: 1_000, is_brief: true, ..Request::new(address(id).id, erase(call)) })
    };

    bench.wake("a");
    bench.input(brief(1, "a"));
    bench.written(&["a"], &Written::Done);
    bench.input(brief(2, "b"));
    bench.loaded(&["b"], &Loaded::Absent);
    bench.written(&["b"], &Written::Done);
    assert_eq!(bench.take(), ["write a", "answer 1", "load b", "write b", "answer 2"]);
    assert_eq!(bench.host.gauges(bench.now, 0).awake, 1);
}
