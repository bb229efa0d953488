//! `process-hub start`: starts one child or all children of a manifest, using several requests if they do not fit into
//! one.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::request::{OnFailure, Status};
use process_hub_core::spec::Restart;
use serde_json::{Map, Value};

use super::explain::explain_timeouts;
use super::metadata::warn_of_spaces;
use super::{
    HubClient, batch_outcome, from_json, parse_json_argument, print_json, print_unless_json, resolve_hub, table,
    to_json,
};
use crate::api::{LARGEST_BODY, LARGEST_PARSED, Mapping, NewChild, StartBody, StartResultRow};
use crate::args::StartArgs;
use crate::failure::{Failure, Outcome};
use crate::manifest::{self, Manifest};
use crate::size;

/// How many bytes the children of one start request may take: first as JSON text, then in memory once parsed. Both
/// limits leave room for the request's other fields.
pub(super) const MAX_BATCH_BYTES: [usize; 2] = [LARGEST_BODY - (1 << 10), LARGEST_PARSED - (4 << 10)];

/// Runs `process-hub start`: starts the child given by the flags, or all children of a manifest.
pub(crate) fn start(args: &StartArgs) -> Outcome {
    let manifest = match (&args.file, &args.id, &args.kind) {
        (Some(file), _, _) => manifest::read(file)?,
        (None, Some(id), Some(kind)) => one_child(args, id, kind)?,
        _ => return Err(Failure::usage("nothing to start").hint("start ID --kind KIND, or start --file children.toml")),
    };

    let hub = resolve_hub(&args.at)?;
    let count = manifest.children.len();
    let answer = start_all(args, &hub, &manifest)?;
    if args.at.client.json {
        print_json(&answer)?;
    }

    if args.wait.no_wait {
        print_unless_json(args.at.client.json, &format!("{count} children are declared; they start"));
        return Ok(());
    }

    let result: StartResultRow = from_json(answer)?;
    if !args.at.client.json {
        let mut table = table::borderless(["ID", "NODE", "PID"]);
        for child in &result.started {
            for place in &child.placements {
                table.add_row([&child.id, &place.node, &place.pid]);
            }
        }
        table::print(&table);
    }

    let outcome_text = if result.rollback {
        "started and stopped again: the batch was rolled back"
    } else {
        "started"
    };
    print_unless_json(args.at.client.json, &format!("{} {outcome_text}", result.started.len()));
    batch_outcome(result.status, &result.errors, "start")
        .map_err(|failure| failure.hint(explain_timeouts(&hub, &manifest.children, &result.errors)))
}

/// Starts all children, in several requests if necessary, and merges the answers.
fn start_all(args: &StartArgs, hub: &HubClient, manifest: &Manifest) -> Outcome<Value> {
    let batches = batches(&manifest.children, manifest.mapping.as_ref(), MAX_BATCH_BYTES)?;
    if args.rollback && batches.len() > 1 {
        return Err(Failure::usage(format!(
            "these children need {} requests, and --rollback holds for one",
            batches.len()
        ))
        .hint("start fewer at a time, or leave --rollback out"));
    }

    let mut whole: Option<StartResultRow> = None;
    let mut declared = 0;
    for children in &batches {
        let answer = start_batch(args, hub, children, manifest.mapping.as_ref()).map_err(|failure| {
            let failure = manifest.locate_failure(failure);
            if declared == 0 {
                failure
            } else {
                failure.with_context(format_args!("the first {declared} were started; then"))
            }
        })?;

        declared += children.len();
        if batches.len() == 1 || args.wait.no_wait {
            if declared == manifest.children.len() {
                return Ok(answer);
            }
            continue;
        }

        let part: StartResultRow = from_json(answer)?;
        match &mut whole {
            None => whole = Some(part),
            Some(whole) => {
                whole.started.extend(part.started);
                whole.errors.extend(part.errors);
                if part.status != Status::Ok {
                    whole.status = part.status;
                }
            }
        }
    }

    to_json(&whole)
}

fn start_batch(args: &StartArgs, hub: &HubClient, children: &[NewChild], mapping: Option<&Mapping>) -> Outcome<Value> {
    let body = StartBody {
        on_failure: if args.rollback { OnFailure::Rollback } else { OnFailure::Continue },
        check_existing: !args.skip_existing_check,
        disable_logging: args.disable_logging,
        child_mapping: mapping.map(|mapping| mapping_of(children, mapping)),
        timeout_ms: Some(args.wait.timeout),
        wait: !args.wait.no_wait,
        ..StartBody::of(children.to_vec())
    };

    hub.post("/children", &body, Duration::from_millis(args.wait.timeout))
}

/// The entries of `mapping` for these children.
pub(super) fn mapping_of(children: &[NewChild], mapping: &Mapping) -> Mapping {
    let nodes = children.iter().filter_map(|child| mapping.get_key_value(&child.id));
    nodes.map(|(id, nodes)| (id.clone(), nodes.clone())).collect()
}

/// Splits the children into batches that fit the size limits in `room` (see [`MAX_BATCH_BYTES`]). A child that exceeds
/// them by itself gets a separate batch.
pub(super) fn batches<'a>(
    children: &'a [NewChild],
    mapping: Option<&Mapping>,
    room: [usize; 2],
) -> Outcome<Vec<&'a [NewChild]>> {
    let mut batches = Vec::new();
    let mut rest = children;
    let mut used = [0; 2];
    let mut count = 0;
    for child in children {
        let mut json = serde_json::to_string(child).map_err(Failure::failed)? + ",";
        if let Some(entry) = mapping.and_then(|mapping| mapping.get_key_value(&child.id)) {
            json += &serde_json::to_string(&entry).map_err(Failure::failed)?;
        }

        let own = [json.len(), size::in_memory(&json)];
        if (used[0] + own[0] > room[0] || used[1] + own[1] > room[1]) && count > 0 {
            let (batch, after) = rest.split_at(count);
            batches.push(batch);
            rest = after;
            used = [0; 2];
            count = 0;
        }

        used = [used[0] + own[0], used[1] + own[1]];
        count += 1;
    }

    batches.push(rest);
    Ok(batches)
}

fn one_child(args: &StartArgs, id: &str, kind: &str) -> Outcome<Manifest> {
    let restart = match args.restart.as_deref() {
        None => None,
        Some(word) => serde_json::from_value::<Restart>(Value::from(word)).map(Some).map_err(|_| {
            Failure::usage(format!("--restart {word}: no such rule")).hint("permanent, transient or temporary")
        })?,
    };

    let mut metadata = Map::new();
    for pair in &args.metadata {
        let (key, value) = pair
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("--metadata {pair}: not a pair")).hint("--metadata tag=blue"))?;
        warn_of_spaces(key, value);
        metadata.insert(key.to_owned(), Value::from(value));
    }

    let given = args
        .args
        .as_deref()
        .map_or(Ok(Value::Null), |text| parse_json_argument("--args", text))?;
    let requires = args.requires.clone();
    let mapping = BTreeMap::from([(id.to_owned(), args.on.clone())]);
    let child = NewChild {
        id: id.to_owned(),
        kind: kind.to_owned(),
        args: given,
        args_hex: None,
        restart,
        metadata,
        requires,
    };
    Ok(Manifest::from_child(child, (!args.on.is_empty()).then_some(mapping)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn large_batches_are_split_by_size() {
        let children: Vec<NewChild> = (0..10)
            .map(|n| serde_json::from_value(json!({"id": format!("c{n}"), "kind": "echo", "args": "x".repeat(1_000)})))
            .collect::<Result<_, _>>()
            .unwrap();
        let sizes = |most| {
            batches(&children, None, [most, usize::MAX])
                .unwrap()
                .iter()
                .map(|batch| batch.len())
                .collect::<Vec<_>>()
        };

        assert_eq!(sizes(100_000), [10]);
        assert_eq!(sizes(5_000), [4, 4, 2]);
        assert_eq!(sizes(10), [1; 10], "an oversized child is sent alone, for the node to reject");
    }

    #[test]
    fn batches_fit_with_their_mapping_and_once_parsed() {
        let child = |n| serde_json::from_value(json!({"id": format!("c{n}"), "kind": "echo", "args": [{"a": 1}]}));
        let children: Vec<NewChild> = (0..40).map(child).collect::<Result<_, _>>().unwrap();
        let mapping = Mapping::from_iter(children.iter().map(|child| (child.id.clone(), vec!["n".repeat(200); 5])));
        for room in [[10_000, usize::MAX], [usize::MAX, 20_000]] {
            let batches = batches(&children, Some(&mapping), room).unwrap();
            assert_eq!(batches.concat(), children);

            for batch in batches {
                let body = StartBody {
                    child_mapping: Some(mapping_of(batch, &mapping)),
                    ..StartBody::of(batch.to_vec())
                };
                let body = serde_json::to_string(&body).unwrap();
                assert!(body.len().saturating_sub(LARGEST_BODY - MAX_BATCH_BYTES[0]) <= room[0]);
                assert!(size::in_memory(&body).saturating_sub(LARGEST_PARSED - MAX_BATCH_BYTES[1]) <= room[1]);
            }
        }
    }
}
