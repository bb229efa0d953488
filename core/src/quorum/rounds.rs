//! Lease rounds: a node asks the other members for a lease, evaluates their answers, and answers their own requests.

use alloc::vec::Vec;

use super::{Answer, Confirm, Purpose, Recovery, Verdict, tokens};
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, Known, Phase, Standing};

impl Hub {
    /// Begins a round of requests: asks the view's members for a lease or, while this node recovers from a restart,
    /// asks all peers for their record of the cluster's history.
    pub(super) fn begin_round(&mut self, step: &mut Step<'_>) {
        let purpose = if self.quorum.standing == Standing::Counted {
            self.wanted_confirm().map_or(Purpose::Renew, Purpose::Confirm)
        } else {
            self.give_places_back(step);
            Purpose::Recover
        };
        self.quorum.lease.ask(step.now, purpose);
        self.quorum.memory.record(self.quorum.lease.confirm().map_or(0, |confirm| confirm.ballot));
        self.repeat_retirements(step);
        for peer in self.peers.values() {
            self.ask_member(step, &peer.member.node);
        }
        self.round_answered(step);
    }

    /// Sends the current round's request to `node`, unless it has answered or takes no part in the round.
    pub(crate) fn ask_member(&self, step: &mut Step<'_>, node: &NodeId) {
        let Some(peer) = self.peers.get(node).filter(|peer| peer.is_accepted()) else { return };
        let (quorum, lease) = (&self.quorum, &self.quorum.lease);
        if lease.awaits(node) && (quorum.standing != Standing::Counted || self.view.has(&peer.member)) {
            let (round, ballot) = (lease.round(), lease.confirm().map_or(0, |confirm| confirm.ballot));
            step.send_first(&peer.member, HubMessage::LeaseAsk { round, ballot, known: quorum.memory.known() });
        }
    }

    /// If any member has rejected this newcomer, releases the places among the allowed node names that other members
    /// promised it, so that another newcomer can get them.
    fn give_places_back(&self, step: &mut Step<'_>) {
        let answers = self.quorum.lease.answers();
        if !answers.values().any(|answer| answer.standing == Standing::Waiting) {
            return;
        }
        let round = self.quorum.lease.round();
        let gave =
            |peer: &&Peer| answers.get(&peer.member.node).is_some_and(|answer| answer.standing == Standing::Counted);
        for peer in self.peers.values().filter(gave) {
            step.send_first(&peer.member, HubMessage::LeaseRelease { round });
        }
    }

    /// Evaluates the answers that the current lease round has received so far.
    pub(super) fn round_answered(&mut self, step: &mut Step<'_>) {
        match self.quorum.standing {
            Standing::Waiting => {}
            Standing::Waited => self.recover(step),
            Standing::Counted => self.renew_lease(step),
        }
        self.save_promises(step);
        self.review(step);
    }

    fn renew_lease(&mut self, step: &mut Step<'_>) {
        let members = self.view.members();
        let counts =
            |voter: &Member| members.get(&voter.node).is_some_and(|seat| seat.boot == voter.boot && seat.counts());
        let witnesses = self.quorum.lease.voters().filter(|voter| counts(voter)).count();
        self.quorum.witnesses_needed.take_if(|needed| witnesses >= *needed as usize);
        let (needed, own) = (self.quorum.needed().unwrap_or(u32::MAX), self.quorum.votes_for(&self.me));
        self.quorum.lease.renew(needed, own, counts);
        if self.quorum.lease.is_held(step.now) && !core::mem::replace(&mut self.quorum.seen, true) {
            // This is the node's first lease. The view completed without a lease round to confirm it, so reopen it for
            // such a round.
            self.reopen_view(step);
        }
    }

    fn recover(&mut self, step: &mut Step<'_>) {
        let before_me = self.peers.range(..self.me.node.clone()).filter(|(_, peer)| peer.is_accepted());
        let before_me: Vec<&NodeId> = before_me.map(|(node, _)| node).collect();
        let Some(recovery) = self.quorum.recovers(&self.me.node, &before_me) else { return };
        reached!(LineageBegun, if recovery == Recovery::AllThere);
        reached!(RecoveredFromQuorum, if recovery == Recovery::FromQuorum);
        let is_new = !self.quorum.memory.names().contains(&self.me.node);
        match recovery {
            Recovery::AllThere => self.quorum.memory.begin_lineage(),
            Recovery::FromQuorum if is_new && self.quorum.grows() => {
                self.quorum.witnesses_needed = self.quorum.needed();
            }
            Recovery::FromQuorum => {}
        }
        self.quorum.standing = Standing::Counted;
        self.quorum.lease.clear();
        if self.phase != Phase::Joining {
            // This node's name was dropped from the quorum while the node was running, so add the name again.
            self.note_members(step, &[]);
        }
    }

    /// The view epoch and token parts that a lease round must confirm for the current view. `None` if the view is
    /// already complete, or if some member has not yet marked it (announced that it has installed it).
    fn wanted_confirm(&self) -> Option<Confirm> {
        if self.view.is_complete() {
            return None;
        }
        let mut ballot = self.quorum.marked?.ballot;
        for node in self.view.members().keys().filter(|node| **node != self.me.node) {
            ballot = ballot.max(self.peers.get(node)?.mark_of(&self.view)?.ballot);
        }
        let lineage = self.quorum.memory.known().lineage;
        // Never choose a ballot below the one in the highest fencing token seen.
        let ballot = (ballot.min(tokens::MOST) + 1).max(tokens::ballot(self.quorum.token()));
        Some(Confirm { epoch: self.view.epoch(), ballot, lineage })
    }

    /// Whether the view, which all members have marked (announced as installed), is now complete. With leases the
    /// members must hold a quorum, and a lease round begun after the marks must find all of them still in the view
    /// (rule V3 in `docs/placement.md`).
    pub(crate) fn confirms_view(&mut self, step: &mut Step<'_>) -> bool {
        // A leaving node that has released its lease needs no confirmation: it begins no lease rounds, and owns no
        // children.
        if !self.quorum.is_leased() || self.quorum.lease.is_released() {
            return true;
        }
        // A recovering node confirms no view: if it tried, each answer would begin another round.
        let may = self.quorum.standing == Standing::Counted && self.asks_leases();
        let held = self.quorum.verdict(step.now) == Verdict::Held;
        let Some(confirm) = self.wanted_confirm().filter(|_| held && may) else { return false };
        if self.quorum.lease.confirm() != Some(confirm) {
            self.begin_round(step);
        }
        // The round may have locked or unlocked the hub and changed the view with it.
        if self.quorum.locked || self.wanted_confirm() != Some(confirm) || self.quorum.lease.confirm() != Some(confirm)
        {
            return false;
        }
        let has_recorded =
            |known: Known| known.ballot >= confirm.ballot.min(tokens::MOST) && known.lineage >= confirm.lineage;
        let confirmed = self.view_knows(has_recorded);
        if confirmed {
            self.quorum.lease.confirmed();
            (self.quorum.ballot, self.quorum.lineage) = (confirm.ballot, confirm.lineage);
        }
        confirmed
    }

    /// Whether all members have answered from within the installed view, and a quorum of them has recorded a state that
    /// satisfies `has_recorded`.
    pub(super) fn view_knows(&self, has_recorded: impl Fn(Known) -> bool) -> bool {
        let mut votes = usize::from(self.quorum.votes_for(&self.me) && has_recorded(self.quorum.recorded()));
        for (node, seat) in self.view.members().iter().filter(|(node, _)| **node != self.me.node) {
            let marked = self.peers.get(node).is_some_and(|peer| peer.mark_of(&self.view).is_some());
            let answer = self.quorum.lease.answers().get(node);
            let Some(answer) = answer.filter(|answer| marked && answer.granted && answer.mark == self.view.epoch())
            else {
                return false;
            };
            votes += usize::from(seat.counts() && answer.is_vote() && has_recorded(answer.known));
        }
        self.quorum.needed().is_some_and(|needed| votes >= needed as usize)
    }

    /// Whether this node sends rounds of lease requests, either to get a lease or to recover the cluster's history
    /// after a restart.
    pub(crate) fn asks_leases(&self) -> bool {
        self.quorum.asks(self.phase != Phase::Joining)
    }

    pub(crate) fn lease_asked(&mut self, step: &mut Step<'_>, from: &Member, round: u64, ballot: u64, known: Known) {
        if self.quorum.needed().is_none() {
            return;
        }
        self.repeat_reset(step, from);
        if self.meet_epoch(step, from, known) {
            self.quorum.memory.record(ballot);
        } else if known.epoch > self.quorum.memory.known().epoch {
            // The asker is in a newer epoch. Refuse, and include this node's older epoch, so that the asker sends its
            // newer state.
            let (standing, known) = (Standing::Waiting, self.quorum.memory.known());
            let refusal = HubMessage::LeaseGrant { round, granted: false, mark: 0, standing, known };
            return step.send_first(from, refusal);
        }
        self.answer_round(step, from, round);
    }

    /// Answers a member's lease request. If the answer depends on state that is not saved to disk yet, it is sent again
    /// after the save.
    pub(super) fn answer_round(&mut self, step: &mut Step<'_>, to: &Member, round: u64) {
        // The member may have released its lease before its request arrived, or while the answer waited for the disk.
        // Do not grant it again: the next view would have to wait out a lease that the member no longer uses.
        if self.peers.get(&to.node).is_some_and(|peer| peer.member == *to && peer.has_released(round)) {
            return;
        }
        let counts = self.quorum.standing == Standing::Counted && self.phase != Phase::Joining;
        let mut granted = counts && self.view.has(to);
        reached!(LeaseRefused, if counts && !granted);
        if granted {
            self.quorum.lease.give(to, round, step.now);
        }
        let mut mark = self.quorum.marked.map_or(0, |mark| mark.number);
        let mut standing = match self.quorum.standing {
            Standing::Counted if !counts || !topology!(self).has_taken_part() => Standing::Waited,
            Standing::Counted => self.standing_for(step, to, round),
            standing => standing,
        };
        self.save_promises(step);
        let known = self.quorum.recorded();
        let votes = if granted { self.quorum.votes_for(to) } else { self.quorum.has_saved_places() };
        if counts && (!votes || known != self.quorum.memory.known()) {
            reached!(AnswerAwaitsDisk);
            self.quorum.disk.owe_answer(to, round);
            // Older protocol versions treat any grant as a vote, and any `mark` as proof that the token ballot is
            // saved. So withhold the mark, and grant only if the grant is a vote.
            if topology!(self).protocol_of(&to.node) < 4 {
                (granted, mark) = (granted && votes, 0);
            }
        }
        if counts && (self.quorum.witnesses_needed.is_some() || (granted && !votes)) {
            standing = Standing::Waited;
        } else if counts && !votes {
            // Do not answer `Waited`: a recovering asker would then stop waiting for a quorum's history, and begin a
            // new lineage (series) of fencing tokens.
            standing = Standing::Waiting;
        }
        step.send_first(to, HubMessage::LeaseGrant { round, granted, mark, standing, known });
    }

    /// The `Standing` that this node reports to a node that asks for a lease: `Counted` only if the asker has or gets a
    /// place among the allowed node names. Newcomers are ordered by name, so that all members promise the last place to
    /// the same newcomer.
    fn standing_for(&mut self, step: &mut Step<'_>, from: &Member, round: u64) -> Standing {
        let wants = |peer: &&Peer| peer.phase == Some(Phase::Joining) && peer.member.node < from.node;
        let memory = &self.quorum.memory;
        let behind = self.peers.values().filter(wants).filter(|peer| !memory.has_place(&peer.member.node)).count();
        if self.quorum.gives_place(from, round, behind) {
            return Standing::Counted;
        }
        reached!(PlaceRefused);
        if self.quorum.is_full() {
            self.report_refused(step, &from.node);
        }
        Standing::Waiting
    }

    pub(crate) fn lease_answered(&mut self, step: &mut Step<'_>, from: &Member, answer: Answer) {
        if self.quorum.needed().is_none() {
            return;
        }
        if !self.meet_epoch(step, from, answer.known) {
            return;
        }
        if !answer.granted && self.quorum.standing == Standing::Counted && self.quorum.memory.known().epoch > 0 {
            // The member may have refused because it does not know this node's name. It accepts names only from a
            // `Memory` message, so send one.
            step.send_first(from, HubMessage::Memory(self.wire_memory(step.now)));
        }
        if self.quorum.lease.answered(from, answer) {
            self.round_answered(step);
            self.shrink(step);
        }
    }

    pub(crate) fn lease_released(&mut self, step: &mut Step<'_>, from: &Member, round: u64) {
        if let Some(peer) = self.peers.get_mut(&from.node).filter(|peer| peer.member == *from) {
            peer.released = peer.released.max(Some(round));
        }
        self.quorum.lease.released(from, round);
        self.quorum.memory.return_place(from, round);
        if self.quorum.mark_at.is_some() {
            reached!(ReleaseEndsFence);
            self.mark_view(step);
        }
        self.save_promises(step);
    }

    /// Releases the lease of a leaving node that runs nothing, so that the other members need not wait for the lease to
    /// expire.
    pub(crate) fn release_lease(&mut self, step: &mut Step<'_>) {
        let leaves = self.phase == Phase::Leaving && self.quorum.needed().is_some();
        if !leaves || self.quorum.lease.is_released() || !self.has_ended() {
            return;
        }
        let round = self.quorum.lease.release();
        for peer in self.peers.values().filter(|peer| peer.is_accepted()) {
            step.send_first(&peer.member, HubMessage::LeaseRelease { round });
        }
        self.save_promises(step);
    }
}
