//! The watches of a child, which follow the child to its next instance.

use std::future::pending;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use process_hub_core::__private::WatchList;
use process_hub_core::driver::DropCause;
use process_hub_core::id::{ChildId, HubId, RequestId};
use process_hub_core::monitor::{EndReason, MonitorError, WatchFrom, WatchMark};

use crate::child::Child;
use crate::instance::background::Event;
use crate::instance::belongings::{HUB_TIMEOUT, await_hub};
use crate::instance::mailbox::Mailbox;
use crate::instance::serving::TaskRole;
use crate::instance::{Outcome, guarded, outcome};
use crate::observe::witness::{Narrator, Topic};
use crate::shared::Report;
use crate::{ChildRef, Context, TaskKey};

pub(super) type Name = (HubId, ChildId);
pub(crate) type Watches = WatchList<OpenWatch>;
pub(crate) type WatchReport = Box<(Name, EndReason)>;

/// A watch that has not reported to the child.
pub(crate) struct OpenWatch {
    task: TaskKey,
    /// The watch's beginning, until the core has named a mark.
    from: WatchFrom,
    /// The task's request and its mark, once the core has the request.
    opened: Arc<OnceLock<(RequestId, Option<WatchMark>)>>,
}

impl OpenWatch {
    fn beginning(&self) -> WatchFrom {
        self.opened.get().and_then(|(_, mark)| *mark).map_or(self.from, WatchFrom::Mark)
    }

    fn mark(&self) -> Option<WatchMark> {
        match self.beginning() {
            WatchFrom::Mark(mark) | WatchFrom::CurrentMark(mark) => Some(mark),
            _ => None,
        }
    }
}

/// # Watches
impl<C: Child> Context<C> {
    /// Follows `other` by its name, as [`Hub::watch`](crate::Hub::watch) does, and calls [`Child::watch_ended`] once.
    /// With handover, the watch moves with this child.
    ///
    /// A child has one watch for each name. Watching the name again discards an end that is yet to be reported if, and
    /// only if, a newer instance runs or is being started.
    #[cfg_attr(not(doctest), doc = include_str!("../examples/watch.md"))]
    pub fn watch<D: Child>(&mut self, other: &ChildRef<D>) {
        let name = (other.hub.id().clone(), other.id().clone());
        if self.is_starting() {
            self.watches().from_start.insert(name.clone());
        }

        // The instance that serves now may end before the core hears of the watch.
        let view = &other.hub.shared().view;
        let copies = view.lookup(other.id()).map(|found| found.placements).unwrap_or_default();
        let serving = copies.iter().map(|copy| WatchMark::from(&copy.token)).min();

        // The core decides whatever the view cannot show. Needless requests are spared, since each delays the report.
        let from = match (self.watches().open.get(&name), serving) {
            (Some(open), Some(mark)) if open.mark().is_some_and(|own| own >= mark) => return,
            (_, Some(mark)) => WatchFrom::Mark(mark),
            (None, None) => WatchFrom::Now,
            (Some(open), None) => match open.opened.get() {
                Some((request, _)) if view.declared(other.id()).is_some() => WatchFrom::Again(*request),
                _ => return,
            },
        };
        self.replace_watch(name, Some(from));
    }

    /// Ends the watch of `other`, if there is one. No report follows, even if `other` has ended already.
    pub fn unwatch<D: Child>(&mut self, other: &ChildRef<D>) {
        let id = other.id();
        Narrator::of(self).note_on(Topic::WatchEnd(other.hub.id(), id), format_args!("unwatches {id}"));
        self.replace_watch((other.hub.id().clone(), id.clone()), None);
    }

    fn watches(&mut self) -> &mut Watches {
        self.background.get_or_insert_default().watches.get_or_insert_default()
    }

    /// Ends the watch of this name, and opens one that begins at `from`, if that is given.
    pub(super) fn replace_watch(&mut self, name: Name, from: Option<WatchFrom>) {
        let earlier = self.watches().open.remove(&name);
        let earlier_task = earlier.as_ref().and_then(|earlier| self.sources().cancel(earlier.task));
        let Some(from) = from else { return };

        Narrator::of(self).note_on(Topic::Watch(&name.0, &name.1), format_args!("watches {}", name.1));
        let own = self.hub().clone();
        let sequence = self.sequence();
        let loss = Report::Dropped(self.id().clone(), DropCause::Watch, 1);
        let hub = await_hub(&own, name.0.clone(), self.node_time() + HUB_TIMEOUT);
        let opened = Arc::<OnceLock<_>>::default();

        let key = name.clone();
        let shared = opened.clone();
        let ended = async move {
            let watch = match hub.await {
                Some(hub) => hub.watch_from(&name.1, from).await,
                None => Err(MonitorError::UnknownHub(name.0.clone())),
            };
            // Not sooner: the core would take a cancelled request for one that it has answered.
            drop(earlier_task);

            let reason = match watch {
                Ok(watch) => {
                    _ = shared.set((watch.end.request, watch.mark));
                    watch.await
                }
                // The watcher ends with its hub, or runs in a unit test.
                Err(MonitorError::UnknownHub(hub)) if hub == *own.id() => pending().await,
                Err(error) => {
                    crate::log::warn!(hub = %name.0, id = %name.1, error = error.to_string(), "a watch is refused, and reports `Lost`");
                    own.shared().report(sequence, loss);
                    EndReason::Lost
                }
            };

            Event::WatchEnded(Box::new((name, reason)))
        };

        let task = self.keyed_task(ended, TaskRole::Helper);
        // A request's id means nothing to a successor.
        let from = match (from, earlier) {
            (WatchFrom::Again(_), Some(earlier)) => earlier.beginning(),
            _ => from,
        };
        self.watches().open.insert(key, OpenWatch { task, from, opened });
    }
}

/// Runs [`Child::watch_ended`]. Until now the watch was open, and so would have travelled.
pub(super) async fn report<C: Child>(
    child: &mut C,
    ctx: &mut Context<C>,
    mailbox: &Mailbox,
    report: WatchReport,
) -> Outcome {
    let (name, reason) = *report;
    Narrator::of(ctx)
        .note_on(Topic::WatchEnd(&name.0, &name.1), format_args!("ends its watch of {} with {reason:?}", name.1));
    ctx.replace_watch(name.clone(), None);

    let interruption = guarded(mailbox, async { child.watch_ended(name.1, reason, ctx).await })
        .await
        .err();
    outcome(ctx, interruption)
}

pub(super) fn pack<C: Child>(ctx: &Context<C>) -> Bytes {
    let Some(watches) = ctx.background.as_ref().and_then(|it| it.watches.as_ref()) else { return Bytes::new() };
    watches.pack(OpenWatch::beginning)
}
