//! The last wait of an instance that must move. It takes no new message, so that its work and its replies can end.

use std::task::{self, Poll};

use process_hub_core::__private::host::work::LAST_SECONDS;
use process_hub_core::Time;
use process_hub_core::driver::StopReason;
use sync_wrapper::SyncWrapper;

use crate::instance::background::Event;
use crate::instance::beginning::Duty;
use crate::instance::handover::renew_if_busy;
use crate::instance::mailbox::Freeze;
use crate::runtime::BoxFuture;
use crate::{Child, Context};

pub(crate) struct Grace {
    then: AfterGrace,
    /// Limits the wait for deferred replies. Running work gets this time too. `None` once it has passed.
    replies: SyncWrapper<Option<BoxFuture<()>>>,
    /// Limits the further wait for running work, and the wait for timers.
    work: SyncWrapper<Option<BoxFuture<()>>>,
}

pub(super) enum AfterGrace {
    Snapshot(Freeze),
    Stop(StopReason),
}

/// Whether a timer has yet to fire.
fn is_pending(timer: &mut Option<BoxFuture<()>>, cx: &mut task::Context<'_>) -> bool {
    timer.take_if(|timer| timer.as_mut().poll(cx).is_ready());
    timer.is_some()
}

impl<C: Child> Context<C> {
    /// Whether a task or a streamed reply is under way.
    pub(crate) fn has_work(&self) -> bool {
        let Some(background) = &self.background else { return false };
        background.streamed_replies > 0 || self.mailbox.open_tasks.count() > 0
    }

    pub(super) fn needs_grace_of_snapshot(&self) -> bool {
        self.deferred_replies().is_some() || self.has_work() || self.awaits_timers()
    }

    /// Returns the end of the wait for running work, and gives up the timers that are due later.
    fn limit_last_seconds(&mut self, work_by: Time) -> Time {
        let work_by = work_by.min(self.node_time() + LAST_SECONDS);
        self.await_timers_until(work_by);
        work_by
    }

    /// Delays a snapshot. Returns `freeze` if there is no need to wait.
    pub(super) fn begin_grace_of_snapshot(&mut self, mut freeze: Freeze) -> Option<Freeze> {
        let work_by = self.limit_last_seconds(freeze.work_by);
        if !self.needs_grace_of_snapshot() {
            return Some(freeze);
        }

        if let Some(deferred) = self.deferred_replies() {
            deferred.forget_closed();
        }

        renew_if_busy(self, &mut freeze);
        let replies = self.sleep(C::REPLY_GRACE.min(freeze.spare_time(self.node_time())));
        self.begin_grace(AfterGrace::Snapshot(freeze), Some(Box::pin(replies)), work_by);
        None
    }

    /// Delays the stop of a move without handover. Returns false if there is no need to wait.
    pub(super) fn begin_grace_of_stop(&mut self, why: StopReason) -> bool {
        let Some(work_by) = self.mailbox.work_deadline_of_stop() else { return false };
        let work_by = self.limit_last_seconds(work_by);
        let waits = self.duty == Duty::Serving && (self.has_work() || self.awaits_timers());
        if !waits {
            return false;
        }

        self.duty = Duty::Frozen;
        self.begin_grace(AfterGrace::Stop(why), None, work_by);
        true
    }

    fn begin_grace(&mut self, then: AfterGrace, replies: Option<BoxFuture<()>>, work_by: Time) {
        let work = self.hub().runtime().sleep_until(work_by);
        let grace = Grace { then, replies: SyncWrapper::new(replies), work: SyncWrapper::new(Some(work)) };
        self.background.get_or_insert_default().grace = Some(Box::new(grace));
    }

    pub(super) fn cut_wait_for_work(&mut self) {
        if let Some(grace) = self.background.as_mut().and_then(|background| background.grace.as_mut()) {
            *grace.work.get_mut() = None;
        }
    }

    pub(super) fn grace(&self) -> Option<&AfterGrace> {
        Some(&self.background.as_ref()?.grace.as_ref()?.then)
    }

    /// Ends the grace if nothing is left to wait for, or its time is over. Only the instance's own actions end its work,
    /// so the work needs no waker.
    pub(super) fn take_ended_grace(&mut self, cx: &mut task::Context<'_>) -> Option<AfterGrace> {
        let has_work = self.has_work();
        let awaits_timers = self.awaits_timers();
        let owes_replies = self
            .deferred_replies()
            .is_some_and(|deferred| deferred.poll_answered(cx).is_pending());

        let ended = self.background.as_mut()?.grace.take_if(|grace| {
            let awaits_replies = (owes_replies || has_work) && is_pending(grace.replies.get_mut(), cx);
            let awaits_work = (has_work || awaits_timers) && is_pending(grace.work.get_mut(), cx);
            !awaits_replies && !awaits_work
        });
        Some(ended?.then)
    }

    /// A deferred or streamed reply may depend on any event. Without one, the grace begins no new work, except that
    /// timers fire in their order until the last awaited one has.
    pub(super) fn poll_event_in_grace(&mut self, cx: &mut task::Context<'_>) -> Poll<Event<C>> {
        let owes_replies = self.deferred_replies().is_some_and(|deferred| deferred.owes_replies());
        let awaits_timers = self.awaits_timers();
        let Some(background) = &mut self.background else { return Poll::Pending };
        if owes_replies || background.streamed_replies > 0 {
            return self.poll_event(cx);
        }

        match background.poll_task_result(cx) {
            Poll::Pending if awaits_timers => self.poll_timers(cx),
            polled => polled,
        }
    }
}
