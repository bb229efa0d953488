//! Receivers and kinds do not wait behind each other.

use super::*;

impl Bench {
    /// Lets the awake child `a` send one message to each of these receivers.
    fn send_to(&mut self, receivers: &[&str]) {
        self.call(1, "a", "x");
        self.ran("a", 1, receivers.iter().map(|to| send(to, 1)).collect());
        self.written(&["a"], &Written::Done);
    }

    /// The deliveries that have begun since the effects were last taken.
    pub(super) fn deliveries(&mut self) -> Vec<Delivery> {
        let delivery = |effect| if let Effect::Deliver(_, it) = effect { Some(it) } else { None };
        self.effects.drain(..).filter_map(delivery).collect()
    }
}

fn receivers(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|delivery| delivery.to.id.as_str()).collect()
}

#[test]
fn a_silent_delivery_frees_its_slot() {
    let mut bench = Bench::new(|config| config.sizes.deliveries = 2);
    bench.wake("a");
    bench.send_to(&["b", "c", "d"]);
    assert_eq!(receivers(&bench.deliveries()), ["b", "c"]);
    assert_eq!(bench.host.deadline(bench.now), Some(bench.now.time + Duration::from_millis(100)));

    bench.wait(100);
    assert_eq!(receivers(&bench.deliveries()), ["d"]);
}

#[test]
fn receivers_with_long_queues_take_turns_with_a_later_one() {
    let mut bench = Bench::new(|config| {
        config.sizes.deliveries = 2;
        config.sizes.batch = 1;
    });
    bench.wake("a");
    bench.send_to(&["b", "b", "c", "c", "d"]);

    let first = bench.deliveries().remove(0);
    bench.input(Input::Delivered(address("a"), first, Receipt { applied: 1, stop: None, reply: None }));
    assert_eq!(receivers(&bench.deliveries()), ["d"]);
}

#[test]
fn receivers_take_turns_at_the_limit_of_silent_deliveries() {
    let mut bench = Bench::new(|config| {
        config.sizes.deliveries = 2;
        config.sizes.batch = 1;
    });
    bench.wake("a");

    let silent: Vec<_> = (0..64).map(|number| format!("s{number:02}")).collect();
    bench.send_to(&silent.iter().map(String::as_str).chain(["x", "x", "y"]).collect::<Vec<_>>());
    for _ in 0..32 {
        bench.wait(100);
    }

    let mut begun = bench.deliveries();
    assert_eq!(receivers(&begun), silent);

    for next in ["x", "y", "x"] {
        bench.input(Input::Delivered(address("a"), begun.remove(0), Receipt { applied: 1, stop: None, reply: None }));
        begun = bench.deliveries();
        assert_eq!(receivers(&begun), [next]);
    }
}

#[test]
fn first_attempts_come_before_all_retries_but_one() {
    let mut bench = Bench::new(|config| config.sizes.deliveries = 3);
    bench.enable_rows();

    let mut record = Record::default();
    for to in ["b", "c", "d", "x", "y", "z"] {
        record.apply(send(to, 1), 0, || 1);
    }
    for sent in record.outbox.messages.values_mut().take(3) {
        sent.retry.attempts = 1;
    }

    record.outbox.resend.at_ms = 60_000;
    bench.query(1, "a");
    bench.found("a", &record);
    assert_eq!(receivers(&bench.deliveries()), ["b", "x", "y"]);
}

#[test]
fn waiting_senders_of_one_kind_leave_wake_ups_to_another() {
    let mut bench = Bench::new(|config| {
        config
            .kinds
            .push(KindConfig { name: "other", space: "h/other".into(), ..config.kinds[0].clone() });
        config.budget.children = 4;
        config.sizes.alarms = 1;
    });

    let mut record = Record::default();
    record.apply(send("z", 1), 0, || 1);
    bench.input(Input::Scanned(0, Ok(["a", "b", "c", "d"].map(|id| Due(0, address(id).id)).into())));

    while let Some(Effect::Load(addresses, _)) = bench.effects.pop() {
        bench.found(addresses[0].id.as_str(), &record);
        bench.written(&[addresses[0].id.as_str()], &Written::Done);
    }
    assert!(bench.host.has_many_senders());

    bench.take();
    bench.input(Input::Started(1, 0..=255));
    bench.input(Input::Scanned(1, Ok(vec![Due(0, address("ring").id)])));
    assert_eq!(bench.take(), ["load ring"]);
}

#[test]
fn a_sender_backs_off_although_it_sleeps() {
    let mut record = Record::default();
    record.apply(send("b", 1), 0, || 1);
    record.outbox.resend.at_ms = 60_000;

    let pauses = [(); 3].map(|()| {
        let mut bench = Bench::new(|_| {});
        bench.query(1, "a");
        bench.loaded(&["a"], &Loaded::Found(STORED, record.encode()));

        let stop = Some((Stop::Refused, "no".into()));
        bench.input(Input::Delivered(address("a"), bench.last_delivery(), Receipt { applied: 0, stop, reply: None }));
        let body = bench.last_write().row.unwrap().body;
        record = Record::decode(&body).unwrap();
        // The next host begins at the same time as this one, so end the pause.
        record.outbox.messages.get_mut(&0).unwrap().retry.at_ms = 0;
        record.outbox.resend.at_ms - bench.now.wall_ms
    });
    assert_eq!(pauses, [5_000, 10_000, 20_000]);
}
