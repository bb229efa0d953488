use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

#[path = "../../../../fuzz/bodies/values.rs"]
mod values;

mod carry;
mod deep;
mod errors;
mod fields;
mod large;
mod manual;
mod required;

fn named<T: Serialize + DeserializeOwned>(value: &T) -> Bytes {
    encode(value).unwrap()
}

fn plain<T: Serialize>(value: &T) -> Bytes {
    encode_bincode(value, limits::STATE).unwrap()
}

fn dense<T: Serialize>(value: &T) -> Vec<u8> {
    pack::write_dense(value, PACK_PREFIX.to_vec()).unwrap()
}

#[track_caller]
fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    let bytes = named(&value);
    assert!(has_mark(&bytes));
    assert_eq!(decode(&dense(&value)).as_ref(), Ok(&value));
    assert_eq!(decode(&bytes), Ok(value));
}

#[track_caller]
fn reads_bincode<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    let stored = bincode::serde::encode_to_vec(&value, bincode::config::standard()).unwrap();
    assert_eq!(plain(&value), stored);
    assert_eq!(decode(&stored), Ok(value));
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Tree {
    Leaf,
    Numbers(u8, i8, u64, i64, f32, f64),
    Fields { text: String, letter: char, flag: Option<bool>, blob: Bytes },
    List(Vec<Tree>),
    Map(BTreeMap<i32, Tree>),
}

fn trees() -> impl Strategy<Value = Tree> {
    let numbers = (any::<(u8, i8, u64, i64, f32, f64)>(), 0..64)
        .prop_map(|((a, b, c, d, e, f), shift)| Tree::Numbers(a, b, c >> shift, d >> shift, e, f));
    let fields = any::<(String, char, Option<bool>, Vec<u8>)>().prop_map(|(text, letter, flag, blob)| Tree::Fields {
        text,
        letter,
        flag,
        blob: blob.into(),
    });

    prop_oneof![Just(Tree::Leaf), numbers, fields].prop_recursive(2, 40, 20, |tree| {
        prop_oneof![
            prop::collection::vec(tree.clone(), 0..20).prop_map(Tree::List),
            prop::collection::btree_map(any::<i32>(), tree, 0..20).prop_map(Tree::Map),
        ]
    })
}

proptest! {
    #[test]
    fn encoding_matches_rmp_serde(tree in trees()) {
        assert_eq!(named(&tree)[PACK_PREFIX.len()..], rmp_serde::to_vec_named(&tree).unwrap());
        reads_bincode(tree.clone());
        round_trip(tree);
    }

    #[test]
    fn truncated_or_damaged_values_never_panic(tree in trees(), at: prop::sample::Index, byte: u8) {
        let mut bytes = named(&tree).to_vec();
        let at = at.index(bytes.len());
        assert!(decode::<Tree>(&bytes[..at]).is_err());
        bytes[at] = byte;
        let _ = decode::<Tree>(&bytes);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(32) })]

    #[test]
    fn all_forms_read_as_the_same_value(tree in trees(), bytes: Vec<u8>) {
        let value = (tree, bytes);
        for form in [dense(&value), sealed(&value).unwrap()] {
            assert_eq!(decode(&form).as_ref(), Ok(&value));
        }
    }

    #[test]
    fn the_fuzz_target_holds(tree in trees(), at: prop::sample::Index, byte: u8) {
        for mut bytes in [named(&tree).to_vec(), dense(&tree), sealed(&tree).unwrap(), plain(&tree).to_vec()] {
            values::run(&bytes);
            let at = at.index(bytes.len());
            bytes[at] = byte;
            values::run(&bytes);
        }
    }
}

#[test]
fn the_stored_form_is_fixed() {
    let bytes = named(&(Tree::List(vec![Tree::Leaf]), Some(()), u128::MAX, i128::MIN));
    let start = b"\xff\xc1\xfe\xff\x94\x81\xa4List\x91\xa4Leaf\xd4\x00\x01\xd8\x01";
    assert_eq!(bytes, [&start[..], &[0xff; 16], b"\xd8\x02\x80", &[0; 15]].concat());
}

#[test]
fn bincode_starting_with_the_prefix_decodes() {
    for byte in 0..=u8::MAX {
        reads_bincode(byte);
        reads_bincode((PACK_PREFIX[0], byte));
        reads_bincode((PACK_PREFIX, byte, "text".to_owned(), u64::MAX, 0xc1_u8, [0xc1_u8; 32]));
    }

    reads_bincode(());
    reads_bincode(PACK_PREFIX);
    reads_bincode(f64::from_bits(0x4000_0000_fffe_c1ff));
}

#[test]
fn type_mismatches_are_not_read_as_bincode() {
    let bytes = named(&"abc".to_owned());
    assert_eq!(bytes.len(), size_of::<f64>());
    assert!(decode::<f64>(&bytes).unwrap_err().to_string().contains("expected f64"));
}

#[test]
fn nested_options_and_large_values_round_trip() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Wrapped(Option<()>);

    round_trip([None, Some(None), Some(Some(None)), Some(Some(Some(1)))]);
    round_trip([None, Some(Wrapped(None)), Some(Wrapped(Some(())))]);
    round_trip([None, Some(Value::Null)]);
    round_trip((u128::MAX, 1_u128, i128::MIN, i128::MAX, -1_i128));
    for len in [300, 70_000] {
        round_trip(("x".repeat(len), Bytes::from(vec![1; len]), vec![Some(200_u8); len]));
        round_trip((0..len).map(|key| (key, ())).collect::<BTreeMap<_, _>>());
    }
}

#[test]
fn tagged_and_flattened_types_round_trip() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Ping,
        Login { from: IpAddr, key: Vec<u8>, name: Option<Option<String>>, tree: Tree },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(i64),
        Text(String),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        #[serde(flatten)]
        rest: BTreeMap<String, Value>,
    }

    let tree = Tree::List(vec![Tree::Leaf]);
    round_trip([Tagged::Ping, Tagged::Login { from: [127, 0, 0, 1].into(), key: vec![200], name: Some(None), tree }]);
    round_trip([Untagged::Number(-1), Untagged::Text("a".into())]);
    round_trip(Flat {
        note: None,
        rest: (0..20).map(|n| (n.to_string(), json!([n, null, 0.1, {"a": -1}]))).collect(),
    });
}

#[test]
fn nothing_may_be_left_over() {
    let value = ("text".to_owned(), 7_u32);
    for mut longer in [named(&value).to_vec(), plain(&value).to_vec()] {
        assert!(decode::<(String,)>(&longer).is_err());
        longer.push(0);
        assert!(matches!(decode::<(String, u32)>(&longer), Err(Error::Decode(_))));
    }
}

#[test]
fn claimed_lengths_and_depths_are_bounded() {
    #[derive(Debug, Deserialize)]
    struct Chain(#[expect(dead_code, reason = "only read by serde")] Option<Box<Chain>>);

    assert!(decode::<Vec<u64>>(&[&PACK_PREFIX[..], b"\xdd\xff\xff\xff\xff"].concat()).is_err());
    assert!(decode::<Value>(&[&PACK_PREFIX[..], &vec![0x91; 100_000], &[0]].concat()).is_err());
    assert!(decode::<Chain>(&named(&1)).is_err());
}

#[test]
fn large_or_deep_values_use_denser_forms() {
    let large = vec![200_u8; limits::PAYLOAD - 14];
    assert_eq!(decode(&named(&large)), Ok(large));
    let deep = (0..130).fold(Tree::Leaf, |tree, _| Tree::List(vec![tree]));
    assert_eq!(decode(&named(&deep)), Ok(deep));
    let floats = vec![0.5_f32; (limits::PAYLOAD - 20) / 4];
    assert_eq!(decode(&named(&floats)), Ok(floats));

    // As bincode this value would fit, but bincode cannot read a JSON value back.
    let json = json!("x".repeat(limits::PAYLOAD - 5));
    assert!(matches!(encode(&json), Err(Error::TooLarge { .. })));
}

#[test]
fn oversized_values_fail_to_encode() {
    let value = vec![7_u8; limits::PAYLOAD + 1];
    for encoded in [encode(&value), encode_bincode(&value, limits::PAYLOAD)] {
        assert!(matches!(encoded, Err(Error::TooLarge { .. })));
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Table<Row, Limit> {
    rows: Vec<Row>,
    limit: Limit,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Row {
    customer_number: u32,
    amount_in_cents: u32,
}

#[test]
fn large_values_keep_their_names() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Swapped {
        amount_in_cents: u64,
        customer_number: u32,
    }

    let table = Table {
        rows: vec![Row { customer_number: 1, amount_in_cents: 2 }; 20_000],
        limit: 60_u32,
    };
    let read: Table<Swapped, i64> = decode(&named(&table)).unwrap();
    assert_eq!((read.limit, read.rows.last()), (60, Some(&Swapped { amount_in_cents: 2, customer_number: 1 })));
}

#[test]
fn another_type_cannot_read_sealed_bincode() {
    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only read by serde")]
    struct Swapped {
        amount_in_cents: u32,
        customer_number: u32,
    }
    #[derive(Debug, Deserialize)]
    struct Renamed {
        customer_number: u32,
        amount_in_cents: u32,
    }

    let table = Table {
        rows: vec![Row { customer_number: 1, amount_in_cents: 2 }; 140_000],
        limit: 60_u32,
    };
    let bytes = named(&table);
    assert!(bytes[PACK_PREFIX.len()..].starts_with(&SEAL_HEADER));
    for error in [decode::<Table<Row, i64>>(&bytes).unwrap_err(), decode::<Table<Swapped, u32>>(&bytes).unwrap_err()] {
        assert!(error.to_string().ends_with("this is another type"), "{error}");
    }
    let read: Table<Renamed, u32> = decode(&bytes).unwrap();
    assert_eq!((read.limit, read.rows[0].customer_number, read.rows[0].amount_in_cents), (60, 1, 2));
}

#[test]
fn the_denser_forms_are_fixed() {
    let value = (Table { rows: vec![200_u8; 17], limit: Tree::List(vec![Tree::Leaf]) }, Some(-1_i8));
    let table = b"\xff\xc1\xfe\xff\xc7\x00\x04\x93\x91\xa4Leaf\x91\xa4List\x92\xa4rows\xa5limit";
    let bytes = [&table[..], b"\x92\xc1\x02\xc7\x11\x03", &[200; 17], b"\xc1\x01\x91\xc1\xff\xff"].concat();
    assert_eq!(dense(&value), bytes);

    let fingerprint = 0xfe12_188f_71b7_2c57_u64.to_be_bytes();
    let bytes = [&b"\xff\xc1\xfe\xff\xd7\x10"[..], &fingerprint, &[17], &[200; 17], b"\x03\x01\x00\x01\xff"].concat();
    assert_eq!(sealed(&value), Some(bytes));
}

#[test]
fn dense_values_may_have_many_names() {
    struct Variant(&'static str);
    impl Serialize for Variant {
        fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            if self.0.ends_with('0') {
                to.serialize_unit_variant("", 0, self.0)
            } else {
                to.serialize_newtype_variant("", 0, self.0, &1)
            }
        }
    }

    let value = Vec::from_iter((0..300).map(|n| Variant(n.to_string().leak())));
    assert_eq!(decode(&dense(&value)), Ok(serde_json::to_value(&value).unwrap()));
}

#[test]
fn arrays_of_bytes_keep_their_types() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Level(u16);

    round_trip((vec![Level(200); 40], vec![Some(200_i64); 40], [200_u8; 32], Value::from(vec![200; 40])));
    assert!(decode::<[u8; 31]>(&dense(&[200_u8; 32])).is_err());
}

#[test]
fn blobs_and_arrays_of_bytes_read_each_other() {
    let blob = Bytes::from_static(&[1, 200]);
    let array = vec![1_u8, 200];
    assert_eq!(decode(&named(&blob)), Ok(array.clone()));
    assert_eq!(decode(&named(&blob)), Ok([1_u8, 200]));
    assert_eq!(decode(&named(&array)), Ok(blob));
}

#[test]
fn raw_json_is_read_back() {
    let raw = serde_json::value::RawValue::from_string("{\"a\": [1]}".to_owned()).unwrap();
    for bytes in [named(&raw).to_vec(), dense(&raw)] {
        assert_eq!(decode::<Box<serde_json::value::RawValue>>(&bytes).unwrap().get(), raw.get());
    }
}

#[test]
fn bincode_cannot_overflow_the_stack_or_loop() {
    #[derive(Debug, Deserialize)]
    struct Chain(#[expect(dead_code, reason = "only read by serde")] Option<Box<Chain>>);

    let nested = |level: &[u8], levels| [level.repeat(levels), vec![0]].concat();
    assert!(decode::<Tree>(&nested(&[3, 1], 130)).is_ok());
    for error in [
        decode::<Tree>(&nested(&[3, 1], 200_000)).unwrap_err(),
        decode::<Tree>(&nested(&[4, 1, 0], 150_000)).unwrap_err(),
        crate::__private::decode_large::<Chain>(&nested(&[1], 500_000)).unwrap_err(),
    ] {
        assert!(error.to_string().ends_with("nested too deeply"), "{error}");
    }
    let endless = decode::<Vec<()>>(b"\xfd\xff\xff\xff\xff\xff\xff\xff\x7f").unwrap_err();
    assert!(endless.to_string().ends_with("too many elements"), "{endless}");
}

#[test]
fn deep_states_are_readable_or_refused() {
    let state = |levels| (0..levels).fold(json!(1), |inner, _| Value::Array(vec![inner]));
    assert_eq!(decode_state(&encode_state(&state(300)).unwrap()), Ok(state(300)));
    let refused = encode_state(&Endless).unwrap_err();
    assert!(refused.to_string().ends_with("nested more than 1024 levels deep"), "{refused}");
}

/// A list that contains itself.
struct Endless;

impl Serialize for Endless {
    fn serialize<S: serde::Serializer>(&self, writer: S) -> Result<S::Ok, S::Error> {
        writer.collect_seq([Endless])
    }
}

#[test]
fn a_state_that_fits_only_as_bincode_is_written() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Chain(Vec<Chain>);

    let state = (0..1_030).fold(Chain(Vec::new()), |inner, _| Chain(vec![inner]));
    assert!(encode_named(&state, limits::STATE).is_err());
    let bytes = encode_state(&state).unwrap();
    assert_eq!(bytes, plain(&state));
}

#[test]
fn both_forms_name_their_ignored_fields_once() {
    #[derive(Serialize)]
    struct Old {
        kept: u8,
        gone: Inner,
    }

    #[derive(Serialize)]
    struct Inner {
        deeper: u8,
    }

    #[derive(Debug, serde::Deserialize)]
    struct New {
        kept: u8,
    }

    let old = [1, 2].map(|kept| Old { kept, gone: Inner { deeper: 0 } });
    let prefix = || crate::PACK_PREFIX.to_vec();
    for bytes in [crate::pack::write(&old, prefix()), crate::pack::write_dense(&old, prefix())] {
        let (new, ignored) = crate::__private::decode_large_with_ignored::<[New; 2]>(&bytes.unwrap()).unwrap();
        assert_eq!((new.map(|it| it.kept), ignored.names), ([1, 2], vec!["gone".to_owned()]));
    }
}
