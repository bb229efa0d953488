//! Searches and counts children, a page at a time. Each entry is only a summary, so a page stays small however large
//! the children's arguments and metadata are.

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use process_hub_core::spec::Role;
use process_hub_typed::__private::layer::{Layer, RegistryPage, RegistryRow, Tally, Term, is_shard};
use process_hub_typed::{ChildId, ChildLookup, Hub, NodeHandle, NodeId};
use serde::{Deserialize, Serialize};

use crate::durable::starting_with;
use crate::http::error::ApiError;
use crate::http::params::{child_id, hub, node_id};
use crate::reports::scan::scan;
use crate::shared::api::{Count, Counts};

const DEFAULT_PAGE_SIZE: usize = 100;
const MAX_PAGE_SIZE: usize = 1_000;

/// The parameters of `GET /v1/hubs/{hub}/children`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Search {
    limit: Option<usize>,
    after: Option<String>,
    /// Text to search for in the id or kind, ignoring case and surrounding spaces. For durable children, an exact
    /// prefix of the id.
    #[serde(default)]
    search: String,
    tag: Option<String>,
    node: Option<String>,
    running: Option<bool>,
    /// If true, lists only shards (the ordinary children that host durable children). If false, excludes shards.
    shards: Option<bool>,
    /// Lists the children of this durable kind, from the store.
    durable: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct Listing {
    children: Vec<Brief>,
    /// The value to pass as `after` to get the next page.
    next: Option<ChildId>,
    /// The number of matches before this page. `total` counts all matches. Both are `None` in a listing from the store.
    before: Option<usize>,
    total: Option<usize>,
}

#[derive(Serialize)]
struct Brief {
    id: ChildId,
    /// `None` if the child was stopped and is still shutting down.
    kind: Option<String>,
    /// The child's running instances. For a durable child, the instances of its shard (the ordinary child that hosts
    /// it).
    copies: Vec<BriefCopy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shard: Option<ChildId>,
}

#[derive(Serialize)]
struct BriefCopy {
    node: NodeId,
    role: Role,
}

pub(crate) async fn children(
    State(node): State<NodeHandle>,
    path: Result<Path<String>, PathRejection>,
    search: Result<Query<Search>, QueryRejection>,
) -> Result<Json<Listing>, ApiError> {
    let Path(name) = path?;
    let Query(search) = search?;
    let hub = hub(&node, &name)?;
    let after = search.after.as_deref().map(child_id).transpose()?;
    let limit = search.limit.unwrap_or(DEFAULT_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
    let Some(kind) = &search.durable else { return registered(hub, search, after, limit).await.map(Json) };

    if search.tag.is_some() || search.node.is_some() || search.running.is_some() || search.shards.is_some() {
        let message = "a store cannot select durable children by `tag`, `node`, `running` or `shards`";
        return Err(ApiError::bad_request(
            "malformed_query",
            message,
            "leave these out, or list the shards with `shards=true`",
        ));
    }

    let mut found = starting_with(&node, &name, kind, &search.search, after, limit + 1).await?;
    let next = found.get(limit - 1).filter(|_| found.len() > limit).map(|(id, _)| id.clone());
    found.truncate(limit);

    let brief = |(id, shard): (ChildId, ChildId)| {
        let copies = hub.child(&shard).lookup().as_ref().map(copies).unwrap_or_default();
        Brief { id, kind: Some(kind.clone()), copies, shard: Some(shard) }
    };
    Ok(Json(Listing {
        children: found.into_iter().map(brief).collect(),
        next,
        before: None,
        total: None,
    }))
}

async fn registered(hub: Hub, search: Search, after: Option<ChildId>, limit: usize) -> Result<Listing, ApiError> {
    let node = search.node.as_deref().map(node_id).transpose()?;
    let mut text = String::new();
    fold_case(search.search.trim(), &mut text);

    let mut folded = String::new();
    let filter = move |row: RegistryRow<'_>| {
        let mut has_text = |name: &str| {
            fold_case(name, &mut folded);
            folded.contains(&text)
        };

        node.as_ref().is_none_or(|node| row.nodes().any(|on| on == node))
            && search.running.is_none_or(|wanted| row.nodes().next().is_some() == wanted)
            && search.shards.is_none_or(|wanted| row.spec().is_some_and(is_shard) == wanted)
            && (text.is_empty()
                || has_text(row.id().as_str())
                || row.spec().is_some_and(|spec| has_text(spec.kind.as_str())))
    };

    let page =
        move |layer: Layer| layer.page(&terms(search.tag.as_deref(), search.shards), after.as_ref(), limit, filter);
    let RegistryPage { children, before, total, .. } = scan(hub, page).await?;
    let next = children
        .last()
        .filter(|_| before + children.len() < total)
        .map(|(id, _)| id.clone());
    let brief = |(id, child): (ChildId, ChildLookup)| {
        let kind = child.spec.as_ref().map(|spec| spec.kind.to_string());
        Brief { id, kind, copies: copies(&child), shard: None }
    };
    Ok(Listing {
        children: children.into_iter().map(brief).collect(),
        next,
        before: Some(before),
        total: Some(total),
    })
}

/// The parameters of a listing that have an index.
pub(super) fn terms(tag: Option<&str>, shards: Option<bool>) -> Vec<Term<'_>> {
    let tag = tag.map(|tag| Term::Text("tag", tag));
    let shard = (shards == Some(true)).then_some(Term::Shard);
    tag.into_iter().chain(shard).collect()
}

/// Replaces `folded` by a form of `text` that is the same for all its cases.
fn fold_case(text: &str, folded: &mut String) {
    folded.clear();
    if text.is_ascii() {
        folded.push_str(text);
        folded.make_ascii_lowercase();
    } else {
        // The way through uppercase also joins `ß` with `ss`, and `ς` with `σ`.
        folded.extend(text.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase));
    }
}

fn copies(child: &ChildLookup) -> Vec<BriefCopy> {
    child
        .placements
        .iter()
        .map(|copy| BriefCopy { node: copy.pid.node.clone(), role: copy.role })
        .collect()
}

pub(crate) async fn counts(
    State(node): State<NodeHandle>,
    path: Result<Path<String>, PathRejection>,
) -> Result<Json<Counts>, ApiError> {
    let count = |layer: Layer| {
        let tallies = layer.tallies();
        let count = |tally: Tally| Count { total: tally.total, running: tally.running, nodes: None };
        let mut counts = Counts { children: count(tallies.children), shards: count(tallies.shards) };
        if counts.shards.total == 0 {
            return Json(counts);
        }

        let shards = layer.shards_by_node();
        let mut children = layer.hub().children().copies_by_node();
        for (node, copies) in &mut children {
            *copies = copies.saturating_sub(shards.get(node).copied().unwrap_or_default());
        }
        children.retain(|_, copies| *copies > 0);

        counts.children.nodes = (counts.children.total > 0).then_some(children);
        counts.shards.nodes = Some(shards);
        Json(counts)
    };

    scan(hub(&node, &path?.0)?, count).await
}
