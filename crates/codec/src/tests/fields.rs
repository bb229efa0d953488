//! Which states look as if a release had renamed a field.

use std::collections::HashSet;

use super::*;
use crate::fields::Difference;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Cart {
    voucher: Option<u32>,
    #[serde(alias = "lines")]
    items: Vec<Item>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    #[serde(skip_deserializing)]
    cache: BTreeMap<String, u8>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Item {
    Tea { grams: Option<u32> },
}

/// The unknown fields, and whether a field is missing. The plain and the dense form must agree.
#[track_caller]
fn difference<T: Serialize + DeserializeOwned>(stored: &impl Serialize) -> (Vec<String>, bool) {
    let [plain, dense] = [encode_state(stored).unwrap().to_vec(), dense(stored)].map(|bytes| {
        let (value, skipped) = decode_large_with_ignored::<T>(&bytes).unwrap();
        Difference::of_state(&bytes, &value, &skipped)
    });

    assert_eq!(plain, dense);
    (plain.unknown, plain.lacks_field)
}

#[test]
fn unknown_and_missing_fields_are_found() {
    let tea = json!({"type": "Tea", "grams": 5});
    let cases: [(_, &[&str], _); 11] = [
        // An alias, a field that is skipped when empty, and one that is never read.
        (json!({"voucher": 1, "lines": [tea], "cache": {"a": 1}}), &[], false),
        (json!({"voucher": 1, "items": [], "notes": [], "cache": {}}), &[], false),
        // A later release has added a field, or an earlier one lacks a field.
        (json!({"voucher": 1, "lines": [], "cache": {}, "gift": {"to": "Ann"}}), &["gift"], false),
        (json!({"items": [], "cache": {}}), &[], true),
        // Renames.
        (json!({"coupon": 7, "items": [], "cache": {}}), &["coupon"], true),
        (json!({"coupon": 7, "lines": [], "notes": [], "cache": {}}), &["coupon"], true),
        (json!({"voucher": 1, "lines": [{"type": "Tea", "weight": 5}], "cache": {}}), &["weight"], true),
        // Only a blank value is no loss, unless another default would replace it.
        (json!({"coupon": null, "items": [], "cache": {}}), &[], true),
        (
            json!({"voucher": 1, "gift": {"code": "", "uses": [0], "is_used": false}, "items": [], "cache": {}}),
            &[],
            false,
        ),
        (
            json!({"voucher": 1, "gift": {"code": "", "uses": [-1]}, "items": [], "cache": {}}),
            &["gift"],
            false,
        ),
        (
            json!({"coupon": {"code": "", "uses": [0], "is_used": false}, "items": [], "cache": {}}),
            &["coupon"],
            true,
        ),
    ];

    for (stored, unknown, lacks_field) in cases {
        let (found, is_lacking) = difference::<Cart>(&stored);
        assert_eq!(
            (Vec::from_iter(found.iter().map(String::as_str)), is_lacking),
            (unknown.to_vec(), lacks_field),
            "{stored}"
        );
    }
}

#[test]
fn a_rename_is_found_among_many_keys_and_in_a_flattened_struct() {
    #[derive(Serialize)]
    struct Old {
        coupon: u32,
    }

    #[derive(Serialize, Deserialize)]
    struct New {
        #[serde(flatten)]
        cart: Cart,
    }

    let carts = BTreeMap::from_iter((0..1_000).map(|number| (format!("c{number}"), Old { coupon: number / 999 })));
    assert_eq!(difference::<BTreeMap<String, New>>(&carts), (vec!["coupon".to_owned()], true));
}

#[test]
fn the_order_of_a_set_makes_no_field_look_missing() {
    #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
    struct Seat {
        number: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        guest: Option<u32>,
    }

    let seat = |number: u32| match number % 2 {
        0 => json!({"number": number, "is_paid": true}),
        _ => json!({"number": number, "guest": 1, "is_paid": true}),
    };
    let seats = Vec::from_iter((0..100).map(seat));
    assert_eq!(difference::<HashSet<Seat>>(&seats), (vec!["is_paid".to_owned()], false));
}

#[test]
fn an_embedded_node_refuses_a_renamed_field_until_it_retires_that() {
    let renamed = encode_state(&json!({"coupon": 7, "notes": ["kept"]})).unwrap();
    let error = decode_state::<Cart>(&renamed).unwrap_err().to_string();
    assert!(error.contains("`coupon`") && error.contains("`decode_state_without`"), "{error}");
    assert_eq!(decode_state_without::<Cart>(&renamed, &["coupon"]).unwrap().notes, ["kept"]);

    let extended = encode_state(&json!({"voucher": 1, "items": [], "cache": {}, "gift": 2})).unwrap();
    assert_eq!(decode_state::<Cart>(&extended).unwrap().voucher, Some(1));
}

#[test]
fn a_renamed_blank_value_is_not_replaced_by_another_default() {
    fn is_refused<T: Default + Serialize + DeserializeOwned>(blank: Value) -> bool {
        #[derive(Serialize, Deserialize)]
        struct Wallet<T: Default> {
            #[serde(default)]
            points: T,
        }

        let stored = encode_state(&json!({"credits": blank})).unwrap();
        assert!(decode_state_without::<Wallet<T>>(&stored, &["credits"]).is_ok());
        decode_state::<Wallet<T>>(&stored).is_err_and(|error| error.to_string().contains("`credits`"))
    }

    #[derive(Serialize, Deserialize)]
    struct Ten(u32);

    impl Default for Ten {
        fn default() -> Self {
            Self(10)
        }
    }

    assert!(is_refused::<Ten>(json!(0)));
    assert!(is_refused::<Option<u32>>(json!(0)));
    assert!(is_refused::<Vec<u32>>(json!([0, 0])));

    assert!(!is_refused::<u32>(json!(0)));
    assert!(!is_refused::<Option<u32>>(json!(null)));
    assert!(!is_refused::<(u32, bool)>(json!([0, false])));
    assert!(!is_refused::<String>(json!(false)));
}
