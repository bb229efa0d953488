//! Whether the caller of a deferred reply still waits.

use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use process_hub_core::Time;
use process_hub_core::id::Member;
use process_hub_core::status::{MemberInfo, MemberState};
use tokio::sync::Notify;

use crate::runtime::wait::unless;
use crate::runtime::{AnyRuntime, watch};

/// Shared by a responder, its instance, and a caller on the direct path. A caller that has gone never returns.
pub(crate) struct Presence {
    runtime: AnyRuntime,
    deadline: Time,
    /// The caller's node, if that is another one.
    peer: OnceLock<PeerWatch>,
    has_gone: AtomicBool,
    changed: Notify,
}

impl Presence {
    pub(super) fn new(runtime: AnyRuntime, deadline: Time) -> Self {
        Self {
            runtime,
            deadline,
            peer: OnceLock::new(),
            has_gone: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    pub(super) fn set_peer(&self, peer: PeerWatch) {
        if self.peer.set(peer).is_ok() {
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn close(&self) {
        self.has_gone.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    pub(super) fn is_closed(&self) -> bool {
        let is_lost = || self.peer.get().is_some_and(PeerWatch::is_lost);
        if self.has_gone.load(Ordering::Acquire) {
            return true;
        }

        let has_gone = self.runtime.now() >= self.deadline || is_lost();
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
                    Some(peer) => peer.lost().await,
                    None => pending().await,
                }
            };
            let expired = async {
                match self.deadline {
                    NO_DEADLINE => pending().await,
                    deadline => self.runtime.sleep_until(deadline).await,
                }
            };
            if unless(changed, unless(lost, expired)).await.is_ok() {
                return self.close();
            }
        }
    }
}

/// Follows one incarnation of another node.
pub(crate) struct PeerWatch {
    members: watch::Receiver<Arc<[MemberInfo]>>,
    peer: Member,
}

impl PeerWatch {
    pub(crate) fn new(members: watch::Receiver<Arc<[MemberInfo]>>, peer: Member) -> Self {
        Self { members, peer }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost_in(&self.members.clone().latest())
    }

    /// Completes when the incarnation is down, has left or was replaced.
    pub(crate) async fn lost(&self) {
        let _ = self.members.clone().wait_for(|members| self.is_lost_in(members)).await;
    }

    fn is_lost_in(&self, members: &[MemberInfo]) -> bool {
        members.iter().any(|MemberInfo { member, state, .. }| {
            let has_ended = member.boot == self.peer.boot && matches!(state, MemberState::Down | MemberState::Left);
            member.node == self.peer.node && (has_ended || member.boot > self.peer.boot)
        })
    }
}

/// The deadline of a call that has come without one.
pub(crate) const NO_DEADLINE: Time = Time(u64::MAX);
