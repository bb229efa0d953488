//! Extracts the displayed state of a node, and the changes that a step made to it.

use std::collections::BTreeMap;

use process_hub_core::config::Partition;
use process_hub_core::driver::Effect;
use process_hub_core::id::ChildId;
use process_hub_core::registry::Lookup;
use process_hub_core::{Hub, Node};

use crate::viewer::words;

/// The displayed state of a node, as names and values.
pub(crate) type DisplayedValues = BTreeMap<String, String>;
/// The entries of `DisplayedValues` that changed. `None` marks a removed entry.
pub(crate) type Changes = BTreeMap<String, Option<String>>;

/// The parts of a node's displayed state that a step may have changed. Values that are refreshed after every step are
/// not tracked here.
#[derive(Debug, Default)]
pub(crate) struct TouchedState {
    members: bool,
    /// Whether the step closed a hub.
    has_closed_hub: bool,
    views: Vec<String>,
    rows: Vec<(String, ChildId)>,
}

impl TouchedState {
    pub(crate) fn note_effect(&mut self, effect: &Effect) {
        match effect {
            Effect::ViewChanged { hub: None } => self.members = true,
            Effect::HubClosed { .. } => self.has_closed_hub = true,
            Effect::ViewChanged { hub: Some(hub) } => self.views.push(hub.as_str().to_owned()),
            Effect::RegistryChanged { hub, id } => self.rows.push((hub.as_str().to_owned(), id.clone())),
            _ => {}
        }
    }
}

/// Updates `values` from the node after a step, and returns the changes.
pub(crate) fn update(values: &mut DisplayedValues, node: &Node, touched: TouchedState) -> Changes {
    let mut changes = Changes::new();
    // With several hubs, names are prefixed with the hub's id. Rebuild all entries when a second hub opens or a hub
    // closes.
    let several = node.hubs().nth(1).is_some();
    let renamed = touched.has_closed_hub || several && values.contains_key("quorum");
    if renamed {
        changes.extend(std::mem::take(values).into_keys().map(|name| (name, None)));
    }

    let mut set = |name: String, value: Option<String>| {
        if values.get(&name) != value.as_ref() {
            match &value {
                Some(value) => values.insert(name.clone(), value.clone()),
                None => values.remove(&name),
            };
            changes.insert(name, value);
        }
    };

    set("node".to_owned(), Some(node.member().to_string()));
    if touched.members || renamed {
        let members = node.members();
        let members = members
            .iter()
            .map(|info| format!("{} {:?}", info.member, info.state).to_lowercase());
        set("members".to_owned(), Some(members.collect::<Vec<_>>().join(", ")));
    }

    for hub in node.hubs() {
        let id = hub.config().id.as_str();
        let prefix = if several { format!("{id}: ") } else { String::new() };
        let viewed = renamed || touched.views.iter().any(|name| name == id);
        hub_values(hub, &prefix, &mut set);

        if viewed {
            for (id, lookup) in hub.registry().iter() {
                set(format!("{prefix}child {id}"), Some(describe_placement(hub, id, &lookup)));
            }
        }

        for (_, id) in touched.rows.iter().filter(|(name, _)| name == hub.config().id.as_str()) {
            let lookup = hub.registry().lookup(id);
            set(format!("{prefix}child {id}"), lookup.map(|lookup| describe_placement(hub, id, &lookup)));
        }
    }

    changes
}

fn hub_values(hub: &Hub, prefix: &str, set: &mut impl FnMut(String, Option<String>)) {
    let mut set = |name: &str, value: String| set(format!("{prefix}{name}"), Some(value));
    let view: Vec<_> = hub.view().iter().map(ToString::to_string).collect();
    set("view", format!("{} ({:08x})", view.join(", "), hub.view_hash() >> 32));
    set("view size", view.len().to_string());
    set("phase", format!("{:?}", hub.phase()).to_lowercase());
    let quorum = match hub.config().partition {
        _ if hub.is_locked() => "lost",
        Partition::Divergence => "none",
        _ => "held",
    };
    set("quorum", quorum.to_owned());

    if let Some((lineage, ballot)) = hub.epoch() {
        set("epoch", format!("{lineage}.{ballot}"));
    }

    set("settled", hub.is_settled().to_string());
    set("declared", format!("{:016x}", hub.registry().declared_digest()));
    set("open requests", hub.open_requests().to_string());
    set("instances", hub.local_len().to_string());
}

/// Describes where a child runs and on which nodes it should run (its owners), according to this hub.
fn describe_placement(hub: &Hub, id: &ChildId, lookup: &Lookup) -> String {
    let copies = lookup.placements.iter();
    let copies = copies.map(|copy| format!("{} {} token {}", copy.pid, words::role(copy.role), copy.token));
    let copies: Vec<_> = copies.collect();
    let owners: Vec<_> = hub.owners(id).iter().map(|node| node.as_str()).collect();
    let declared = if lookup.spec.is_some() { "" } else { "not declared; " };
    let runs = if copies.is_empty() { "nowhere".to_owned() } else { copies.join(", ") };
    words::truncate(format!("{declared}runs {runs}; belongs to {}", owners.join(" ")))
}
