//! The handle of one hub on this node.

use std::collections::BTreeMap;

#[cfg(feature = "json")]
use bytes::Bytes;
use process_hub_core::hook::HookKind;
use process_hub_core::id::{ChildId, Kind, NodeId, Pid};
use process_hub_core::message::Phase;
use process_hub_core::request::{ChildFailure, Failure};
use process_hub_core::spec::{ChildSpec, MetaValue};
use smol_str::SmolStr;
use tokio::sync::oneshot;

use crate::error::{Closed, StartError, StopError};
use crate::events::Events;
use crate::handle::{StartChildren, StopChildren};
use crate::hooks::{Change, HandlerInfo, HookError, HookHandler};
use crate::shared::{Command, Hub, answered};
use crate::view::{ChildList, ChildLookup};

/// Which children a listing includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ListScope {
    /// Those of every node of the view.
    #[default]
    Global,
    /// Those of this node.
    Local,
}

impl Hub {
    /// The kinds of children this node knows in this hub, sorted.
    pub fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.0.kinds.names()
    }

    // ---- starting and stopping

    /// Starts children on their owners. Configure the returned value, then await or initiate it.
    pub fn start_children(&self, children: impl IntoIterator<Item = ChildSpec>) -> StartChildren {
        StartChildren::new(self.clone(), children.into_iter().collect())
    }

    /// Starts one child and waits until it runs. Under replication, waits until each copy runs or has failed.
    ///
    /// # Errors
    /// The outer error when the start was rejected and nothing changed; the inner one when the child was declared but
    /// could not be started.
    pub async fn start_child(&self, child: ChildSpec) -> Result<Result<Pid, Failure>, StartError> {
        let id = child.id.clone();
        let mut result = self.start_children([child]).await?;
        // Other copies may have failed.
        if let Some(pid) = result.pid().filter(|_| !result.rollback) {
            return Ok(Ok(pid.clone()));
        }
        let unknown = || Failure { id, node: None, reason: ChildFailure::Timeout };
        Ok(Err(result.errors.pop().unwrap_or_else(unknown)))
    }

    /// Stops children wherever they run. Configure the returned value, then await or initiate it.
    pub fn stop_children(&self, ids: impl IntoIterator<Item = ChildId>) -> StopChildren {
        StopChildren::new(self.clone(), ids.into_iter().collect())
    }

    /// Stops one child and waits until it runs nowhere.
    ///
    /// # Errors
    /// The outer error when the stop was refused and nothing changed; the inner one when the child could not be
    /// stopped, or that could not be confirmed in time.
    pub async fn stop_child(&self, id: ChildId) -> Result<Result<(), Failure>, StopError> {
        let mut result = self.stop_children([id]).await?;
        Ok(result.errors.pop().map_or(Ok(()), Err))
    }

    // ---- hooks

    /// Registers handlers for one kind of hook event, from its next occurrence on. [`HookHandler`] describes how they
    /// run.
    ///
    /// # Errors
    /// When an id is already registered for this kind, or a handler cannot handle this kind. None of the group is
    /// registered then.
    pub async fn register_hook_handlers(
        &self,
        kind: HookKind,
        handlers: impl IntoIterator<Item = HookHandler>,
    ) -> Result<(), HookError> {
        self.change_hooks(Change::Register(kind, handlers.into_iter().collect())).await
    }

    /// Cancels handlers of one kind of hook event by their ids. Unknown ids are ignored.
    ///
    /// # Errors
    /// When the node was shut down.
    pub async fn cancel_hook_handlers<I: AsRef<str>>(
        &self,
        kind: HookKind,
        ids: impl IntoIterator<Item = I>,
    ) -> Result<(), HookError> {
        self.change_hooks(Change::Cancel(kind, ids.into_iter().map(SmolStr::new).collect())).await
    }

    /// The handlers that are registered, by kind, in the order in which they are run.
    #[must_use]
    pub fn hook_handlers(&self) -> Vec<HandlerInfo> {
        self.0.hooks.list()
    }

    async fn change_hooks(&self, change: Change) -> Result<(), HookError> {
        let (answer, changed) = oneshot::channel();
        let command = Command::Hooks { hub: self.id().clone(), change, answer };
        self.commands().send(command).await.map_err(|_| Closed)?;
        answered(self.commands(), changed).await?
    }

    // ---- reading: from a mirror of this node's registry, without waiting

    /// The child's serving instance; `None` if this node knows of none. To learn whether the answer is stale because
    /// the hub is locked, use [`Hub::child_lookup`].
    #[must_use]
    pub fn get_pid(&self, id: &ChildId) -> Option<Pid> {
        self.0.view.pid(id)
    }

    /// All running copies of a child, the active one first. Like [`Hub::get_pid`], it has no stale flag.
    #[must_use]
    pub fn get_pids(&self, id: &ChildId) -> Vec<Pid> {
        self.0.view.pids(id)
    }

    /// A child's spec, and its copies with their roles and tokens; marked as stale while the hub is locked. `None` when
    /// it is neither declared nor running.
    #[must_use]
    pub fn child_lookup(&self, id: &ChildId) -> Option<ChildLookup> {
        self.0.view.lookup(id)
    }

    /// The children that run, with their copies, sorted by name; marked as stale while the hub is locked.
    #[must_use]
    pub fn process_list(&self, scope: ListScope) -> ChildList {
        let only = (scope == ListScope::Local).then(|| self.member());
        self.0.view.list(only, |_| true)
    }

    /// The children that run and carry this text under the metadata key `tag`, with their copies, sorted by name; marked
    /// as stale while the hub is locked.
    #[must_use]
    pub fn tag_query(&self, tag: &str) -> ChildList {
        self.0.view.list(None, |spec| spec.metadata.tag() == Some(tag))
    }

    /// [`Hub::tag_query`] for any metadata key.
    #[must_use]
    pub fn metadata_query(&self, key: &str, text: &str) -> ChildList {
        self.0.view.list(None, |spec| matches!(spec.metadata.get(key), Some(MetaValue::Text(value)) if value == text))
    }

    /// All declared or running children, by name; each marked as stale while the hub is locked.
    #[must_use]
    pub fn registry_dump(&self) -> BTreeMap<ChildId, ChildLookup> {
        self.0.view.dump()
    }

    /// How many children are declared or running.
    #[must_use]
    pub fn child_count(&self) -> usize {
        self.0.view.len()
    }

    /// How many copies run on each node that runs any, as this node sees it.
    #[must_use]
    pub fn copies_by_node(&self) -> BTreeMap<NodeId, usize> {
        self.0.view.copies().into_iter().map(|(member, count)| (member.node, count)).collect()
    }

    /// The nodes of the view, sorted; with or without this one.
    #[must_use]
    pub fn nodes(&self, include_local: bool) -> Vec<NodeId> {
        let local = &self.member().node;
        let members = self.0.view.members();
        members.iter().map(|member| &member.node).filter(|node| include_local || *node != local).cloned().collect()
    }

    /// Whether operations are possible: false once this node has left the hub or was shut down.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.commands().is_closed() && self.0.phase.borrow().is_some()
    }

    /// Whether the hub lacks its quorum, and therefore rejects changes. Lookups may be stale meanwhile. Always false
    /// without a quorum strategy.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.0.view.is_locked()
    }

    /// Whether this node is cut off from its quorum, so that none of the hub's children run here: another word for
    /// [`Hub::is_locked`].
    #[must_use]
    pub fn is_partitioned(&self) -> bool {
        self.is_locked()
    }

    /// Waits until this node has joined the hub: it knows the declared children, and can own some.
    ///
    /// # Errors
    /// When the node leaves or was shut down before that.
    pub async fn joined(&self) -> Result<(), Closed> {
        let mut phase = self.0.phase.subscribe();
        let known = phase.wait_for(|phase| *phase != Some(Phase::Joining)).await.map_err(|_| Closed)?;
        if *known == Some(Phase::Ready) { Ok(()) } else { Err(Closed) }
    }

    /// A stream of this hub's events on this node, from now on.
    #[must_use]
    pub fn events(&self) -> Events {
        Events::new(self.0.events.subscribe(), self.commands().clone(), self.0.phase.subscribe())
    }
}

#[cfg(feature = "json")]
impl Hub {
    /// A kind's arguments, from JSON.
    ///
    /// # Errors
    /// When the kind is not registered here, or the JSON does not fit its type.
    pub fn json_args(&self, kind: &Kind, json: &serde_json::Value) -> Result<Bytes, crate::error::JsonError> {
        self.0.kinds.json(kind)?.args_from(json)
    }

    /// A kind's arguments, as JSON.
    ///
    /// # Errors
    /// When the kind is not registered here, or cannot decode the bytes.
    pub fn args_json(&self, kind: &Kind, args: &[u8]) -> Result<serde_json::Value, crate::error::JsonError> {
        self.0.kinds.json(kind)?.args_to(args)
    }

    /// A message to a child of a kind, from JSON: for [`Hub::call_raw`] and [`Hub::cast_raw`].
    ///
    /// # Errors
    /// When the kind is not registered here, or the JSON does not fit its type.
    pub fn message_from_json(&self, kind: &Kind, json: &serde_json::Value) -> Result<Bytes, crate::error::JsonError> {
        self.0.kinds.json(kind)?.message_from(json)
    }

    /// A reply from a child of a kind, as JSON.
    ///
    /// # Errors
    /// When the kind is not registered here, or cannot decode the bytes.
    pub fn reply_to_json(&self, kind: &Kind, reply: &[u8]) -> Result<serde_json::Value, crate::error::JsonError> {
        self.0.kinds.json(kind)?.reply_to(reply)
    }
}
