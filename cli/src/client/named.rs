//! Keeps a command that acts on one node from acting on the wrong node, by checking that the node named by the user is
//! the one that answers at `--admin`.

use std::io::{self, BufRead, IsTerminal};

use super::HubClient;
use super::http::{Client, default_hub};
use crate::api::MemberRow;
use crate::api::checkup::Reports;
use crate::args::HubArgs;
use crate::failure::{Failure, Outcome};
use crate::output::{prompt, warn};

/// Resolves the hub, and verifies that the answering node is the `named` one. `act` is the command's name, for
/// messages.
///
/// Without a name, an interactive user is prompted for one. A script gets a warning and uses the answering node.
pub(super) fn resolve_hub_on_node(args: &HubArgs, named: Option<&str>, act: &str) -> Outcome<HubClient> {
    let client = Client::from_args(&args.client)?;
    let health = client.health()?;
    let asked = &health.node;
    match named {
        Some(name) if name == asked => {}
        Some(name) => return Err(wrong_node_error(&client, asked, name, act)),
        None if io::stdin().is_terminal() => confirm(&client, asked, act)?,
        None => {
            warn(format_args!("{act} names no node, so it acts on {asked}, which answers at {}", client.base_url()))
        }
    }

    let hub = args.hub.clone().map_or_else(|| default_hub(&health), Ok)?;
    Ok(HubClient::new(client, hub))
}

fn wrong_node_error(client: &Client, asked: &str, name: &str, act: &str) -> Failure {
    let members = known_node_names(client);
    if !members.is_empty() && !members.iter().any(|member| member == name) {
        return Failure::usage(format!("{asked} knows no node `{name}`"))
            .hint(format!("the nodes are {}", members.join(", ")));
    }

    if client
        .get::<Reports>("/v1/checkup/all")
        .is_ok_and(|all| all.without_admin.iter().any(|node| node == name))
    {
        return Failure::usage(format!(
            "{name} has no admin service, so only its own program can steer it: nothing was done"
        ))
        .hint(format!(
            "that program sends {} to its node (docs/core/mixed-clusters.md); from here, move its children with \
                 process-hub migrate ID NODE",
            core_request_name(act)
        ));
    }

    Failure::usage(format!("{asked} answers at {}, and not {name}: nothing was done", client.base_url())).hint(format!(
        "ask {name} itself: give --admin with the address that it printed as admin=... when it was ready"
    ))
}

/// The core's name for a command that acts on one node.
fn core_request_name(act: &str) -> &'static str {
    match act {
        "drain" => "Steer::Drain",
        "undrain" => "Steer::Undrain",
        "cordon" => "Steer::Cordon",
        "uncordon" => "Steer::Uncordon",
        "set-weight" => "Steer::Weight",
        "set-labels" => "Steer::Labels",
        "leave-hub" => "Request::LeaveHub",
        _ => "the request",
    }
}

fn confirm(client: &Client, asked: &str, act: &str) -> Outcome {
    prompt(format_args!("{act} which node? {asked} answers at {}. Type its name to go on: ", client.base_url()));
    if user_confirms(asked) {
        return Ok(());
    }

    Err(Failure::usage(format!("{act} needs the name of a node: nothing was done")).hint(format!(
        "process-hub {act} NODE, with --admin where that node answers; the nodes are {}",
        known_node_names(client).join(", ")
    )))
}

/// Has an interactive user confirm an act that may be a slip. A script gets a warning, and goes on.
pub(super) fn confirm_risk(risk: &str) -> Outcome {
    warn(format_args!("{risk}"));
    if !io::stdin().is_terminal() {
        return Ok(());
    }

    prompt(format_args!("Type yes to go on: "));
    if user_confirms("yes") {
        Ok(())
    } else {
        Err(Failure::usage("nothing was done").hint("correct the command, or type yes"))
    }
}

fn user_confirms(word: &str) -> bool {
    let mut typed = String::new();
    io::stdin().lock().read_line(&mut typed).is_ok() && typed.trim() == word
}

/// The names of all nodes that the queried node knows. Empty if the request fails.
fn known_node_names(client: &Client) -> Vec<String> {
    let rows: Vec<MemberRow> = client.get("/v1/members").unwrap_or_default();
    rows.into_iter().map(|row| row.name).collect()
}
