//! The rarer forms in which a node gets the arguments of another release.

use process_hub::__private::layer::{self, Signature, encode};
use process_hub::CodecError;
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Line {
    a_long_name_that_the_dense_form_has_only_once: u8,
}

#[derive(Default)]
struct Few;

#[process_hub::child(kind = "lines")]
impl Few {
    #[call]
    fn put(&mut self, _lines: Vec<Line>) {}

    #[call]
    fn find(&mut self, _filter: Option<Search>) {}

    #[call]
    fn kind(&mut self, r#type: Option<u8>) -> Option<u8> {
        r#type
    }

    #[call]
    fn add(&mut self, _points: u8, _times: u8) {}
}

#[derive(Default)]
struct More;

#[process_hub::child(kind = "lines")]
impl More {
    #[call]
    fn put(&mut self, _lines: Vec<Line>, _note: Option<String>) {}

    #[call]
    fn find(&mut self, _line: Option<Sparse>, _count: Option<u32>) {}

    #[call]
    fn kind(&mut self, #[serde(rename = "type")] _sort: Option<u8>, _note: Option<String>) {}

    #[call]
    fn add(&mut self, _points: u8, _times: u8, #[serde(default)] _bonus: u8) {}
}

/// Has a field with the name of the parameter that takes it.
#[derive(Serialize, Deserialize)]
struct Search {
    filter: Option<String>,
    count: u32,
}

#[derive(Serialize, Deserialize)]
struct Sparse {
    limit: Option<u32>,
}

fn decode_request<T: serde::de::DeserializeOwned>(bytes: &[u8], signatures: &[Signature]) -> Result<T, CodecError> {
    layer::decode_request(bytes, signatures).map(|decoded| decoded.value)
}

#[test]
fn the_dense_form_is_read_across_a_new_parameter() {
    let lines =
        || Vec::from_iter((0..100).map(|number| Line { a_long_name_that_the_dense_form_has_only_once: number }));

    // Only the dense form fits this limit.
    let few = encode(&FewMessage::Put(lines()), 1_000).unwrap();
    let more = encode(&MoreMessage::Put { lines: lines(), note: Some("x".into()) }, 1_000).unwrap();

    let read = decode_request(&few, More::__MESSAGES);
    assert!(matches!(read, Ok(MoreMessage::Put { lines: read, note: None }) if read == lines()));
    assert!(matches!(decode_request(&more, Few::__MESSAGES), Ok(FewMessage::Put(read)) if read == lines()));
}

#[test]
fn a_value_of_a_changed_type_is_not_taken_for_another_layout() {
    #[derive(Serialize)]
    #[serde(rename_all = "lowercase")]
    enum Changed {
        Find { filter: (), line: (), count: &'static str },
    }

    // `Few` could take the nil under `filter` for its argument, and `More` the whole map for a `Sparse`.
    let changed = encode(&Changed::Find { filter: (), line: (), count: "many" }, usize::MAX).unwrap();
    assert!(decode_request::<FewMessage>(&changed, Few::__MESSAGES).is_err());
    assert!(decode_request::<MoreMessage>(&changed, More::__MESSAGES).is_err());
}

#[test]
fn a_parameter_with_a_default_is_not_required() {
    let message = MoreMessage::Add { points: 1, times: 2, bonus: 3 };
    let more = layer::encode_request(&message, More::__MESSAGES, usize::MAX).unwrap();
    assert!(matches!(decode_request(&more, Few::__MESSAGES), Ok(FewMessage::Add { points: 1, times: 2 })));
}

#[test]
fn a_parameter_is_found_under_its_written_name() {
    let few = encode(&FewMessage::Kind(Some(3)), usize::MAX).unwrap();
    let more = encode(&MoreMessage::Kind { sort: Some(3), note: None }, usize::MAX).unwrap();
    assert!(matches!(
        decode_request(&few, More::__MESSAGES),
        Ok(MoreMessage::Kind { sort: Some(3), note: None })
    ));
    assert!(matches!(decode_request(&more, Few::__MESSAGES), Ok(FewMessage::Kind(Some(3)))));
}
