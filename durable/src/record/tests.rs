use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

const FIXTURE: &[u8] = include_bytes!("../../tests/data/record-1.bin");

fn numbered(number: u64, floor: u64) -> CallKey {
    CallKey::Numbered { caller: 7 << 100, number, floor, is_send: false }
}

/// A record with something in every field.
fn whole() -> Record {
    let state = State { version: 3, bytes: process_hub::layer::encode(&("tea", 2), 99).unwrap() };
    let mut record = Record { state: Some(state), ..Record::default() };
    record.keys.insert(&numbered(5, 4), Outcome::Reply("yes".into()), 9_000);
    record.keys.insert(&CallKey::Named("order-17".into()), Outcome::Failed("no".into()), 8_000);
    record.apply(Order::SetAlarm { name: "abandoned".into(), at_ms: 7_000 }, 0, || 0);
    record.apply(
        Order::Send { kind: "mailer".into(), id: ChildId::new("m").unwrap(), message: "hi".into() },
        1_000,
        || 11,
    );
    record
}

#[test]
fn format_1_keeps_its_bytes() {
    if std::env::var_os("PROCESS_HUB_WRITE_GOLDEN").is_some() {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-1.bin"), whole().encode()).unwrap();
    }
    assert_eq!(Record::decode(FIXTURE), Ok(whole()));
    assert_eq!(whole().encode(), FIXTURE);
}

#[test]
fn format_2_keeps_its_bytes() {
    let mut record = whole();
    record.apply(Order::Publish { event: "hi".into(), kept_until_ms: 9_500 }, 0, || 1 << 60);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/record-2.bin");
    if std::env::var_os("PROCESS_HUB_WRITE_GOLDEN").is_some() {
        std::fs::write(path, record.encode()).unwrap();
    }
    let fixture = std::fs::read(path).unwrap();
    assert_eq!(record.encode(), fixture);
    assert_eq!(Record::decode(&fixture).as_ref(), Ok(&record));
    assert_eq!(record.position(), Position { epoch: 1 << 60, number: 1 });
}

#[test]
fn a_tombstone_keeps_the_numbering_of_events_for_a_while() {
    let mut record = Record::default();
    record.apply(Order::Publish { event: "bye".into(), kept_until_ms: 500 }, 0, || 7);
    record.expire_published(499);
    assert_eq!(record.row().map(|row| (row.due_ms, row.is_deleted)), Some((Some(500), true)));
    record.expire_published(500);
    assert!(record.row().is_none());
}

#[test]
fn shards_are_fixed() {
    assert_eq!(["a", "c17", "é"].map(|id| crate::store::shard_of(&ChildId::new(id).unwrap())), [31, 118, 179]);
}

#[test]
fn any_damage_is_noticed() {
    let bytes = whole().encode();
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 0x10;
        let why = if at == MAGIC.len() { Why::Newer } else { Why::Unreadable };
        assert_eq!(Record::decode(&flipped).unwrap_err().why, why, "byte {at}");
        assert_eq!(Record::decode(&bytes[..at]).unwrap_err().why, Why::Unreadable, "{at} bytes");
    }
    assert!(Record::decode(&[&bytes[..], &[0; 2 * MAX_RECORD]].concat()).unwrap_err().text.contains("the limit is"));
}

#[test]
fn mutated_records_are_read_or_refused() {
    let (bytes, mut random) = (whole().encode(), ChaCha8Rng::seed_from_u64(1));
    for _ in 0..2_000 {
        let mut body = bytes[MAGIC.len() + 1..bytes.len() - 8].to_vec();
        let at = random.random_range(0..body.len());
        body[at] = random.random();
        crate::simulation::fuzz_record(&body);
    }
}

#[test]
fn a_floor_drops_outcomes_and_bars_their_calls() {
    let mut keys = Keys::default();
    (1..=3).for_each(|number| keys.insert(&numbered(number, 1), Outcome::Reply(Bytes::new()), 1));
    keys.raise_floor(&numbered(4, 3));
    keys.raise_floor(&numbered(2, 1));
    assert!(matches!(
        [2, 3, 4].map(|number| keys.find(&numbered(number, 0))),
        [Seen::Abandoned, Seen::Done(_), Seen::New]
    ));
    assert_eq!(keys.size(), 2 * ENTRY);
}

#[test]
fn a_tombstone_is_due_when_its_last_key_expires() {
    let mut record = whole();
    assert_eq!(record.due_ms(), Some(6_000), "the message is sent again first");
    record.outbox.messages.clear();
    assert_eq!(record.due_ms(), Some(7_000));
    record.apply(Order::Delete, 0, || 0);
    assert!(record.row().is_some_and(|row| row.is_deleted && row.due_ms == Some(9_000)));
    record.keys.expire(9_000);
    assert_eq!(record.row(), None);
}

#[test]
fn retries_double_up_to_an_hour() {
    let mut schedule = Schedule::default();
    let waits: Vec<_> = (0..40).map(|_| (schedule.postpone(0), schedule.at_ms / 1_000).1).collect();
    assert_eq!((&waits[..3], waits[39]), (&[5, 10, 20][..], 3_600));
}
