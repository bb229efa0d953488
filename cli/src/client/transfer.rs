//! `process-hub export` and `import`: a hub's declared children as JSON lines.

use std::time::Duration;

use process_hub_core::request::Status;
use serde::Serialize;
use serde_json::{Value, json};

use super::explain::explain_timeouts;
use super::http::encode_segment;
use super::start::{MAX_BATCH_BYTES, batches, mapping_of};
use super::{HubClient, batch_outcome, resolve_hub};
use crate::api::steering::{ExplanationRow, RuleRow, SteeringRow};
use crate::api::{ChildRow, HubRow, Mapping, NewChild, RegistryRows, SpecRow, StartBody, StartResultRow, hex_args};
use crate::args::{HubArgs, ImportArgs};
use crate::failure::{Failure, Outcome};
use crate::manifest;
use crate::output::{line, warn};

/// One line of an export: an entry of a manifest.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    child: &'a NewChild,
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<&'a Vec<String>>,
}

/// Runs `process-hub export`: prints the spec of each of the hub's children as a JSON line.
pub(crate) fn export(args: &HubArgs) -> Outcome {
    let hub = resolve_hub(args)?;
    let children = fetch_declared_children(&hub)?;
    let mapping = fetch_guided_mapping(&hub, &children)?;

    let hubs: Vec<HubRow> = hub.client.get("/v1/hubs")?;
    match hubs.iter().find(|row| row.name == hub.name) {
        Some(row) if row.locked => {
            warn(format_args!("hub {} is locked on this node, so the export may be out of date", hub.name));
        }
        Some(row) if row.nodes.len() <= 1 => warn(format_args!(
            "this node is alone in hub {}, and knows {} children: if the cluster has other nodes, export from one of them",
            hub.name,
            children.len()
        )),
        _ => {}
    }

    if let Ok(kinds) = super::durable::kinds(&hub) {
        let kinds = kinds.join(", ");
        warn(format_args!(
            "this export omits the durable children ({kinds}): use `process-hub durable backup` for them"
        ));
    }

    for child in &children {
        line(serde_json::to_string(&Line { child, nodes: mapping.get(&child.id) }).map_err(Failure::failed)?);
    }

    Ok(())
}

/// Fetches the hub's declared children, sorted by id.
fn fetch_declared_children(hub: &HubClient) -> Outcome<Vec<NewChild>> {
    let child = |row: ChildRow| {
        let SpecRow { id, kind, args, restart, requires } = row.spec?;
        let args_hex = hex_args(&args).map(str::to_owned);
        let args = if args_hex.is_some() { Value::Null } else { args };
        Some(NewChild {
            id,
            kind,
            args,
            args_hex,
            restart: Some(restart),
            metadata: row.metadata,
            requires,
        })
    };

    Ok(hub
        .get::<RegistryRows>("/registry?exact=true")?
        .into_values()
        .filter_map(child)
        .collect())
}

/// Fetches the nodes assigned to each child, whether or not they are up, if the hub is guided (callers choose each
/// child's nodes). Empty for any other hub.
fn fetch_guided_mapping(hub: &HubClient, children: &[NewChild]) -> Outcome<Mapping> {
    let mut mapping = Mapping::new();
    if !hub.get::<SteeringRow>("/steering")?.guided {
        return Ok(mapping);
    }

    for child in children {
        let why: ExplanationRow =
            hub.get(&format!("/children/{}/explain", encode_segment(&child.id)))
                .map_err(|failure| {
                    failure
                        .with_context("nothing was exported")
                        .hint("run the export again; a child may have been stopped meanwhile")
                })?;

        match why.rule {
            RuleRow::Mapping { nodes } | RuleRow::Assigned { nodes, .. } => {
                drop(mapping.insert(child.id.clone(), nodes))
            }
            _ => warn(format_args!("child `{}` has no nodes: add them before you import it", child.id)),
        }
    }

    Ok(mapping)
}

/// Runs `process-hub import`: starts the children of an export that do not exist yet.
pub(crate) fn import(args: &ImportArgs) -> Outcome {
    let manifest = manifest::read_export(&args.file)?;
    let hub = resolve_hub(&args.at)?;
    let existing = fetch_declared_children(&hub)?;
    let mut missing = Vec::new();
    for child in &manifest.children {
        let namesake = existing
            .binary_search_by(|other| other.id.cmp(&child.id))
            .map(|at| &existing[at]);
        match namesake {
            Ok(same) if same == child => {}
            Ok(_) => warn(format_args!("child `{}` exists with another spec, which it keeps", child.id)),
            Err(_) => missing.push(child.clone()),
        }
    }

    let mut imported = 0;
    let mut errors = Vec::new();
    for children in batches(&missing, manifest.mapping.as_ref(), MAX_BATCH_BYTES)?
        .into_iter()
        .filter(|batch| !batch.is_empty())
    {
        let body = StartBody {
            check_existing: false,
            child_mapping: manifest.mapping.as_ref().map(|mapping| mapping_of(children, mapping)),
            timeout_ms: Some(args.timeout),
            ..StartBody::of(children.to_vec())
        };

        let result: StartResultRow =
            hub.post("/children", &body, Duration::from_millis(args.timeout))
                .map_err(|failure| {
                    manifest
                        .locate_failure(failure)
                        .with_context(format_args!("the import stopped after {imported} children"))
                })?;

        imported += result.started.len();
        errors.extend(result.errors);
    }

    let existed = manifest.children.len() - missing.len();
    if args.at.client.json {
        line(json!({"imported": imported, "existed": existed, "errors": errors}));
    } else {
        line(format_args!("{imported} imported, {existed} existed"));
    }

    let hint =
        "children that timed out stay declared and start when they can; fix the others, and import the file again";
    batch_outcome(if errors.is_empty() { Status::Ok } else { Status::Error }, &errors, "start")
        .map_err(|failure| failure.hint(format!("{hint}\n{}", explain_timeouts(&hub, &missing, &errors)).trim_end()))
}
