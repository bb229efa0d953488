//! Human-readable tables.

use comfy_table::presets::NOTHING;
use comfy_table::{Row, Table};
use serde_json::{Map, Value};

pub(crate) use crate::api::differences;
use crate::api::{ChildRow, MemberRow, PlacementRow};
use crate::output;

/// A table without borders, so that its output is easy to cut, grep and paste.
pub(crate) fn borderless<const N: usize>(head: [&str; N]) -> Table {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(head);
    table
}

/// The table's lines, without leading and trailing padding.
pub(crate) fn lines(table: &Table) -> Vec<String> {
    // Escape control characters before the table is laid out: a line break in a cell would start a new row, and
    // escaping afterwards would change the column's width.
    let cells = |row: &Row| Vec::from_iter(row.cell_iter().map(|cell| output::escaped(&cell.content()).into_owned()));
    let mut escaped = Table::new();
    escaped
        .load_style(NOTHING)
        .set_header(table.header().map(cells).unwrap_or_default());
    escaped.add_rows(table.row_iter().map(cells));

    escaped
        .lines()
        .map(|line| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_owned())
        .collect()
}

/// Prints a table.
pub(crate) fn print(table: &Table) {
    lines(table).iter().for_each(output::line);
}

pub(crate) fn members(rows: &[MemberRow]) -> Table {
    let mut table = borderless(["NAME", "STATE", "BOOT", "PROTOCOL"]);
    for row in rows {
        let protocol = row.protocol.map(|version| version.to_string()).unwrap_or_default();
        table.add_row([&row.name, &variant_name(&row.state), &row.boot, &protocol]);
    }
    table
}

pub(crate) fn children<'a>(rows: impl IntoIterator<Item = (&'a String, &'a ChildRow)>) -> Table {
    let mut table = borderless(["ID", "KIND", "RESTART", "NODE", "PID", "METADATA"]);
    for (id, row) in rows {
        let (kind, restart) = match &row.spec {
            Some(spec) => (spec.kind.clone(), variant_name(&spec.restart)),
            None => ("(stopping)".to_owned(), String::new()),
        };
        let nodes = joined(&row.placements, |place| &place.node);
        let pids = joined(&row.placements, |place| &place.pid);
        table.add_row([id, &kind, &restart, &nodes, &pids, &format_metadata(&row.metadata)]);
    }

    table
}

/// Formats the entries as `key=value` pairs, separated by spaces.
pub(crate) fn format_metadata(entries: &Map<String, Value>) -> String {
    let pairs = entries.iter().map(|(key, value)| match value {
        Value::String(text) => format!("{key}={text}"),
        other => format!("{key}={other}"),
    });
    pairs.collect::<Vec<_>>().join(" ")
}

/// The JSON name of a unit enum variant, without the quotes.
pub(crate) fn variant_name(value: &impl serde::Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(Value::String(text)) => text,
        other => format!("{other:?}"),
    }
}

fn joined(places: &[PlacementRow], part: impl Fn(&PlacementRow) -> &String) -> String {
    if places.is_empty() {
        return "-".to_owned();
    }
    places.iter().map(|place| part(place).as_str()).collect::<Vec<_>>().join(",")
}
