//! Whether the caller of a deferred reply still waits.

use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use process_hub_core::Time;
use process_hub_core::id::Member;
use tokio::sync::Notify;

use crate::runtime::wait::unless;
use crate::shared::NodeShared;

/// Shared by a responder, its instance, and a caller on the direct path. A caller that has gone never returns.
#[derive(Debug)]
pub(crate) struct Presence {
    node: Arc<NodeShared>,
    deadline: Time,
    /// The caller's node, if that is another one.
    peer: OnceLock<Member>,
    has_gone: AtomicBool,
    changed: Notify,
}

impl Presence {
    pub(super) fn new(node: Arc<NodeShared>, deadline: Time) -> Self {
        Self {
            node,
            deadline,
            peer: OnceLock::new(),
            has_gone: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    pub(super) fn set_node(&self, caller: &Member) {
        if caller.node != self.node.member.node && self.peer.set(caller.clone()).is_ok() {
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn close(&self) {
        self.has_gone.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    pub(super) fn is_closed(&self) -> bool {
        let is_lost = || self.peer.get().is_some_and(|peer| self.node.has_lost(peer));
        if self.has_gone.load(Ordering::Acquire) {
            return true;
        }

        let has_gone = self.node.runtime.now() >= self.deadline || is_lost();
        if has_gone {
            self.close();
        }
        has_gone
    }

    pub(super) async fn closed(&self) {
        loop {
            // `changed` receives wake-ups from its creation on, so none is lost before the wait.
            let changed = pin!(self.changed.notified());
            if self.is_closed() {
                return;
            }

            let lost = async {
                match self.peer.get() {
                    Some(peer) => self.node.loss_of(&peer.node).await,
                    None => pending().await,
                }
            };
            let expired = async {
                match self.deadline {
                    NO_DEADLINE => pending().await,
                    deadline => self.node.runtime.sleep_until(deadline).await,
                }
            };
            if unless(changed, unless(lost, expired)).await.is_ok() {
                return self.close();
            }
        }
    }
}

/// The deadline of a call that has come without one, from a node of the previous release.
pub(crate) const NO_DEADLINE: Time = Time(u64::MAX);
