//! Lease rounds: a node asks the other members for a lease, evaluates their answers, and answers their own requests.

use alloc::vec::Vec;

use super::{LeaseAnswer, Progress, Quorum, Recovery, RoundPurpose, Verdict, ViewConfirmation, tokens};
use crate::id::{Member, NodeId};
use crate::membership::peers::Topology;
use crate::membership::peers::peer::Peer;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::{HubMessage, Known, Phase, Standing};

/// The progress that a round has made, beyond extending the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundOutcome {
    /// This incarnation holds its first lease.
    FirstLease,
    /// This node has recovered the cluster's history, and counts towards a quorum from now on.
    Recovered,
}

/// An answer to a lease request that is decided, but not sent: the promises in it must first go to the disk.
#[must_use]
pub(crate) struct PreparedAnswer {
    answer: LeaseAnswer,
    /// Whether this node counted towards a quorum when it decided.
    is_counted_voter: bool,
    /// The asker has no place among the allowed node names, and none is left.
    pub(crate) is_surplus: bool,
}

impl Quorum {
    /// Begins a round of requests: asks the view's members for a lease or, while this node recovers from a restart,
    /// asks all peers for their record of the cluster's history.
    pub(crate) fn begin_round(&mut self, step: &mut Step<'_>, topology: &Topology) {
        invariant!(
            self.standing != Standing::Waiting,
            "[restart-wait] a round begins while leases from before the restart may be valid"
        );

        let purpose = if self.standing == Standing::Counted {
            self.required_confirmation(topology)
                .map_or(RoundPurpose::Renew, RoundPurpose::Confirm)
        } else {
            self.give_places_back(step, topology);
            RoundPurpose::Recover
        };

        self.lease.begin_round(step.now, purpose);
        self.memory
            .record_ballot(self.lease.view_to_confirm().map_or(0, |confirm| confirm.ballot));
        self.repeat_retirements(step, topology);

        for peer in topology.peers.values() {
            self.send_lease_request(step, topology, &peer.member.node);
        }
    }

    /// Sends the current round's request to `node`, unless it has answered or takes no part in the round.
    pub(crate) fn send_lease_request(&self, step: &mut Step<'_>, topology: &Topology, node: &NodeId) {
        let Some(peer) = topology.peers.get(node).filter(|peer| peer.is_accepted()) else { return };
        let lease = &self.lease;
        if lease.awaits_answer_from(node)
            && (self.standing != Standing::Counted || topology.view.has_member(&peer.member))
        {
            let round = lease.round();
            let ballot = lease.view_to_confirm().map_or(0, |confirm| confirm.ballot);
            step.send_priority(&peer.member, HubMessage::LeaseAsk { round, ballot, known: self.known() });
        }
    }

    /// If any member has rejected this newcomer, releases the places among the allowed node names that other members
    /// promised it, so that another newcomer can get them.
    fn give_places_back(&self, step: &mut Step<'_>, topology: &Topology) {
        let answers = self.lease.answers();
        if !answers.values().any(|answer| answer.standing == Standing::Waiting) {
            return;
        }

        let round = self.lease.round();
        let gave = |peer: &&Peer| {
            answers
                .get(&peer.member.node)
                .is_some_and(|answer| answer.standing == Standing::Counted)
        };
        for peer in topology.peers.values().filter(gave) {
            step.send_priority(&peer.member, HubMessage::LeaseRelease { round });
        }
    }

    /// Evaluates the answers that the current round has received so far.
    pub(crate) fn tally(&mut self, now: Time, topology: &Topology) -> Option<RoundOutcome> {
        match self.standing {
            Standing::Waiting => None,
            Standing::Waited => self.recover(topology),
            Standing::Counted => self.renew_lease(now, topology),
        }
    }

    fn renew_lease(&mut self, now: Time, topology: &Topology) -> Option<RoundOutcome> {
        let members = topology.view.members();
        // Another incarnation does not remember the vote, and a member that was never ready is not part of the size.
        let counts = |voter: &Member| {
            members
                .get(&voter.node)
                .is_some_and(|seat| seat.boot == voter.boot && seat.counts_for_quorum())
        };
        let witnesses = self.lease.voters().filter(|voter| counts(voter)).count();
        self.witnesses_needed.take_if(|needed| witnesses >= *needed as usize);

        let needed = self.votes_needed().unwrap_or(u32::MAX);
        let own = self.votes_for(&topology.me);
        self.lease.renew(needed, own, counts);
        if !self.lease.is_held(now) || self.progress == Progress::HeldQuorum {
            return None;
        }

        self.progress = Progress::HeldQuorum;
        Some(RoundOutcome::FirstLease)
    }

    fn recover(&mut self, topology: &Topology) -> Option<RoundOutcome> {
        let accepted = topology.peers.accepted().map(|peer| &peer.member.node);
        let before_me: Vec<&NodeId> = accepted.take_while(|node| **node < topology.me.node).collect();
        let recovery = self.possible_recovery(&topology.me.node, &before_me)?;
        reached!(LineageBegun, if recovery == Recovery::AllPresent);
        reached!(RecoveredFromQuorum, if recovery == Recovery::FromQuorum);

        let is_new = !self.names().contains(&topology.me.node);
        match recovery {
            // No quorum remembers the last ballot, so only a new lineage outranks the earlier tokens.
            Recovery::AllPresent => self.memory.begin_lineage(),
            // The newcomer raises the size, so its vote could complete a quorum that misses those of the smaller size.
            Recovery::FromQuorum if is_new && self.tracks_max_size() => {
                self.witnesses_needed = self.votes_needed();
            }
            Recovery::FromQuorum => {}
        }

        self.standing = Standing::Counted;
        // The answers to a recovery were given to a node that did not count, so they are no votes.
        self.lease.clear();
        Some(RoundOutcome::Recovered)
    }

    /// The view epoch and token parts that a lease round must confirm for the current view. `None` if the view is
    /// already complete, or if some member has not yet marked it.
    fn required_confirmation(&self, topology: &Topology) -> Option<ViewConfirmation> {
        if topology.view.is_complete() {
            return None;
        }

        let mut ballot = self.own_mark?.ballot;
        for node in topology.view.members().keys().filter(|node| **node != topology.me.node) {
            ballot = ballot.max(topology.peers.get(node)?.mark_of(&topology.view)?.ballot);
        }

        let lineage = self.known().lineage;
        // Never choose a ballot below the one in the highest fencing token seen.
        let ballot = (ballot.min(tokens::MAX_BALLOT) + 1).max(tokens::ballot_of_token(self.highest_token()));
        Some(ViewConfirmation { epoch: topology.view.epoch(), ballot, lineage })
    }

    /// Whether a view is complete only once a round has confirmed it (rule V3 in `docs/internals/placement.md`). A leaving node
    /// that has released its lease needs no confirmation: it begins no rounds, and owns no children.
    pub(crate) fn must_confirm(&self) -> bool {
        self.is_leased() && !self.lease.is_released()
    }

    /// The confirmation to seek for the view; `None` if its members hold no quorum, or have not all marked it.
    pub(crate) fn confirmation_to_seek(&self, now: Time, topology: &Topology) -> Option<ViewConfirmation> {
        // A view without a quorum would only use up ballots. A recovering node confirms no view either: if it tried,
        // each answer would begin another round.
        self.required_confirmation(topology)
            .filter(|_| self.verdict(now) == Verdict::Held && self.renews_lease(topology.phase))
    }

    /// Whether the current round seeks this confirmation.
    pub(crate) fn is_confirming(&self, confirm: ViewConfirmation) -> bool {
        self.lease.view_to_confirm() == Some(confirm)
    }

    /// Whether the current round has found all members still in the view, and its ballot recorded by a quorum. If so,
    /// this node's fencing tokens have that ballot from now on.
    pub(crate) fn try_confirm_view(&mut self, topology: &Topology, confirm: ViewConfirmation) -> bool {
        // The round may have locked or unlocked the hub and changed the view with it.
        if self.locked || self.required_confirmation(topology) != Some(confirm) || !self.is_confirming(confirm) {
            return false;
        }

        // A voter that lacks the ballot or the lineage could help a later view to issue lower tokens.
        let has_recorded =
            |known: Known| known.ballot >= confirm.ballot.min(tokens::MAX_BALLOT) && known.lineage >= confirm.lineage;
        let confirmed = self.view_has_recorded(topology, has_recorded);
        if confirmed {
            invariant!(
                confirm.lineage >= self.lineage,
                "[tokens] the lineage falls from {} to {}",
                self.lineage,
                confirm.lineage
            );

            // While this node abstains, a quorum of others has confirmed the view.
            let is_covered =
                |member| topology.view.has_member(member) || (self.abstains() && self.lease.is_inherited(member));
            invariant!(
                self.lease.grantees().all(is_covered) || sabotaged!(self.defect, ForgetGrants),
                "[fence] a view is confirmed while an outsider's lease may last"
            );

            let mut marks = topology
                .view_peers()
                .map(|peer| peer.mark_of(&topology.view))
                .chain([self.own_mark]);
            invariant!(
                marks.all(|mark| mark.is_some_and(|mark| mark.ballot.min(tokens::MAX_BALLOT) < confirm.ballot)),
                "[ballot] a view is confirmed without a ballot above all its marks"
            );

            self.lease.note_view_confirmed();
            self.ballot = confirm.ballot;
            self.lineage = confirm.lineage;
        }

        confirmed
    }

    /// Whether the view is complete, and all members have answered from within it in this epoch.
    pub(crate) fn view_shares_quorum_epoch(&self, topology: &Topology) -> bool {
        let epoch = self.known().epoch;
        // An answer from an earlier epoch does not show that its member has reached this one.
        let all_know = self.lease.answers().values().all(|answer| answer.known.epoch == epoch);
        !self.locked && topology.view.is_complete() && all_know && self.view_has_recorded(topology, |_| true)
    }

    /// Whether all members have answered from within the installed view, and a quorum of them has recorded a state that
    /// satisfies `has_recorded`.
    pub(super) fn view_has_recorded(&self, topology: &Topology, has_recorded: impl Fn(Known) -> bool) -> bool {
        let mut votes = usize::from(self.votes_for(&topology.me) && has_recorded(self.reported_state()));
        for (node, seat) in topology.view.members().iter().filter(|(node, _)| **node != topology.me.node) {
            let marked = topology
                .peers
                .get(node)
                .is_some_and(|peer| peer.mark_of(&topology.view).is_some());
            let answer = self.lease.answers().get(node);
            // A member that has left the view, or has not reached it, may act in another view.
            let Some(answer) =
                answer.filter(|answer| marked && answer.granted && answer.marked_epoch == topology.view.epoch())
            else {
                return false;
            };
            votes += usize::from(seat.counts_for_quorum() && answer.is_vote() && has_recorded(answer.known));
        }

        self.votes_needed().is_some_and(|needed| votes >= needed as usize)
    }

    /// Whether this node counts towards a quorum, and asks for leases.
    pub(crate) fn renews_lease(&self, phase: Phase) -> bool {
        self.standing == Standing::Counted && self.runs_rounds(phase != Phase::Joining)
    }

    pub(crate) fn is_round_due(&self, now: Time, phase: Phase) -> bool {
        self.runs_rounds(phase != Phase::Joining) && !self.defers_first_round() && self.lease.is_due(now)
    }

    /// Records the ballot that a member of this node's epoch asks it to confirm.
    pub(crate) fn record_ballot(&mut self, ballot: u64) {
        self.memory.record_ballot(ballot);
    }

    /// Refuses a member that is in a later epoch. The refusal has this node's epoch, so the member sends its state.
    pub(crate) fn refuse_later_epoch(&self, step: &mut Step<'_>, to: &Member, round: u64) {
        let known = self.known();
        step.send_priority(
            to,
            HubMessage::LeaseGrant { round, granted: false, mark: 0, standing: Standing::Waiting, known },
        );
    }

    /// Decides on a member's lease request, and records the grant or the place that it promises. `None` if the request
    /// needs no answer.
    pub(crate) fn prepare_answer(
        &mut self,
        now: Time,
        topology: &Topology,
        to: &Member,
        round: u64,
    ) -> Option<PreparedAnswer> {
        // The member may have released its lease before its request arrived. Do not grant it again: the next view
        // would have to wait out a lease that the member no longer uses.
        if topology.peers.of(to).is_some_and(|peer| peer.has_released_lease(round)) {
            return None;
        }

        // A node that does not count yet may have forgotten a lease that it granted to a node outside this view.
        let counts = self.standing == Standing::Counted && topology.phase != Phase::Joining;
        let granted = counts && topology.view.has_member(to);
        reached!(LeaseRefused, if counts && !granted);
        if granted {
            self.lease.grant(to, round, now);
        }

        let standing = match self.standing {
            // A node that was never ready is not part of the size, so its vote could make a second quorum.
            Standing::Counted if !counts || !topology.has_taken_part() => Standing::Waited,
            Standing::Counted => self.standing_for(topology, to, round),
            standing => standing,
        };
        let mark = self.own_mark.map_or(0, |mark| mark.number);
        let known = self.reported_state();
        let is_surplus = counts && standing == Standing::Waiting && self.is_full();
        Some(PreparedAnswer {
            answer: LeaseAnswer { round, granted, marked_epoch: mark, standing, known },
            is_counted_voter: counts,
            is_surplus,
        })
    }

    /// Sends the answer to a lease request. If it depends on state that is not saved to disk yet, or this node
    /// abstains, it is weakened, and owed again afterwards.
    pub(crate) fn send_answer(&mut self, step: &mut Step<'_>, to: &Member, prepared: PreparedAnswer) {
        let PreparedAnswer {
            answer: LeaseAnswer { round, granted, marked_epoch: mark, mut standing, known },
            is_counted_voter: counts,
            ..
        } = prepared;

        let votes = if granted { self.votes_for(to) } else { self.has_saved_places() };
        if counts && (!votes || known != self.known()) {
            reached!(AnswerAwaitsDisk);
            self.owe_answer(to, round);
        }

        if counts && (self.witnesses_needed.is_some() || (granted && !votes)) {
            // The grant is no vote: the next incarnation would not wait it out, or too few members know this node.
            standing = Standing::Waited;
        } else if counts && !votes {
            // Do not answer `Waited`: a recovering asker would then stop waiting for a quorum's history, and begin a
            // new lineage of fencing tokens.
            standing = Standing::Waiting;
        }

        invariant!(
            !LeaseAnswer { round, granted, marked_epoch: mark, standing, known }.is_vote()
                || (self.votes_for(to) && self.lease.grantees().any(|member| member == to)),
            "[vote] a vote for {} that this node would not wait out",
            to.node
        );

        step.send_priority(to, HubMessage::LeaseGrant { round, granted, mark, standing, known });
    }

    /// The `Standing` that this node reports to a node that asks for a lease: `Counted` only if the asker has or gets a
    /// place among the allowed node names. Newcomers are ordered by name, so that all members promise the last place to
    /// the same newcomer.
    fn standing_for(&mut self, topology: &Topology, from: &Member, round: u64) -> Standing {
        let wants = |peer: &&Peer| peer.phase() == Some(Phase::Joining) && peer.member.node < from.node;
        let memory = &self.memory;
        let behind = topology
            .peers
            .values()
            .filter(wants)
            .filter(|peer| !memory.has_place(&peer.member.node))
            .count();

        if self.try_promise_place(from, round, behind) {
            return Standing::Counted;
        }

        reached!(PlaceRefused);
        Standing::Waiting
    }

    /// Records the answer of a member in this node's epoch. Returns false if the answer is too old to count.
    pub(crate) fn record_answer(&mut self, step: &mut Step<'_>, from: &Member, answer: LeaseAnswer) -> bool {
        if !answer.granted && self.standing == Standing::Counted && self.known().epoch > 0 {
            // The member may have refused because it does not know this node's name. It accepts names only from a
            // `Memory` message, so send one.
            self.send_memory(step, from);
        }
        self.lease.record_answer(from, answer)
    }

    /// Forgets the lease and the place that a member was given up to `round`. Returns whether this node's mark waits
    /// for a lease to expire, which may be this one.
    pub(crate) fn record_release(&mut self, from: &Member, round: u64) -> bool {
        self.lease.forget_grant(from, round);
        self.memory.return_place(from, round);
        // An answer that is still owed would grant the released lease again.
        self.cancel_answer(from, round);
        self.mark_at.is_some()
    }

    /// Frees the place among the allowed node names that was promised to a member which has left.
    pub(crate) fn return_place(&mut self, member: &Member) {
        self.memory.return_place(member, u64::MAX);
    }

    /// Releases this node's lease for good, so that the other members need not wait for it to expire.
    pub(crate) fn release(&mut self, step: &mut Step<'_>, topology: &Topology) {
        invariant!(topology.phase == Phase::Leaving, "a node that stays releases its lease");
        topology.send_to_all(step, &HubMessage::LeaseRelease { round: self.lease.release() });
    }
}
