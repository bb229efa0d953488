//! Estimates the memory that JSON takes once it is parsed, which can be a hundred times its length.

use serde_json::Value;

use super::exact::skip_string;

/// The memory of a value in an array or an object, without its text.
const VALUE_BYTES: usize = size_of::<Value>();
/// The memory of an object that is not empty: the first node of its tree has room for eleven entries.
const OBJECT_BYTES: usize = 640;

/// Estimates the bytes that `json` takes as a [`Value`]. It allocates nothing, and accepts any text.
#[must_use]
pub fn in_memory(json: &str) -> usize {
    let mut rest = json;
    let mut bytes = json.len().saturating_add(VALUE_BYTES);
    while let Some((at, mark)) = rest.bytes().enumerate().find(|(_, byte)| b"\",:[{".contains(byte)) {
        rest = &rest[at + 1..];
        let more = match mark {
            b'"' => {
                rest = skip_string(rest).unwrap_or_default();
                0
            }
            b'{' if rest.trim_ascii_start().starts_with('}') => 0,
            b'{' => OBJECT_BYTES,
            // An array reserves four elements at first.
            b'[' => 4 * VALUE_BYTES,
            _ => VALUE_BYTES,
        };
        bytes = bytes.saturating_add(more);
    }

    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_and_elements_count_outside_of_text() {
        for (json, more) in [
            ("7", 0),
            ("{ }", 0),
            (r#""[{,:\"[é""#, 0),
            ("\"[{ cut short", 0),
            ("[1,2,3]", 6 * VALUE_BYTES),
            (r#"{"a":{"b":0}}"#, 2 * (OBJECT_BYTES + VALUE_BYTES)),
        ] {
            assert_eq!(in_memory(json), json.len() + VALUE_BYTES + more, "{json}");
        }
    }
}
