//! Probes the store: opens it, prepares its rows, and keeps the host's settings in step with the control record.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use process_hub_typed::__private::layer::Symptom;
use process_hub_typed::Runtime;
use process_hub_typed::core::id::Member;

use super::{DurableLayer, State, keeper, one_each};
use crate::machine::{Control, Controller, Input, Warning};
use crate::store::{StateStore, StoreError, StoreId, StoreTrouble, Written};

/// How often a change of the control record is tried while other nodes write it too.
const ATTEMPTS: usize = 8;

/// How long the finding about an old node lasts, unless a probe renews it.
const OLD_NODE_LASTS: Duration = Duration::from_secs(15);

/// The state of the probes. Its lock is held during their requests, so that these cannot overtake each other.
pub(super) struct Probing {
    controller: Controller,
    /// The result of preparing the store's rows. `None` if it has none, or has not answered.
    rows: Option<Result<(), StoreError>>,
    /// The last warning in the log.
    warned: Option<Discriminant<Warning>>,
    /// Whether this node has its store labels.
    is_offered: bool,
}

/// The name under which one incarnation of a node writes the control record.
fn writer(member: &Member) -> String {
    format!("{}#{}", member.node, member.boot.0)
}

impl Probing {
    pub(super) fn new(hub: &process_hub_typed::Hub) -> Result<Self, String> {
        let controller = Controller::new(hub.id().as_str(), writer(hub.member())).map_err(|error| error.to_string())?;
        Ok(Self { controller, rows: None, warned: None, is_offered: false })
    }

    pub(super) fn is_offered(&self) -> bool {
        self.is_offered
    }

    pub(super) async fn offer(&mut self, node: &DurableLayer) {
        keeper::offer(node, &mut self.is_offered).await;
    }

    /// The store from which a finished move has brought the children, if the hub's shards may still belong to it.
    pub(super) fn moved_from(&self) -> Option<StoreId> {
        let control = self.controller.control().filter(|control| control.reason().is_none())?;
        control.moved_from.map(StoreId)
    }

    /// Opens the store, and reads the settings under which this node may host children.
    pub(super) async fn probe(&mut self, node: &DurableLayer) -> Result<StoreId, StoreError> {
        let State { storage, config, .. } = &*node.state;
        let proposed = StoreId(node.layer.random_u64());
        let identity = node.ask_store(storage.heads().open(node.layer.cluster(), proposed)).await?;

        if storage.has_rows() && self.rows != Some(Ok(())) {
            let needs_rows = config.kinds.iter().any(|kind| kind.needs_rows());
            match storage.prepare(&node.layer, config).await {
                Err(error) if error.trouble() == StoreTrouble::Unreachable || needs_rows => return Err(error),
                // Only the first failure is logged, since each probe tries again.
                Err(error) if self.rows.is_none() => {
                    let hub = node.layer.hub().id();
                    let text = error.to_string();
                    crate::log::warn!(%hub, error = text, "the store has no table for rows, so keys can fill a child's record");
                    self.rows = Some(Err(error));
                }
                prepared => self.rows = Some(prepared),
            }
        }

        self.read_control(node).await?;
        self.store_index_versions(node).await;
        Ok(identity)
    }

    /// Rule 88: a release stores its index's names before it hosts a child, so that earlier releases can go on searching.
    /// Rule 91: it also vetoes a reindex to another version. After a failure, the next probe tries again.
    async fn store_index_versions(&mut self, node: &DurableLayer) {
        let add = |control: &mut Control| {
            let indexed = node.state.kinds.iter().filter(|kind| kind.declared_index().version > 0);
            for kind in indexed {
                control.indexes.add(kind.name(), kind.declared_index());
            }
            for kind in &node.state.kinds {
                control.veto_reindex(kind.name(), kind.declared_index().version);
            }
        };

        for _ in 0..ATTEMPTS {
            let Some(stored) = self.controller.control() else { return };
            let mut wanted = stored.clone();
            add(&mut wanted);
            if wanted == *stored {
                return;
            }

            let has_lost = self.write_control(node, add).await == Ok(false);
            if !has_lost {
                return;
            }

            // The next attempt must build on the record that has won.
            let read = self.read_control(node).await;
            if read.is_err() {
                return;
            }
        }
    }

    async fn read_control(&mut self, node: &DurableLayer) -> Result<(), StoreError> {
        let began = node.layer.now();
        let loaded = node.state.storage.load(&node.layer, &[self.controller.read()]).await?;
        let is_member = |name: &str| node.layer.hub().members().iter().any(|member| writer(member) == name);
        for loaded in loaded {
            self.controller.loaded(node.now(), loaded, is_member);
        }

        self.apply_control(node);
        node.state.condition.read_control(began);
        Ok(())
    }

    fn apply_control(&self, node: &DurableLayer) {
        let settings = self.controller.settings(&node.state.config, self.rows == Some(Ok(())));
        if let Some(settings) = settings {
            node.state.condition.set_keep_keys(&settings);
            node.input(Input::Settings(settings));
        }

        // Rule 42: a node that has read a maintenance hosts no shard.
        node.state.condition.set_maintenance(self.controller.maintenance(node.now()));
    }

    /// Writes the control record if that is due, or if other writes have failed: its result shows whether the store
    /// takes writes at all. Only for a node that has joined, since the members would take any other for a stranger.
    pub(super) async fn keep_control(&mut self, node: &DurableLayer) {
        let Some(control) = self.controller.control() else { return };
        let kinds = &node.state.names[..];
        let lacks_kinds = control.lacks_kinds(kinds);
        if control.has_unknown_mark() {
            report_later_mark(node);
        }
        self.warn(node);

        if lacks_kinds || self.controller.is_due(node.now()) || node.state.condition.health().doubts_writes() {
            let mut written = self.write_control(node, |control| control.add_kinds(kinds)).await;
            let has_lost = written == Ok(false);
            if has_lost {
                written = self.read_control(node).await.map(|()| false);
            }
            node.state.condition.wrote_control(written.map(drop));
        }
    }

    /// Logs the controller's warning, unless the previous call has found one of the same sort.
    fn warn(&mut self, node: &DurableLayer) {
        let hub = node.layer.hub().id();
        let warning = self.controller.warning(node.now());
        let sort = warning.as_ref().map(discriminant);
        if sort == self.warned {
            return;
        }
        self.warned = sort;

        match warning {
            Some(Warning::ClockAhead(by)) => crate::log::warn!(
                %hub, by_s = by.as_secs(),
                "this node's clock is ahead of the store's, so keys expire late: unless all nodes were down, check the clocks"
            ),
            Some(Warning::ClockBehind(by)) => {
                crate::log::warn!(%hub, by_s = by.as_secs(), "this node's clock is behind the store's: check the clocks");
            }
            Some(Warning::Stranger(writer)) => crate::log::warn!(
                %hub, writer,
                "a node outside this hub uses its store: mend the partition, or give each cluster its own name and store"
            ),
            None => {}
        }
    }

    /// Returns whether the write has won.
    async fn write_control(
        &mut self,
        node: &DurableLayer,
        change: impl FnOnce(&mut Control),
    ) -> Result<bool, StoreError> {
        let version = node.new_version();
        let Some((write, control)) = self.controller.write(node.now(), version, change) else {
            return Ok(false);
        };

        let request = async { one_each(node.state.storage.heads().write(&[write]).await, 1) };
        let written = node.ask_store(request).await?.pop();
        match written {
            Some(Written::Done) => self.controller.written(node.now(), version, control),
            Some(Written::Unknown(error)) => return Err(error),
            _ => return Ok(false),
        }

        self.apply_control(node);
        Ok(true)
    }

    pub(super) async fn change_control(
        &mut self,
        node: &DurableLayer,
        change: impl Fn(&mut Control),
    ) -> Result<Control, StoreError> {
        for _ in 0..ATTEMPTS {
            self.read_control(node).await?;
            let has_won = self.write_control(node, &change).await?;
            if has_won {
                self.offer(node).await;
                return Ok(self.controller.control().cloned().unwrap_or_default());
            }
        }

        Err(StoreError::new(StoreTrouble::Unreachable, "other nodes keep changing the hub's control record"))
    }
}

fn report_later_mark(node: &DurableLayer) {
    let message = "the store is past the point of no return: it needs a later release than this node's";
    let remedy = "upgrade or stop this node: it refuses sound records";

    // Finding `node_too_old` (warning): while the store needs a [later release](../operate/upgrading.md) than the node's
    node.layer
        .warn(OLD_NODE_LASTS, Symptom::new("node_too_old", "the store is newer", message, remedy));
}
