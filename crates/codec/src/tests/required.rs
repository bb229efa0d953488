//! A reader refuses a message whose required argument it would ignore.

use super::*;
use crate::parameters::{self, Parameter, Signature, Style};

const AMOUNT: Parameter = Parameter::of::<u8>("amount");
const CURRENCY: Parameter = Parameter::of::<String>("currency");
const NOTE: Parameter = Parameter::of::<Option<u8>>("note");

/// Defines a release of the method `pay`, as a module with `Message` and `SIGNATURES`.
macro_rules! releases {
    ($($module:ident: $style:ident $parameters:tt => $variant:tt;)*) => {$(
        mod $module {
            use super::*;

            #[derive(Debug, PartialEq, Serialize, Deserialize)]
            pub(super) enum Message {
                #[serde(rename = "pay")]
                Pay $variant,
            }

            pub(super) const SIGNATURES: &[Signature] =
                &[Signature { names: &["pay"], style: Style::$style, parameters: &$parameters }];
        }
    )*};
}

releases! {
    one: Usual [AMOUNT] => (u8);
    noted: Usual [AMOUNT, NOTE] => { amount: u8, note: Option<u8> };
    priced: Usual [AMOUNT, CURRENCY] => { amount: u8, currency: String };
    defaulted: Usual [AMOUNT, CURRENCY.with_default()] => { amount: u8, #[serde(default)] currency: String };
    full: Usual [AMOUNT, CURRENCY, NOTE] => { amount: u8, currency: String, note: Option<u8> };
    tuple_one: Tuple [AMOUNT] => (u8);
    tuple_noted: Tuple [AMOUNT, NOTE] => (u8, Option<u8>);
    tuple_priced: Tuple [AMOUNT, CURRENCY] => (u8, String);
    tuple_full: Tuple [AMOUNT, CURRENCY, NOTE] => (u8, String, Option<u8>);
}

macro_rules! sent {
    ($module:ident $content:tt) => {
        parameters::encode_message(&$module::Message::Pay $content, $module::SIGNATURES).unwrap()
    };
}

/// The argument that the reader has ignored, or its error.
macro_rules! read {
    ($bytes:expr => $module:ident) => {
        match parameters::decode::<$module::Message>(&$bytes, $module::SIGNATURES) {
            Ok(decoded) => decoded.ignored.unwrap_or_default(),
            Err(error) => error.to_string(),
        }
    };
}

fn refusal(argument: &str) -> String {
    Error::Decode(parameters::required_argument(argument)).to_string()
}

fn yen() -> String {
    "JPY".to_owned()
}

#[test]
fn a_required_argument_is_refused_and_an_optional_one_is_named() {
    let currency = "the argument `currency`";
    let note = "the argument `note`";
    let full = sent!(full { amount: 5, currency: yen(), note: Some(1) });
    assert_eq!(read!(full => one), refusal(currency));
    assert_eq!(read!(full => noted), refusal(currency));
    assert_eq!(read!(full => priced), note);
    assert_eq!(read!(full => full), "");

    assert_eq!(read!(sent!(noted { amount: 5, note: Some(0) }) => one), note);
    assert_eq!(read!(sent!(noted { amount: 5, note: None }) => one), "");
    assert_eq!(read!(sent!(defaulted { amount: 5, currency: yen() }) => noted), currency);

    let full = sent!(tuple_full(5, yen(), Some(1)));
    assert_eq!(read!(full => tuple_one), refusal("argument 2"));
    assert_eq!(read!(full => tuple_priced), "argument 3");
    assert_eq!(read!(sent!(tuple_priced(5, yen())) => tuple_one), refusal("argument 2"));
    assert_eq!(read!(sent!(tuple_noted(5, Some(1))) => tuple_one), "argument 2");
}

#[test]
fn a_method_without_parameters_refuses_a_required_argument() {
    #[derive(Debug, Deserialize)]
    enum Bare {
        #[serde(rename = "pay")]
        Pay,
    }

    let signatures = [Signature { names: &["pay"], style: Style::Usual, parameters: &[] }];
    let read = parameters::decode::<Bare>(&sent!(one(5)), &signatures);
    assert_eq!(read.unwrap_err().to_string(), refusal("an argument"));
}

#[test]
fn a_reader_without_signatures_refuses_a_required_argument_too() {
    let error = decode::<noted::Message>(&sent!(priced { amount: 5, currency: yen() })).unwrap_err();
    assert_eq!(error.to_string(), refusal("the argument `currency`"));
}

#[test]
fn a_message_without_marks_is_read_and_its_surplus_is_named() {
    let stored = named(&priced::Message::Pay { amount: 5, currency: yen() });
    assert_eq!(read!(stored => one), "the argument `currency`");
    assert_eq!(read!(stored => noted), "the argument `currency`");
}

#[test]
fn any_reader_of_message_pack_reads_a_marked_message_as_the_same_value() {
    let value = |bytes: Bytes| rmp_serde::from_slice::<Value>(&bytes[PACK_PREFIX.len()..]).unwrap();
    assert_eq!(value(sent!(one(5))), json!({"pay": 5}));
    assert_eq!(
        value(sent!(priced { amount: 5, currency: yen() })),
        json!({"pay": {"amount": 5, "currency": "JPY"}})
    );
    assert_eq!(value(sent!(tuple_priced(5, yen()))), json!({"pay": [5, "JPY"]}));
    assert_eq!(value(sent!(tuple_full(5, yen(), None))), json!({"pay": [5, "JPY", null]}));
}

#[test]
fn a_message_at_its_limit_keeps_its_marks_in_the_dense_form() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Long {
        #[serde(rename = "pay")]
        Pay { amount: u8, currency: Vec<u8> },
    }

    let message = Long::Pay { amount: 5, currency: vec![200; 100] };
    let plain_len = named(&message).len();
    for limit in [plain_len, plain_len - 1] {
        let bytes = parameters::encode_named(&message, priced::SIGNATURES, limit).unwrap();
        assert_eq!(decode(&bytes).as_ref(), Ok(&message));
        assert_eq!(read!(bytes => one), refusal("the argument `currency`"));
    }
}

#[test]
fn the_manual_shows_the_marks() {
    for bytes in [sent!(one(5)), sent!(noted { amount: 5, note: Some(1) }), sent!(tuple_priced(5, yen()))] {
        let cell = manual::cell(&bytes[PACK_PREFIX.len()..]);
        assert!(manual::PAGE.contains(&cell), "the page lacks{cell}");
    }
}
