//! Manifests in TOML.

use process_hub_core::spec::Restart;
use serde::Deserialize;
use serde_json::{Map, Value};
use toml::Spanned;

use super::{Entry, Located};
use crate::input::{LineIndex, toml_problem};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    child: Vec<Written>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    id: Spanned<String>,
    kind: Spanned<String>,
    args: Option<toml::Value>,
    args_hex: Option<String>,
    #[serde(default)]
    restart: Option<Restart>,
    #[serde(default)]
    metadata: toml::Table,
    #[serde(default)]
    requires: Vec<String>,
    #[serde(default)]
    nodes: Vec<String>,
    count: Option<Spanned<usize>>,
}

pub(super) fn entries(text: &str) -> Result<Vec<Entry>, String> {
    let file: File = toml::from_str(text).map_err(|error| toml_problem(text, &error))?;
    let lines = LineIndex::of(text);
    file.child.into_iter().map(|written| entry(written, &lines)).collect()
}

fn entry(written: Written, lines: &LineIndex) -> Result<Entry, String> {
    let id = at(written.id, lines);
    let wrong = |field: &str, error: String| format!("line {}: {field}: {error}", id.line);
    let args = written
        .args
        .map_or(Ok(Value::Null), json)
        .map_err(|error| wrong("args", error))?;
    let metadata = table(written.metadata).map_err(|error| wrong("metadata", error))?;
    Ok(Entry {
        kind: at(written.kind, lines),
        args,
        args_hex: written.args_hex,
        restart: written.restart,
        metadata,
        requires: written.requires,
        nodes: written.nodes,
        count: written.count.map(|count| at(count, lines)),
        id,
    })
}

fn at<T>(spanned: Spanned<T>, lines: &LineIndex) -> Located<T> {
    Located { line: lines.line_number_at(spanned.span().start), value: spanned.into_inner() }
}

fn table(table: toml::Table) -> Result<Map<String, Value>, String> {
    table.into_iter().map(|(key, value)| Ok((key, json(value)?))).collect()
}

fn json(value: toml::Value) -> Result<Value, String> {
    Ok(match value {
        toml::Value::String(text) => Value::String(text),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => serde_json::Number::from_f64(number)
            .map(Value::Number)
            .ok_or_else(|| format!("{number} cannot be represented in JSON: write it as text"))?,
        toml::Value::Boolean(truth) => truth.into(),
        toml::Value::Datetime(date) => return Err(format!("the date {date} must be text: put it in quotes")),
        toml::Value::Array(items) => items.into_iter().map(json).collect::<Result<Vec<_>, _>>()?.into(),
        toml::Value::Table(entries) => Value::Object(table(entries)?),
    })
}
