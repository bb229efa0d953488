//! Reconciles changed children, that is, brings their instances in line with their placement. Other code only queues
//! children, with [`Step::queue_reconcile`] or as ranges of work, so reconciliation is never re-entered.

use alloc::vec::Vec;

use crate::config::limits;
use crate::coordinator::Hub;
use crate::driver::StopReason;
use crate::migration::MoveBudget;
use crate::placement::{Decision, disobeys};
use crate::registry::{Dot, HostIx, Key, Record, Row};
use crate::spec::Role;
use crate::step::Step;
use crate::step::work::{Job, Pass};
use crate::wire::protocol::{Act, RowState};

/// A step that reconciles this many children in a row counts as an endless loop.
const MAX_RECONCILIATIONS: u64 = 10_000_000;

/// The most waiting children that one step reconciles for each budget of moves.
const THROTTLED_PER_STEP: usize = 16;

impl Hub {
    /// Reconciles all children that this step has queued so far.
    pub(super) fn reconcile_dirty(&mut self, step: &mut Step<'_>) {
        for round in 0_u64.. {
            let Some(key) = step.next_dirty() else { return };
            invariant!(round < MAX_RECONCILIATIONS, "a step reconciles without end");
            self.reconcile(step, &key);
            self.review_backlog(step, &key);
        }
    }

    /// Makes the placement decision for a child if this node is its home, then carries out this node's own action.
    fn reconcile(&mut self, step: &mut Step<'_>, key: &Key) {
        self.trials.child_changed(&self.site, key);
        self.review_rivals(step, key);
        let record = self.site.registry.record(key);
        let winner = record.and_then(Record::winner).map(|start| start.dot);
        let mine = record.and_then(Record::own_row).cloned();

        let is_concerned = || record.is_some_and(|record| self.placement.may_have_work_for(&self.site, key, record));
        let is_stale = self.site.is_stale(key);
        if is_stale && is_concerned() {
            self.work.postpone(key);
        }
        if !self.site.view.is_complete() && is_concerned() {
            // Queue the child for when all members have confirmed the view. If the hash ring is the same by then, no
            // changed hash range would cause the child to be checked.
            self.work.await_view(key);
        }

        let is_home = self.site.view.is_home(key.hash);
        let mut act = if is_home {
            let decision = self.placement.decision_for_record(&self.site, key, record);
            self.issue_grants(step, key, decision, is_stale)
        } else {
            self.placement.granted_act(&self.site.view, key, winner, mine.as_ref())
        };
        if self.site.is_autonomous() {
            act = self
                .placement
                .autonomous_act(&self.site, &mut self.outbox, &mut self.work, key)
                .or(act);
        } else if !is_home && self.site.view.is_redistributing() {
            self.placement.expect_grant(&self.site, key, mine.is_some() && act.is_none());
        }

        // A stale node may have missed a stop or a pin, so it carries out no order (rule H5 in
        // `docs/internals/placement.md`).
        let act = if is_stale { None } else { act };
        match (mine, act) {
            (Some(mine), act) => self.execute_grant(step, key, winner, &mine, act),
            (None, Some(act)) => self.start_granted(step, key, &act),
            (None, None) => self.free_move_slot(key),
        }
    }

    /// Carries out the placement decision for a child whose home is this node. Sends other members their orders, and
    /// returns the action for this node itself.
    fn issue_grants(&mut self, step: &mut Step<'_>, key: &Key, mut decision: Decision, is_stale: bool) -> Option<Act> {
        if is_stale || self.migrations.awaits_return(&self.site, &self.placement, &mut self.work, key) {
            decision.postpone();
        }
        if let Some(node) = decision.unseen_start_on(&self.site) {
            reached!(StartUnseenByHome);
            self.site.sync.compare_with(node);
        }

        if decision.is_provisional() && self.site.view.is_complete() && !is_stale {
            if let Some(nodes) = self.placement.nodes_to_pin(&self.site, key) {
                let pin = self.pin_child(step, key, nodes);
                if pin.is_some() {
                    return None;
                }
            }

            self.work.keep_misplaced(key);
        }

        self.placement.issue(&self.site, &mut self.outbox, key, decision)
    }

    /// Advances this node's instance of a child: carries out the ordered action `act`, or a step that needs no order.
    fn execute_grant(&mut self, step: &mut Step<'_>, key: &Key, winner: Option<Dot>, mine: &Row, act: Option<Act>) {
        let sequence = mine.sequence;
        if disobeys(self.site.config(), winner, act.as_ref()) {
            return;
        }

        if Some(mine.dot()) != winner {
            let has_lost = self.site.registry.record(key).is_some_and(|record| record.has(mine.dot()));
            if mine.state == RowState::Kept && winner.is_some() {
                if has_lost && (!self.site.view.is_complete() || self.site.is_stale(key)) {
                    // The stop of the winning start may still be on its way, and the state is then needed again.
                    return;
                }
                self.migrations
                    .report_lost(step, &self.site, key, "another start of the child has replaced its own");
            }

            let why = if has_lost { StopReason::Superseded } else { StopReason::Stopped };
            return self.stop_instance(step, key, sequence, why);
        }

        let next = self
            .migrations
            .drop_handover(step, &self.site, key, mine)
            .or_else(|| self.migrations.check_freshness(step, &self.site, key, sequence));
        if next.is_some() {
            return self.apply_handover_step(step, sequence, next);
        }

        let act = act.filter(|act| !self.migrations.yields_to_ending_copy(&self.site, key, mine, act));
        let act = self.migrations.act_in_leave(&self.site, key, mine, act);
        let act = act.filter(|act| !self.site.lingers_with(key, mine, act));
        if self.migrations.source(sequence).is_some() {
            self.migrations
                .note_hold_up(step.now, sequence, || self.placement.hold_up(&self.site, key));
            let next = self
                .migrations
                .advance_source(step, &self.site, &mut self.work, key, sequence, act);
            return self.apply_handover_step(step, sequence, next);
        }

        let moves = matches!(act, Some(Act::HandOver(..) | Act::Keep { yields: false } | Act::End(StopReason::Moved)));
        if moves && mine.state == RowState::Running && self.is_move_refused(step, key, act.as_ref()) {
            return;
        }

        // Kept casts go only to an active copy, so a passive copy would wait for its own successor.
        let awaits_casts = mine.role == Role::Active && self.calls.delays_move(key);
        if mine.state == RowState::Running
            && !self.migrations.needs_state_now(&self.site, key)
            && (moves && awaits_casts
                || self.placement.defers_move(
                    step,
                    &self.site,
                    key,
                    sequence,
                    act.as_ref(),
                    self.migrations.end_of_work(),
                )
                || self
                    .placement
                    .awaits_handlers(step.now, &self.site, key, sequence, act.as_ref()))
        {
            return;
        }

        match (mine.state, act) {
            (_, Some(Act::End(why))) => self.stop_granted(step, key, mine, why),
            (RowState::Running, Some(Act::Promote)) => self.change_role(step, key, Role::Active),
            (RowState::Running, Some(Act::Demote)) => self.change_role(step, key, Role::Passive),
            (RowState::Starting | RowState::Standby, Some(Act::Hold))
                if !self.migrations.inherits(sequence) && !mine.is_deposit =>
            {
                self.hold_with_standby(step, key, sequence)
            }
            (RowState::Starting, _) if mine.awaits_restart() => self.restart_reserved(step, key, sequence),
            (_, act) => {
                let next = self.migrations.advance(step, &self.site, &mut self.work, key, mine, act);
                self.apply_handover_step(step, sequence, next);
            }
        }
    }

    /// Starts a copy as ordered, unless it must wait for a back-off or because too many moves are in progress. The
    /// order stays valid meanwhile.
    fn start_granted(&mut self, step: &mut Step<'_>, key: &Key, act: &Act) {
        let room = match act {
            Act::Run => None,
            Act::Replace => Some(MoveBudget::Start),
            Act::StandBy { inherits: true } => Some(MoveBudget::Inherit),
            Act::StandBy { inherits: false } => Some(MoveBudget::StandBy),
            Act::Hold => return self.hold_granted(step, key),
            _ => return,
        };

        if self.site.quorum().is_locked() || self.site.supervisor.is_backing_off(key) {
            return;
        }

        if self.is_too_risky(key) {
            return self.work.await_view(key);
        }

        // The home withdraws the order once it learns of this node's refusal. Until then, the child stays untouched.
        if room.is_some() && self.placement.has_announced_failure_on(&self.site, key) {
            return;
        }

        let is_admitted = room.is_none_or(|room| self.migrations.admit_or_queue(self.site.config(), room, key));
        if !is_admitted {
            reached!(GrantAwaitsRoom);
            return;
        }

        invariant!(
            self.site.view.is_complete() || self.site.is_autonomous() || self.site.rules_out_other_grants(key),
            "[granted] a copy starts in an incomplete view, without continuity"
        );
        self.start_instance(step, key, act);
    }

    /// A holder runs no user code, so neither a refusal nor a back-off concerns it.
    fn hold_granted(&mut self, step: &mut Step<'_>, key: &Key) {
        let is_locked = self.site.quorum().is_locked();
        if !is_locked && self.migrations.admit_or_queue(self.site.config(), MoveBudget::Hold, key) {
            self.add_holder(step, key);
        }
    }

    fn stop_granted(&mut self, step: &mut Step<'_>, key: &Key, mine: &Row, why: StopReason) {
        if (mine.state, why) == (RowState::Running, StopReason::Moved) && self.site.moves_cold(key) {
            if !self.migrations.admit_or_queue(self.site.config(), MoveBudget::Leave, key) {
                return;
            }
            self.migrations
                .take_leave_slot(key, step.now + 2 * self.site.config().stop_timeout);
        }
        self.stop_instance(step, key, mine.sequence, why);
    }

    /// Starts a reserved instance once its back-off is over, or drops the reservation if this node may not keep it.
    fn restart_reserved(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) {
        if !self.placement.may_keep_claim(&self.site, key) {
            self.stop_instance(step, key, sequence, StopReason::NotNeeded);
        } else if !self.site.supervisor.is_backing_off(key)
            && !self.site.view.is_continuity_broken()
            && !self.site.may_run_unseen(key)
            && !self.site.is_stale(key)
        {
            self.start_instance(step, key, &Act::Run);
        }
    }

    /// Stops counting a child that has left this node against the limit on concurrent moves, if enough copies serve
    /// already. Otherwise the child counts until its next copy serves.
    fn free_move_slot(&mut self, key: &Key) {
        if self.migrations.has_leave_slot(key) && self.placement.has_enough_copies(&self.site, key) {
            self.migrations.free_leave_slot(key);
        }
    }

    /// Reconciles children that were held back by a limit on concurrent moves, now that the limit allows more.
    pub(super) fn reconcile_throttled(&mut self, step: &mut Step<'_>) {
        if !MoveBudget::ALL.into_iter().any(|room| self.migrations.has_waiting_for(room)) {
            return;
        }

        self.migrations.expire_slots(step.now);
        let most = THROTTLED_PER_STEP.min(self.site.config().children_per_slice());
        for room in MoveBudget::ALL {
            for _ in 0..most {
                if !self.migrations.has_waiting_for(room) || !self.migrations.has_room_in(self.site.config(), room) {
                    break;
                }

                if let Some(key) = self.migrations.next_waiting(room) {
                    step.queue_reconcile(&key);
                }
                self.reconcile_dirty(step);
            }
        }
    }

    /// Processes a bounded slice of the queued ranges of children.
    pub(super) fn work_slice(&mut self, step: &mut Step<'_>) {
        // Skip the backlog if this step has switched to a new view, since that has already used up the step's share of
        // work.
        if self.work.is_empty() || self.is_congested() || step.has_new_view {
            return;
        }

        let mut left = self.site.config().rechecks_per_step();
        // Bound the number of ranges too, since thousands may be empty.
        for _ in 0..limits::PASS {
            let Some(pass) = self.work.next_pass() else { return };
            let looked = match pass.job {
                Job::Reconcile => self.reconcile_pass(step, pass, left),
                Job::Suspect => self.suspect_pass(step, pass, left),
                Job::Sweep(host) => self.sweep_pass(step, pass, host, left),
            };

            left = left.saturating_sub(looked);
            if left == 0 {
                return;
            }
        }
    }

    fn reconcile_pass(&mut self, step: &mut Step<'_>, pass: Pass, most: usize) -> usize {
        let mut looked = 0;
        let mut last = None;
        let mut awaited = Vec::new();
        for (key, record) in self.site.registry.range(&pass.from, pass.to).take(most) {
            looked += 1;
            last = Some(key);
            if self.placement.may_have_work_for(&self.site, key, record) {
                step.queue_reconcile(key);
            }

            if self.requests.awaits_starts() && self.requests.awaits_winner(&self.site, record) {
                awaited.push(key.clone());
            }
        }

        if looked == most
            && let Some(last) = last
        {
            self.work.requeue_pass(pass, last.clone());
        }
        for key in &awaited {
            self.recheck_start(step, key);
        }

        looked
    }

    /// Removes from a range of the registry the hidden rows, such as those of lost members. Returns how many entries it
    /// visited.
    fn sweep_pass(&mut self, step: &mut Step<'_>, pass: Pass, host: HostIx, most: usize) -> usize {
        if self.site.registry.is_visible(host) || self.site.registry.host_row_count(host) == 0 {
            self.work.cancel_sweeps(host);
            return 0;
        }

        let (rows, looked, resume) = self.site.registry.sweep_retired_rows(&pass.from, pass.to, most);
        if let Some(key) = resume {
            self.work.requeue_pass(pass, key);
        }
        for (key, row) in &rows {
            self.row_swept(step, key, row);
        }

        looked
    }
}
