//! The timers of a hub in one table: the purpose, deadline and expiry action of each.

use crate::coordinator::Hub;
use crate::membership::Membership;
use crate::membership::peers::peer::Peer;
use crate::step::Step;
use crate::time::{Time, earlier};
use crate::wire::protocol::Phase;

/// A reason why the hub needs a tick.
#[derive(Clone, Copy, Debug)]
enum Timer {
    /// A lease needs renewal or expires, a wait for old leases ends, or a lost member stops counting as lost.
    Quorum,
    /// This node stops holding its mark of the view, or asks the members to stop holding theirs.
    MarkHold,
    /// Members that have not marked the new view in time are removed from it.
    Barrier,
    /// Runs anti-entropy and prunes old history, once per `sync_interval`.
    Sync,
    /// The next load sample for the load balancer is due.
    Load,
    /// An anti-entropy request is unanswered and must be resent.
    Comparison,
    /// A member has not acknowledged a batch, or not answered a hello.
    Retransmit,
    /// The user's handlers have not answered an `Alter`.
    Alter,
    /// A part of a state handover times out: taking a snapshot, transferring it, keeping it for a successor, or waiting
    /// after the hub was locked. Or the next stage of a leave begins.
    Handover,
    /// A successor becomes slow, a refused child is tried again, or a stage of a new node's probation ends.
    Trials,
    /// The deadline of a start, a stop or a change of metadata.
    Request,
    /// The deadline of a call or of a wait for room, or the review of a backlog.
    Call,
    /// Calls to other nodes are still unanswered, and may have been lost.
    CallInquiry,
    /// A get-or-start ends its back-off and checks its child again.
    GetOrStart,
    /// It is time to announce to all members the instances that have not exited yet, and whose exit will stop their
    /// child for good.
    Finishing,
    /// A watched instance needs a review, or the reasons for ends wait to be sent.
    Monitors,
    /// A child that failed, or failed to move, may be tried again.
    BackOff,
    /// A busy instance reaches the limit for deferring its move.
    Deferral,
    /// The user's handlers have not answered a `BeforeMove`.
    BeforeMove,
    /// A joining node stops waiting for the next part of a restore.
    Restore,
    /// A joining node stops looking for others.
    Join,
    /// A node that waits for its turn to leave asks the members again.
    Departure,
    /// The deadline of an operator's move or drain.
    Steering,
    /// An operator's command stops waiting for the disk.
    Disk,
    /// The rate limit on broadcasts allows pending changes to be sent, or no broadcast has come to carry the deferred
    /// acknowledgements.
    Broadcast,
}

impl Timer {
    /// Visits all timers, in the order in which one tick handles them. `Quorum` is first, so nothing starts before the
    /// quorum is checked.
    ///
    /// Drivers ask for the next timeout after every input. Without a loop, each visit compiles to its own timer's test.
    #[inline(always)]
    fn for_each(mut visit: impl FnMut(Self)) {
        visit(Self::Quorum);
        visit(Self::MarkHold);
        visit(Self::Barrier);
        visit(Self::Sync);
        visit(Self::Load);
        visit(Self::Comparison);
        visit(Self::Retransmit);
        visit(Self::Alter);
        visit(Self::Handover);
        visit(Self::Trials);
        visit(Self::Request);
        visit(Self::Call);
        visit(Self::CallInquiry);
        visit(Self::GetOrStart);
        visit(Self::Finishing);
        visit(Self::Monitors);
        visit(Self::BackOff);
        visit(Self::Deferral);
        visit(Self::BeforeMove);
        visit(Self::Restore);
        visit(Self::Join);
        visit(Self::Departure);
        visit(Self::Steering);
        visit(Self::Disk);
        visit(Self::Broadcast);
    }
}

impl Hub {
    /// When the hub needs its next tick; a time that has passed means at once.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        if self.has_work() {
            return Some(Time::ZERO);
        }

        // `Timer::Sync` is always set.
        let mut next = Time(u64::MAX);
        Timer::for_each(
            #[inline(always)]
            |timer| {
                if let Some(at) = self.due_at(timer) {
                    next = next.min(at);
                }
            },
        );
        Some(next)
    }

    /// Whether the hub needs a tick at `now`. Most ticks are for a broadcast, so that timer is tested first.
    pub(crate) fn needs_tick(&self, now: Time) -> bool {
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        is_due(self.due_at(Timer::Broadcast)) || is_due(self.next_timeout())
    }

    /// The earliest of the timers that a call can set.
    pub(crate) fn next_call_timeout(&self) -> Option<Time> {
        earlier(self.due_at(Timer::Call), self.due_at(Timer::CallInquiry))
    }

    /// Handles all due timers. Each does a bounded amount of work, and is due again at once if work remains.
    pub(super) fn tick(&mut self, step: &mut Step<'_>) {
        self.inject_tick_defects(step);
        Timer::for_each(
            #[inline(always)]
            |timer| {
                if self.due_at(timer).is_some_and(|at| at <= step.now) {
                    self.handle_due_timer(step, timer);
                }
            },
        );
    }

    #[inline(always)]
    fn due_at(&self, timer: Timer) -> Option<Time> {
        let takes_part = self.site.phase != Phase::Joining;
        match timer {
            Timer::Quorum => self.site.quorum().deadline(takes_part),
            Timer::MarkHold => self.mark_hold_deadline(),
            Timer::Barrier => self.site.view.deadline().filter(|_| takes_part),
            Timer::Sync => Some(self.site.sync.sync_at()),
            Timer::Load => self.placement.sample_load_at(),
            Timer::Comparison => self.site.sync.pulls().deadline(),
            Timer::Retransmit => self.site.peers.values().map(Peer::deadline).fold(None, earlier),
            Timer::Alter => self.site.supervisor.alter_deadline(),
            Timer::Handover => self.migrations.deadline(),
            Timer::Trials => self.trials.deadline(),
            Timer::Request => earlier(self.requests.deadline(), self.metadata.deadline()),
            Timer::Call => self.calls.deadline(),
            Timer::CallInquiry => self.calls.inquiry_at(),
            Timer::GetOrStart => self.get_or_starts.deadline(),
            Timer::Finishing => self.site.finishing.deadline(),
            Timer::Monitors => {
                earlier(earlier(self.monitors.deadline(), self.watches.deadline()), self.ends.deadline())
            }
            Timer::BackOff => self.site.supervisor.deadline(),
            Timer::Deferral => self.placement.deferrals().deadline(),
            Timer::BeforeMove => self.placement.notices().deadline(),
            Timer::Departure => self.site.presence().leave_intent_deadline(),
            Timer::Restore => self.site.sync.restore_deadline(),
            Timer::Join => self
                .site
                .presence()
                .join_deadline(self.site.phase, self.site.quorum())
                .filter(|_| !self.site.sync.is_restoring()),
            Timer::Steering => self.placement.moves().deadline(),
            Timer::Disk => self.site.disk().deadline(),
            Timer::Broadcast => earlier(
                self.has_changes_to_send()
                    .then(|| self.site.sync.earliest_broadcast_at(&self.site.peers, &self.outbox)),
                self.site.sync.deferred_acks_at(),
            ),
        }
    }

    fn handle_due_timer(&mut self, step: &mut Step<'_>, timer: Timer) {
        match timer {
            Timer::Quorum => self.update_membership(step, Membership::expire_quorum),
            Timer::MarkHold => self.end_mark_holds(step),
            Timer::Barrier => self.update_membership(step, Membership::handle_barrier_timeout),
            Timer::Sync => {
                let late = self.inject_sync_defects(step);
                self.anti_entropy(step, late);
            }
            Timer::Load => self.placement.ask_for_load(step, &self.site),
            Timer::Comparison => self.repeat_comparisons(step),
            Timer::Retransmit => self.retransmit_to_peers(step),
            Timer::Alter => self.expire_alters(step),
            Timer::Handover => {
                self.advance_leave(step);
                let (sources, takers) = self.migrations.due(step.now, self.site.config().children_per_slice());
                for sequence in sources {
                    let next = self.migrations.expire_source(step, &self.site, sequence);
                    self.apply_handover_step(step, sequence, next);
                }

                for sequence in takers {
                    let next = self.migrations.expire_taker(step, &self.site, sequence);
                    self.apply_handover_step(step, sequence, next);
                }
            }
            // `finish` reviews the trials in every step.
            Timer::Trials => self.mark_slow_successors(step),
            Timer::Request => self.expire_requests(step),
            Timer::Call => {
                self.with_routes(|calls, routes| calls.review_due_backlogs(step, routes));
                self.with_routes(|calls, routes| calls.offer_due_casts(step, routes));
                self.calls.expire_move_delay(step.now, &mut self.work);
                self.expire_calls(step, step.now, self.site.config().children_per_slice());
            }
            Timer::CallInquiry => self.calls.inquire_about_slow_calls(step, &self.site),
            Timer::GetOrStart => self.expire_get_or_starts(step),
            Timer::Finishing => self.site.finishing.announce(step, &self.site.membership, &self.site.supervisor),
            Timer::Monitors => {
                self.ends.send(step, &self.site, self.site.config().children_per_slice());
                self.monitors.review(step, &self.site, &self.ends);
                self.watches.review(step, &self.site, &self.ends);
            }
            Timer::BackOff => {
                for _ in 0..self.site.config().rechecks_per_step() {
                    let Some(key) = self.site.supervisor.pop_ended_backoff(step.now) else { break };
                    step.queue_reconcile(&key);
                }
            }
            Timer::Deferral => self.placement.expire_deferrals(step, &self.site),
            Timer::BeforeMove => self.placement.expire_notices(step, &self.site),
            Timer::Disk => self.site.membership.disk_mut().answer_due(step, step.now),
            Timer::Departure => self.site.membership.repeat_leave_intent(step),
            Timer::Restore => self.end_restore(step),
            // These timers need no action here. Other inputs can end the same waits, so `finish` checks them at the end
            // of every step.
            Timer::Join | Timer::Steering | Timer::Broadcast => {}
        }
    }

    /// Whether the backlog has work that the next step can do right away.
    fn has_work(&self) -> bool {
        if sabotaged!(self, NeverRest) {
            return true;
        }

        let waiting = !self.work.is_empty()
            || self.requests.can_proceed(&self.site)
            || self.migrations.has_moves_to_begin(self.site.config());
        (self.site.sync.owes_acks() && self.outbox.is_empty())
            || self.work.lock_cursor.is_some()
            || self.site.presence().incarnations().has_newly_forgotten()
            || self.has_claims_to_publish()
            || self.has_metadata_work()
            || self.calls.has_confirmed_idle(&self.site)
            || self.placement.moves().pending.has_unchecked_moves()
            || (waiting && !self.is_congested())
    }
}
