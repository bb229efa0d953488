//! Checks a node's manifest against its hub: against the configuration before the node starts, and against the declared
//! children afterwards.

use std::collections::BTreeSet;

use process_hub_admin::__private::{metadata_in, specs};
use process_hub_core::config::{Distribution, HubConfig, limits};
use process_hub_core::id::{ChildId, Kind, NodeId};
use process_hub_core::spec::ChildSpec;
use process_hub_typed::Hub;

use super::{Manifest, read_for_node};
use crate::api::NewChild;
use crate::failure::{Failure, Outcome};
use crate::watched::WatchedFile;

/// The maximum number of children that one log line lists by name.
const MAX_LISTED_CHILDREN: usize = 10;

impl Manifest {
    /// Fails if a hub with this configuration would reject an entry.
    pub(crate) fn check_against_hub(&self, hub: &HubConfig) -> Outcome {
        for (child, line) in self.children.iter().zip(&self.entry_lines) {
            let nodes = self.mapping.as_ref().and_then(|mapping| mapping.get(&child.id));
            if let Err(problem) = check_spec(child).and_then(|()| check_nodes(nodes.map(Vec::as_slice), hub)) {
                let name = self.name.as_deref().unwrap_or_default();
                let id = &child.id;
                let text = format!("the manifest {name} cannot be used: line {line}: child `{id}`: {problem}");
                return Err(Failure::usage(text).hint("nothing was started"));
            }
        }

        Ok(())
    }
}

fn check_spec(child: &NewChild) -> Result<(), String> {
    let hex = child.args_hex.as_deref().unwrap_or_default();
    if child.args_hex.is_some() && !child.args.is_null() {
        return Err("it has both `args` and `args_hex`: give one of them".to_owned());
    }
    if !hex.len().is_multiple_of(2) || !hex.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err("`args_hex` is malformed: give two hexadecimal digits for each byte".to_owned());
    }

    let id = ChildId::new(&child.id).map_err(|error| error.to_string())?;
    let kind = Kind::new(&child.kind).map_err(|error| error.to_string())?;
    // Zeros stand in for the arguments, because only their length matters for the size checks below.
    let spec = ChildSpec::new(id, kind, vec![0; hex.len() / 2]);
    let spec = spec.metadata(metadata_in(&child.metadata)).requires(&child.requires);
    let sizes = [("metadata", spec.metadata.size(), limits::METADATA), ("spec", spec.size(), limits::SPEC)];
    match sizes.into_iter().find(|(_, len, limit)| len > limit) {
        Some((part, len, limit)) => Err(format!("its {part} has {len} bytes: shorten it to {limit}")),
        None => Ok(()),
    }
}

fn check_nodes(nodes: Option<&[String]>, hub: &HubConfig) -> Result<(), String> {
    let id = &hub.id;
    let nodes = match (nodes, hub.distribution == Distribution::Guided) {
        (None, false) => return Ok(()),
        (None, true) => return Err(format!("hub `{id}` is guided: name the child's nodes, as in nodes = [\"n1\"]")),
        (Some(_), false) => {
            return Err(format!(
                "it has `nodes`, but hub `{id}` is not guided: remove them, or give --distribution guided"
            ));
        }
        (Some(nodes), true) => nodes,
    };

    let mut seen = BTreeSet::new();
    for node in nodes {
        if !seen.insert(NodeId::new(node).map_err(|error| format!("in `nodes`, {error}"))?) {
            return Err(format!("it names node `{node}` twice: name each once"));
        }
    }

    let copies = hub.redundancy.copies(nodes.len());
    if copies < nodes.len() {
        return Err(format!(
            "it names {} nodes, and hub `{id}` runs {copies}: name one node for each copy",
            nodes.len()
        ));
    }

    Ok(())
}

/// Logs a warning about children that already exist with a spec that differs from the manifest's (`wanted`). These
/// children keep their existing spec.
pub(crate) fn warn_of_differing_specs(hub: &Hub, wanted: &[ChildSpec]) {
    let changed: Vec<String> = wanted
        .iter()
        .filter_map(|spec| {
            let fields = changed_fields(hub, &*hub.child(&spec.id).lookup()?.spec?, spec);
            (!fields.is_empty()).then(|| format!("{} ({})", spec.id, fields.join(", ")))
        })
        .collect();

    if !changed.is_empty() {
        tracing::warn!(
            hub = %hub.id(),
            children = changed.len(),
            first = changed[..changed.len().min(MAX_LISTED_CHILDREN)].join(", "),
            "children keep their declared specs, which differ from the manifest: to apply it, and lose their state, run \
             `process-hub stop` on them and then `process-hub import FILE`"
        );
    }
}

fn changed_fields(hub: &Hub, declared: &ChildSpec, wanted: &ChildSpec) -> Vec<&'static str> {
    // Also compare the arguments as decoded JSON, because an earlier release may have encoded the same arguments as
    // different bytes.
    let json = |spec: &ChildSpec| hub.json().decode_args(&spec.kind, &spec.args).ok();
    let same_args = declared.args == wanted.args || json(wanted).is_some_and(|args| json(declared) == Some(args));
    let fields = [
        ("kind", declared.kind == wanted.kind),
        ("args", same_args),
        ("restart", declared.restart == wanted.restart),
        ("metadata", declared.metadata == wanted.metadata),
        ("requires", declared.requires == wanted.requires),
    ];

    fields
        .into_iter()
        .filter(|(_, is_same)| !is_same)
        .map(|(name, _)| name)
        .collect()
}

/// Warns whenever the manifest of a running node is edited. The node does not apply edits, since it would then start
/// children that an operator has stopped, and would also apply half-finished edits.
pub(crate) async fn warn_of_edits(hub: Hub, mut file: WatchedFile) {
    loop {
        let path = file.changed().await;
        let hub = hub.clone();
        let check = move || match read_for_node(&path)
            .and_then(|read| read.check_against_hub(hub.config()).map(|()| read))
        {
            Ok(manifest) => {
                tracing::warn!(
                    file = %path.display(),
                    "the manifest has changed, but a node applies it only when it starts: run `process-hub import FILE` to \
                     start its new children, and `process-hub stop` on those that it no longer has"
                );
                warn_of_differing_specs(&hub, &specs(&hub, &manifest.children).unwrap_or_default());
            }
            Err(failure) => tracing::error!(problem = failure.message(), "this node would not start again"),
        };

        // Use a blocking thread, because a large manifest takes seconds to parse.
        let _ = tokio::task::spawn_blocking(check).await;
    }
}
