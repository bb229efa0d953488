//! The hub's side of the quorum: locking and unlocking, lease rounds, and the exchange of memories. Every step
//! evaluates the verdict first.

use alloc::vec::Vec;

use crate::config::{Partition, limits};
use crate::driver::{Effect, Reply, StopReason};
use crate::hook::HookEvent;
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId, RequestId};
use crate::peers::peer::Peer;
use crate::protocol::{HubMessage, Known, Mark, Phase, Standing, WireLoss, WireMemory};
use crate::quorum::{Answer, Confirm, Recovery, Verdict, tokens};
use crate::registry::Key;
use crate::request::ResetError;
use crate::time::Time;
use crate::view::Seat;

impl Hub {
    /// Until when this node may serve by the lease that it holds, if it needs one.
    #[must_use]
    pub fn leased_until(&self) -> Option<Time> {
        self.quorum.lease.until()
    }

    /// Locks or unlocks the hub according to the current verdict. Returns whether it did. Both change the view: locking
    /// raises this node's term, and unlocking may admit new members.
    pub(crate) fn apply_verdict(&mut self, step: &mut Step<'_>) -> bool {
        if self.config.partition == Partition::Divergence && !self.quorum.locked {
            return false;
        }
        self.quorum.lease.expire(step.now);
        match (self.quorum.may_serve(step.now), self.quorum.locked) {
            (false, false) => self.lock(step),
            #[cfg(feature = "sabotage")]
            (true, true) if self.is_sabotaged(crate::config::Sabotage::NeverUnlock) && self.quorum.seen => {
                return false;
            }
            (true, true) => self.unlock(step),
            _ => return false,
        }
        true
    }

    /// Ends all instances. Raises this node's `term`, an attribute that is part of the hash of a view, so that all
    /// members mark a new view. That is needed because its copy of their rows may be stale by the time it serves again.
    fn lock(&mut self, step: &mut Step<'_>) {
        self.quorum.locked = true;
        self.quorum.lease.clear();
        self.abandon_starts(step);
        let (members, needed) = (self.quorum.connected, self.quorum.needed());
        self.hook(step, HookEvent::QuorumLost { members, needed });
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        self.view.forget();
        self.quorum.locking = Some(0);
        self.stop_locked(step);
        self.attributes.term += 1;
        self.attributes.version += 1;
        self.outbox.attributes(self.attributes.clone());
    }

    fn unlock(&mut self, step: &mut Step<'_>) {
        self.quorum.locked = false;
        self.quorum.locking = None;
        let members = self.quorum.connected;
        self.hook(step, HookEvent::QuorumRegained { members });
        step.fx.push(Effect::ViewChanged { hub: Some(self.config.id.clone()) });
        if self.view.is_complete() {
            self.work.add_ranges([(0, u64::MAX)], crate::hub::work::Job::Reconcile);
        } else {
            // Nothing could start in a view that completed under the lock, so all children need reconciling.
            self.view.forget();
        }
    }

    /// Cancels the starts that this step has not emitted yet.
    fn abandon_starts(&mut self, step: &mut Step<'_>) {
        for effect in core::mem::take(&mut step.starting) {
            if let Effect::Start { pid, .. } = effect {
                self.end_instance(step, pid.sequence);
            }
        }
    }

    /// Ends a bounded number of the instances of a locked hub.
    pub(crate) fn stop_locked(&mut self, step: &mut Step<'_>) {
        let Some(from) = self.quorum.locking else { return };
        #[cfg(feature = "sabotage")]
        if self.is_sabotaged(crate::config::Sabotage::NeverLock) {
            self.quorum.locking = None;
            return;
        }
        let some = self.supervisor.after(from).take(self.config.slice());
        let some: Vec<(u64, Option<Key>)> = some
            .map(|(sequence, local)| (sequence, (local.stop.is_none() || local.kept).then(|| local.key.clone())))
            .collect();
        self.quorum.locking = some.last().filter(|_| some.len() == self.config.slice()).map(|(sequence, _)| *sequence);
        for (sequence, key) in some {
            if let Some(key) = key {
                self.stop_instance(step, &key, sequence, StopReason::Locked);
            }
        }
    }

    /// Marks the installed view, once nothing can still run on a lease that this node has granted to a node outside the
    /// view (rule V2 in `docs/placement.md`).
    pub(crate) fn mark_view(&mut self, step: &mut Step<'_>) {
        let view = &self.view;
        self.quorum.mark_at = self.quorum.lease.fenced_at(step.now, |member| view.has(member));
        #[cfg(feature = "sabotage")]
        if self.is_sabotaged(crate::config::Sabotage::ForgetGrants) {
            self.quorum.mark_at = None;
        }
        if self.quorum.mark_at.is_none() {
            let ballot = self.quorum.memory.known().ballot;
            let mark = Mark { view: self.view.hash(), number: self.view.epoch(), ballot };
            self.quorum.marked = Some(mark);
            self.outbox.installed(mark);
        }
    }

    /// Begins a round: asks the view's members for a lease or, while this node recovers, all peers for their memory.
    fn begin_round(&mut self, step: &mut Step<'_>) {
        let counted = self.quorum.standing == Standing::Counted;
        let confirm = if counted { self.wanted_confirm() } else { None };
        if !counted {
            self.give_places_back(step);
        }
        let round = self.quorum.lease.ask(step.now, confirm);
        let ballot = confirm.map_or(0, |confirm| confirm.ballot);
        self.quorum.memory.record(ballot);
        let body = HubMessage::LeaseAsk { round, ballot, known: self.quorum.memory.known() };
        let asked = |member: &Member| if counted { self.view.has(member) } else { true };
        let peers = self.peers.values().filter(|peer| peer.is_accepted() && asked(&peer.member));
        let to: Vec<Member> = peers.map(|peer| peer.member.clone()).collect();
        for member in to {
            self.send_first(step, &member, body.clone());
        }
        self.round_answered(step);
    }

    /// Returns this node's promised places if a member has rejected it, so that a competing newcomer can get them.
    fn give_places_back(&self, step: &mut Step<'_>) {
        let answers = self.quorum.lease.answers();
        if !answers.values().any(|answer| answer.standing == Standing::Waiting) {
            return;
        }
        let round = self.quorum.lease.round();
        let gave =
            |peer: &&Peer| answers.get(&peer.member.node).is_some_and(|answer| answer.standing == Standing::Counted);
        for peer in self.peers.values().filter(gave) {
            self.send_first(step, &peer.member, HubMessage::LeaseRelease { round });
        }
    }

    /// Evaluates the answers of the present round.
    fn round_answered(&mut self, step: &mut Step<'_>) {
        match self.quorum.standing {
            Standing::Waiting => {}
            Standing::Waited => self.recover(),
            Standing::Counted => {
                let needed = self.quorum.needed().unwrap_or(u32::MAX);
                let members = self.view.members();
                self.quorum.lease.renew(needed, |node| members.get(node).is_some_and(Seat::counts));
                if self.quorum.lease.is_held(step.now) && !core::mem::replace(&mut self.quorum.seen, true) {
                    // This is the first lease. The view completed without a confirming round, and now needs one.
                    self.reopen_view(step);
                }
            }
        }
        self.review(step);
    }

    fn recover(&mut self) {
        let before_me = self.peers.range(..self.me.node.clone()).filter(|(_, peer)| peer.is_accepted());
        let before_me: Vec<&NodeId> = before_me.map(|(node, _)| node).collect();
        let Some(recovery) = self.quorum.recovers(&self.me.node, &before_me) else { return };
        if recovery == Recovery::AllThere {
            self.quorum.memory.begin_lineage();
        }
        self.quorum.standing = Standing::Counted;
        self.quorum.lease.clear();
    }

    /// The confirmation that a round must obtain for the installed view. `None` if the view is complete, or until all
    /// members have marked it.
    fn wanted_confirm(&self) -> Option<Confirm> {
        if self.view.is_complete() {
            return None;
        }
        let mut ballot = self.quorum.marked?.ballot;
        for node in self.view.members().keys().filter(|node| **node != self.me.node) {
            ballot = ballot.max(self.peers.get(node)?.mark_of(&self.view)?.ballot);
        }
        let lineage = self.quorum.memory.known().lineage;
        // The ballot is at least that of the highest token seen.
        let ballot = (ballot.min(tokens::MOST) + 1).max(tokens::ballot(self.quorum.token()));
        Some(Confirm { epoch: self.view.epoch(), ballot, lineage })
    }

    /// Whether the view, which all members have marked, is complete. With leases they must hold a quorum, and a round
    /// begun after the marks must find all of them still in it (rule V3 in `docs/placement.md`).
    pub(crate) fn confirms_view(&mut self, step: &mut Step<'_>) -> bool {
        // A leaving node that has released its lease begins no rounds, and owns nothing.
        if !self.quorum.is_leased() || self.quorum.lease.is_released() {
            return true;
        }
        // A recovering node confirms nothing: each answer would begin another round.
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
        let answers = self.quorum.lease.answers();
        let agrees = |node: &NodeId| {
            let marked = self.peers.get(node).is_some_and(|peer| peer.mark_of(&self.view).is_some());
            marked && answers.get(node).is_some_and(|answer| answer.granted && answer.mark == self.view.epoch())
        };
        let confirmed = self.view.members().keys().all(|node| *node == self.me.node || agrees(node));
        if confirmed {
            self.quorum.lease.confirmed();
            (self.quorum.ballot, self.quorum.lineage) = (confirm.ballot, confirm.lineage);
        }
        confirmed
    }

    /// Whether this node runs rounds, either for a lease or to recover its memory after a restart.
    pub(crate) fn asks_leases(&self) -> bool {
        self.quorum.asks(self.phase != Phase::Joining)
    }

    pub(crate) fn lease_asked(&mut self, step: &mut Step<'_>, from: &Member, round: u64, ballot: u64, known: Known) {
        if self.quorum.needed().is_none() {
            return;
        }
        self.learn(step, known, &[]);
        self.quorum.memory.record(ballot);
        let counts = self.quorum.standing == Standing::Counted && self.phase != Phase::Joining;
        let granted = counts && self.view.has(from);
        if granted {
            self.quorum.lease.give(from, round, step.now);
        }
        let mark = self.quorum.marked.map_or(0, |mark| mark.number);
        let standing = match self.quorum.standing {
            Standing::Counted if !counts || !self.has_taken_part() => Standing::Waited,
            Standing::Counted => self.standing_for(step, from, round),
            standing => standing,
        };
        let known = self.quorum.memory.known();
        self.send_first(step, from, HubMessage::LeaseGrant { round, granted, mark, standing, known });
    }

    /// Whether this node takes part in the hub, or did before it began to leave.
    pub(super) fn has_taken_part(&self) -> bool {
        self.phase == Phase::Ready || self.attributes.seniority > 0
    }

    /// The standing that this node reports to an asker: `Counted` only if the asker has or gets a place. Newcomers are
    /// ordered by name, so that all members promise the last place to the same one.
    fn standing_for(&mut self, step: &mut Step<'_>, from: &Member, round: u64) -> Standing {
        let wants = |peer: &&Peer| peer.phase == Some(Phase::Joining) && peer.member.node < from.node;
        let memory = &self.quorum.memory;
        let behind = self.peers.values().filter(wants).filter(|peer| !memory.has_place(&peer.member.node)).count();
        if self.quorum.gives_place(from, round, behind) {
            return Standing::Counted;
        }
        if self.quorum.is_full() {
            self.report_refused(step, &from.node);
        }
        Standing::Waiting
    }

    pub(crate) fn lease_answered(
        &mut self,
        step: &mut Step<'_>,
        from: &Member,
        round: u64,
        answer: Answer,
        known: Known,
    ) {
        if self.quorum.needed().is_none() {
            return;
        }
        self.learn(step, known, &[]);
        if self.quorum.lease.answered(&from.node, round, answer) {
            self.round_answered(step);
        }
    }

    pub(crate) fn lease_released(&mut self, step: &mut Step<'_>, from: &Member, round: u64) {
        self.quorum.lease.released(from, round);
        self.quorum.memory.return_place(from, round);
        if self.quorum.mark_at.is_some() {
            self.mark_view(step);
        }
    }

    /// Releases the lease of a leaving node that runs nothing, so that the others need not wait for the fence.
    pub(crate) fn release_lease(&mut self, step: &mut Step<'_>) {
        let leaves = self.phase == Phase::Leaving && self.quorum.needed().is_some();
        if !leaves || self.quorum.lease.is_released() || !self.has_ended() {
            return;
        }
        let round = self.quorum.lease.release();
        for peer in self.peers.values().filter(|peer| peer.is_accepted()) {
            self.send_first(step, &peer.member, HubMessage::LeaseRelease { round });
        }
    }

    /// Merges another member's memory. Names are merged before the view is refreshed: they may leave no place for that
    /// member itself.
    fn learn(&mut self, step: &mut Step<'_>, known: Known, names: &[NodeId]) {
        let epoch = self.quorum.memory.known().epoch;
        let news = self.quorum.memory.join(known);
        let most = self.quorum.names_to_learn();
        self.quorum.memory.join_names(known.epoch, names, most);
        if news {
            if self.quorum.memory.known().epoch != epoch {
                self.admit_members();
                self.evaluate_custom_rule();
            }
            self.review(step);
            // The new memory may have room for names that were rejected before.
            self.refresh_view(step);
        }
    }

    /// Adds the view's counting members to the quorum's names. That may change the quorum's size, so open requests are
    /// recounted.
    fn admit_members(&mut self) {
        self.requests.recount();
        let members = self.view.members().iter().filter(|(_, seat)| seat.counts());
        for (node, _) in members {
            self.quorum.admit(node);
        }
    }

    /// This node's quorum memory in wire format.
    pub(crate) fn wire_memory(&self, now: crate::time::Time) -> WireMemory {
        let memory = &self.quorum.memory;
        if self.config.partition == Partition::Divergence {
            // Send `known` even without a quorum: tokens keep the lineage from an earlier partition strategy, and a
            // switch to another strategy must begin above the current epoch.
            return WireMemory { known: memory.known(), ..WireMemory::default() };
        }
        let micros = |span: core::time::Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let losses = memory.losses(now, self.quorum.losses_count_for()).take(limits::BATCH);
        WireMemory {
            known: memory.known(),
            names: memory.names().iter().take(limits::BATCH).cloned().collect(),
            losses: losses.map(|(node, ago)| WireLoss { node: node.clone(), ago: micros(ago) }).collect(),
        }
    }

    /// Merges another member's quorum memory, including its names and losses.
    pub(crate) fn remember(&mut self, step: &mut Step<'_>, from: &NodeId, theirs: &WireMemory) {
        self.learn(step, theirs.known, &theirs.names);
        let most = self.quorum.names_to_learn();
        // Trust only members' lists, since an outsider may wrongly consider itself a member. Names of absent nodes are
        // skipped.
        if self.quorum.admits_without_promise()
            && theirs.names.len() >= most
            && self.quorum.memory.names().contains(from)
        {
            let here = theirs.names.iter().filter(|name| **name == self.me.node || self.peers.contains_key(*name));
            self.quorum.memory.settle_names(theirs.known.epoch, here, most);
        }
        if let Partition::DynamicQuorum { threshold_time, .. } = self.config.partition {
            // Losses from before an operator's reset no longer count.
            let counts = theirs.known.epoch == self.quorum.memory.known().epoch;
            let here = |loss: &WireLoss| self.view.members().contains_key(&loss.node);
            for loss in theirs.losses.iter().filter(|loss| counts && !here(loss)) {
                let left = threshold_time.saturating_sub(core::time::Duration::from_micros(loss.ago));
                if self.quorum.memory.names().contains(&loss.node) {
                    self.quorum.memory.lose(&loss.node, step.now + left);
                }
            }
            self.quorum.memory.age(step.now);
        }
        self.review(step);
        self.refresh_view(step);
    }

    /// Applies an operator's reset. Another message may have brought its epoch already.
    pub(crate) fn receive_reset(&mut self, step: &mut Step<'_>, from: &NodeId, theirs: &WireMemory) {
        self.quorum.reset_by_operator |= theirs.known.epoch >= self.quorum.memory.known().epoch;
        self.remember(step, from, theirs);
    }

    /// Records the lost and the new members of a view in the quorum's memory.
    pub(crate) fn note_members(&mut self, step: &mut Step<'_>, lost: &[Member]) {
        for member in lost.iter().filter(|member| !self.view.members().contains_key(&member.node)) {
            self.quorum.memory.lose(&member.node, step.now + self.quorum.losses_count_for());
            self.quorum.memory.lose_incarnation(member);
        }
        let counted = self.view.members().values().filter(|seat| seat.counts()).count();
        self.quorum.count(u32::try_from(counted).unwrap_or(u32::MAX));
        let names = self.quorum.memory.names().len();
        if !self.quorum.is_one_too_many(&self.me.node) {
            self.admit_members();
        }
        self.evaluate_custom_rule();
        if self.quorum.needed().is_some() && self.quorum.memory.names().len() > names {
            self.send_to_all(step, &HubMessage::Memory(self.wire_memory(step.now)));
        }
    }

    /// Evaluates the custom rule on the view's members and the lost ones.
    fn evaluate_custom_rule(&mut self) {
        let Partition::Custom(rule) = &self.config.partition else { return };
        let members = self.view.members().iter().filter(|(_, seat)| seat.counts());
        let members: Vec<Member> = members.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect();
        let holds = rule.holds(&members, &self.quorum.memory.lost_members());
        self.quorum.custom = if holds { Verdict::Held } else { Verdict::Lost };
    }

    pub(crate) fn send_to_all(&self, step: &mut Step<'_>, body: &HubMessage) {
        for peer in self.peers.values().filter(|peer| peer.is_accepted()) {
            self.send_first(step, &peer.member, body.clone());
        }
    }

    pub(crate) fn reset_cluster_size(&mut self, step: &mut Step<'_>, id: RequestId, size: u32) {
        let hub = self.config.id.clone();
        let outcome = match (&self.config.partition, size) {
            (Partition::Divergence, _) => Err(ResetError::NoQuorum(hub)),
            (_, 0) => Err(ResetError::OutOfRange(size)),
            (_, size) if size as usize > limits::MEMBERS => Err(ResetError::OutOfRange(size)),
            _ => Ok(()),
        };
        let accepted = outcome.is_ok();
        step.fx.push(Effect::Reply { id, reply: Reply::Reset(outcome) });
        if !accepted {
            return;
        }
        self.quorum.memory.reset(size);
        self.quorum.reset_by_operator = true;
        self.admit_members();
        // Raise the size to the number of names. Otherwise a node that learns the size but only some names would
        // compute too small a quorum.
        let names = self.quorum.memory.names().len();
        self.quorum.memory.grow(u32::try_from(names).unwrap_or(u32::MAX));
        self.evaluate_custom_rule();
        self.send_to_all(step, &HubMessage::Reset(self.wire_memory(step.now)));
        self.review(step);
        self.refresh_view(step);
    }

    /// Handles the quorum's timers: expired losses, the wait after a restart, a delayed mark and the next round.
    pub(crate) fn expire_quorum(&mut self, step: &mut Step<'_>) {
        if matches!(self.config.partition, Partition::DynamicQuorum { .. }) {
            self.quorum.memory.age(step.now);
            self.review(step);
        }
        if self.quorum.standing == Standing::Waiting && self.quorum.waits_until <= step.now {
            self.quorum.standing = Standing::Waited;
        }
        if self.quorum.mark_at.is_some_and(|at| at <= step.now) {
            self.mark_view(step);
        }
        if self.asks_leases() && self.quorum.lease.is_due(step.now) {
            self.begin_round(step);
        }
    }
}
