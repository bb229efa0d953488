//! Probes the store: opens it, prepares its rows, and keeps the host's settings in step with the control record.

use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use driver::core::id::Member;
use driver::layer::Symptom;
use driver::{NodeId, Runtime};
use futures_util::{FutureExt, TryFutureExt};

use super::{DurableLayer, lock, one_each};
use crate::machine::{Control, Controller, Input, Mark, Warning};
use crate::record::decode_value;
use crate::record::import::Terms;
use crate::store::{Loaded, StateStore, StoreError, StoreId, StoreTrouble, Version, Written};

const LOG: &str = "process_hub_durable::driver::control";

/// How often a change of the control record is tried while other nodes write it too.
const ATTEMPTS: usize = 8;

/// How long the finding about an old node lasts, unless a probe renews it.
const OLD_NODE_LASTS: Duration = Duration::from_secs(15);

/// The state of the probes. Its lock is held during their requests, so that these cannot overtake each other.
pub(super) struct Probing {
    controller: Controller,
    /// The result of preparing the store's rows. `None` if it has none, or has not answered.
    rows: Option<Result<(), StoreError>>,
    /// The last warning in the log, and the nodes that were last logged as holding the mark back, with their next step.
    warned: Option<Discriminant<Warning>>,
    older: (Vec<NodeId>, &'static str),
    /// Whether this node has its store labels.
    pub(super) is_offered: bool,
}

fn writer(member: &Member) -> String {
    format!("{}#{}", member.node, member.boot.0)
}

/// The step that the mark awaits from the `older` nodes. The protocol of an `absent` node is unknown, so that node may
/// need no upgrade: the nodes of a new cluster are absent until they have joined each other.
fn awaited_step(older: &[NodeId], absent: &[NodeId]) -> &'static str {
    if older.iter().all(|node| absent.contains(node)) {
        "have joined or are forgotten"
    } else {
        "are upgraded or forgotten"
    }
}

/// Reads a hub's control record. `None` if it is absent or damaged.
pub(crate) async fn stored_control(store: &impl StateStore, hub: &str) -> Result<Option<Control>, StoreError> {
    let Ok(read) = Controller::new(hub, String::new()).map(|it| it.read()) else { return Ok(None) };
    Ok(match store.load(&[read]).await?.pop() {
        Some(Loaded::Found(_, body)) => decode_value(&body).ok(),
        _ => None,
    })
}

impl Probing {
    pub(super) fn new(hub: &driver::Hub) -> Result<Self, String> {
        let controller = Controller::new(hub.id().as_str(), writer(hub.member())).map_err(|error| error.to_string())?;
        Ok(Self { controller, rows: None, warned: None, older: (Vec::new(), ""), is_offered: false })
    }
}

impl DurableLayer {
    /// Opens the store, and reads the settings under which this node may host children.
    pub(super) async fn probe(&self) -> Result<StoreId, StoreError> {
        let (store, probing) = (&self.state.store, &mut *self.state.probing.lock().await);
        let identity = self.ask_store(store.open(self.layer.cluster(), StoreId(self.layer.random_u64()))).await?;
        if let Some(rows) = self.state.rows.as_ref().filter(|_| probing.rows != Some(Ok(()))) {
            match self.ask_store(rows.prepare()).and_then(|()| self.prepare_indexes()).await {
                Err(error) if error.trouble() == StoreTrouble::Unreachable || self.needs_rows() => return Err(error),
                Err(error) if probing.rows.is_none() => {
                    let (hub, text) = (self.layer.hub().id(), error.to_string());
                    tracing::warn!(target: LOG, %hub, error = text, "the store has no table for rows, so keys can fill a child's record");
                    probing.rows = Some(Err(error));
                }
                prepared => probing.rows = Some(prepared),
            }
        }
        self.read_control(probing).await?;
        self.store_index_versions(probing).await;
        Ok(identity)
    }

    /// Rule 88: a release stores its index's names before it hosts a child, so that earlier releases can go on searching.
    /// Rule 91: it also vetoes a reindex to another version. After a failure, the next probe tries again.
    async fn store_index_versions(&self, probing: &mut Probing) {
        let add = |control: &mut Control| {
            let indexed = self.state.kinds.iter().filter(|kind| kind.declared_index().version > 0);
            indexed.for_each(|kind| control.indexes.add(kind.name(), kind.declared_index()));
            self.state.kinds.iter().for_each(|kind| control.veto_reindex(kind.name(), kind.declared_index().version));
        };
        for _ in 0..ATTEMPTS {
            let Some(stored) = probing.controller.control().filter(|it| it.mark() >= Mark::Six) else { return };
            let mut wanted = stored.clone();
            add(&mut wanted);
            if wanted == *stored
                || self.write_control(probing, add).await != Ok(false)
                || self.read_control(probing).await.is_err()
            {
                return;
            }
        }
    }

    fn needs_rows(&self) -> bool {
        self.state.config.kinds.iter().any(|kind| kind.needs_rows())
    }

    async fn read_control(&self, probing: &mut Probing) -> Result<(), StoreError> {
        let began = self.layer.now();
        let loaded = self.ask_store(self.state.store.load(&[probing.controller.read()])).await?;
        let is_member = |name: &str| self.layer.hub().members().iter().any(|member| writer(member) == name);
        one_each(loaded, 1)?
            .pop()
            .into_iter()
            .for_each(|loaded| probing.controller.loaded(self.now(), loaded, is_member));
        self.apply_control(probing);
        lock(&self.state.health).read_at = Some(began);
        Ok(())
    }

    fn apply_control(&self, probing: &Probing) {
        let settings = probing.controller.settings(&self.state.config, probing.rows == Some(Ok(())));
        if let Some(settings) = settings {
            self.state.key_settings.replace(settings.keep_keys.iter().any(Option::is_some).then(|| settings.clone()));
            self.input(Input::Settings(settings));
        }
        // Rule 42: a node that has read a maintenance hosts no shard.
        let maintenance = probing.controller.maintenance(self.now());
        self.state.maintenance.replace(maintenance);
        lock(&self.state.health).maintenance = maintenance;
    }

    /// The terms under which this node imports and exports children.
    pub(crate) fn terms(&self) -> Terms {
        let (settings, now, config) = (self.state.host.settings(), self.now(), &self.state.config);
        Terms {
            wall_ms: now.wall_ms,
            expiry_ms: settings.expiry_ms(now),
            mark: settings.mark,
            has_rows: settings.has_rows,
            keeps_events: false,
            sizes: config.sizes,
        }
    }

    /// The store from which a finished move has brought the children, if the hub's shards may still belong to it.
    pub(super) fn moved_from(&self) -> Option<StoreId> {
        let probing = self.state.probing.try_lock().ok()?;
        probing.controller.control().filter(|control| control.reason().is_none())?.moved_from.map(StoreId)
    }

    pub(crate) async fn keep_control_if_joined(&self) {
        if self.layer.hub().joined().now_or_never().is_some() {
            self.keep_control().await;
        }
    }

    /// Writes the control record if that is due, or if other writes have failed: its result shows whether the store
    /// takes writes at all. Raises the mark once every node that the hub remembers speaks its protocol. Only for a node that has
    /// joined, and so knows those nodes.
    pub(super) async fn keep_control(&self) {
        let (hub, probing) = (self.layer.hub().id(), &mut *self.state.probing.lock().await);
        let Some(stored) = probing.controller.control().map(Control::mark) else { return };
        let checkup = if stored.later().next().is_some() { self.layer.checkup().await } else { None };
        let mut mark = stored;
        for (next, checkup) in stored.later().zip(checkup.iter().cycle()) {
            let older: Vec<_> = checkup.nodes_below(next.protocol()).cloned().collect();
            if older.is_empty() {
                mark = next;
                continue;
            }
            // An absent node counts as protocol 0.
            let step = awaited_step(&older, &Vec::from_iter(checkup.nodes_below(1).cloned()));
            if older != probing.older.0 || step != probing.older.1 {
                let (protocol, held_by) =
                    (next.protocol(), older.iter().map(NodeId::as_str).collect::<Vec<_>>().join(" "));
                tracing::info!(target: LOG, %hub, protocol, held_by, "durable children get the features of this protocol once these nodes {step}");
                probing.older = (older, step);
            }
            break;
        }
        self.warn(probing);
        probing.controller.control().into_iter().for_each(|control| self.report_old_nodes(control));
        let kinds = &self.state.names[..];
        let has_news = mark > stored || probing.controller.control().is_some_and(|control| control.lacks_kinds(kinds));
        if has_news || probing.controller.is_due(self.now()) || lock(&self.state.health).doubts_writes() {
            let change = |control: &mut Control| {
                control.raise(mark);
                control.add_kinds(kinds);
            };
            let mut written = self.write_control(probing, change).await;
            if written == Ok(false) {
                written = self.read_control(probing).await.map(|()| false);
            }
            lock(&self.state.health).wrote_control(written.map(drop));
        }
    }

    /// Reports the members that have joined with a protocol from before the store's mark.
    fn report_old_nodes(&self, control: &Control) {
        let (protocols, needed) = (self.layer.hub().operator().protocols(), control.mark().protocol());
        let old = Vec::from_iter(protocols.iter().filter(|(_, it)| **it < needed).map(|(node, _)| node.as_str()));
        let problem = match &old[..] {
            _ if control.has_unknown_mark() => "a later release than this node's".to_owned(),
            [] => return,
            old => format!("protocol {needed}, but these nodes speak an older one: {}", old.join(", ")),
        };
        let message = format!("the store is past the point of no return to older releases: it needs {problem}");
        let remedy = "upgrade or stop those nodes, and remove --max-protocol: an older release refuses sound records";
        self.layer.warn(OLD_NODE_LASTS, Symptom::new("node_too_old", "the store is newer", &message, remedy));
    }

    fn warn(&self, probing: &mut Probing) {
        let (hub, warning) = (self.layer.hub().id(), probing.controller.warning(self.now()));
        if std::mem::replace(&mut probing.warned, warning.as_ref().map(discriminant)) == probing.warned {
            return;
        }
        match warning {
            Some(Warning::ClockAhead(by)) => tracing::warn!(
                target: LOG,
                %hub, by_s = by.as_secs(),
                "this node's clock is ahead of the store's, so keys expire late: unless all nodes were down, check the clocks"
            ),
            Some(Warning::ClockBehind(by)) => {
                tracing::warn!(target: LOG, %hub, by_s = by.as_secs(), "this node's clock is behind the store's: check the clocks");
            }
            Some(Warning::Stranger(writer)) => tracing::warn!(
                target: LOG,
                %hub, writer,
                "a node outside this hub uses its store: mend the partition, or give each cluster its own name and store"
            ),
            None => {}
        }
    }

    /// Returns whether the write has won.
    async fn write_control(
        &self,
        probing: &mut Probing,
        change: impl FnOnce(&mut Control),
    ) -> Result<bool, StoreError> {
        let version = self.new_version();
        let Some((write, control)) = probing.controller.write(self.now(), version, change) else {
            return Ok(false);
        };
        match self.ask_store(async { one_each(self.state.store.write(&[write]).await, 1) }).await?.pop() {
            Some(Written::Done) => probing.controller.written(self.now(), version, control),
            Some(Written::Unknown(error)) => return Err(error),
            _ => return Ok(false),
        }
        self.apply_control(probing);
        Ok(true)
    }

    /// Changes the control record, and returns it. Other nodes follow with their next probe.
    pub(crate) async fn change_control(&self, change: impl Fn(&mut Control)) -> Result<Control, StoreError> {
        let probing = &mut *self.state.probing.lock().await;
        for _ in 0..ATTEMPTS {
            self.read_control(probing).await?;
            if self.write_control(probing, &change).await? {
                self.offer(&mut probing.is_offered).await;
                return Ok(probing.controller.control().cloned().unwrap_or_default());
            }
        }
        Err(StoreError::new(StoreTrouble::Unreachable, "other nodes keep changing the hub's control record"))
    }

    pub(crate) fn new_version(&self) -> Version {
        let mut version = Version([0; 16]);
        self.layer.fill(&mut version.0);
        version
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_with_an_older_protocol_is_asked_to_upgrade() {
        let older = ["n2", "n3"].map(|name| NodeId::new(name).unwrap());
        assert_eq!(awaited_step(&older, &older), "have joined or are forgotten");
        assert_eq!(awaited_step(&older, &older[..1]), "are upgraded or forgotten");
        assert_eq!(awaited_step(&older, &[]), "are upgraded or forgotten");
    }
}
