//! After a lock (a loss of quorum), this node asks the members which children were started in its absence, and then
//! uses or drops each state that it has kept. A state is *unproven* until then. This node also answers the same
//! question for other nodes.

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use super::history::{BaselineView, Evidence, Freshness, History, QuorumRule};
use super::{HandoverAction, InstanceRef, Migrations, RESEND_INTERVAL};
use crate::config::Migration;
use crate::id::{Member, NodeId};
use crate::quorum::{Quorum, Verdict};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::step::work::Work;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{HubMessage, WireHistory};

/// How long this node waits, in addition to `stop_timeout`, for the members to report which children they started in
/// its absence. The limit is needed because a member that no link or relay reaches never reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The states that this node kept through a loss of quorum and has not yet proven to be the newest, and the evidence
/// about them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FreshnessProof {
    pub(super) history: History,
    /// Whether `history` was given the ballot from the disk. It is not given it again after it has been cleared.
    is_ballot_restored: bool,
    /// The id of the view that `history` recorded last, and the ballot under which it was confirmed.
    recorded_view: ((u64, u64), u64),
    /// The last view that all members acknowledged, if it was confirmed under leases.
    last_complete_view: Option<BaselineView>,
    /// The value of `last_complete_view` at the earliest loss of quorum whose kept states are still unproven.
    baseline: Option<BaselineView>,
    /// The instances whose states are not yet proven to be the newest, each with the standby that was sent `Commit`, if
    /// there was one.
    unproven: BTreeMap<u64, Option<InstanceRef>>,
    inquiry: Option<HistoryInquiry>,
    /// Each member's unanswered request for this node's history: the member's current view, and the ballot after which
    /// to report. It is answered once this node, too, has seen all members confirm that view.
    history_requests: SmallMap<NodeId, ((u64, u64), u64)>,
}

/// This node's question to the members of one view: which children did they start in its absence?
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct HistoryInquiry {
    view: (u64, u64),
    reports: SmallMap<Member, WireHistory>,
    ask_at: Time,
    until: Time,
    evidence: Option<Evidence>,
}

impl FreshnessProof {
    pub(super) fn last_complete_view(&self) -> Option<&BaselineView> {
        self.last_complete_view.as_ref()
    }

    /// Records a loss of quorum. If states are still unproven from an earlier loss, `baseline` keeps its older view.
    pub(super) fn quorum_lost(&mut self) {
        // Other nodes may serve during this lock, so the reports so far prove nothing.
        self.inquiry = None;
        if self.unproven.is_empty() {
            self.baseline.clone_from(&self.last_complete_view);
        }
    }

    /// Whether it is possible at all to prove that the states kept through the last loss of quorum are the newest.
    pub(super) fn is_possible(&self) -> bool {
        self.baseline.is_some()
    }

    pub(super) fn add_unproven(&mut self, sequence: u64, committed: Option<InstanceRef>) {
        let known = self.unproven.entry(sequence).or_default();
        // A second lock finds no transfer any more, but the standby of the first may still have served.
        *known = committed.or(known.take());
    }

    pub(super) fn is_unproven(&self, sequence: u64) -> bool {
        self.unproven.contains_key(&sequence)
    }

    pub(super) fn unproven(&self) -> impl Iterator<Item = u64> {
        self.unproven.keys().copied()
    }

    pub(super) fn forget_instance(&mut self, sequence: u64) {
        self.unproven.remove(&sequence);
    }

    /// When to repeat the question to the members that have not reported.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.inquiry
            .as_ref()
            .filter(|inquiry| inquiry.evidence.is_none())
            .map(|inquiry| inquiry.ask_at)
    }
}

fn leased_rule(quorum: &Quorum) -> Option<QuorumRule> {
    let needed = quorum.votes_needed().filter(|_| quorum.must_confirm())?;
    Some(QuorumRule { quorum_epoch: quorum.known().epoch, needed })
}

/// The members of the view, this node included.
fn members(site: &Site) -> BTreeSet<Member> {
    site.view.members().keys().map(|node| site.process_of(node)).collect()
}

impl Migrations {
    /// Adds the current view to the history after this node has answered a lease request that asks to confirm a view
    /// (its `ballot` is above 0). The asking member may act on that view even if this node never sees all members
    /// acknowledge it.
    pub(crate) fn note_confirming_view(&mut self, now: Time, site: &Site, asker: &Member, ballot: u64) {
        // Recording any other view would make this node a witness of ballots that it has not seen.
        let agrees = ballot > 0 && site.view.has_member(asker) && site.quorum().own_mark().is_some();
        if agrees && site.quorum().verdict(now) == Verdict::Held {
            // Use the highest known ballot, since the asker's may be old. Otherwise a restarted node
            // would appear to have witnessed the later views.
            self.record_view(site, ballot.max(site.quorum().known().ballot));
        }
    }

    /// Records the current view once this node has seen all members acknowledge it.
    pub(crate) fn note_complete_view(&mut self, site: &Site, work: &mut Work) {
        // A baseline from before this view would outlast a history that the settings clear.
        self.proof.last_complete_view = None;

        // Skip the record if this node has released its lease: it then accepts views without a quorum's confirmation,
        // and starts no children.
        if !site.quorum().has_released_lease() && self.record_view(site, site.quorum().ballot()) {
            let others = site.view.members().iter().filter(|(node, _)| **node != site.me.node);
            let others = others
                .map(|(node, seat)| (site.process_of(node), seat.attributes.term))
                .collect();
            self.proof.last_complete_view = leased_rule(site.quorum()).map(|rule| BaselineView {
                ballot: site.quorum().ballot(),
                rule,
                other_member_terms: others,
            });
            self.proof.history.complete_last_view();
        }
        self.review_outage(site, work);
    }

    /// Adds the current view to the history. If the settings do not keep states through a loss of quorum, clears the
    /// history instead and returns false: the history would have a gap if the settings were changed back.
    fn record_view(&mut self, site: &Site, ballot: u64) -> bool {
        if let Some(restored) = site.quorum().restored_ballot()
            && !self.proof.is_ballot_restored
        {
            self.proof.is_ballot_restored = true;
            self.proof.history.begin_after(restored);
        }

        let hands_over =
            site.config().migration.hands_over() || matches!(site.config().migration, Migration::Custom(_));
        // A leaver that has released its lease still votes, and still reports the children that it has started.
        if !hands_over || (leased_rule(site.quorum()).is_none() && !site.quorum().has_released_lease()) {
            self.proof.history = History::default();
            self.proof.recorded_view = ((0, 0), 0);
            return false;
        }

        let view = (site.view.id(), ballot);
        if self.proof.recorded_view != view {
            self.proof.recorded_view = view;
            let members = site.view.members();
            let lacks_names = site.quorum().names().iter().any(|name| !members.contains_key(name));
            let members = members.keys().map(|node| site.process_of(node)).collect();
            self.proof.history.record_confirmed_view(ballot, members, lacks_names);
        }

        true
    }

    /// Records that an instance of a child may serve on this node, so that states kept elsewhere are stale.
    pub(crate) fn note_serving(&mut self, key: &Key, sequence: u64) {
        self.proof.history.record_start(key.hash, sequence);
    }

    /// Records that an instance ended before it was up, and therefore has not made any kept state stale.
    pub(crate) fn note_unstarted(&mut self, key: &Key, sequence: u64) {
        self.proof.history.cancel_start(key.hash, sequence);
    }

    pub(crate) fn history_asked(&mut self, from: &NodeId, view: (u64, u64), since: u64) {
        self.proof.history_requests.insert(from.clone(), (view, since));
    }

    /// Takes the requests for this node's history that it can answer now: each asker, with the ballot after which to
    /// report.
    pub(crate) fn take_history_requests(&mut self, site: &Site) -> Vec<(Member, u64)> {
        // In an incomplete view a start may still be missing from the history.
        if self.proof.history_requests.is_empty() || !site.view.is_complete() {
            return Vec::new();
        }

        // A report for another view would judge by other members whether it is whole.
        let asked = core::mem::take(&mut self.proof.history_requests)
            .into_iter()
            .filter(|(_, (view, _))| *view == site.view.id());
        asked
            .filter_map(|(node, (_, since))| Some((site.peers.get(&node)?.member.clone(), since)))
            .collect()
    }

    /// The instances that are still starting here for children whose states `asker` holds. They must be stopped, and
    /// the report waits until each has ended, or has come up after all.
    pub(crate) fn takeovers(&self, site: &Site, asker: &NodeId, since: u64) -> Vec<u64> {
        let is_claimed = |key: &Key| {
            let mut rows = site.registry.peer_rows(key);
            rows.any(|row| *site.registry.node_of(row) == *asker) && site.move_settings(key).hands_over
        };
        let is_rival = |at: &u64| {
            let has_not_served = site.supervisor.is_starting(*at) || self.is_beginning(*at);
            has_not_served && site.supervisor.get(*at).is_some_and(|local| is_claimed(&local.key))
        };
        self.proof
            .history
            .started_in_absence(&site.process_of(asker), since)
            .filter(is_rival)
            .collect()
    }

    pub(crate) fn history_for(&self, site: &Site, asker: &NodeId, since: u64) -> WireHistory {
        let witnesses = members(site);
        self.proof
            .history
            .report(&site.process_of(asker), since, |member| witnesses.contains(member))
    }

    /// Advances the recovery from a loss of quorum: the wait for missing members, and the
    /// proof of kept states. Called in each step, after the point at which the view may have become complete (confirmed
    /// by all members).
    pub(crate) fn advance_recovery(&mut self, step: &mut Step<'_>, site: &Site, work: &mut Work) {
        self.advance_outage(step.now, site, work);
        self.adopt_quorum_epoch(site);
        // In an incomplete view, or without a lease, another node may still start the child unseen.
        if self.proof.unproven.is_empty() || !site.view.is_complete() || site.quorum().is_locked() {
            self.proof.inquiry = None;
            return;
        }

        let view = site.view.id();
        let now = step.now;
        // The members of another view may have served without this node in between.
        let begun = self.proof.inquiry.take().filter(|inquiry| inquiry.view == view);
        let until = now + site.config().stop_timeout + REPORT_TIMEOUT;
        let new = || HistoryInquiry { view, reports: SmallMap::new(), ask_at: now, until, evidence: None };
        let mut inquiry = begun.unwrap_or_else(new);
        if inquiry.evidence.is_none() {
            inquiry.evidence = self.collect_reports(step, site, &mut inquiry);
            if inquiry.evidence.is_some() {
                work.reconcile_all();
            }
        }
        self.proof.inquiry = Some(inquiry);
    }

    /// Carries the last complete view into a new epoch of the quorum, once all members have confirmed it there. A reset
    /// or a forgotten name changes no view, and a proof across epochs would need every member instead of a quorum.
    fn adopt_quorum_epoch(&mut self, site: &Site) {
        if let Some(last) = &mut self.proof.last_complete_view
            && last.rule.quorum_epoch != site.quorum().known().epoch
            && let Some(rule) = leased_rule(site.quorum())
            && site.quorum().view_shares_quorum_epoch(site)
        {
            last.rule = rule;
        }
    }

    /// Asks the members that have not reported. Returns the evidence once all have reported, or empty evidence if
    /// the time is up or no proof is possible.
    fn collect_reports(&self, step: &mut Step<'_>, site: &Site, inquiry: &mut HistoryInquiry) -> Option<Evidence> {
        // A member that never reports proves nothing, so the states are dropped.
        let baseline = self.proof.baseline.as_ref().filter(|_| step.now < inquiry.until);
        let Some((baseline, rule)) = baseline.zip(leased_rule(site.quorum())) else { return Some(Evidence::default()) };
        let is_due = |member: &Member| member.node != site.me.node && !inquiry.reports.contains_key(member);
        let silent: Vec<Member> = members(site).into_iter().filter(is_due).collect();
        if silent.is_empty() {
            return Some(Evidence::from_reports(baseline, rule, &core::mem::take(&mut inquiry.reports)));
        }

        if inquiry.ask_at <= step.now {
            reached!(HistoryAsked);
            inquiry.ask_at = step.now + RESEND_INTERVAL;
            for peer in silent.iter().filter_map(|member| site.peers.get(&member.node)) {
                step.send(&peer.member, HubMessage::HistoryAsk { view: inquiry.view, since: baseline.ballot });
            }
        }

        None
    }

    pub(crate) fn history_reported(&mut self, site: &Site, from: &NodeId, view: (u64, u64), history: WireHistory) {
        // Only the members of the question's view are witnesses, and a late report may lack later starts. A report
        // that follows the evidence would never be read.
        let member = site.view.members().contains_key(from).then(|| site.process_of(from));
        let inquiry = self.proof.inquiry.as_mut();
        if let Some((inquiry, member)) = inquiry.filter(|it| it.view == view && it.evidence.is_none()).zip(member) {
            inquiry.reports.insert(member, history);
        }
    }

    /// If an instance's state was kept through a loss of quorum, decides whether it is still the newest. `None` if the
    /// caller may use it.
    pub(crate) fn check_freshness(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        key: &Key,
        sequence: u64,
    ) -> Option<HandoverAction> {
        let proof = &self.proof;
        let committed = proof.unproven.get(&sequence)?.clone();
        // A state must not go to a successor while its instance may still work.
        let is_ending = site
            .supervisor
            .get(sequence)
            .is_some_and(|local| local.stop_reason.is_some() && !local.is_kept_state);
        let evidence = proof.inquiry.as_ref().and_then(|inquiry| inquiry.evidence.as_ref());
        let Some(evidence) = evidence.filter(|_| !is_ending) else { return Some(HandoverAction::Wait) };

        let reason = match evidence.judge(key.hash, committed.as_ref()) {
            Freshness::Newest => {
                reached!(LockedStateProven);
                self.proof.forget_instance(sequence);

                let until = step.now + site.move_settings(key).state_ttl;
                if let Some(source) = self.source_mut(sequence) {
                    source.stage_deadline = Some(until);
                    source.has_successor_started = false;
                    source.is_proven_newest = true;
                }
                return None;
            }
            Freshness::Delivered => {
                // The receiver of a leaver's state may have been a holder, which gives the state to no copy.
                let successor = committed.filter(|_| !self.is_leaving());
                step.handed_over
                    .extend(successor.map(|(member, _)| (member.node, key.id.clone())));
                return self.drop_state(step, site.config(), sequence);
            }
            // A member that returns may be the missing witness.
            Freshness::CommitUnconfirmed | Freshness::Unknown if self.outage.is_ongoing() => {
                return Some(HandoverAction::Wait);
            }
            Freshness::CommitUnconfirmed => "its successor may have served, and that node is away",
            Freshness::Stale => "another node has taken the child over while the hub was locked here",
            Freshness::Unknown => "the members cannot rule out that another node has run the child since the lock",
        };

        reached!(LockedStateDropped);
        self.lose_state(step, site, key, sequence, reason)
    }
}
