//! Queries the demo's nodes, and checks whether they agree.

use std::collections::BTreeMap;

use comfy_table::{CellAlignment, Table};
use process_hub_core::status::MemberState;

use super::crew::Node;
use crate::api::steering::ExplanationRow;
use crate::api::{HubRow, MemberRow, PlacementRow, RegistryRows};
use crate::client::table;

/// Where each child runs: its node and its pid.
pub(crate) type Placements = BTreeMap<String, (String, String)>;

/// The sorted names of the members that `node` considers up.
fn members_up(node: &Node) -> Result<Vec<String>, String> {
    let rows: Vec<MemberRow> = node.client.get("/v1/members").map_err(|failure| failure.to_string())?;
    let up = rows.into_iter().filter(|row| row.state == MemberState::Up).map(|row| row.name);
    Ok(sorted(up))
}

/// The demo hub's status, as `node` reports it.
pub(crate) fn hub(node: &Node) -> Result<HubRow, String> {
    let rows: Vec<HubRow> = node.client.get("/v1/hubs").map_err(|failure| failure.to_string())?;
    rows.into_iter().next().ok_or_else(|| format!("{} has no hub", node.name))
}

fn sorted(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

/// Succeeds if each of `nodes` reports exactly these nodes as up and as members of the hub.
pub(crate) fn all_see_each_other(nodes: &[Node]) -> Result<(), String> {
    let wanted = sorted(nodes.iter().map(|node| node.name.clone()));
    for node in nodes {
        for (description, seen) in [("up", members_up(node)?), ("in the hub", sorted(hub(node)?.nodes.into_iter()))] {
            if seen != wanted {
                return Err(format!("{} takes {seen:?} to be {description}", node.name));
            }
        }
    }

    Ok(())
}

/// The copies of each child, as one node sees them, sorted by node.
pub(crate) type Copies = BTreeMap<String, Vec<PlacementRow>>;

/// The copies of every declared or running child, as `node` reports them.
pub(crate) fn copies(node: &Node) -> Result<Copies, String> {
    let rows: RegistryRows = node
        .client
        .get("/v1/hubs/demo/registry")
        .map_err(|failure| failure.to_string())?;
    let sorted = |mut placements: Vec<PlacementRow>| {
        placements.sort_by(|a, b| a.node.cmp(&b.node));
        placements
    };
    Ok(rows.into_iter().map(|(id, row)| (id, sorted(row.placements))).collect())
}

/// Returns the registry if all `nodes` agree on it, it has `count` children, and every child has `each` copies, all on
/// different members of `nodes`.
pub(crate) fn agreed_copies(nodes: &[Node], count: usize, each: usize) -> Result<Copies, String> {
    let mut first: Option<Copies> = None;
    for node in nodes {
        let seen = copies(node)?;
        if seen.len() != count {
            return Err(format!("{} has {} children, not {count}", node.name, seen.len()));
        }

        for (id, places) in &seen {
            if places.len() != each || places.windows(2).any(|pair| pair[0].node == pair[1].node) {
                return Err(format!("{} has {id} placed {} times, not {each}", node.name, places.len()));
            }
            if let Some(stranger) = places.iter().find(|place| nodes.iter().all(|node| node.name != place.node)) {
                return Err(format!("{} has {id} on {}", node.name, stranger.node));
            }
        }

        match &first {
            None => first = Some(seen),
            Some(first) if *first == seen => {}
            Some(_) => return Err(format!("{} and {} differ", nodes[0].name, node.name)),
        }
    }

    first.ok_or_else(|| "no node was asked".to_owned())
}

/// Like [`agreed_copies`], for children with a single copy.
pub(crate) fn agreed_placements(nodes: &[Node], count: usize) -> Result<Placements, String> {
    let one = |mut places: Vec<PlacementRow>| places.pop().map(|place| (place.node, place.pid));
    let copies = agreed_copies(nodes, count, 1)?;
    Ok(copies.into_iter().filter_map(|(id, places)| Some((id, one(places)?))).collect())
}

/// Why the child `id` runs where it does, as `node` reports it.
pub(crate) fn explain(node: &Node, id: &str) -> Result<ExplanationRow, String> {
    node.client
        .get(&format!("/v1/hubs/demo/children/{id}/explain"))
        .map_err(|failure| failure.to_string())
}

/// Like [`agreed_placements`], but every child must also run on its owner. Registries may agree between two moves.
pub(crate) fn balanced_placements(nodes: &[Node], count: usize) -> Result<Placements, String> {
    let places = agreed_placements(nodes, count)?;
    for (id, (at, _)) in &places {
        if explain(&nodes[0], id)?.owners != [at.as_str()] {
            return Err(format!("{id} has yet to move from {at}"));
        }
    }

    Ok(places)
}

/// The number of children that run on the node `name`.
pub(crate) fn count_on(places: &Placements, name: &str) -> usize {
    places.values().filter(|(node, _)| node == name).count()
}

/// A table of counts, with one row per node.
pub(crate) fn node_count_table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> Table {
    let mut table = table::borderless(head);
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }

    table
}
