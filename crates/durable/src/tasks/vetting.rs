//! Keeps a node from being ready while its release refuses a stored state that an older, ready member can run. A roll
//! then halts at its first node.
//!
//! A node defers only to members that have started before it, so the oldest member always stays ready. A state that no
//! member can run holds up no node.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use process_hub_typed::__private::layer::{Symptom, decode};
use process_hub_typed::{CallError, CallRefusal, ChildError, ChildId, NodeId, Responder, Runtime};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::DurableLayer;
use super::kinds::Fit;
use crate::machine::Address;
use crate::record::{Record, encode_value};
use crate::store::{Listing, Loaded, Read, StateStore, StoreError};

/// The service that takes a [`Question`], and replies with an [`Opinion`].
const SERVICE: &str = "durable.fit";
/// How many stored children of each kind a node tries before it is ready.
const SAMPLE: usize = 32;
/// Neither a slow store nor a silent member delays the node for longer. The next round tries again.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The finding lasts until the next round renews it.
const FINDING_LASTS: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct Question {
    kind: SmolStr,
    id: ChildId,
    /// How well the asking node's release reads the child's state.
    fit: Fit,
    /// When the asking node has started, and its name, which breaks a tie.
    seniority: (u64, NodeId),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Opinion {
    /// The member is older and ready, and reads the state better.
    CanRun,
    /// The member is younger, or does no better.
    CannotHelp,
    /// The member is not ready, or takes no such questions.
    Unavailable,
    /// The member or its store has not answered in time.
    Unknown,
}

pub(super) fn answer_questions(node: &DurableLayer) {
    node.layer.serve(SERVICE, |layer, payload, responder: Responder<Bytes>| {
        let question = match decode::<Question>(&payload) {
            Ok(question) => question,
            Err(error) => return responder.fail(ChildError::from(error)),
        };
        if let Some(node) = DurableLayer::of(layer.clone()) {
            layer.spawn(async move { _ = responder.send(encode_value(&opinion(&node, question).await)) });
        }
    });
}

async fn opinion(node: &DurableLayer, question: Question) -> Opinion {
    let Ok(kind) = node.kind(&question.kind) else { return Opinion::CannotHelp };
    if seniority(node) >= question.seniority {
        return Opinion::CannotHelp;
    }
    if node.layer.hub().readiness().is_err() {
        return Opinion::Unavailable;
    }

    match fits(node, &[Address::new(kind, question.id)]).await.as_deref() {
        Ok([fit]) if *fit > question.fit => Opinion::CanRun,
        Ok(_) => Opinion::CannotHelp,
        Err(_) => Opinion::Unknown,
    }
}

fn seniority(node: &DurableLayer) -> (u64, NodeId) {
    (node.state.refused.since_ms(), node.layer.hub().member().node.clone())
}

fn other_members(node: &DurableLayer) -> BTreeSet<NodeId> {
    let hub = node.layer.hub();
    let mut members = BTreeSet::from_iter(hub.operator().steering().nodes.keys().cloned());
    members.remove(&hub.member().node);
    members
}

/// How well this release reads the stored states of these children.
async fn fits(node: &DurableLayer, children: &[Address]) -> Result<Vec<Fit>, StoreError> {
    let reads = Vec::from_iter(
        children
            .iter()
            .map(|child| Read { key: node.state.config.key(child), known: None }),
    );
    let loaded = node.state.storage.load(&node.layer, &reads).await?;

    let fit = |(child, loaded): (&Address, Loaded)| {
        let Loaded::Found(_, body) = loaded else { return Fit::Whole };
        match Record::decode(&body).map(|record| record.state) {
            Ok(Some(state)) => node.state.kinds[child.kind].fit(node, state),
            Ok(None) => Fit::Whole,
            Err(_) => Fit::Refused,
        }
    };
    Ok(children.iter().zip(loaded).map(fit).collect())
}

/// Tries some stored children of each kind, so that a bad release shows before its first call.
pub(super) async fn try_sample(node: &DurableLayer) {
    if other_members(node).is_empty() {
        return;
    }

    // Without an answer from the store, the first refused turn shows the same.
    let kinds = (0..node.state.kinds.len()).map(|kind| try_kind(node, kind));
    node.layer.within(TIMEOUT, join_all(kinds)).await;
}

async fn try_kind(node: &DurableLayer, kind: usize) -> Result<(), StoreError> {
    let space = node.state.config.kinds[kind].space.clone();
    let listing = Listing { space, after: None, limit: SAMPLE, with_deleted: false };
    let page = node.ask_store(node.state.storage.heads().list_page(&listing)).await?;
    let children = Vec::from_iter(page.ids.into_iter().map(|id| Address::new(kind, id)));
    if children.is_empty() {
        return Ok(());
    }

    for (child, fit) in children.iter().zip(fits(node, &children).await?) {
        if fit == Fit::Refused {
            node.state.refused.add(child);
        }
    }
    Ok(())
}

/// Whether another member can run a child that this node refuses. Reports such a child. `None` if answers are missing, so
/// that a slow member or store changes nothing.
pub(super) async fn must_defer(node: &DurableLayer) -> Option<bool> {
    let children = node.state.refused.take();
    if children.is_empty() {
        return Some(false);
    }

    let members = other_members(node);
    let verdicts = join_all(children.iter().map(|child| review(node, child, &members))).await;
    let must_defer = verdicts.contains(&Some(true));
    (must_defer || !verdicts.contains(&None)).then_some(must_defer)
}

/// Asks the members about one child, and keeps that child for the next round unless none of them can help.
async fn review(node: &DurableLayer, child: &Address, members: &BTreeSet<NodeId>) -> Option<bool> {
    if members.is_empty() {
        return Some(false);
    }

    let fit = match node.layer.within(TIMEOUT, fits(node, std::slice::from_ref(child))).await {
        Some(Ok(fits)) => fits.first().copied().unwrap_or(Fit::Whole),
        Some(Err(_)) | None => {
            node.state.refused.add(child);
            return None;
        }
    };
    // The state has changed or a label retires its field, or the refusal was about a row.
    if fit == Fit::Whole {
        return Some(false);
    }

    let kind = node.state.names[child.kind];
    let question = encode_value(&Question { kind: kind.into(), id: child.id.clone(), fit, seniority: seniority(node) });
    let opinions = join_all(members.iter().map(|member| ask(node, member, question.clone()))).await;
    if opinions.iter().any(|opinion| *opinion != Opinion::CannotHelp) {
        node.state.refused.add(child);
    }

    let able = members.iter().zip(&opinions).find(|(_, opinion)| **opinion == Opinion::CanRun);
    match able {
        Some((member, _)) => {
            report(node, child, member);
            Some(true)
        }
        None if opinions.contains(&Opinion::Unknown) => None,
        None => Some(false),
    }
}

fn report(node: &DurableLayer, child: &Address, member: &NodeId) {
    let kind = node.state.names[child.kind];
    let id = &child.id;
    let problem = format!("this node's release refuses the stored state of {kind} `{id}`, which node {member} can run");
    let remedy = "keep the other nodes running, and restart this node with their release or a mended one; a call to the \
                  child on this node, or `check_store`, names the cause";
    // Finding `undecodable_states` (warning): while this node refuses the stored state of a durable child that
    //   [an older member can run](../durable/recipe-state.md#a-bad-release)
    node.layer
        .warn(FINDING_LASTS, Symptom::new("undecodable_states", kind, &problem, remedy));
}

async fn ask(node: &DurableLayer, member: &NodeId, question: Bytes) -> Opinion {
    match node.layer.call_node(member, SERVICE, question, TIMEOUT).await {
        Ok(reply) => decode(&reply).unwrap_or(Opinion::Unavailable),
        Err(CallError::Refused(CallRefusal::Failed(..))) => Opinion::Unavailable,
        // A member may not know this node yet. One that stays silent is dropped from the hub.
        Err(_) => Opinion::Unknown,
    }
}
