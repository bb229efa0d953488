//! Parses the JSON body of a request.

use serde::de::DeserializeOwned;

use super::error::SEE_DOCUMENT;
use crate::http::error::ApiError;
use crate::shared::{exact, text};

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let malformed =
        |problem| ApiError::bad_request("malformed_json", format!("the body is not JSON: {problem}"), "send one value");
    let text = if body.is_empty() {
        "null"
    } else {
        text::decode(body).map_err(|it| malformed(it.to_string()))?
    };

    if let Some(number) = exact::beyond_64_bits(text) {
        return Err(ApiError::bad_request("inexact_number", exact::problem(number), "send it as text"));
    }

    let respelt = || match String::from_iter(text.split_ascii_whitespace().take(3)).as_str() {
        // Only a type without content: for an `Option`, `{}` would hide a missing field.
        "{}" if size_of::<T>() == 0 => "null".to_owned(),
        _ if size_of::<T>() == 0 && text.trim_ascii() == "null" => "{}".to_owned(),
        _ => exact::without_zero_fractions(text),
    };

    serde_json::from_str(text)
        .or_else(|error| serde_json::from_str(&respelt()).or(Err(error)))
        .map_err(|error| match error.is_data() {
            true => ApiError::bad_request("malformed_request", format!("the body does not fit: {error}"), SEE_DOCUMENT),
            false => malformed(error.to_string()),
        })
}
