//! Describes a node and its hubs from local state. A route and the node's report show the same rows.

use process_hub_core::id::NodeId;
use process_hub_core::status::{Difference, Mismatch};
use process_hub_typed::{Hub, NodeHandle, NotReady};

use crate::reports::{encode, quorum};
use crate::shared::api::steering::{NodeRow, SettingsRow, SteeringRow};
use crate::shared::api::{Health, HubRow, MemberRow};

pub(crate) fn health_row(node: &NodeHandle) -> Health {
    let member = node.member();
    Health {
        status: "ok".to_owned(),
        node: member.node.to_string(),
        boot: member.boot.to_string(),
        cluster: node.cluster().to_owned(),
        hubs: node.hubs().iter().map(|hub| hub.id().to_string()).collect(),
    }
}

/// The remedy for a node that is not ready.
pub(crate) fn hint(why: NotReady) -> &'static str {
    match why {
        NotReady::Locked => "`process-hub hubs` and the log name the cause and the remedy",
        NotReady::ConfigMismatch => "give it the settings of the others: the log names those that differ",
        NotReady::Leaving => "ask another node",
        NotReady::AwaitsDisk => "check the data directory: the log names the fault",
        NotReady::NoDisk => "start all nodes, and give this one a store that keeps the hub's state too",
        NotReady::BackingOff => {
            "it joins by itself if it stays up; the logs of its earlier runs may show why they ended"
        }
        NotReady::UndecodableStates | NotReady::CannotStart => {
            "keep the other nodes running, and mend the cause of the failed moves or this node's release; the log and \
             `doctor` name the kind and its error; the node tries again by itself; to lose an ordinary kind's states instead, \
             add the label `accept-loss:KIND` to this node"
        }
        NotReady::CannotServe => {
            "keep the other nodes running, and mend the cause of the error in `begin_serving`; the node tries again by \
             itself"
        }
        NotReady::TryingStates => "ask again soon; if this lasts, `process-hub doctor` names the slow callback",
        NotReady::OtherStore => "give it the store of the others: the log names both",
        NotReady::Rejected => {
            "mend the cause that its log names, such as another cookie, a name in use or another service's port; only \
             to found a new cluster on purpose, start it once with `--set first_start=true` (`HubConfig::first_start`)"
        }
        NotReady::Joining => "ask again soon; if it waits for a node that it has met, its log names the address",
        _ => why.search_hint().unwrap_or("ask again soon"),
    }
}

pub(crate) fn member_rows(node: &NodeHandle) -> Vec<MemberRow> {
    let hubs: Vec<(String, _)> = node
        .hubs()
        .iter()
        .map(|hub| (hub.id().to_string(), hub.operator().mismatches()))
        .collect();
    let protocols: Vec<_> = node.hubs().iter().map(|hub| hub.operator().protocols()).collect();
    let members = node.members();
    let row = |info: &process_hub_core::status::MemberInfo| {
        let differing = hubs.iter().filter_map(|(hub, mismatches)| {
            let mismatch = mismatches.iter().find(|mismatch| mismatch.member == info.member)?;
            Some((hub.clone(), encode::differences(&mismatch.fields)))
        });
        MemberRow {
            name: info.member.node.to_string(),
            boot: info.member.boot.to_string(),
            state: info.state,
            protocol: protocols.iter().find_map(|protocols| protocols.get(&info.member.node)).copied(),
            other_settings: differing.collect(),
        }
    };
    members.iter().map(row).collect()
}

pub(crate) fn hub_row(hub: &Hub) -> HubRow {
    HubRow {
        name: hub.id().to_string(),
        nodes: hub.members().iter().map(|member| member.node.to_string()).collect(),
        children: hub.children().count(),
        locked: hub.is_locked(),
        lock: quorum::lock_row(hub),
        quorum: hub.operator().margin().as_ref().map(quorum::quorum_row),
        running: hub
            .children()
            .copies_by_node()
            .iter()
            .map(|(node, count)| (node.to_string(), *count))
            .collect(),
        other_settings: {
            let mismatches = hub.operator().mismatches();
            let row = |mismatch: &Mismatch| (mismatch.member.node.to_string(), encode::differences(&mismatch.fields));
            mismatches.iter().map(row).collect()
        },
    }
}

pub(crate) fn steering_row(hub: &Hub) -> SteeringRow {
    let steering = hub.operator().steering();
    let nodes = steering.nodes.iter().map(|(name, steering)| {
        let labels = steering.labels.iter().map(ToString::to_string).collect();
        let row = NodeRow {
            weight: steering.weight,
            labels,
            cordoned: steering.cordoned,
            draining: steering.draining,
        };

        (name.to_string(), row)
    });

    let concurrent_moves = hub.config().concurrent_moves;
    let guided = hub
        .operator()
        .settings()
        .effective
        .iter()
        .any(|(name, value)| name == "distribution" && value == "guided");
    SteeringRow { guided, paused: steering.paused, concurrent_moves, nodes: nodes.collect() }
}

pub(crate) fn settings_row(hub: &Hub) -> SettingsRow {
    let settings = hub.operator().settings();
    let wished =
        |fields: &[Difference]| fields.iter().map(|(name, _, to)| (name.to_string(), to.to_string())).collect();
    SettingsRow {
        effective: by_name(&settings.effective),
        waiting: settings
            .waiting
            .iter()
            .map(|(node, fields)| (node.to_string(), wished(fields)))
            .collect(),
        hindrance: settings.hindrance.as_ref().map(ToString::to_string),
        behind: names(&settings.behind),
        ordered: settings.ordered.iter().map(ToString::to_string).collect(),
        overridden: settings
            .overridden
            .iter()
            .map(|(node, fields)| (node.to_string(), by_name(fields)))
            .collect(),
        saved: settings.is_saved,
    }
}

fn by_name(fields: &[(impl ToString, impl ToString)]) -> std::collections::BTreeMap<String, String> {
    fields
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

pub(super) fn names(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}
