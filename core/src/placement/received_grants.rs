//! This node as the receiver of grants from each child's home. It keeps each grant until it can be carried out (rules
//! M1 to M4 in `docs/internals/placement.md`).

use super::Placement;
use super::grants::ReceivedGrant;
use crate::config::Migration;
use crate::id::NodeId;
use crate::membership::view::View;
use crate::registry::{Dot, Key, Record, Row};
use crate::site::Site;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::step::work::Work;
use crate::wire::protocol::{Act, WireGrant};

impl Site {
    /// Whether a local restart could race with a second serving copy, started by the child's home. That matters with
    /// leases, where the later copy must have the higher fencing token.
    fn may_race_for_token(&self, key: &Key) -> bool {
        let way = self.move_settings(key);
        let overlaps = way.is_hot && !way.hands_over || self.config().migration == Migration::Autonomous;
        overlaps
            && self.quorum().is_leased()
            && self.view.wanted_copy_count() == 1
            && !self.may_decide(key)
            && !self.rules_out_other_grants(key)
    }
}

impl Placement {
    /// Whether this node may have to decide or to do something for a child.
    pub(crate) fn may_have_work_for(&self, site: &Site, key: &Key, record: &Record) -> bool {
        record.own_row().is_some()
            || site.view.is_or_was_home(key.hash)
            || self.grants.received(key).is_some()
            || site.is_autonomous()
    }

    /// Stores a grant or its withdrawal, if it comes from the child's home in this view.
    pub(crate) fn store_grant(
        &mut self,
        step: &mut Step<'_>,
        view: &View,
        key: &Key,
        from: &NodeId,
        start: Dot,
        grant: &WireGrant,
    ) {
        // The home of another view has forgotten the grant, and the home of this view may start the child elsewhere.
        let holds = grant.view == view.id() && view.home(key.hash) == Some(from);
        reached!(GrantOfOtherView, if !holds);
        let received = grant.act.clone().map(|act| ReceivedGrant { start, claim: grant.claim, act });
        if holds && self.grants.receive(key, from, grant.number, received) {
            step.queue_reconcile(key);
        }
    }

    /// The action that this node was ordered to take for the child, once it may carry it out: all members have
    /// confirmed the view, and the order refers to the start that this node regards as current (`winner`).
    pub(crate) fn granted_act(
        &mut self,
        view: &View,
        key: &Key,
        winner: Option<Dot>,
        mine: Option<&Row>,
    ) -> Option<Act> {
        let grant = self.grants.received(key)?;
        if grant.claim != mine.map(Row::stamp) {
            reached!(GrantForOtherClaim);
            self.claim_changed(key);
            return None;
        }

        // A grant for a start that is not the winner here waits: this node may not have received that start yet.
        (view.is_complete() && Some(grant.start) == winner).then(|| grant.act.clone())
    }

    /// Tracks whether this node still expects a grant for a child, so that the hooks for the end of a redistribution
    /// follow those for the moved children. `is_waiting` means that it has a copy, but no grant.
    pub(crate) fn expect_grant(&mut self, site: &Site, key: &Key, is_waiting: bool) {
        let is_expected = is_waiting && self.decision(site, key).act_of(&site.me.node).is_some();
        self.grants.set_expected(key, is_expected);
    }

    /// The action that this node chooses for a child when it acts without grants.
    pub(crate) fn autonomous_act(
        &mut self,
        site: &Site,
        outbox: &mut Outbox,
        work: &mut Work,
        key: &Key,
    ) -> Option<Act> {
        let owns = site.owns(key);
        let mine = site.registry.record(key)?.own_row().is_some();
        if !mine && key.hash.is_multiple_of(8) && sabotaged!(site.config(), FlipFlop) {
            return Some(Act::Run);
        }
        // A node that owns nothing may have to stand in.
        if owns == mine && (mine || !self.may_have_stand_ins()) {
            return None;
        }

        match self.decision(site, key).act_of(&site.me.node) {
            // While rebalancing is paused, start a copy only after all members have confirmed the view. Only then is it
            // known which copies stay where they are.
            Some(Act::Run) if !site.is_paused() || site.view.is_complete() => Some(Act::Run),
            Some(Act::End(why)) if !site.awaits_balancer(key) && site.default_mapping(key).is_none() => {
                Some(Act::End(why))
            }
            _ => {
                // The home may have had no room for a report that overtook its start, and no grant would reveal that.
                self.announce_unfit(site, outbox, key);
                work.keep_misplaced(key);
                None
            }
        }
    }

    /// Whether this node may keep its claim on a child in order to restart it. Giving the claim up is always safe: the
    /// member that places the child has it started again if any node may take a new copy.
    pub(crate) fn may_keep_claim(&self, site: &Site, key: &Key) -> bool {
        // A restart needs no grant. So it must be ruled out wherever the home could start another copy.
        !site.quorum().is_locked()
            && site.owns(key)
            && !site.has_enough_remote_copies(key)
            && !site.may_race_for_token(key)
            && !self.is_skipped_owner(site, key)
    }
}
