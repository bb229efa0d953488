//! Shows the checks on durable children failing, on forged histories.

use bytes::Bytes;
use process_hub_durable::__private::simulation::{Applied, Asked, CallName, Cause, Ended, Order, Tables, key, removal};
use process_hub_durable::InboxMessage;
use process_hub_durable::store::{Key, Version};

use super::mail::Mail;
use super::moments::{Contents, Moments, stored_by_child};
use super::oracle::Oracle;
use crate::failure::Promise;
use crate::invariants::Verdict;

const CALL: CallName = CallName::Numbered(1, 1);

fn child() -> Key {
    key("hub", "kind", "a".parse().unwrap())
}

fn turn(message: &'static str, orders: Vec<Order>) -> Applied {
    Applied {
        cause: Cause::Call(CALL, message.into()),
        before: None,
        after: None,
        orders,
        reply: None,
        kept_until_ms: 0,
    }
}

fn broken(verdict: Verdict) -> Option<Promise> {
    verdict.err().map(|(promise, _)| promise)
}

/// Lands a write that has this turn, and leaves no record.
fn land(oracle: &mut Oracle, turn: Applied) -> Option<Promise> {
    oracle.writing(Version([1; 16]), vec![turn]);
    broken(oracle.landed(&removal(child(), Version([1; 16])), None))
}

#[test]
fn a_call_must_be_stored_before_its_reply_and_only_once() {
    let mut oracle = Oracle::default();
    let call = oracle.began(&child(), Asked::Call(CALL, Bytes::new()));
    assert_eq!(broken(oracle.ended(call, Ended::Done(None))), Some(Promise::NoCallLost));
    assert_eq!(land(&mut oracle, turn("", vec![])), None);
    assert_eq!(broken(oracle.ended(call, Ended::Done(None))), None);
    assert_eq!(land(&mut oracle, turn("", vec![])), Some(Promise::AppliedOnce));
    assert_eq!(broken(oracle.ended(call, Ended::Error(String::new(), false))), Some(Promise::AppliedOnce));
}

#[test]
fn a_write_must_keep_the_state_and_the_alarms_of_its_turn() {
    let with_state = Applied { after: Some("state".into()), ..turn("", vec![]) };
    assert_eq!(land(&mut Oracle::default(), with_state), Some(Promise::NoCallLost));
    let with_alarm = turn("", vec![Order::SetAlarm { name: "alarm".into(), at_ms: 1 }]);
    assert_eq!(land(&mut Oracle::default(), with_alarm), Some(Promise::AlarmsFire));
}

#[test]
fn a_query_must_read_the_stored_state() {
    for (state, expected) in [(None, None), (Some(Bytes::from("other")), Some(Promise::NoStaleQuery))] {
        let mut oracle = Oracle::default();
        let query = oracle.began(&child(), Asked::Query(Bytes::new()));
        oracle.queried(&child(), &Bytes::new(), state.as_ref(), &Bytes::new());
        assert_eq!(broken(oracle.ended(query, Ended::Done(Some(Bytes::new())))), expected);
    }
}

#[test]
fn committed_messages_must_take_effect_once_and_in_order() {
    let mut mail = Mail::default();
    for message in ["first", "second"] {
        let number = mail.tick();
        mail.committed(number, child(), None, message.into());
    }

    let verdicts = ["second", "first", "first"].map(|message| broken(mail.stored(&child(), &turn(message, vec![]))));
    assert_eq!(verdicts, [Some(Promise::InboxInOrder), None, Some(Promise::AppliedOnce)]);
    assert_eq!(broken(mail.at_rest(&Tables::default().inbox)), Some(Promise::NoCallLost));
}

#[test]
fn a_backup_must_equal_the_store_at_some_moment() {
    let mut tables = Tables::default();
    let mut message = InboxMessage::default();
    message.kind = "kind".to_owned();
    message.id = "a".to_owned();
    tables.inbox.0.insert(("hub".into(), 1), message);
    assert_eq!(broken(Moments::new(&tables).check(&stored_by_child(&tables))), None);
    assert_eq!(broken(Moments::new(&tables).check(&Contents::new())), Some(Promise::ConsistentBackup));
}
