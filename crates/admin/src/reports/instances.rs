//! The part of an explanation that only an instance's own node knows: the running callback, and the mailbox.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use process_hub_core::steering::Explanation;
use process_hub_typed::__private::layer::{InstanceCheckup, Layer};
use process_hub_typed::Hub;

use crate::reports::peers;
use crate::shared::api::steering::ExplanationRow;

/// Asks the nodes that have a copy of the child, or may be starting one.
pub(crate) async fn add(hub: &Hub, why: &Explanation, row: &mut ExplanationRow) {
    let nodes = BTreeSet::from_iter(why.copies.iter().map(|copy| &copy.pid.node).chain(&why.owners));
    let answers = join_all(nodes.iter().map(|node| async move {
        if **node == hub.member().node {
            return Ok(local_instance(hub, why.id.as_str().as_bytes()).await);
        }
        peers::ask_about(hub, node, peers::INSTANCE, &why.id).await
    }));

    let answers = answers.await;
    for (node, answer) in nodes.iter().zip(answers) {
        match answer {
            Ok(instance) => row.instances.extend(instance.map(|instance| (node.to_string(), instance))),
            Err(_) => row.unchecked.push(node.to_string()),
        }
    }
}

/// This node's instance of the child `id`.
pub(crate) async fn local_instance(hub: &Hub, id: &[u8]) -> Option<InstanceCheckup> {
    let id = str::from_utf8(id).ok()?.parse().ok()?;
    let why = hub.operator().explain(&id).await.ok()?;
    let own = why.copies.iter().find(|copy| copy.pid.node == hub.member().node)?;
    Layer::of(hub).instance(own.pid.sequence).await
}
