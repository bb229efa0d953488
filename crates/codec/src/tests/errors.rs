//! The errors of a decoder name types, fields and methods, and no values.

use super::*;

#[derive(Debug, Serialize, Deserialize)]
enum Plan {
    Free,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Card { number: u64 },
}

/// Quotes its input, as the parsers of many libraries do.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct Email;

impl TryFrom<String> for Email {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Err(format!("'{text}' is no address"))
    }
}

#[derive(Debug, Deserialize)]
#[expect(dead_code, reason = "no value is ever decoded")]
struct Login {
    name: String,
}

#[track_caller]
fn problem<T: DeserializeOwned + Debug>(value: Value) -> String {
    let Err(Error::Decode(problem)) = decode::<T>(&encode(&value).unwrap()) else { panic!("{value} fits") };
    problem
}

#[test]
fn no_error_quotes_a_value() {
    let secret = "hunter2, expected `x`";
    assert_eq!(problem::<u8>(json!(secret)), "invalid type: string, expected u8");
    assert_eq!(problem::<u8>(json!(4711)), "invalid value: integer, expected u8");
    assert_eq!(problem::<String>(json!(47.5)), "invalid type: floating point, expected a string");
    assert_eq!(problem::<IpAddr>(json!(true)), "invalid type: boolean, expected IP address");
    assert_eq!(problem::<Tagged>(json!({"type": "Card", "number": secret})), "invalid type: string, expected u64");
    assert_eq!(problem::<Vec<Plan>>(json!([secret])), "unknown variant, expected `Free`");
    assert_eq!(problem::<Vec<Email>>(json!([secret])), "'…' is no address");

    let bincode = encode_bincode(&4711_u32, 99).unwrap();
    assert!(!decode::<Plan>(&bincode).unwrap_err().to_string().contains("4711"));
}

#[test]
fn an_error_names_the_method_or_the_field() {
    assert_eq!(problem::<Plan>(json!("Renew")), "unknown variant `Renew`, expected `Free`");
    assert_eq!(problem::<Vec<Plan>>(json!([{"Renew": 1}])), "unknown variant `Renew`, expected `Free`");
    assert_eq!(problem::<Login>(json!({"user": "name"})), "missing field `name`");
}
