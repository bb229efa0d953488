//! The user's side of the instances.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::StopReason;
use process_hub_core::id::{ChildId, HubId, Pid, Token};
use process_hub_core::monitor::EndReason;
use process_hub_core::spec::{ChildSpec, Role};

use crate::{BoxError, WatchChanges};

/// One run of a child on this node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Instance {
    /// Its hub.
    pub hub: HubId,
    /// The child's id, kind and arguments.
    pub spec: Arc<ChildSpec>,
    /// Its identity.
    pub pid: Pid,
    /// Its fencing token, which may change whenever [`Children::serve`] is called.
    pub token: Token,
    /// Its role, which may change likewise. Only a replica is ever passive.
    pub role: Role,
}

impl Instance {
    /// The instance of an [`Effect::Start`](process_hub_core::driver::Effect::Start).
    #[must_use]
    pub fn new(hub: HubId, spec: Arc<ChildSpec>, pid: Pid, token: Token, role: Role) -> Self {
        Self { hub, spec, pid, token, role }
    }
}

/// Runs your children, which are plain values. The implementing type holds whatever the children share, or nothing.
///
/// A move with handover calls `start` on the new node, `save` on the old, `load` and `serve` on the new, and `stop` on
/// the old. The methods run inside your loop, so they must not block. A panic is not caught.
pub trait Children {
    /// A running child. Use an enum for several kinds.
    type Child;

    /// The time of the callbacks that follow, as given to [`pump`](crate::Embedded::pump), which calls this method first.
    /// Keep the time in a field. Each process has its own clock, so `save` must write durations and not times.
    fn set_time(&mut self, _now: Time) {}

    /// Creates a child, which handles no message before [`serve`](Self::serve).
    ///
    /// # Errors
    /// The start fails, and the hub tries again after a back-off.
    fn start(&mut self, instance: &Instance) -> Result<Self::Child, BoxError>;

    /// Handles a message, and returns the reply. The reply to a cast is dropped.
    ///
    /// # Errors
    /// The caller gets the error's text, and the child goes on. Unless the error is an
    /// [`Undecodable`](crate::Undecodable), the caller must assume that the message was handled.
    fn handle(&mut self, child: &mut Self::Child, message: &[u8]) -> Result<Vec<u8>, BoxError>;

    /// Returns the child's state for its successor. The child is frozen from now on: it must not change until
    /// [`serve`](Self::serve) is called again.
    ///
    /// # Errors
    /// The child goes on here, and the move is tried again later.
    fn save(&mut self, child: &mut Self::Child) -> Result<Vec<u8>, BoxError>;

    /// Gives a new child the state of its predecessor. The state is empty if the predecessor had none to give.
    ///
    /// # Errors
    /// The move is aborted, and the child goes on where it was. This node refuses the kind until a later try succeeds.
    fn load(&mut self, child: &mut Self::Child, state: &[u8]) -> Result<(), BoxError>;

    /// Offers a child the state of a duplicate, which has run on the other side of a partition. By default only an
    /// empty state is accepted.
    ///
    /// # Errors
    /// The state is lost. That is reported, unless no caller has changed the state.
    fn merge(&mut self, _child: &mut Self::Child, state: &[u8]) -> Result<(), BoxError> {
        if state.is_empty() {
            Ok(())
        } else {
            Err("the children have no `merge` for the state of a duplicate".into())
        }
    }

    /// Whether handling this message leaves the child's state as it is. When a partition or a stall ends, a copy that
    /// has only been read does not replace the copy with the child's history. By default each message is a change.
    fn only_reads(&mut self, _child: &Self::Child, _message: &[u8]) -> bool {
        false
    }

    /// The child begins to handle messages, goes on after a failed move, or has a new role.
    fn serve(&mut self, _child: &mut Self::Child, _instance: &Instance) {}

    /// Like [`serve`](Self::serve), for a child that can fail to begin serving, for example when it claims a row of a
    /// database. The node calls this method instead, except for a new role. By default it calls `serve`.
    ///
    /// # Errors
    /// The child's start fails, or its move is aborted. A state that was handed over is kept, and is tried again.
    fn try_serve(&mut self, child: &mut Self::Child, instance: &Instance) -> Result<(), BoxError> {
        self.serve(child, instance);
        Ok(())
    }

    /// Takes the watches that the child wants to begin or end. Called after `start`, `serve`, `handle` and
    /// `watch_ended`, and before `save`. Pass each change once. With handover, the watches move with the child.
    fn update_watches(&mut self, _child: &mut Self::Child, _changes: &mut WatchChanges) {}

    /// A watched child has really ended, and that watch is over. Called only while the watcher serves.
    fn watch_ended(&mut self, _child: &mut Self::Child, _id: ChildId, _reason: EndReason) {}

    /// Ends a child. Its successor may start as soon as this method returns.
    fn stop(&mut self, _child: Self::Child, _why: StopReason) {}

    /// Whether the child's messages must stay in its mailbox for now. A busy child can still be saved and stopped.
    fn is_busy(&mut self, _child: &Self::Child) -> bool {
        false
    }

    /// How many messages the child's mailbox holds, in place of the node's number.
    fn mailbox_capacity(&mut self, _child: &Self::Child) -> Option<usize> {
        None
    }

    /// The time without a message after which the hub removes the child, unless the child is busy. Asked once, after
    /// [`start`](Self::start). By default a child stays.
    fn idle_timeout(&mut self, _child: &Self::Child) -> Option<Duration> {
        None
    }

    /// Checks that this node can read a spec, so that the hub moves no child here that would fail to start.
    ///
    /// # Errors
    /// The kind is unknown, or the arguments do not fit. Operators see the error's text.
    fn check(&mut self, _spec: &ChildSpec) -> Result<(), BoxError> {
        Ok(())
    }
}

/// The [`Children`] of a node that only calls. Set the node's `weight` to 0, so that the hub places no child there.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct NoChildren;

impl NoChildren {
    /// The value to lend to [`Embedded::pump`](crate::Embedded::pump).
    #[must_use]
    pub const fn new() -> Self {
        Self
    }
}

impl Children for NoChildren {
    type Child = Infallible;

    fn start(&mut self, instance: &Instance) -> Result<Infallible, BoxError> {
        Err(
            alloc::format!("node `{}` runs no children: set `weight` to 0 in its `NodeConfig`", instance.pid.node)
                .into(),
        )
    }

    fn handle(&mut self, child: &mut Infallible, _: &[u8]) -> Result<Vec<u8>, BoxError> {
        match *child {}
    }

    fn save(&mut self, child: &mut Infallible) -> Result<Vec<u8>, BoxError> {
        match *child {}
    }

    fn load(&mut self, child: &mut Infallible, _: &[u8]) -> Result<(), BoxError> {
        match *child {}
    }
}
