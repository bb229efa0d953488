//! The commands that call a running node.

mod access;
mod authority;
mod doctor;
mod durable;
mod durable_data;
mod durable_export;
mod durable_inbox;
mod durable_messages;
mod durable_retries;
mod durable_search;
mod explain;
mod follow;
mod hints;
pub(crate) mod http;
mod metadata;
mod named;
mod page;
mod ready;
mod selection;
mod selectors;
mod settings;
mod start;
mod steer;
pub(crate) mod table;
mod top;
mod transfer;

use std::collections::BTreeSet;
use std::time::Duration;

use process_hub_core::request::Status;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::api::{ChildRow, Counts, FailureRow, HubRow, MemberRow, RegistryRows, StopResultRow};
use crate::args::{CallArgs, ClientArgs, GetArgs, HubArgs, LsArgs, StopArgs};
use crate::failure::{Failure, Outcome};
use crate::output::{is_json, line, print_error};
use crate::{exact, input};
pub(crate) use doctor::doctor;
pub(crate) use durable::durable;
pub(crate) use explain::explain;
pub(crate) use follow::{events, subscribe, watch};
use http::{Client, encode_segment};
pub(crate) use metadata::set_metadata;
pub(crate) use page::page;
pub(crate) use ready::ready;
use selection::Selection;
pub(crate) use settings::settings;
pub(crate) use start::start;
pub(crate) use steer::{
    cordon, drain, drop_state, forget, hubs, leave_hub, migrate, pause, plan, reset_cluster_size, resume, set_labels,
    set_weight, uncordon, undrain, unpin,
};
pub(crate) use top::top;
pub(crate) use transfer::{export, import};

/// A hub, accessed through one node's admin API.
pub(crate) struct HubClient {
    client: Client,
    /// The hub's name.
    name: String,
    /// The hub's path prefix in the admin API.
    path_prefix: String,
}

/// Resolves the node and hub that a command's arguments select.
fn resolve_hub(args: &HubArgs) -> Outcome<HubClient> {
    let client = Client::from_args(&args.client)?;
    let name = client.hub(args.hub.as_deref())?;
    Ok(HubClient::new(client, name))
}

impl HubClient {
    fn new(client: Client, name: String) -> Self {
        let path = format!("/v1/hubs/{}", encode_segment(&name));
        Self { client, name, path_prefix: path }
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        self.client.get(&format!("{}{path}", self.path_prefix))
    }

    fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize, wait: Duration) -> Outcome<T> {
        self.client.post(&format!("{}{path}", self.path_prefix), body, wait)
    }

    fn delete<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize, wait: Duration) -> Outcome<T> {
        self.client.delete(&format!("{}{path}", self.path_prefix), body, wait)
    }

    fn select(&self, selection: &Selection<'_>) -> Outcome<RegistryRows> {
        self.get(&selection.path())
    }

    /// Whether the hub lacks its quorum, as the queried node sees it.
    fn is_locked(&self) -> Outcome<bool> {
        let hubs: Vec<HubRow> = self.client.get("/v1/hubs")?;
        Ok(hubs.iter().any(|hub| hub.name == self.name && hub.locked))
    }

    /// The numbers of children and of shards, if the hub has shards.
    fn shard_counts(&self) -> Outcome<Option<Counts>> {
        let counts: Counts = self.get("/counts")?;
        Ok(counts.shards.nodes.is_some().then_some(counts))
    }

    /// Prints a note that the node's data may be out of date.
    fn print_stale_note(&self) {
        line(format_args!(
            "stale: hub {} is locked on this node, and what it knows may be out of date",
            self.name
        ));
    }
}

/// Runs `process-hub members`: lists the nodes that the queried node knows.
pub(crate) fn members(args: &ClientArgs) -> Outcome {
    let rows: Vec<MemberRow> = Client::from_args(args)?.get("/v1/members")?;
    if args.json {
        return print_json(&rows);
    }

    table::print(&table::members(&rows));
    for row in &rows {
        for (hub, differs) in &row.other_settings {
            line(format_args!(
                "{} does not share hub {hub} with this node: {}",
                row.name,
                table::differences(differs)
            ));
        }
    }

    Ok(())
}

/// Runs `process-hub ls`: lists the hub's children that match the filters.
pub(crate) fn ls(args: &LsArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let mut selection = Selection {
        tag: args.tag.as_deref(),
        kind: args.kind.as_deref(),
        node: args.node.as_deref(),
        running: args.not_running.then_some(false),
        shards: args.shards.then_some(true),
        limit: args.limit,
    };
    if args.at.client.json {
        return print_json(&hub.select(&selection)?);
    }

    let counts: Counts = hub.get("/counts")?;
    let durable = durable_kinds(&hub, &counts)?;
    let shows_shards = args.shards || args.kind.as_ref().is_some_and(|kind| durable.contains(kind));
    let total = if shows_shards { counts.shards.total } else { counts.children.total };

    selection.shards = Some(shows_shards);
    let rows = hub.select(&selection)?;
    // A child may have started since the count.
    let total = total.max(rows.len());

    let children = match (shows_shards, durable.is_empty()) {
        (true, _) => "shards",
        (false, true) => "children",
        (false, false) => "ordinary children",
    };

    if total == 0 {
        line(format_args!("no {children} in hub {}", hub.name));
    } else {
        table::print(&table::children(&rows));
        line(format_args!("{} of {total} {children} of hub {}", rows.len(), hub.name));
    }

    for kind in &durable {
        line(format_args!("{kind} is durable: `process-hub durable list {kind}` lists its children"));
    }

    // Each row has a `stale` flag for data that may be out of date. Without rows, ask whether the hub is locked.
    if rows.values().any(|row| row.stale) || (rows.is_empty() && hub.is_locked()?) {
        hub.print_stale_note();
    }

    Ok(())
}

/// The kinds that have shards.
fn durable_kinds(hub: &HubClient, counts: &Counts) -> Outcome<BTreeSet<String>> {
    if counts.shards.total == 0 {
        return Ok(BTreeSet::new());
    }

    let shards = hub.select(&Selection { shards: Some(true), ..Selection::default() })?;
    Ok(shards.into_values().filter_map(|row| row.spec).map(|spec| spec.kind).collect())
}

/// Runs `process-hub get`: shows one child.
pub(crate) fn get(args: &GetArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let row: ChildRow = hub.get(&format!("/children/{}", encode_segment(&args.id)))?;
    if args.at.client.json {
        return print_json(&row);
    }

    line(format_args!("id        {}", args.id));
    match &row.spec {
        Some(spec) => {
            let shard = if row.is_shard {
                " (a shard, which hosts durable children of this kind)"
            } else {
                ""
            };
            line(format_args!("kind      {}{shard}", spec.kind));
            line(format_args!("args      {}", spec.args));
            line(format_args!("restart   {}", table::variant_name(&spec.restart)));

            if !spec.requires.is_empty() {
                line(format_args!("requires  {}", spec.requires.join(" ")));
            }
        }
        None => line("stopped; a copy of it is still ending"),
    }

    line(format_args!("metadata  {}", table::format_metadata(&row.metadata)));
    if row.placements.is_empty() {
        line("runs nowhere at the moment");
    }

    for place in &row.placements {
        line(format_args!(
            "runs on   {} as {} ({}, token {})",
            place.node,
            place.pid,
            table::variant_name(&place.role),
            place.token
        ));
    }

    if row.stale {
        hub.print_stale_note();
    }

    Ok(())
}

/// Runs `process-hub stop`: stops the children with the given ids or tag.
pub(crate) fn stop(args: &StopArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let ids = match &args.tag {
        Some(tag) => ids_with_tag(&hub, tag)?,
        None => args.ids.clone(),
    };
    let answer: Value = if ids.is_empty() {
        json!({ "status": "ok", "stopped": [], "errors": [] })
    } else {
        let body = json!({ "ids": ids, "await": !args.wait.no_wait, "timeout_ms": args.wait.timeout });
        hub.delete("/children", &body, Duration::from_millis(args.wait.timeout))?
    };

    if args.at.client.json {
        print_json(&answer)?;
    }

    if let (Some(tag), []) = (&args.tag, ids.as_slice()) {
        print_unless_json(
            args.at.client.json,
            &format!("no child of hub {} has the tag {tag}: there is nothing to stop", hub.name),
        );
        return Ok(());
    }

    if args.wait.no_wait {
        print_unless_json(args.at.client.json, &format!("{} children are no longer declared; they end", ids.len()));
        return Ok(());
    }

    let result: StopResultRow = from_json(answer)?;
    for child in &result.stopped {
        let nodes = if child.nodes.is_empty() {
            "nowhere".to_owned()
        } else {
            child.nodes.join(", ")
        };
        print_unless_json(args.at.client.json, &format!("{} stopped (it ran on {nodes})", child.id));
    }

    batch_outcome(result.status, &result.errors, "stop")
}

/// The ids of the children that have this tag and are still declared (no stop has been requested for them).
fn ids_with_tag(hub: &HubClient, tag: &str) -> Outcome<Vec<String>> {
    let tagged = hub.select(&Selection { tag: Some(tag), ..Selection::default() })?;
    Ok(tagged.into_keys().collect())
}

/// Runs `process-hub call`: sends a message to a child and prints the reply.
pub(crate) fn call(args: &CallArgs) -> Outcome {
    let message = read_message(&args.message)?;
    let hub = resolve_hub(&args.at)?;
    let path = format!("/children/{}/call?timeout_ms={}", encode_segment(&args.id), args.timeout);
    let answer: Value = hub.post(&path, &message, Duration::from_millis(args.timeout))?;
    line(answer);
    Ok(())
}

/// The message of a call. `-` stands for standard input, since the system limits the size of an argument.
fn read_message(argument: &str) -> Outcome<Value> {
    if argument != "-" {
        return parse_json_argument("the message", argument);
    }

    let text = input::read(argument.as_ref())
        .map_err(|problem| Failure::usage(format!("cannot read standard input: {problem}")))?;
    parse_json_argument("standard input", &text)
        .map_err(|failure| failure.hint("pipe in one JSON value, such as {\"add\":3}"))
}

fn parse_json_argument(description: &str, text: &str) -> Outcome<Value> {
    let value = serde_json::from_str(text).map_err(|error| {
        Failure::usage(format!("{description} is not JSON: {error}"))
            .hint("quote it for the shell, such as '{\"add\":3}'")
    })?;
    match exact::beyond_64_bits(text) {
        None => Ok(value),
        Some(number) => {
            Err(Failure::usage(format!("{description}: {}", exact::problem(number))).hint("send it as text: '\"...\"'"))
        }
    }
}

fn batch_outcome(status: Status, errors: &[FailureRow], verb: &str) -> Outcome {
    // With `--json`, the errors were already printed as part of the answer.
    if !is_json() {
        for error in errors {
            let place = error.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            let meaning = match (verb, error.reason.as_str()) {
                ("stop", "not_found") => " (the hub has no such child: it was stopped already, or never started)",
                ("stop", "timeout") => " (the stop stands, but the child has not ended in time)",
                ("stop", "node_down") => " (the stop stands, but a lost node may still run the child)",
                _ => "",
            };
            print_error(format_args!("{}{place}: {}{meaning}", error.id, error.reason));
        }
    }

    match status {
        Status::Ok => Ok(()),
        Status::Error => {
            let children = if errors.len() == 1 { "child" } else { "children" };
            Err(Failure::failed(format!("{} {children} did not {verb}", errors.len())))
        }
    }
}

fn print_unless_json(json: bool, text: &str) {
    if !json {
        line(text);
    }
}

fn print_json(value: &impl Serialize) -> Outcome {
    line(to_json(value)?);
    Ok(())
}

fn to_json(value: &impl Serialize) -> Outcome<Value> {
    serde_json::to_value(value).map_err(Failure::failed)
}

fn from_json<T: DeserializeOwned>(value: Value) -> Outcome<T> {
    serde_json::from_value(value).map_err(|error| Failure::failed(format!("cannot parse the node's answer: {error}")))
}
