//! Reads text from files and standard input, and describes syntax errors in it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) use process_hub_admin::__private::text::{decode, shortened};

/// The largest accepted input, in bytes. It is just below a power of two (1 GiB), so that the read buffer, which grows
/// by doubling, does not grow to 2 GiB.
const MAX_INPUT_BYTES: u64 = 1_000 << 20;

/// Reads a file as text, or standard input if the path is `-`.
///
/// # Errors
/// Returns a description of the problem, for the caller to print after the file's name.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().lock().take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes))
    };
    if read.map_err(|error| error.to_string())? as u64 > MAX_INPUT_BYTES {
        return Err(format!("it has more than {} MiB: split it", MAX_INPUT_BYTES >> 20));
    }

    decode(&bytes).map(str::to_owned).map_err(|problem| problem.to_string())
}

/// The name of an input in messages: its path, or "standard input" for `-`.
pub(crate) fn display_name(path: &Path) -> String {
    if path == Path::new("-") {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    }
}

/// Describes a TOML error, with its line and any [`lookalike_hint`] about that line.
pub(crate) fn toml_problem(text: &str, error: &toml::de::Error) -> String {
    let line = error.span().map_or(0, |span| LineIndex::of(text).line_number_at(span.start));
    let mut error = error.clone();
    error.set_input(Some(text));

    // Normalize line ends: the error quotes the whole offending line, which ends with a carriage return in a file from
    // Windows.
    let problem = shortened(error.to_string().replace("\r\n", "\n").trim_end(), 2_000);
    format!("{problem}{}", lookalike_hint(text, line))
}

/// Like [`toml_problem`], for JSON.
pub(crate) fn json_problem(text: &str, error: &serde_json::Error) -> String {
    format!("{error}{}", lookalike_hint(text, error.line()))
}

/// A TOML string, integer or boolean, as text.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct Scalar(pub(crate) String);

impl TryFrom<toml::Value> for Scalar {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        match value {
            toml::Value::String(text) => Ok(Self(text)),
            toml::Value::Integer(number) => Ok(Self(number.to_string())),
            toml::Value::Boolean(truth) => Ok(Self(truth.to_string())),
            // A float has lost its spelling: version 1.10 would become 1.1.
            _ => Err(format!("this {} is not allowed here: give one value, in quotes", value.type_str())),
        }
    }
}

/// The byte offsets of the line ends in a text.
pub(crate) struct LineIndex(Vec<usize>);

impl LineIndex {
    pub(crate) fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    /// The 1-based number of the line that contains the byte at `offset`.
    pub(crate) fn line_number_at(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}

/// Describes the first character on the line that is easily mistaken for plain ASCII, such as a typographic quote
/// pasted from a web page or word processor, or else a placeholder outside quotes. Empty if there is none.
pub(crate) fn lookalike_hint(text: &str, line: usize) -> String {
    let line_text = line
        .checked_sub(1)
        .and_then(|before| text.split('\n').nth(before))
        .unwrap_or_default();
    let found = line_text
        .chars()
        .enumerate()
        .find_map(|(at, c)| Some((at + 1, c, describe_lookalike(c)?)));
    let Some((column, c, (description, instead))) = found else {
        let unquoted = line_text.split(['"', '\'', '#']).next().unwrap_or_default();
        if ["$", "{{", "{%", "<%"].iter().any(|mark| unquoted.contains(mark)) {
            return format!("\nline {line} has a placeholder outside quotes: fill it in, or write \"${{NAME}}\"");
        }
        return String::new();
    };

    format!("\nline {line}, column {column} has {description} (U+{:04X}): type {instead}", u32::from(c))
}

fn describe_lookalike(c: char) -> Option<(&'static str, &'static str)> {
    Some(match c {
        '\u{a0}' | '\u{202f}' => ("a no-break space", "an ordinary space"),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("a special space", "an ordinary space"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => ("an invisible character", "the line again"),
        '\u{201c}'..='\u{201f}' | '«' | '»' => ("a typographic quote", "a plain \""),
        '\u{2018}'..='\u{201b}' => ("a typographic quote", "a plain '"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a dash", "a plain -"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_look_like_others_are_named() {
        for (text, words) in [
            ("a = 1\nid =\u{a0}\"c1\"\n", "line 2, column 5 has a no-break space (U+00A0)"),
            ("id = \u{201c}c1\u{201d}\n", "line 1, column 6 has a typographic quote (U+201C)"),
            ("n = \u{2212}3\n", "has a dash (U+2212): type a plain -"),
            ("a = 1\n\u{feff}b = 2\n", "line 2, column 1 has an invisible character (U+FEFF)"),
        ] {
            let error = toml::from_str::<toml::Table>(text).unwrap_err();
            let error_text = toml_problem(text, &error);
            assert!(error_text.contains(words), "{text:?} said {error_text:?}, which lacks {words:?}");
        }

        let error = toml::from_str::<toml::Table>("a = \n").unwrap_err();
        assert!(!toml_problem("a = \n", &error).contains("U+"));

        let text = "{\u{201c}add\u{201d}: 3}";
        let error = serde_json::from_str::<serde_json::Value>(text).unwrap_err();
        assert!(json_problem(text, &error).contains("column 2 has a typographic quote"));
    }
}
