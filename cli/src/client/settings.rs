//! `process-hub settings`: shows or changes the settings that all nodes of a hub share.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_core::config::{Migration, Partition};

use super::named::confirm_risk;
use super::{HubClient, print_json, resolve_hub, table};
use crate::api::steering::{SettingBody, SettingsRow, UnsetBody};
use crate::args::SettingsArgs;
use crate::failure::{Failure, Outcome};
use crate::output::{line, warn};

/// The interval for polling whether all members have applied a change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn settings(args: &SettingsArgs) -> Outcome {
    let hub = resolve_hub(&args.at)?;
    let timeout = Duration::from_millis(args.timeout);
    let unset = args.unset.as_deref().map(str::trim);
    let settings = match (&args.set, unset) {
        (Some(change), _) => {
            wait_until_applied(&hub, set(&hub, change)?, timeout, |settings| settings.behind.is_empty())?
        }
        (_, Some(name)) => {
            let settings = hub.post("/settings/unset", &UnsetBody { name: name.to_owned() }, Duration::ZERO)?;
            wait_until_applied(&hub, settings, timeout, |settings| {
                settings.behind.is_empty() && matches_node_flags(settings, name)
            })?
        }
        (None, None) => hub.get("/settings")?,
    };

    if args.at.client.json {
        print_json(&settings)?;
    } else {
        print(&settings);
    }

    if args.set.is_none() && unset.is_none() {
        return Ok(());
    }

    if args.set.is_some() && !settings.saved && !settings.overridden.is_empty() {
        warn(
            "this node has no data directory. Unless another has one, the change is lost when all nodes are down at once: change their flags too",
        );
    }

    if !settings.behind.is_empty() {
        let text = format!("the setting has changed, but not yet on {}", settings.behind.join(", "));
        return Err(Failure::failed(text).hint("each follows as soon as it is reached; see process-hub members"));
    }
    if unset.is_some_and(|name| !matches_node_flags(&settings, name)) {
        return Err(Failure::failed("the order is withdrawn, but the flags are not in effect yet")
            .hint("process-hub settings shows why they wait"));
    }

    if !args.at.client.json {
        line(if unset.is_some() {
            "all nodes follow their flags"
        } else {
            "changed on all nodes"
        });
    }

    Ok(())
}

fn set(hub: &HubClient, change: &str) -> Outcome<SettingsRow> {
    let Some((name, value)) = change.split_once('=') else {
        return Err(Failure::usage(format!("--set `{change}` has no value")).hint("write it as migration=hot"));
    };

    // The options go out in full, because a node of another release may have other defaults.
    let name = name.trim();
    let value = match (name, value.parse::<Migration>(), value.parse::<Partition>()) {
        ("migration", Ok(migration), _) => migration_in_full(hub, value, &migration)?,
        ("partition", _, Ok(partition)) => partition.to_string(),
        ("partition", _, Err(error)) => return Err(Failure::usage(error)),
        _ => value.trim().to_owned(),
    };

    hub.post("/settings", &SettingBody { name: name.to_owned(), value }, Duration::ZERO)
}

/// The text to send for `migration`, which the operator has written as `value`. Asks before it turns handover off.
fn migration_in_full(hub: &HubClient, value: &str, migration: &Migration) -> Outcome<String> {
    let effective = hub.get::<SettingsRow>("/settings")?.effective;
    if effective
        .get("redundancy")
        .is_some_and(|redundancy| redundancy != "singularity")
    {
        // Replicas have no handover, so it is no default here.
        return Ok(value.trim().to_owned());
    }

    let present = effective.get("migration").and_then(|text| text.parse::<Migration>().ok());
    if !migration.hands_over() && present.is_some_and(|present| present.hands_over()) {
        confirm_risk("this value turns `handover` off, so children will lose their states whenever they move")?;
    }

    Ok(migration.to_string())
}

/// Polls the settings until a change is complete or the timeout expires.
fn wait_until_applied(
    hub: &HubClient,
    mut settings: SettingsRow,
    timeout: Duration,
    is_complete: impl Fn(&SettingsRow) -> bool,
) -> Outcome<SettingsRow> {
    let began = Instant::now();
    while !is_complete(&settings) && began.elapsed() < timeout {
        thread::sleep(POLL_INTERVAL);
        settings = hub.get("/settings")?;
    }
    Ok(settings)
}

/// Whether the effective value of a setting is the one in every node's flags.
fn matches_node_flags(settings: &SettingsRow, name: &str) -> bool {
    !settings
        .waiting
        .values()
        .chain(settings.overridden.values())
        .any(|values| values.contains_key(name))
}

fn print(settings: &SettingsRow) {
    // Also list the settings for which nodes have proposed a value that is not in effect yet. These may include lease
    // timings, which are among the effective settings only under a quorum with leases.
    let wished = settings.waiting.values().flat_map(BTreeMap::keys);
    let mut rows = table::borderless(["SETTING", "EFFECTIVE", "WISHED"]);
    for name in settings.effective.keys().chain(wished).collect::<BTreeSet<_>>() {
        let effective = settings.effective.get(name).map_or("-", String::as_str);
        rows.add_row([name.as_str(), effective, &describe_node_values(&settings.waiting, name, "by")]);
    }
    table::print(&rows);

    for name in settings.overridden.values().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
        let flags = describe_node_values(&settings.overridden, name, "on");
        line(format_args!("an order overrides the flags for {name} ({flags}); to withdraw it: --unset {name}"));
    }
    if let Some(why) = &settings.hindrance {
        line(format_args!("this node's wish waits, because {why}"));
    }
}

/// Lists the nodes' values of a setting, such as `hot by n1, n2; cold by n3`.
fn describe_node_values(of_nodes: &BTreeMap<String, BTreeMap<String, String>>, name: &str, word: &str) -> String {
    let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, value) in of_nodes.iter().filter_map(|(node, values)| Some((node, values.get(name)?))) {
        nodes.entry(value).or_default().push(node);
    }

    nodes
        .iter()
        .map(|(value, nodes)| format!("{value} {word} {}", nodes.join(", ")))
        .collect::<Vec<_>>()
        .join("; ")
}
