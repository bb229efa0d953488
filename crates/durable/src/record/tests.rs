use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::wire::{CallKey, Why};

const FIXTURE: &[u8] = include_bytes!("../../tests/data/record-1.bin");

fn numbered(number: u64, floor: u64) -> CallKey {
    CallKey::Numbered { caller: 7 << 100, number, floor, is_send: false }
}

/// A record with something in every field.
fn whole() -> Record {
    let state = State {
        version: 3,
        bytes: process_hub_typed::__private::layer::encode(&("tea", 2), 99).unwrap(),
    };
    let mut record = Record { state: Some(state), ..Record::default() };
    record.keys.insert(&numbered(5, 4), Outcome::Reply("yes".into()), None, 9_000);
    record
        .keys
        .insert(&CallKey::Named("order-17".into()), Outcome::Failed("no".into()), None, 8_000);
    record.apply(Order::SetAlarm { name: "abandoned".into(), at_ms: 7_000 }, 0, || 0);

    record.apply(
        Order::Send { kind: "mailer".into(), id: ChildId::new("m").unwrap(), message: "hi".into() },
        1_000,
        || 11,
    );
    record.outbox.resend.postpone(1_000);
    record
}

/// The record that formats 1 and 2 give for [`whole`]: its message has the outbox's count of attempts.
fn converted() -> Record {
    let mut record = whole();
    record.outbox.resend.attempts = 0;
    record.outbox.messages.get_mut(&0).unwrap().retry.attempts = 1;
    record
}

#[test]
fn format_1_is_read_and_written_as_format_3() {
    let record = Record::decode(FIXTURE).unwrap();
    assert_eq!(record, converted());

    let written = record.encode();
    assert!(written.starts_with(b"PHD\x03"));
    assert_eq!(Record::decode(&written), Ok(record));
}

#[test]
fn format_2_is_read() {
    let mut record = converted();
    record.apply(Order::Publish { event: "hi".into(), kept_until_ms: 9_500 }, 0, || 1 << 60);
    assert_eq!(Record::decode(include_bytes!("../../tests/data/record-2.bin")).as_ref(), Ok(&record));
    assert_eq!(record.position(), Position { epoch: 1 << 60, number: 1 });
}

/// A record with something in every field of format 3.
fn extended() -> Record {
    let mut record = whole();
    let retry = Schedule { at_ms: 6_500, attempts: 2 };

    record.apply(Order::Publish { event: "hi".into(), kept_until_ms: 9_500 }, 0, || 1 << 60);
    record
        .keys
        .insert(&CallKey::Named("order-18".into()), Outcome::Reply("ok".into()), Some((77, None)), 8_500);
    record
        .keys
        .set_failing(9, Failing { number: 3, retry, error: "it has panicked".into() }, 9_900);
    record.apply(Order::Send { kind: "mailer".into(), id: ChildId::new("n").unwrap(), message: "ho".into() }, 0, || 0);

    for sent in record.outbox.messages.values_mut() {
        *sent = Sent {
            since_ms: 1_000,
            until_ms: 99_000,
            retry,
            error: Some("busy".into()),
            ..sent.clone()
        };
    }

    record.outbox.park(1, "no".into(), true);
    for sent in record.outbox.parked.values_mut() {
        sent.is_reported = true;
    }

    record.rows.renew(rows::Area::Data, 2_000, 5);
    for name in [rows::log_key("lines", 1), rows::parked_key(7)] {
        record.rows.key_to_put(&name, 3_000, || 6);
    }

    record.apply(Order::Log { name: "lines".into(), first: 4, next: 9 }, 0, || 0);
    record.outbox.parked_rows = 2;
    record.rows.keys_until_ms = 7_700;
    record.is_importing = true;
    record
}

#[test]
fn format_3_keeps_its_bytes() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3.bin");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, extended().encode()).unwrap();
    }

    let fixture = std::fs::read(path).unwrap();
    assert_eq!(extended().encode(), fixture);
    assert_eq!(Record::decode(&fixture), Ok(extended()));
}

#[test]
fn an_index_keeps_its_bytes() {
    let mut index = crate::Index::new(2);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-index.bin");
    index.text("status", "7");
    index.integer("total", -7);
    let record = Record { index: Some(index.into()), ..whole() };
    assert_fixture(path, record);
}

#[test]
fn pending_requests_keep_their_bytes() {
    use crate::FailureKind::{Cancelled, Failed, Rejected, TimedOut};

    let failures = [Rejected, Failed, TimedOut, Cancelled].map(|kind| Stage::Ended(Err(kind)));
    let stages = [Stage::Queued, Stage::Running(5), Stage::Ended(Ok("paid".into()))]
        .into_iter()
        .chain(failures);
    let mut record = whole();
    let asked = Target::Child(ChildId::new("m").unwrap(), 0);
    record
        .pending
        .insert(1 << 100, Pending::new("mailer", "hi".into(), asked, 1_000, 9_000));

    for (id, stage) in (1..).zip(stages) {
        let new = Pending::new("charge", "card".into(), Target::Outside("k1".into()), 1_000, u64::MAX);
        record
            .pending
            .insert(id, Pending { stage, error: "busy".into(), perhaps: true, is_cancelled: true, ..new });
    }

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-pending.bin");
    assert_fixture(path, record);
}

#[test]
fn origins_keep_their_bytes() {
    let mut record = extended();
    for (key, request) in [("typed", None), ("posted", Some(5))] {
        let identity = Some((77, Some(Origin { form: 4, request, principal: None })));
        record
            .keys
            .insert(&CallKey::Named(key.into()), Outcome::Reply("ok".into()), identity, 8_500);
    }
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-origin.bin"), record);
}

#[test]
fn principals_keep_their_bytes() {
    let mut record = extended();
    let origin = Origin { form: 4, request: None, principal: Some(6) };
    record
        .keys
        .insert(&CallKey::Named("own".into()), Outcome::Reply("ok".into()), Some((77, Some(origin))), 8_500);
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-principal.bin"), record);
}

#[test]
fn layouts_keep_their_bytes() {
    let mut record = extended();
    record.apply(
        Order::Layout("map/seats".into(), Layout { key: "u32".into(), version: 2, migrated: Some(1) }),
        0,
        || 0,
    );
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-layout.bin"), record);
}

#[test]
fn a_record_that_is_full_of_the_smallest_keys_can_be_read() {
    let mut record = Record::default();
    let origin = Origin { form: u64::MAX, request: Some(u64::MAX), principal: Some(u64::MAX) };
    let name = |number: usize| CallKey::Named(format!("{number:04x}").into());
    let identity = (u64::MAX, Some(origin));
    for number in 0..2 * MAX_RECORD / (ENTRY + 4) {
        record
            .keys
            .insert(&name(number), Outcome::Reply("".into()), Some(identity), u64::MAX);
    }
    assert!(record.encode().len() <= MAX_ENCODED);
}

#[test]
fn the_order_of_a_list_counts_in_a_request_but_not_in_a_message() {
    let there = encode_value(&vec![vec!["a", "b"]]);
    let back = encode_value(&vec![vec!["b", "a"]]);
    assert_ne!(request_digest("move", &there), request_digest("move", &back));
    assert_eq!(digest(&there), digest(&back));
}

#[test]
fn an_attempt_of_an_undeclared_activity_runs_until_its_deadline() {
    let waiting = Pending::new("charge", "5".into(), Target::Outside("key".into()), 0, 9_000);
    let mut pending = Pending { stage: Stage::Running(5), ..waiting };
    assert!(pending.is_running());
    pending.postpone_undeclared(7_000);
    assert_eq!((pending.is_running(), pending.stage, pending.retry.at_ms), (false, Stage::Running(5), 7_000));
}

#[test]
fn calls_are_compared_by_their_requests_and_else_within_one_type() {
    let origin = |form, request| Some(Origin { form, request, principal: None });
    for (first, repeat, differs) in [
        (None, origin(2, None), true),
        (origin(1, None), origin(1, None), true),
        (origin(1, None), origin(2, None), false),
        (origin(1, None), origin(2, Some(7)), false),
        (origin(1, Some(7)), origin(1, Some(7)), false),
        (origin(1, Some(7)), origin(2, Some(8)), true),
    ] {
        assert_eq!(is_another_call((5, first), (6, repeat)), differs, "{first:?} {repeat:?}");
        assert!(!is_another_call((5, first), (5, repeat)));
    }
}

#[test]
fn a_runner_keeps_its_bytes() {
    let new = Pending::new("charge", "card".into(), Target::Outside("k1".into()), 1_000, u64::MAX);
    let mut record = whole();
    let runner = Some(Runner { id: u64::MAX - 1, check_ms: 6_000 });
    record
        .pending
        .insert(1, Pending { stage: Stage::Running(5), runner, abandoned_ms: 5_000, ..new });
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-runner.bin"), record);
}

#[test]
fn a_notice_keeps_its_bytes() {
    let new = Pending::new("charge", "card".into(), Target::Outside("k1".into()), 1_000, u64::MAX);
    let notice = Some(Notice { number: 2, perhaps: true, retry: Schedule { at_ms: 6_000, attempts: 1 } });
    let mut record = whole();
    record.pending.insert(1, Pending { notice, ..new });
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-notice.bin"), record);
}

#[test]
fn a_marked_ask_and_ended_events_keep_their_bytes() {
    let mut record = extended();
    record.outbox.messages.first_entry().unwrap().get_mut().ask = Some(7);
    record.rows.ended_events = Some((3, 9));
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-ask.bin"), record);
}

fn assert_fixture(path: &str, record: Record) {
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, record.encode()).unwrap();
    }
    let fixture = std::fs::read(path).unwrap();
    assert_eq!(record.encode(), fixture);
    assert_eq!(Record::decode(&fixture), Ok(record));
}

#[test]
fn rows_keep_their_bytes() {
    let mut record = extended();
    let keys = [
        rows::map_key("seats", b"a1"),
        rows::log_key("lines", 4),
        rows::event_key(record.position()),
        rows::parked_key(7),
    ];

    let mut entries = record.keys.move_out(0, |_| false);
    entries.sort_by_key(|entry| entry.expires_ms);
    entries.extend(keys.map(|key| crate::store::Entry::new(key, Bytes::new(), None)));

    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let line = |it: &crate::store::Entry| {
        format!("{} {:?} [{}]\n", hex(&record.rows.key(&it.key).unwrap()), it.expires_ms, hex(&it.value))
    };
    let text = entries.iter().map(line).collect::<String>();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/rows-1.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());

    for entry in &entries {
        record.keys.move_in(&entry.key, &entry.value).unwrap();
    }
    assert_eq!(record, extended());
}

/// A head whose queues are in rows, and an item for each agenda.
fn spilled() -> (Record, Vec<spill::Item>) {
    use spill::{Item, Lane};

    let mut head = whole();
    let asked = Target::Child(ChildId::new("m").unwrap(), 0);
    let sent = Sent { ask: Some(1), ..head.outbox.messages[&0].clone() };
    let charge = Pending::new("charge", "card".into(), Target::Outside("k1".into()), 1_000, 9_000);
    let failing = Lane { numbers: vec![0], more: Some(4), at_ms: 6_000, is_failing: true };
    let items = vec![
        Item::Alarm("abandoned".into(), head.alarms["abandoned"]),
        Item::Request(1, Pending::new("mailer", "hi".into(), asked, 1_000, 9_000)),
        Item::Request(2, charge.clone()),
        Item::Request(3, Pending { stage: Stage::Running(5), ..charge }),
        Item::Lane(sent.to.clone(), failing),
        Item::Lane(Receiver { kind: "bank".into(), ..sent.to.clone() }, Lane { at_ms: 2_000, ..Lane::default() }),
        Item::Message(0, sent.clone()),
        Item::Report(7, Sent { ask: None, ..sent }),
    ];

    for item in &items {
        head.move_out(item);
    }

    let spilled = head.spilled.as_mut().unwrap();
    spilled.due_ms = 1_000;
    spilled.failing_since_ms = Some(900);
    spilled.tried_ms = Some(800);
    head.rows.key_to_put(b"u", 0, || 6);
    head.rows.end_events(Position { epoch: 7, number: 2 }, 3_000);
    (head, items)
}

#[test]
fn spilled_queues_keep_their_bytes() {
    let (head, items) = spilled();
    assert_fixture(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-3-spilled.bin"), head);

    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut text = String::new();
    for item in &items {
        assert_eq!(decode_value::<spill::Item>(&encode_value(item)).as_ref(), Ok(item));
        let more = if let spill::Item::Lane(to, lane) = item {
            lane.more.map(|at| spill::more_names(to, at).0)
        } else {
            None
        };
        let names: Vec<_> = item.names().chain(item.key_name()).chain(more).map(|name| hex(&name)).collect();
        text += &format!("{} [{}]\n", names.join(" "), hex(&encode_value(item)));
    }

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/rows-1-spilled.txt");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}

#[test]
fn a_store_without_rows_takes_spilled_queues_into_the_head_or_refuses_them() {
    let (head, items) = spilled();
    let rows = items
        .iter()
        .flat_map(|item| item.names().map(move |name| (name, encode_value(item), None)))
        .collect();
    let part = export::Part { start: export::Mark::default(), rows, end: export::End::Head(head.into(), 0) };

    let terms = import::Terms {
        wall_ms: 5,
        expiry_ms: 5,
        has_rows: false,
        keeps_events: false,
        sizes: crate::simulation::Sizes::REAL,
    };

    let fitted = terms.fit(part.clone()).unwrap();
    let head = fitted.head().unwrap();
    assert_eq!((fitted.rows.len(), head.spilled.is_some()), (0, false));
    assert_eq!((head.alarms.len(), head.pending.len(), head.outbox.parked_len()), (1, 3, 1));
    let first_of_many = export::Part { end: export::End::More(export::Mark::default()), ..part };
    assert!(terms.fit(first_of_many).unwrap_err().contains("do not fit one record"));
}

#[test]
fn the_name_of_a_long_alarm_fits_a_row() {
    let [one, other] = ["a", "b"].map(|end| spill::alarm_name(&("x".repeat(5_000) + end)));
    assert!(one != other && one.len() < 1_100);
}

#[test]
fn a_field_of_a_later_release_is_not_erased() {
    let later = BTreeMap::from([("activities", 1)]);
    assert_eq!(decode_value::<Record>(&encode_value(&later)).unwrap_err().why, Why::Newer);
}

#[test]
fn digests_ignore_order_and_nothing_else() {
    let of = |pairs: [(&str, u8); 2]| {
        struct InOrder<'a>([(&'a str, u8); 2]);

        impl Serialize for InOrder<'_> {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_map(self.0)
            }
        }

        digest(&encode_value(&InOrder(pairs)))
    };

    assert_eq!(of([("a", 1), ("b", 2)]), of([("b", 2), ("a", 1)]));
    assert_ne!(of([("a", 1), ("b", 2)]), of([("a", 2), ("b", 1)]));
    assert_ne!(digest(&encode_value(&[1, 1])), digest(&encode_value(&[2, 2])));
    assert_eq!(of([("a", 1), ("b", 2)]), 13_522_123_210_876_179_971, "digests are stored");
}

#[test]
fn a_tombstone_keeps_the_numbering_of_events_for_a_while() {
    let mut record = Record::default();
    record.apply(Order::Publish { event: "bye".into(), kept_until_ms: 500 }, 0, || 7);
    record.expire_published(499);
    assert_eq!(record.row(0).map(|row| (row.due_ms, row.is_deleted)), Some((Some(500), true)));
    record.expire_published(500);
    assert!(record.row(0).is_none());
}

#[test]
fn shards_are_fixed() {
    assert_eq!(["a", "c17", "é"].map(|id| crate::store::shard_of(&ChildId::new(id).unwrap())), [31, 118, 179]);
}

#[test]
fn any_damage_is_noticed() {
    let bytes = FIXTURE;
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 0x10;
        let why = if at == 3 { Why::Newer } else { Why::Unreadable };
        assert_eq!(Record::decode(&flipped).unwrap_err().why, why, "byte {at}");
        assert_eq!(Record::decode(&bytes[..at]).unwrap_err().why, Why::Unreadable, "{at} bytes");
    }

    assert!(
        Record::decode(&[bytes, &[0; 2 * MAX_RECORD]].concat())
            .unwrap_err()
            .text
            .contains("the limit is")
    );
}

#[test]
fn mutated_records_are_read_or_refused() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for bytes in [FIXTURE.into(), extended().encode()].iter().cycle().take(4_000) {
        let mut body = bytes[4..bytes.len() - 8].to_vec();
        let at = random.random_range(0..body.len());
        body[at] = random.random();
        crate::simulation::fuzz_record(&body);
    }
}

#[test]
fn a_floor_drops_outcomes_and_bars_their_calls() {
    let mut keys = Keys::default();
    for number in 1..=3 {
        keys.insert(&numbered(number, 1), Outcome::Reply(Bytes::new()), None, 1);
    }

    keys.raise_floor(&numbered(4, 3));
    keys.raise_floor(&numbered(2, 1));
    assert!(matches!(
        [2, 3, 4].map(|number| keys.find(&numbered(number, 0))),
        [Some(Seen::Abandoned), Some(Seen::Done(..)), Some(Seen::New)]
    ));
    assert_eq!(keys.size(), 2 * ENTRY);
}

#[test]
fn a_tombstone_is_due_when_its_last_key_expires() {
    let mut record = whole();
    assert_eq!(record.due_ms(0), Some(6_000), "the message is sent again first");
    record.outbox.messages.clear();
    assert_eq!(record.due_ms(0), Some(7_000));

    record.apply(Order::Delete, 0, || 0);
    assert!(record.row(0).is_some_and(|row| row.is_deleted && row.due_ms == Some(9_000)));

    record.keys.expire(9_000, 0);
    assert_eq!(record.row(0), None);
}

#[test]
fn retries_double_up_to_an_hour() {
    let mut schedule = Schedule::default();
    let waits: Vec<_> = (0..40).map(|_| (schedule.postpone(0), schedule.at_ms / 1_000).1).collect();
    assert_eq!((&waits[..3], waits[39]), (&[5, 10, 20][..], 3_600));
}
