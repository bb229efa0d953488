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

/// Describes a TOML error, with its line.
pub(crate) fn toml_problem(text: &str, error: &toml::de::Error) -> String {
    let mut error = error.clone();
    error.set_input(Some(text));

    // Normalize line ends: the error quotes the whole offending line, which ends with a carriage return in a file from
    // Windows.
    shortened(error.to_string().replace("\r\n", "\n").trim_end(), 2_000)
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
