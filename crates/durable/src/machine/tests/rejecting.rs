//! Rejected messages, and their bound.

use super::*;
use crate::record::rejection::labelled;
use crate::wire::Post;

impl Bench {
    fn dropped(&self) -> usize {
        self.effects
            .iter()
            .filter(|effect| matches!(effect, Effect::Note(_, Note::Dropped(_))))
            .count()
    }

    /// A store without rows has room for one of the two messages that `a` has sent. Both are rejected.
    fn rejected_twice(handles_rejections: bool, ask: Option<RequestId>) -> Self {
        let mut bench = Self::new(|it| {
            it.sizes.record = 8_000;
            it.kinds[0].handles_rejections = handles_rejections;
        });

        let mut record = Record { state: Some(State { version: 0, bytes: Bytes::new() }), ..Record::default() };
        for _ in 0..2 {
            record.apply(send("b", 900), 0, || 1);
        }

        record.outbox.resend.at_ms = 60_000;
        for sent in record.outbox.messages.values_mut() {
            sent.ask = ask;
        }

        bench.query(1, "a");
        bench.found("a", &record);
        bench.ran("a", 0, Vec::new());

        for _ in 0..2 {
            let receipt = Receipt { applied: 0, stop: Some((Stop::Failed, labelled("no"))), reply: None };
            bench.input(Input::Delivered(address("a"), bench.last_delivery(), receipt));
            bench.written(&["a"], &Written::Done);
        }

        bench
    }

    fn parked(&self) -> u64 {
        Record::decode(&self.last_write().row.unwrap().body)
            .unwrap()
            .outbox
            .parked_len()
    }
}

#[test]
fn rejections_leave_a_sender_all_its_room() {
    let mut bench = Bench::rejected_twice(false, None);
    assert_eq!((bench.parked(), bench.dropped()), (1, 1));

    bench.take();
    bench.call(2, "a", "x");
    bench.ran("a", 7_800, Vec::new());
    bench.written(&["a"], &Written::Done);
    assert_eq!(bench.take(), ["run a", "write a", "answer 2"]);
}

#[test]
fn the_bound_hides_no_rejection_from_undelivered() {
    let mut bench = Bench::rejected_twice(true, None);
    let mut reports = 0;
    for _ in 0..10 {
        bench.wait(1);
        bench.written(&["a"], &Written::Done);

        let is_report = |effect: &&Effect| matches!(effect, Effect::Run(_, Job { work: Work::Report(_), .. }));
        if bench.effects.iter().filter(is_report).count() > reports {
            reports += 1;
            bench.ran("a", 1, Vec::new());
        }

        if reports == 2 {
            break;
        }
    }
    assert_eq!((reports, bench.parked(), bench.dropped()), (2, 1, 1));
}

#[test]
fn a_rejected_ask_that_has_timed_out_needs_no_operator() {
    let bench = Bench::rejected_twice(true, Some(7));
    assert_eq!((bench.parked(), bench.dropped()), (0, 0));
}

#[test]
fn only_a_true_rejection_fails_at_once() {
    for (ran, stop) in [(Ran::Rejected("no".into()), Stop::Failed), (Ran::Failed(labelled("no")), Stop::Failing(5_000))]
    {
        let mut bench = Bench::new(|_| {});
        bench.wake("a");

        let to = Receiver { kind: "k".into(), id: address("a").id };
        let batch = Batch::default();
        let request = Delivery { to, sender: 1, first: (0, Bytes::new()), batch }.request();
        bench.input(Input::Call(0, 1, Request { wait_ms: 1_000, ..request }));
        bench.input(Input::Ran(address("a"), ran));
        bench.written(&["a"], &Written::Done);
        assert_eq!(bench.dropped(), 0);

        let Some(Effect::Answer(1, Answer::Delivered(receipt))) = bench.effects.pop() else { panic!("no receipt") };
        assert_eq!(receipt.stop.map(|(stop, _)| stop), Some(stop));
    }
}

#[test]
fn a_stale_state_rejects_no_message_of_the_inbox() {
    let mut bench = Bench::new(|_| {});
    bench.wake("a");

    let request = Request::new(address("a").id, Op::Call { key: CallKey::Named("x".into()), message: Bytes::new() });
    bench.input(Input::Call(
        0,
        1,
        Request { wait_ms: 1_000, post: Some(Post { number: 1, after: None }), ..request },
    ));

    bench.input(Input::Ran(address("a"), Ran::Rejected("no".into())));
    bench.found("a", &Record::default());
    assert_eq!(bench.take(), ["run a", "load a", "run a"]);
}
