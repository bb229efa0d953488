//! After a lock (a loss of quorum), this node asks the members which children were started in its absence, and then
//! uses or drops each state that it has kept. A state is *unproven* until then. This node also answers the same
//! question for other nodes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::history::{Basis, Finding, History, Judgement, Rule};
use super::{REPEAT, Target};
use crate::config::Migration;
use crate::driver::StopReason;
use crate::hub::{Hub, Step};
use crate::id::{Member, NodeId};
use crate::protocol::{HubMessage, WireHistory};
use crate::quorum::Verdict;
use crate::registry::Key;
use crate::time::Time;

/// The first protocol version in which members report their history.
const SINCE_VERSION: u16 = 4;

/// How long this node waits, in addition to `stop_timeout`, for the members to report which children they started in
/// its absence. The limit is needed because a relaying node that runs an older release may never forward the question.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The states that this node kept through a loss of quorum and has not yet proven to be the newest, and the evidence
/// about them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Proof {
    pub(super) history: History,
    /// The id of the view that `history` recorded last, and the ballot under which it was confirmed.
    recorded: ((u64, u64), u64),
    /// The last view (list of members) that all members acknowledged, if it was confirmed under leases.
    last: Option<Basis>,
    /// The value of `last` at the earliest loss of quorum whose kept states are still unproven.
    basis: Option<Basis>,
    /// The instances whose states are not yet proven to be the newest, each with the standby that was sent `Commit`, if
    /// there was one.
    unproven: BTreeMap<u64, Option<Target>>,
    inquiry: Option<Inquiry>,
    /// Each member's unanswered request for this node's history: the member's current view, and the ballot (view
    /// number) after which to report. It is answered once this node, too, has seen all members confirm that view.
    asked: BTreeMap<NodeId, ((u64, u64), u64)>,
}

/// This node's question to the members of one view: which children did they start in its absence?
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Inquiry {
    view: (u64, u64),
    reports: BTreeMap<Member, WireHistory>,
    ask_at: Time,
    until: Time,
    finding: Option<Finding>,
}

impl Proof {
    pub(super) fn last(&self) -> Option<&Basis> {
        self.last.as_ref()
    }

    /// Records a loss of quorum. If states are still unproven from an earlier loss, `basis` keeps its older view.
    pub(super) fn lock(&mut self) {
        self.inquiry = None;
        if self.unproven.is_empty() {
            self.basis.clone_from(&self.last);
        }
    }

    /// Whether it is possible at all to prove that the states kept through the last loss of quorum are the newest.
    pub(super) fn is_possible(&self) -> bool {
        self.basis.is_some()
    }

    pub(super) fn doubt(&mut self, sequence: u64, committed: Option<Target>) {
        let known = self.unproven.entry(sequence).or_default();
        *known = committed.or(known.take());
    }

    pub(super) fn doubts(&self, sequence: u64) -> bool {
        self.unproven.contains_key(&sequence)
    }

    pub(super) fn unproven(&self) -> impl Iterator<Item = u64> {
        self.unproven.keys().copied()
    }

    pub(super) fn forget(&mut self, sequence: u64) {
        self.unproven.remove(&sequence);
    }

    /// When to repeat the question to the members that have not reported.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.inquiry.as_ref().filter(|inquiry| inquiry.finding.is_none()).map(|inquiry| inquiry.ask_at)
    }
}

impl Hub {
    // ---- as a witness

    /// Adds the current view to the history after this node has answered a lease request that asks to confirm a view
    /// (its `ballot` is above 0). The asking member may act on that view even if this node never sees all members
    /// acknowledge it.
    pub(crate) fn note_confirming(&mut self, now: Time, asker: &Member, ballot: u64) {
        let agrees = ballot > 0 && self.view.has(asker) && self.quorum.marked().is_some();
        if agrees && self.quorum.verdict(now) == Verdict::Held {
            // Use the highest known ballot, since the asker's may be old. Otherwise a restarted node
            // would appear to have witnessed the later views.
            self.record_view(ballot.max(self.quorum.known().ballot));
        }
    }

    /// Records the current view once this node has seen all members acknowledge it.
    pub(crate) fn note_complete_view(&mut self) {
        self.migrations.proof.last = None;
        // Skip the record if this node has released its lease: it then accepts views without a quorum's confirmation,
        // and starts no children.
        if !self.quorum.has_released() && self.record_view(self.quorum.ballot()) {
            let others = self.view.members().iter().filter(|(node, _)| **node != self.me.node);
            let others = others.map(|(node, seat)| (self.process_of(node), seat.attributes.term)).collect();
            self.migrations.proof.last =
                self.leased_rule().map(|rule| Basis { ballot: self.quorum.ballot(), rule, others });
            self.migrations.proof.history.complete();
        }
        self.review_outage();
    }

    /// Adds the current view to the history. If the settings do not keep states through a loss of quorum, clears the
    /// history instead and returns false: the history would have a gap if the settings were changed back.
    fn record_view(&mut self, ballot: u64) -> bool {
        if let Some(restored) = self.quorum.take_restored_ballot() {
            self.migrations.proof.history.begin_after(restored);
        }
        let hands_over = self.config.migration.hands_over() || matches!(self.config.migration, Migration::Custom(_));
        if !hands_over || self.leased_rule().is_none() {
            (self.migrations.proof.history, self.migrations.proof.recorded) = Default::default();
            return false;
        }
        let view = (self.view.name(), ballot);
        if core::mem::replace(&mut self.migrations.proof.recorded, view) != view {
            let members = self.view.members();
            let lacks_names = self.quorum.names().iter().any(|name| !members.contains_key(name));
            let members = members.keys().map(|node| self.process_of(node)).collect();
            self.migrations.proof.history.confirm(ballot, members, lacks_names);
        }
        true
    }

    /// Records that an instance of a child may serve on this node, so that states kept elsewhere are stale.
    pub(crate) fn note_serving(&mut self, key: &Key, sequence: u64) {
        self.migrations.proof.history.start(key.hash, sequence);
    }

    /// Records that an instance ended before it was up, and therefore has not made any kept state stale.
    pub(crate) fn note_unstarted(&mut self, key: &Key, sequence: u64) {
        self.migrations.proof.history.cancel(key.hash, sequence);
    }

    fn leased_rule(&self) -> Option<Rule> {
        let needed = self.quorum.needed().filter(|_| self.quorum.must_confirm())?;
        Some(Rule { epoch: self.quorum.known().epoch, needed })
    }

    /// Returns the member `node` with the boot (incarnation number) that the ids of its instances carry. Unlike its
    /// current boot, this number never changes while the process runs.
    pub(super) fn process_of(&self, node: &NodeId) -> Member {
        Member { node: node.clone(), boot: self.peers.get(node).map_or(self.presence.pid_boot(), |peer| peer.minted()) }
    }

    /// The members of the view that can report their history, this node included.
    fn witnesses(&self) -> BTreeSet<Member> {
        let speaks = |node: &&NodeId| topology!(self).protocol_with(node) >= SINCE_VERSION;
        self.view.members().keys().filter(speaks).map(|node| self.process_of(node)).collect()
    }

    pub(crate) fn history_asked(&mut self, from: &NodeId, view: (u64, u64), since: u64) {
        self.migrations.proof.asked.insert(from.clone(), (view, since));
    }

    /// Answers the members' requests for this node's history, once all members have confirmed the current view. From
    /// then on, this node knows which instances and states those members have before it starts any child.
    fn report_history(&mut self, step: &mut Step<'_>) {
        if self.migrations.proof.asked.is_empty() || !self.view.is_complete() {
            return;
        }
        let witnesses = self.witnesses();
        for (node, (view, since)) in core::mem::take(&mut self.migrations.proof.asked) {
            let Some(peer) = self.peers.get(&node).filter(|_| view == self.view.name()) else { continue };
            let (to, asker) = (peer.member.clone(), self.process_of(&node));
            if self.stop_takeovers(step, &asker, since) {
                self.history_asked(&node, view, since);
                continue;
            }
            let history = self.migrations.proof.history.report(&asker, since, |member| witnesses.contains(member));
            // The report lists these standbys as never having served. Stop them, so that a `Commit` that is still on
            // its way cannot make them serve.
            for standby in history.unserved.iter().copied() {
                if let Some(key) = self.migrations.taker(standby).map(|taker| taker.key.clone()) {
                    self.stop_instance(step, &key, standby, StopReason::NotNeeded);
                }
            }
            step.send(&to, HubMessage::History { view, history });
        }
    }

    /// Stops the instances that are still starting here for children whose states `asker` holds. Returns whether there
    /// are any: the report then waits until each has ended, or has come up after all.
    fn stop_takeovers(&mut self, step: &mut Step<'_>, asker: &Member, since: u64) -> bool {
        let is_claimed = |key: &Key| {
            let mut rows = self.registry.theirs(key);
            rows.any(|row| *self.registry.node_of(row) == asker.node) && self.way(key).hands_over
        };
        let starting =
            self.migrations.proof.history.instances(asker, since).filter(|at| self.supervisor.is_starting(*at));
        let starting = starting.filter_map(|sequence| Some((sequence, self.supervisor.get(sequence)?.key.clone())));
        let rivals: Vec<(u64, Key)> = starting.filter(|(_, key)| is_claimed(key)).collect();
        rivals.iter().for_each(|(sequence, key)| self.stop_instance(step, key, *sequence, StopReason::NotNeeded));
        !rivals.is_empty()
    }

    // ---- as the keeper of states

    /// Advances the recovery from a loss of quorum: reports to other members, the wait for missing members, and the
    /// proof of kept states. Called in each step, after the point at which the view may have become complete (confirmed
    /// by all members).
    pub(crate) fn follow_lock(&mut self, step: &mut Step<'_>) {
        self.report_history(step);
        self.follow_outage(step.now);
        if self.migrations.proof.unproven.is_empty() || !self.view.is_complete() || self.quorum.is_locked() {
            self.migrations.proof.inquiry = None;
            return;
        }
        let (view, now) = (self.view.name(), step.now);
        let begun = self.migrations.proof.inquiry.take().filter(|inquiry| inquiry.view == view);
        let until = now + self.config.stop_timeout + REPORT_TIMEOUT;
        let new = || Inquiry { view, reports: BTreeMap::new(), ask_at: now, until, finding: None };
        let mut inquiry = begun.unwrap_or_else(new);
        if inquiry.finding.is_none() {
            inquiry.finding = self.collect_reports(step, &mut inquiry);
            if inquiry.finding.is_some() {
                self.work.reconcile_all();
            }
        }
        self.migrations.proof.inquiry = Some(inquiry);
    }

    /// Asks the members that have not reported. Returns the finding once all have reported, or an inconclusive one if
    /// the time is up or no proof is possible.
    fn collect_reports(&self, step: &mut Step<'_>, inquiry: &mut Inquiry) -> Option<Finding> {
        let basis = self.migrations.proof.basis.as_ref().filter(|_| step.now < inquiry.until);
        let Some((basis, rule)) = basis.zip(self.leased_rule()) else { return Some(Finding::default()) };
        let is_due = |member: &Member| member.node != self.me.node && !inquiry.reports.contains_key(member);
        let silent: Vec<Member> = self.witnesses().into_iter().filter(is_due).collect();
        if silent.is_empty() {
            return Some(Finding::of(basis, rule, &core::mem::take(&mut inquiry.reports)));
        }
        if inquiry.ask_at <= step.now {
            inquiry.ask_at = step.now + REPEAT;
            for peer in silent.iter().filter_map(|member| self.peers.get(&member.node)) {
                step.send(&peer.member, HubMessage::HistoryAsk { view: inquiry.view, since: basis.ballot });
            }
        }
        None
    }

    pub(crate) fn history_reported(&mut self, from: &NodeId, view: (u64, u64), history: WireHistory) {
        let member = self.view.members().contains_key(from).then(|| self.process_of(from));
        let inquiry = self.migrations.proof.inquiry.as_mut();
        if let Some((inquiry, member)) = inquiry.filter(|it| it.view == view && it.finding.is_none()).zip(member) {
            inquiry.reports.insert(member, history);
        }
    }

    /// If an instance's state was kept through a loss of quorum, decides whether it is still the newest. Returns true
    /// if that is still undecided or the state was just dropped, and false if the caller may proceed.
    pub(crate) fn awaits_proof(&mut self, step: &mut Step<'_>, key: &Key, sequence: u64) -> bool {
        let proof = &self.migrations.proof;
        let Some(committed) = proof.unproven.get(&sequence).cloned() else { return false };
        let is_ending = self.supervisor.get(sequence).is_some_and(|local| local.stop.is_some() && !local.kept);
        let finding = proof.inquiry.as_ref().and_then(|inquiry| inquiry.finding.as_ref());
        let Some(finding) = finding.filter(|_| !is_ending) else { return true };
        let reason = match finding.judge(key.hash, committed.as_ref()) {
            Judgement::Newest => {
                reached!(LockedStateProven);
                self.migrations.proof.forget(sequence);
                let until = step.now + self.way(key).kept_for;
                if let Some(source) = self.migrations.source_mut(sequence) {
                    (source.until, source.tried, source.proven) = (Some(until), false, true);
                }
                return false;
            }
            Judgement::Delivered => {
                step.delivered.extend(committed.map(|(member, _)| (member.node, key.id.clone())));
                self.drop_state(step, key, sequence);
                return true;
            }
            Judgement::InDoubt if self.migrations.outage.lasts() => return true,
            Judgement::InDoubt => "its successor may have served, and that node is away",
            Judgement::Stale => "another node has taken the child over while the hub was locked here",
            Judgement::Unknown => "the members cannot rule out that another node has run the child since the lock",
        };
        reached!(LockedStateDropped);
        self.lose_state(step, key, sequence, reason);
        true
    }
}
