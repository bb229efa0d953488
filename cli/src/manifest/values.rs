//! Gives the values of a manifest's entry their meaning.

use serde_json::Value;

use super::Entry;
use crate::written::{LITERAL_PREFIX, Role, ValueResolver};

pub(super) fn resolve(entry: &mut Entry, values: &mut ValueResolver) -> Result<(), String> {
    let Entry { id, kind, args, metadata, requires, nodes, count, .. } = entry;
    let line = id.line;
    let is_literal = id.value.starts_with(LITERAL_PREFIX);
    let names = [("id", &mut id.value), ("kind", &mut kind.value)].into_iter();
    let names = names.chain(requires.iter_mut().map(|label| ("requires", label)));
    for (field, text) in names.chain(nodes.iter_mut().map(|node| ("nodes", node))) {
        let meaning = values.resolve(format_args!("line {line}: {field}"), text, Role::Setting)?;
        *text = meaning;
    }

    if count.is_none() && !is_literal && id.value.contains("{n}") {
        values.warn(format_args!(
            "line {line}: the id keeps its {{n}}: add a count, or begin the id with `{LITERAL_PREFIX}`"
        ));
    }

    for value in metadata.values_mut().chain([args]) {
        data(value, line, count.is_some(), values)?;
    }

    Ok(())
}

/// Both parsers limit how deep a value is nested.
fn data(value: &mut Value, line: usize, has_count: bool, values: &mut ValueResolver) -> Result<(), String> {
    match value {
        Value::String(text) => {
            if has_count && text.contains("{n}") && !text.starts_with(LITERAL_PREFIX) {
                values.warn(format_args!("line {line}: {{n}} is replaced only in the id, not in args or metadata"));
            }
            let meaning = values.resolve(format_args!("line {line}: args or metadata"), text, Role::Data)?;
            *text = meaning;
            Ok(())
        }
        Value::Array(items) => items.iter_mut().try_for_each(|item| data(item, line, has_count, values)),
        Value::Object(fields) => fields.values_mut().try_for_each(|field| data(field, line, has_count, values)),
        _ => Ok(()),
    }
}
