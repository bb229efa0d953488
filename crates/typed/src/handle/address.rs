//! A reference to a child as a value that can travel.

use std::fmt;
use std::marker::PhantomData;
use std::sync::PoisonError;

use process_hub_core::id::{ChildId, HubId, Pid};
use serde::{Deserialize, Serialize};

use crate::{CallError, CallRefusal, Child, ChildRef, Context, Hub};

/// A [`ChildRef`] in a form that fits into messages, replies, arguments and states. Make one with `From`, or with
/// [`Context::address`].
///
/// An address names the hub, the child, and the instance of [`ChildRef::with_pid`]. The handle's other settings stay
/// behind.
#[cfg_attr(not(doctest), doc = include_str!("../examples/child_address.md"))]
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub struct ChildAddress<C> {
    hub: HubId,
    id: ChildId,
    pid: Option<Pid>,
    #[serde(skip)]
    kind: PhantomData<fn() -> C>,
}

impl<C: Child> ChildAddress<C> {
    /// The child's name.
    #[must_use]
    pub fn id(&self) -> &ChildId {
        &self.id
    }

    /// A handle of the child on this node. `hub` may be any hub of this node.
    ///
    /// # Errors
    /// `UnknownHub` if this node is not in the child's hub.
    pub fn open(&self, hub: &Hub) -> Result<ChildRef<C>, CallError> {
        let other = || {
            hub.0
                .node
                .hubs
                .read()
                .unwrap_or_else(PoisonError::into_inner)
                .get(&self.hub)
                .cloned()
        };

        let hub = if *hub.id() == self.hub { Some(hub.clone()) } else { other() };
        let mut child = ChildRef::new(hub.ok_or_else(|| CallRefusal::UnknownHub(self.hub.clone()))?, self.id.clone());
        child.pid = self.pid.clone().map(Into::into);
        Ok(child)
    }
}

impl<C: Child> From<&ChildRef<C>> for ChildAddress<C> {
    fn from(child: &ChildRef<C>) -> Self {
        let pid = child.pid.as_deref().cloned();
        Self { hub: child.hub.id().clone(), id: child.id().clone(), pid, kind: PhantomData }
    }
}

/// # The child's address
impl<C: Child> Context<C> {
    /// This child's address, to send to others. The address stays valid when the child restarts or moves.
    #[must_use]
    pub fn address(&self) -> ChildAddress<C> {
        ChildAddress {
            hub: self.hub().id().clone(),
            id: self.id().clone(),
            pid: None,
            kind: PhantomData,
        }
    }
}

impl<C> Clone for ChildAddress<C> {
    fn clone(&self) -> Self {
        Self {
            hub: self.hub.clone(),
            id: self.id.clone(),
            pid: self.pid.clone(),
            kind: PhantomData,
        }
    }
}

impl<C> PartialEq for ChildAddress<C> {
    fn eq(&self, other: &Self) -> bool {
        (&self.hub, &self.id, &self.pid) == (&other.hub, &other.id, &other.pid)
    }
}

impl<C> Eq for ChildAddress<C> {}

impl<C> fmt::Debug for ChildAddress<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChildAddress")
            .field("hub", &self.hub)
            .field("id", &self.id)
            .field("pid", &self.pid)
            .finish()
    }
}
