//! One step of a hub: its inputs, and then a fixed list of phases.
//!
//! An input queues the children that it concerns. `reconcile.rs` acts on those children after each input.

use crate::coordinator::{Hub, HubInput};
use crate::driver::Effects;
use crate::membership::Membership;
use crate::site::supervision::announce_moves;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::Phase;

/// How much of a hub a step may have changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepScope {
    /// The step has only forwarded calls or replies, so all timers but those of calls are unchanged.
    CallsOnly,
    Whole,
}

/// The kinds of input that a step has handled, as far as its phases depend on them.
#[derive(Clone, Copy, Default)]
struct InputKinds {
    has_tick: bool,
    has_non_tick: bool,
    has_quorum_message: bool,
}

impl InputKinds {
    fn add(&mut self, input: &HubInput) {
        let is_tick = matches!(input, HubInput::Tick);
        self.has_tick |= is_tick;
        self.has_non_tick |= !is_tick;
        if let HubInput::Message { body, .. } | HubInput::Relayed { body, .. } = input {
            self.has_quorum_message |= body.is_about_quorum();
        }
    }
}

impl Hub {
    /// Handles one input and appends its effects. Any input is valid in any state. The feature `internals` exports the
    /// input's type.
    #[cfg_attr(not(feature = "internals"), doc(hidden))]
    pub fn step(&mut self, now: Time, input: HubInput, effects: &mut Effects) {
        self.step_all(now, [input], effects);
    }

    /// Handles several inputs in one step. No view completes between the inputs. So if two members go down
    /// together, the first loss causes no start that the second loss forbids.
    #[cfg_attr(not(feature = "internals"), doc(hidden))]
    pub fn step_all(&mut self, now: Time, inputs: impl IntoIterator<Item = HubInput>, effects: &mut Effects) {
        self.run_step(now, inputs, effects);
    }

    /// Like [`Hub::step_all`], and returns how much the step may have changed.
    pub(crate) fn run_step(
        &mut self,
        now: Time,
        inputs: impl IntoIterator<Item = HubInput>,
        effects: &mut Effects,
    ) -> StepScope {
        let step = &mut Step::new(self.site.config().id.clone(), now, effects);
        let effects_before = step.fx.len();

        // The lease may have run out since the last step, so lock before an input reaches or starts an instance.
        self.update_membership(step, Membership::review_quorum);

        let mut only_forwards_calls = self.is_steady() && step.fx.len() == effects_before;
        let mut kinds = InputKinds::default();
        for input in inputs {
            kinds.add(&input);
            let is_call = input.is_call();
            let closes = matches!(input, HubInput::Close);
            self.handle_input(step, input);
            if closes {
                return StepScope::Whole;
            }

            only_forwards_calls &= is_call && !step.has_dirty();
            self.reconcile_dirty(step);
        }

        // In a steady hub a call unblocks no other work, and the phases would cost more than the call itself.
        if only_forwards_calls && step.start_decisions.is_empty() && step.awaited_changes.is_empty() {
            return StepScope::CallsOnly;
        }

        self.finish(step, kinds);
        self.collect_losses(step);
        StepScope::Whole
    }

    /// Whether this node is ready and stays, all members have confirmed the current view, and no child is moving.
    fn is_steady(&self) -> bool {
        self.site.phase == Phase::Ready
            && self.site.view.is_complete()
            && self.migrations.is_empty()
            && self.losses.is_none()
    }

    /// The phases that end a step. Any input can end any wait, so the waits are checked here and not by the inputs.
    ///
    /// A wait that no input ends needs a tick: `has_work` asks for one at once, and a `Timer` at a deadline. `run_step`
    /// skips the phases after `Close`, and after calls that have queued nothing in the step.
    fn finish(&mut self, step: &mut Step<'_>, inputs: InputKinds) {
        // First, because of deadlines: a lock must end its instances within the fence, and members drop a node whose
        // mark is late.
        self.advance_membership(step);
        // Before the view is checked, because a redistribution is over only when the backlog is empty.
        self.work_on_backlog(step, inputs);

        // After the mark, which may be the last one that the view lacks.
        self.advance_view(step);
        // After the view, because a new node's wait for its first states begins when it is otherwise ready.
        self.review_trials(step);
        // After the view, since a removal needs a complete one.
        self.remove_confirmed_idle(step);
        // After the inputs, which may have completed deposits.
        self.migrations.admit_delayed_deposits(step, &self.site);
        self.reconcile_dirty(step);
        // After the inputs and the backlog, which may have ended moves and so made room for waiting ones.
        self.reconcile_throttled(step);

        // After the view and the backlog, which show whether a leaving node still needs its lease.
        self.release_lease_if(step, Self::has_ended);
        // After the work, so that a request which this step completes is answered in this step.
        self.answer_callers(step, inputs);

        // After the last reconciliation, so that the queued starts share one hook, and the moves another.
        self.announce_instances(step);
        // After all changes, so that one batch carries them.
        self.send_to_peers(step, inputs);

        // After all changes to handovers, because `next_timeout` reads the index.
        self.migrations.reindex();
        invariant!(!step.has_dirty() && step.starting.is_empty(), "a phase queues a child too late for this step");
    }

    /// Continues a lock, a join, a leave and the marking of a view. A join and a leave change the view, so they precede
    /// the mark.
    fn advance_membership(&mut self, step: &mut Step<'_>) {
        self.stop_locked_instances(step);
        self.join(step);

        let presence = self.site.presence();
        if presence.may_resume_leave(&self.site.peers, self.site.quorum(), &self.outbox) {
            self.update_membership(step, Membership::leave);
        }

        self.continue_claiming(step);
        self.tabulate_ring();
    }

    /// Does one bounded slice of each backlog.
    fn work_on_backlog(&mut self, step: &mut Step<'_>, inputs: InputKinds) {
        // Lease messages overtake the backlog. If each did a slice, they would hold each other up.
        if !inputs.has_quorum_message {
            self.request_slice(step);
            self.advance_metadata(step);
            self.work_slice(step);
        }
        self.reconcile_dirty(step);
    }

    /// Completes the view if possible, and does the work that waits for a complete view.
    fn advance_view(&mut self, step: &mut Step<'_>) {
        self.complete_view(step);
        self.advance_heal();
        self.report_history(step);
        self.migrations.advance_recovery(step, &self.site, &mut self.work);
        self.share_keeping(step);
        self.site.membership.review_readiness(step.now);

        // After readiness, which the choice of settings reads.
        let switch = self.site.membership.follow_wishes();
        self.switch_settings(step, switch, None);
        if self.site.disk().is_outdated() {
            self.site.membership.persist(step);
        }
    }

    fn answer_callers(&mut self, step: &mut Step<'_>, inputs: InputKinds) {
        self.answer_requests(step);
        let is_only_a_tick = !inputs.has_non_tick;
        self.advance_moves(step, is_only_a_tick);

        // An answer can roll a failed start back, and the reply to that request then waits for the children's
        // reconciliation.
        while step.has_dirty() {
            self.reconcile_dirty(step);
            self.answer_requests(step);
        }

        self.calls.reject_without_successor(step, &self.site);

        // Last, because a get-or-start waits for the answer to its start.
        self.advance_get_or_starts(step);
        self.get_or_starts.reject_without_taker(step, &self.site);
    }

    /// Emits the starts that the step has queued, and the hooks of starts and moves.
    fn announce_instances(&mut self, step: &mut Step<'_>) {
        self.site.supervisor.announce_starts(step, self.site.membership.config());
        self.site.supervisor.note_failed_handovers(step);
        announce_moves(step);
        self.placement.emit_notices(step);
    }

    fn send_to_peers(&mut self, step: &mut Step<'_>, inputs: InputKinds) {
        // Changes wait for a tick. So a driver that handles many inputs before it ticks sends one batch for all.
        if inputs.has_tick {
            self.flush_streams(step);
            self.update_membership(step, Membership::announce_forgotten);
        }

        // After the flush: a node without peers gets no acknowledgement that would cause another step.
        self.send_goodbye(step);
        self.begin_comparisons(step);
    }
}
