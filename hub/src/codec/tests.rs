use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::IpAddr;

use proptest::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

fn named<T: Serialize + DeserializeOwned>(value: &T) -> Bytes {
    encode(value, Encoding::MessagePack).unwrap()
}

#[track_caller]
fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    let bytes = named(&value);
    assert_eq!(Encoding::of(&bytes), Encoding::MessagePack);
    assert_eq!(decode(&bytes), Ok(value));
}

#[track_caller]
fn reads_bincode<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T) {
    let stored = bincode::serde::encode_to_vec(&value, bincode::config::standard()).unwrap();
    assert_eq!(encode(&value, Encoding::Bincode).unwrap(), stored);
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
        assert_eq!(named(&tree)[MARK.len()..], rmp_serde::to_vec_named(&tree).unwrap());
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

#[test]
fn the_stored_form_is_fixed() {
    let bytes = named(&(Tree::List(vec![Tree::Leaf]), Some(()), u128::MAX, i128::MIN));
    let start = b"\xff\xc1\xfe\xff\x94\x81\xa4List\x91\xa4Leaf\xd4\x00\x01\xd8\x01";
    assert_eq!(bytes, [&start[..], &[0xff; 16], b"\xd8\x02\x80", &[0; 15]].concat());
}

#[test]
fn bincode_starting_with_the_mark_decodes() {
    for byte in 0..=u8::MAX {
        reads_bincode(byte);
        reads_bincode((MARK[0], byte));
        reads_bincode((MARK, byte, "text".to_owned(), u64::MAX, 0xc1_u8, [0xc1_u8; 32]));
    }
    reads_bincode(());
    reads_bincode(MARK);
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
    round_trip(Flat { note: None, rest: (0..20).map(|n| (n.to_string(), json!([n, null, 0.1, {"a": -1}]))).collect() });
}

#[test]
fn nothing_may_be_left_over() {
    for encoding in [Encoding::MessagePack, Encoding::Bincode] {
        let mut longer = encode(&("text".to_owned(), 7_u32), encoding).unwrap().to_vec();
        assert!(decode::<(String,)>(&longer).is_err());
        longer.push(0);
        assert!(matches!(decode::<(String, u32)>(&longer), Err(CodecError::Decode(_))));
    }
}

#[test]
fn claimed_lengths_and_depths_are_bounded() {
    #[derive(Debug, Deserialize)]
    struct Chain(#[expect(dead_code, reason = "only read by serde")] Option<Box<Chain>>);

    assert!(decode::<Vec<u64>>(&[&MARK[..], b"\xdd\xff\xff\xff\xff"].concat()).is_err());
    assert!(decode::<Value>(&[&MARK[..], &vec![0x91; 100_000], &[0]].concat()).is_err());
    assert!(decode::<Chain>(&named(&1)).is_err());
}

#[test]
fn large_or_deep_values_use_bincode() {
    let large = vec![200_u8; limits::PAYLOAD - 5];
    assert_eq!(decode(&named(&large)), Ok(large));
    let deep = (0..130).fold(Tree::Leaf, |tree, _| Tree::List(vec![tree]));
    assert_eq!(decode(&named(&deep)), Ok(deep));
    // As bincode this value would fit, but bincode cannot read a JSON value back.
    let json = json!("x".repeat(limits::PAYLOAD - 5));
    assert!(matches!(encode(&json, Encoding::MessagePack), Err(CodecError::TooLarge { .. })));
}

#[test]
fn oversized_values_fail_to_encode() {
    for encoding in [Encoding::MessagePack, Encoding::Bincode] {
        assert!(matches!(encode(&vec![7_u8; limits::PAYLOAD + 1], encoding), Err(CodecError::TooLarge { .. })));
    }
}
