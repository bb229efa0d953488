//! Keeps users' values out of the errors of decoders, because callers log those errors.

/// Stands for a value in an error.
const OMITTED: &str = "…";

/// An error of serde without the value that it quotes. `invalid type: string "x", expected u8` becomes
/// `invalid type: string, expected u8`.
#[must_use]
pub fn without_value(error: &str) -> String {
    let is_about_value = error.starts_with("invalid type: ") || error.starts_with("invalid value: ");
    let quote = error.find(['"', '`']).zip(error.rfind(", expected "));
    match quote {
        Some((start, end)) if is_about_value && start < end => [error[..start].trim_end(), &error[end..]].concat(),
        _ => error.to_owned(),
    }
}

/// An error that a type has worded by itself, without the `text` that the type was given.
pub(crate) fn without_text(error: &str, text: &str) -> String {
    let mut redacted = String::new();
    let mut copied = 0;
    for (at, _) in error.match_indices(text) {
        let end = at + text.len();
        let is_within_word =
            error[..at].ends_with(char::is_alphanumeric) || error[end..].starts_with(char::is_alphanumeric);
        if !text.is_empty() && !is_within_word {
            redacted.extend([&error[copied..at], OMITTED]);
            copied = end;
        }
    }

    redacted + &error[copied..]
}
