//! The watches of a child, which follow the child to its next instance.

use std::future::pending;
use std::sync::{Arc, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::monitor::{EndReason, MonitorError, WatchFrom, WatchList, WatchMark};

use crate::child::{Child, ChildError, ServeCause};
use crate::instance::background::Event;
use crate::instance::mailbox::Mailbox;
use crate::instance::{Outcome, guarded, outcome};
use crate::witness::Narrator;
use crate::{ChildRef, Context, Hub, TaskKey};

type Name = (HubId, ChildId);
/// Each open watch has a task, and a mark once that is known.
pub(crate) type Watches = WatchList<(TaskKey, Arc<OnceLock<WatchMark>>)>;
pub(crate) type WatchReport = Box<(Name, EndReason)>;

impl<C: Child> Context<C> {
    /// Follows `other` by its name, as [`Hub::watch`] does, and calls [`Child::watch_ended`] once.
    /// Does nothing if this child watches that name already.
    ///
    /// With handover, the watch moves with this child. If a watch from [`Child::start`] has reported or was cancelled,
    /// the node discards the same watch from the successor's `start`, so that no end is reported twice.
    pub fn watch<D: Child>(&mut self, other: &ChildRef<D>) {
        let name = (other.hub.id().clone(), other.id().clone());
        if matches!(self.next_serve_cause, Some(ServeCause::Started)) {
            self.watches().from_start.insert(name.clone());
        }

        if !self.watches().open.contains_key(&name) {
            // The instance that serves now may end before the core hears of the watch.
            let copies = other
                .hub
                .child(other.id())
                .lookup()
                .map(|found| found.placements)
                .unwrap_or_default();
            let oldest = copies.iter().map(|copy| WatchMark::from(&copy.token)).min();
            self.open_watch(name, oldest.map_or(WatchFrom::Now, WatchFrom::Mark));
        }
    }

    /// Ends the watch of `other`, if there is one. No report follows, even if `other` has ended already.
    pub fn unwatch<D: Child>(&mut self, other: &ChildRef<D>) {
        self.close_watch(&(other.hub.id().clone(), other.id().clone()));
    }

    fn watches(&mut self) -> &mut Watches {
        self.background.get_or_insert_default().watches.get_or_insert_default()
    }

    fn close_watch(&mut self, name: &Name) {
        if let Some((task, _)) = self.watches().open.remove(name) {
            self.cancel_task(task);
        }
    }

    fn open_watch(&mut self, name: Name, from: WatchFrom) {
        Narrator::of(self).note(format_args!("watches {}", name.1));
        let own = self.hub().clone();
        let is_own = *self.hub().id() == name.0;
        let mark = Arc::new(if let WatchFrom::Mark(mark) = from {
            OnceLock::from(mark)
        } else {
            OnceLock::new()
        });

        let key = name.clone();
        let shared_mark = mark.clone();
        let ended = async move {
            let hub = if is_own { Some(own) } else { other_hub(&own, &name.0).await };
            let opened = match hub {
                Some(hub) => hub.watch_from(&name.1, from).await,
                None => Err(MonitorError::UnknownHub(name.0.clone())),
            };
            let reason = match opened {
                Ok(watch) => {
                    if let Some(known) = watch.mark {
                        _ = mark.set(known);
                    }
                    watch.await
                }
                // The watcher ends with its hub, or runs in a unit test.
                Err(MonitorError::UnknownHub(_)) if is_own => pending().await,
                Err(error) => {
                    tracing::warn!(hub = %name.0, id = %name.1, error = error.to_string(), "a watch is refused, and reports `Lost`");
                    EndReason::Lost
                }
            };

            Event::WatchEnded(Box::new((name, reason)))
        };
        let task = self.keyed_task(ended, false);
        self.watches().open.insert(key, (task, shared_mark));
    }
}

/// Waits 30 s for another hub of this node, since a watcher may move in while a new node still starts its hubs.
async fn other_hub(own: &Hub, id: &HubId) -> Option<Hub> {
    for _ in 0..300 {
        let hub = own
            .shared()
            .node
            .hubs
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(id)
            .cloned();

        if hub.is_some() {
            return hub;
        }

        own.runtime()
            .sleep_until(own.runtime().now() + Duration::from_millis(100))
            .await;
    }

    None
}

/// Runs [`Child::watch_ended`]. Until now the watch was open, and so would have travelled.
pub(super) async fn report<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    mailbox: &Mailbox,
    report: WatchReport,
) -> Outcome {
    let (name, reason) = *report;
    Narrator::of(ctx).note(format_args!("ends its watch of {} with {reason:?}", name.1));
    ctx.close_watch(&name);

    let interruption = guarded(mailbox, async { child.watch_ended(name.1, reason, ctx).await })
        .await
        .err();
    outcome(ctx, interruption)
}

pub(super) fn pack<C: Child>(ctx: &Context<C>) -> Bytes {
    let Some(watches) = ctx.background.as_ref().and_then(|it| it.watches.as_ref()) else { return Bytes::new() };
    watches.pack(|(_, mark)| mark.get().copied().map_or(WatchFrom::Now, WatchFrom::Mark))
}

pub(super) fn unpack<C: Child>(ctx: &mut Context<C>, bytes: &[u8]) -> Result<(), ChildError> {
    for (name, from) in Watches::unpack(bytes).map_err(ChildError::new)? {
        ctx.close_watch(&name);
        if let Some(from) = from {
            ctx.open_watch(name, from);
        }
    }

    Ok(())
}
