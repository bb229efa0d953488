//! Converts between the hub's types and the JSON types of the API.

use data_encoding::HEXLOWER;
use process_hub_core::request::{Failure, StartResult, StopResult};
use process_hub_core::spec::{ChildSpec, MetaValue, Metadata};
use process_hub_core::status::Difference;
use process_hub_typed::__private::layer::is_shard;
use process_hub_typed::{ChildLookup, Hub, Update};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::shared::api::{
    ChildRow, DifferenceRow, FailureRow, Place, PlacementRow, SpecRow, StartResultRow, StartedRow, StopResultRow,
    StoppedRow, hex_args,
};

/// How deep a child's value may be nested in a row. JSON parsers stop at about 128 levels, and a listing or an import
/// adds levels of its own. So one deeper value would make the whole listing unreadable.
const MAX_DEPTH: usize = 123;

/// Converts the settings that differ between two nodes of a hub to JSON rows.
pub(crate) fn differences(fields: &[Difference]) -> Vec<DifferenceRow> {
    let row = |(setting, here, there): &Difference| DifferenceRow {
        setting: setting.to_string(),
        here: here.to_string(),
        there: there.to_string(),
    };
    fields.iter().map(row).collect()
}

/// Converts a child's registry entry to its JSON row.
pub(crate) fn child(hub: &Hub, lookup: &ChildLookup, exact: bool) -> ChildRow {
    let spec = lookup.spec.as_deref();
    let placements = lookup.placements.iter().map(|placement| PlacementRow {
        node: placement.pid.node.to_string(),
        pid: placement.pid.to_string(),
        role: placement.role,
        token: placement.token.to_string(),
    });

    ChildRow {
        stale: lookup.stale,
        is_shard: spec.is_some_and(is_shard),
        spec: spec.map(|spec| SpecRow {
            id: spec.id.to_string(),
            kind: spec.kind.to_string(),
            args: args(hub, spec, exact),
            restart: spec.restart,
            requires: spec.requires.iter().map(ToString::to_string).collect(),
        }),
        metadata: spec.map(|spec| metadata_out(&spec.metadata)).unwrap_or_default(),
        placements: placements.collect(),
    }
}

/// Returns a child's arguments as JSON, or as hex bytes if this node cannot decode them or they are nested too deep.
/// With `exact`, also uses hex if the JSON would not encode back to the same bytes.
fn args(hub: &Hub, spec: &ChildSpec, exact: bool) -> Value {
    let is_exact = |json: &Value| {
        hex_args(json).is_none() && hub.json().encode_args(&spec.kind, json).is_ok_and(|bytes| *bytes == *spec.args)
    };
    let json = hub.json().decode_args(&spec.kind, &spec.args).ok();
    let json = json.filter(|json| fits_depth(json, MAX_DEPTH) && (!exact || is_exact(json)));
    json.unwrap_or_else(|| json!({ "hex": HEXLOWER.encode(&spec.args) }))
}

fn fits_depth(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(items) => levels > 0 && items.iter().all(|item| fits_depth(item, levels - 1)),
        Value::Object(fields) => levels > 0 && fields.values().all(|field| fits_depth(field, levels - 1)),
        _ => true,
    }
}

pub(crate) fn metadata_out(metadata: &Metadata) -> Map<String, Value> {
    let entry = |value: &MetaValue| match value {
        MetaValue::Text(text) => Value::from(text.as_str()),
        MetaValue::Json(text) => {
            let json = serde_json::from_str::<Value>(text)
                .ok()
                .filter(|json| fits_depth(json, MAX_DEPTH));
            json.unwrap_or_else(|| Value::from(text.as_str()))
        }
    };

    metadata.iter().map(|(key, value)| (key.to_string(), entry(value))).collect()
}

/// Converts a JSON object to child metadata.
pub fn metadata_in(entries: &Map<String, Value>) -> Metadata {
    let entry = |value: &Value| match value {
        Value::String(text) => MetaValue::Text(text.into()),
        other => MetaValue::Json(other.to_string().into()),
    };
    entries.iter().map(|(key, value)| (key.into(), entry(value))).collect()
}

pub(crate) fn start_result(result: &StartResult) -> StartResultRow {
    let started = result.started.iter().map(|(id, pids)| {
        let place = |pid: &process_hub_core::id::Pid| Place { node: pid.node.to_string(), pid: pid.to_string() };
        StartedRow { id: id.to_string(), placements: pids.iter().map(place).collect() }
    });
    StartResultRow {
        status: result.status,
        started: started.collect(),
        errors: result.errors.iter().map(failure).collect(),
        rollback: result.rollback,
    }
}

pub(crate) fn stop_result(result: &StopResult) -> StopResultRow {
    let stopped = result
        .stopped
        .iter()
        .map(|(id, nodes)| StoppedRow { id: id.to_string(), nodes: nodes.iter().map(ToString::to_string).collect() });
    StopResultRow {
        status: result.status,
        stopped: stopped.collect(),
        errors: result.errors.iter().map(failure).collect(),
    }
}

fn failure(failure: &Failure) -> FailureRow {
    FailureRow {
        id: failure.id.to_string(),
        node: failure.node.as_ref().map(ToString::to_string),
        reason: failure.reason.to_string(),
    }
}

/// A stream that does not resume begins with a gap. A browser reconnects automatically, and would otherwise not learn
/// that it has missed events.
pub(crate) fn update_json<E: Serialize>(update: Update<E>) -> Value {
    if let Update::Event(number, event) = update
        && let Ok(event) = serde_json::to_value(&*event)
    {
        return json!({"number": number, "event": event});
    }
    json!({"gap": true})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deep_metadata_leaves_listings_and_imports_readable() {
        for depth in 120..130 {
            let value = (0..depth).fold(json!(1), |inner, _| json!([inner]));
            let shown = metadata_out(&metadata_in(&Map::from_iter([("deep".to_owned(), value.clone())])));
            assert_eq!(shown["deep"], if depth <= MAX_DEPTH { value } else { Value::from(value.to_string()) });
            let import = json!({"children": [{"metadata": shown}]}).to_string();
            assert!(serde_json::from_str::<Value>(&import).is_ok(), "{depth}");
        }
    }
}
