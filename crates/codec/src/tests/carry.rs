//! Where the unknown field `x` stands after a change.

use super::*;
use crate::carry::{Names, Obstacle, carry};

/// The value as a type reads it that lacks `x` and `old`.
fn known(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(known).collect(),
        Value::Object(entries) => {
            let entries = entries.iter().filter(|(name, _)| *name != "x" && *name != "old");
            entries.map(|(name, value)| (name.clone(), known(value))).collect()
        }
        scalar => scalar.clone(),
    }
}

fn carried_from(stored: &Value, read: &Value, changed: &Value) -> Result<Value, Obstacle> {
    let [stored, read, changed] = [stored, read, changed].map(|value| encode_state(value).unwrap());
    let names = Names { carried: &["x"], dropped: &["old"] };
    carry(&stored, &read, &changed, names).map(|bytes| decode(&bytes).unwrap())
}

#[test]
fn a_field_stays_with_its_struct() {
    let a = json!({"n": 1, "x": "a"});
    let b = json!({"n": 2, "x": "b"});
    let twin = json!({"n": 1, "x": "twin"});

    for (stored, expected) in [
        // A known field changes, is cleared, or is omitted. A blank value counts too.
        (json!({"n": 1, "m": 2, "x": 0, "old": 3}), json!({"n": null, "x": 0})),
        (json!({"in": {"n": 1, "x": {"deep": [1]}}}), json!({"in": {"n": 5, "x": {"deep": [1]}}})),
        // An entry of a map changes, comes or goes.
        (json!({"a": a, "b": b}), json!({"a": a, "b": {"n": 7, "x": "b"}, "c": {"n": 8}})),
        (json!({"a": a, "b": b}), json!({"b": {"n": 7, "x": "b"}})),
        (json!({"a": a}), json!({"a": null})),
        (json!({"Open": a}), json!({"Paid": {"cents": 1}})),
        // The items of a list are reordered, come or go.
        (json!([a, b]), json!([b, {"n": 3}, a])),
        (json!([a, {"n": 2, "x": "b", "old": 1}]), json!([b])),
        (json!([a, twin]), json!([a, twin, {"n": 1}])),
        (json!([a, a, b]), json!([b, a])),
        (json!([a, 1]), json!([a, 2])),
        // A blank value is not worth a refusal.
        (json!([{"n": 1, "x": 0}]), json!([{"n": 2}])),
    ] {
        assert_eq!(carried_from(&stored, &known(&stored), &known(&expected)), Ok(expected), "{stored}");
    }
}

#[test]
fn a_field_in_an_uncertain_place_is_not_carried() {
    let a = json!({"n": 1, "x": "a"});
    let b = json!({"n": 2, "x": "b"});
    let uncertain = Err(Obstacle::Uncertain(vec!["x".to_owned()]));

    for (stored, changed) in [
        // An item was edited or replaced.
        (json!([a, b]), json!([{"n": 1}, {"n": 3}])),
        // One of two equal items is gone.
        (json!([a, {"n": 1, "x": "twin"}]), json!([{"n": 1}])),
        // A struct has moved.
        (json!({"open": [a], "done": []}), json!({"open": [], "done": [{"n": 1}]})),
        (json!({"a": a}), json!({"b": {"n": 9}})),
        (json!({"Open": a}), json!({"Paid": {"n": 1}})),
        (json!({"a": a, "b": b}), json!({"a": {"n": 2}, "b": {"n": 1}})),
        (json!({"now": a, "last": {"n": 0}}), json!({"now": {"n": 5}, "last": {"n": 1}})),
    ] {
        assert_eq!(carried_from(&stored, &known(&stored), &changed), uncertain, "{stored}");
    }

    let under_alias = json!({"items": [{"n": 1}]});
    assert_eq!(carried_from(&json!({"lines": [a]}), &under_alias, &under_alias), uncertain);
}

#[test]
fn the_items_of_a_set_keep_their_fields_in_any_order() {
    let stored = json!([{"n": 1, "x": "a"}, {"n": 2, "x": "b"}]);
    let read = json!([{"n": 2}, {"n": 1}]);
    assert_eq!(carried_from(&stored, &read, &read), Ok(json!([{"n": 2, "x": "b"}, {"n": 1, "x": "a"}])));
}

#[test]
fn a_dense_value_carries_nothing() {
    let plain = encode_state(&json!({"n": 1})).unwrap();
    let names = Names { carried: &["x"], dropped: &[] };
    assert_eq!(carry(&dense(&json!({"n": 1, "x": 2})), &plain, &plain, names), Err(Obstacle::NotPlain));
}
