use super::*;
use crate::machine::{Budget, KindConfig};
use crate::simulation::Sizes;
use crate::store::Profile;

const NOW: Now = Now { time: Time::ZERO, wall_ms: 1_000 };

fn relay(page: usize) -> Relay {
    let kind = |name: &'static str, attempts| KindConfig {
        name,
        space: name.into(),
        idle: Duration::ZERO,
        turn_timeout: Duration::ZERO,
        keep_keys: Duration::ZERO,
        keep_events: Duration::ZERO,
        uses_rows: false,
        index_version: 0,
        attempts,
        handles_rejections: false,
        activities: Vec::new(),
    };

    let kinds = vec![kind("j", Some(2)), kind("k", None)];
    let sizes = Sizes { page, ..Sizes::REAL };
    Relay::new(Config {
        kinds,
        budget: Budget::default(),
        profile: Profile::default(),
        sizes,
        is_observed: false,
        skips_audit: false,
    })
}

fn first(kind: &str, id: &str, bytes: usize, retry_ms: u64) -> First {
    First { kind: kind.to_owned(), id: id.to_owned(), number: 1, bytes, retry_ms }
}

fn rejected() -> Fate {
    Fate::Refused(Refusal::new(Why::BadMessage, crate::record::rejection::labelled("a\0")))
}

fn begun(relay: &mut Relay, firsts: &[First]) -> Vec<String> {
    relay
        .polled(NOW, firsts, |_, id| id != "elsewhere")
        .into_iter()
        .map(|(_, id)| id)
        .collect()
}

#[test]
fn a_round_begins_only_for_a_hosted_child_that_is_due_and_has_none() {
    let mut relay = relay(9);
    let firsts = [first("j", "a", 1, 0), first("j", "elsewhere", 1, 0), first("j", "failing", 1, 2_000)];
    assert_eq!(begun(&mut relay, &firsts), ["a"]);
    assert!(begun(&mut relay, &firsts).is_empty());
    relay.ended(&(0, "a".to_owned()));
    assert_eq!(begun(&mut relay, &firsts), ["a"]);
}

#[test]
fn neither_failing_children_nor_a_full_kind_hide_the_others() {
    let mut relay = relay(2);
    assert!(begun(&mut relay, &[first("j", "a", 1, 2_000), first("j", "b", 1, 2_000)]).is_empty());
    assert_eq!((relay.cursors()[0].1.as_str(), relay.pause(NOW.time)), ("b", SHORTEST_PAUSE));

    let firsts = [first("j", "c", KIND_BYTES, 0), first("j", "d", 1, 0), first("k", "e", 1, 0)];
    assert_eq!(begun(&mut relay, &firsts), ["c", "e"]);
    assert_eq!(relay.cursors()[0].1, "c");

    relay.ended(&(0, "c".to_owned()));
    assert_eq!(begun(&mut relay, &firsts[1..2]), ["d"]);
    assert_eq!(relay.cursors()[0].1, "");
}

#[test]
fn polls_slow_down_at_rest() {
    let mut relay = relay(9);
    begun(&mut relay, &[first("j", "failing", 1, 2_000)]);
    assert_eq!(relay.pause(NOW.time), LONGEST_PAUSE);
    relay.hinted(NOW.time);
    let pauses = [2, 3, 3_601].map(|seconds| relay.pause(NOW.time + Duration::from_secs(seconds)).as_millis());
    assert_eq!(pauses, [20, 150, 1_000]);
}

#[test]
fn only_a_message_that_is_at_fault_is_parked() {
    let refused = |why| Fate::Refused(Refusal::new(why, "a\0"));
    for (kind, attempts, fate, expected) in [
        (1, 0, Fate::Invalid(String::new()), Some(true)),
        (1, 0, rejected(), Some(true)),
        (1, 0, refused(Why::KeyReused), Some(true)),
        (0, 0, refused(Why::BadMessage), Some(false)),
        (0, 1, refused(Why::BadMessage), Some(true)),
        (1, 9, refused(Why::BadMessage), Some(false)),
        (0, 9, refused(Why::Newer), Some(false)),
        (0, 9, refused(Why::Overloaded), None),
    ] {
        let round = [7, 8].map(|number| InboxMessage { number, attempts, ..InboxMessage::default() });
        let parked = match relay(9).judge(NOW, kind, &round, &[Fate::Taken, fate.clone()]) {
            Some(InboxChange::Fail { number: 8, parked, error, .. }) if !error.contains('\0') => Some(parked),
            None => None,
            other => panic!("{fate:?} gives {other:?}"),
        };
        assert_eq!(parked, expected, "{fate:?} after {attempts} attempts");
    }
}

#[test]
fn an_undecodable_message_waits_as_long_as_a_message_from_a_child() {
    const DAY: u64 = 24 * 60;

    let fates = [Fate::Undecodable(String::new())];
    for (kind, attempts, minutes, parks) in
        [(0, 20, 59, false), (0, 20, 60, true), (0, 0, DAY, true), (1, 20, 14 * DAY, false), (1, 20, 15 * DAY, true)]
    {
        let now = Now { wall_ms: minutes * 60_000, ..NOW };
        let message = InboxMessage { attempts, ..<_>::default() };
        let change = relay(9).judge(now, kind, &[message], &fates).unwrap();
        assert!(matches!(change, InboxChange::Fail { retry_ms, .. } if retry_ms <= now.wall_ms + 300_000));
        assert_eq!(passed(&fates, &change), parks.then_some(1), "{change:?} after {minutes} minutes");
    }
}

#[test]
fn only_a_rejection_is_dropped_and_only_after_a_recent_count() {
    let mut relay = relay(9);
    let begins = [Fate::Taken, rejected(), rejected()].map(|fate| relay.begins_count(NOW.time, &[fate]));
    assert_eq!(begins, [false, true, false]);

    let backlog = |kind: &str, parked| InboxBacklog { kind: kind.to_owned(), parked, ..InboxBacklog::default() };
    relay.counted(NOW.time, &[backlog("j", 100_000), backlog("k", 99_999)]);

    let drops = |(kind, seconds, fate)| {
        let now = Now { time: NOW.time + Duration::from_secs(seconds), ..NOW };
        matches!(relay.judge(now, kind, &[InboxMessage::default()], &[fate]), Some(InboxChange::Drop(_)))
    };
    let cases = [(0, 9, rejected()), (0, 10, rejected()), (1, 0, rejected()), (0, 0, Fate::Invalid(String::new()))];
    assert_eq!(cases.map(drops), [true, false, false, false]);
}

#[test]
fn few_children_get_large_rounds_and_many_share_the_memory() {
    for (count, sizes) in [(1, 256 << 10..257 << 10), (200, 16 << 10..17 << 10)] {
        let mut relay = relay(1_000);
        let firsts = Vec::from_iter((0..count).map(|id| first("j", &id.to_string(), 9_000, 0)));
        let children = relay.polled(NOW, &firsts, |_, _| true);
        assert_eq!(children.len(), count);
        assert!(matches!(relay.read(&children), InboxRead::Next { bytes, .. } if sizes.contains(&bytes)));
    }
}
