//! Manifests in JSON: an array of entries, or a sequence of objects.

use process_hub_core::spec::Restart;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Deserializer, Map, Value};

use super::{Entry, Located};
use crate::api::LARGEST_PARSED_VALUE;
use crate::input::{LineIndex, shortened};
use crate::{exact, size};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    id: String,
    kind: String,
    #[serde(default)]
    args: Value,
    args_hex: Option<String>,
    #[serde(default)]
    restart: Option<Restart>,
    #[serde(default)]
    metadata: Map<String, Value>,
    #[serde(default)]
    requires: Vec<String>,
    #[serde(default)]
    nodes: Vec<String>,
    count: Option<usize>,
}

pub(super) fn entries(text: &str) -> Result<Vec<Entry>, String> {
    let parts: Result<Vec<&RawValue>, _> = if text.trim_start().starts_with('[') {
        serde_json::from_str(text)
    } else {
        Deserializer::from_str(text).into_iter().collect()
    };
    let lines = LineIndex::of(text);
    let begins_at = |part: &str| lines.line_number_at((part.as_ptr() as usize).saturating_sub(text.as_ptr() as usize));
    let parts = parts.map_err(|error| syntax_problem(text, &error))?;
    parts.into_iter().map(|part| entry(part.get(), begins_at(part.get()))).collect()
}

/// How comments begin and end in the formats that resemble JSON.
const COMMENTS: [(&str, &str); 3] = [("//", "\n"), ("#", "\n"), ("/*", "*/")];

/// Skips leading comments and white space.
pub(super) fn skip_comments(text: &str) -> &str {
    let mut text = text.trim_start();
    while let Some((_, rest)) = COMMENTS
        .iter()
        .find_map(|&(begin, end)| text.strip_prefix(begin)?.split_once(end))
    {
        text = rest.trim_start();
    }

    text
}

fn syntax_problem(text: &str, error: &serde_json::Error) -> String {
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
    if COMMENTS.iter().any(|&(begin, _)| rest.starts_with(begin)) {
        return format!("line {}: JSON has no comments: remove this one, or write the manifest in TOML", error.line());
    }
    error.to_string()
}

fn entry(text: &str, line: usize) -> Result<Entry, String> {
    if size::in_memory(text) > LARGEST_PARSED_VALUE {
        return Err(format!(
            "line {line}: this entry is far larger than a child may be: make its args and metadata smaller"
        ));
    }
    if let Some(number) = exact::beyond_64_bits(text) {
        return Err(format!("line {line}: {}: write it as text", exact::problem(number)));
    }

    let written: Written = serde_json::from_str(text).map_err(|error| {
        let error_text = error.to_string();
        let (problem, _) = error_text.rsplit_once(" at line ").unwrap_or((&error_text, ""));
        format!("line {}: {}", line + error.line().saturating_sub(1), shortened(problem, 2_000))
    })?;

    Ok(Entry {
        id: Located { line, value: written.id },
        kind: Located { line, value: written.kind },
        args: written.args,
        args_hex: written.args_hex,
        restart: written.restart,
        metadata: written.metadata,
        requires: written.requires,
        nodes: written.nodes,
        count: written.count.map(|value| Located { line, value }),
    })
}
