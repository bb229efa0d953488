//! This node as the receiver of placement orders (grants) from each child's deciding member (home). It carries each
//! order out when it can (rules M1 to M4 in `docs/placement.md`).

use super::grants::Received;
use super::targets::targets;
use crate::config::Migration;
use crate::driver::StopReason;
use crate::handover::Room;
use crate::hub::{Hub, Step};
use crate::id::NodeId;
use crate::protocol::{Act, RowState, WireGrant};
use crate::registry::{Dot, Key, Row};
use crate::spec::Role;

impl Hub {
    /// Handles a placement order (grant) for this node, or its withdrawal, that arrived in a member's stream of
    /// changes.
    pub(crate) fn receive_grant(&mut self, step: &mut Step<'_>, from: &NodeId, start: Dot, grant: &WireGrant) {
        let key = Key::new(&grant.id);
        // On a withdrawal, publish the state of this node's instance even if the sender's view differs: once the
        // withdrawal is acknowledged, the sender assumes that it has seen every effect of the grant.
        let is_news = |row: &Row| !row.published || row.state == RowState::Stopping;
        if grant.act.is_none() && self.registry.mine(&key).is_some_and(is_news) {
            self.publish(&key);
        }
        let holds = grant.view == self.view.name() && self.view.home(key.hash) == Some(from);
        reached!(GrantOfOtherView, if !holds);
        let received = grant.act.clone().map(|act| Received { start, claim: grant.claim, act });
        if holds && self.placement.grants.receive(&key, from, grant.number, received) {
            step.look_at(&key);
        }
    }

    /// The action that this node was ordered to take for the child, once it may carry it out: all members have
    /// confirmed the view, and the order refers to the start that this node regards as current (`winner`).
    pub(super) fn granted(&mut self, key: &Key, winner: Option<Dot>, mine: Option<&Row>) -> Option<Act> {
        let grant = self.placement.grants.received(key)?;
        if grant.claim != mine.map(Row::stamp) {
            reached!(GrantForOtherClaim);
            self.placement.grants.done(key);
            return None;
        }
        (self.view.is_complete() && Some(grant.start) == winner).then(|| grant.act.clone())
    }

    /// The action that this node chooses for a child when it acts without grants.
    pub(super) fn unasked(&mut self, key: &Key) -> Option<Act> {
        let owns = site!(self).owns(key);
        let mine = self.registry.record(key)?.mine().is_some();
        if !mine && key.hash.is_multiple_of(8) && sabotaged!(self, FlipFlop) {
            return Some(Act::Run);
        }
        if owns == mine {
            return None;
        }
        match self.decision(key).act_of(&self.me.node) {
            // While rebalancing is paused, start a copy only after all members have confirmed the view. Only then is it
            // known which copies stay where they are.
            Some(Act::Run) if !self.placement.is_paused() || self.view.is_complete() => Some(Act::Run),
            Some(Act::End(why)) if !self.awaits_balancer(key) && self.in_place(key).is_none() => Some(Act::End(why)),
            _ => {
                // If this node cannot read the child's spec, announce that again. Without grants, it cannot notice that
                // the child's deciding member (home) missed the announcement.
                self.announce_unreadable(key);
                self.work.stay(key);
                None
            }
        }
    }

    /// Advances this node's instance of a child: carries out the ordered action `act`, or a step that needs no order.
    pub(super) fn obey(&mut self, step: &mut Step<'_>, key: &Key, winner: Option<Dot>, mine: &Row, act: Option<Act>) {
        let sequence = mine.sequence;
        if self.disobeys(winner, act.as_ref()) {
            return;
        }
        if Some(mine.dot()) != winner {
            let has_lost = self.registry.record(key).is_some_and(|record| record.has(mine.dot()));
            let why = if has_lost { StopReason::Superseded } else { StopReason::Stopped };
            return self.stop_instance(step, key, sequence, why);
        }
        let next = self
            .migrations
            .drop_handover(step, site!(self), key, mine)
            .or_else(|| self.migrations.prove(step, site!(self), key, sequence));
        if next.is_some() {
            return self.carry_out(step, sequence, next);
        }
        let act = act.filter(|act| !self.migrations.yields_to_ending_copy(site!(self), key, mine, act));
        if self.migrations.source(sequence).is_some() {
            let next = self.migrations.follow(step, site!(self), &mut self.work, key, sequence, act);
            return self.carry_out(step, sequence, next);
        }
        if mine.state == RowState::Running && self.defers(step, key, sequence, act.as_ref()) {
            return;
        }
        match (mine.state, act) {
            (_, Some(Act::End(why))) => self.end(step, key, mine, why),
            (RowState::Running, Some(Act::Promote)) => self.change_role(step, key, Role::Active),
            (RowState::Running, Some(Act::Demote)) => self.change_role(step, key, Role::Passive),
            (RowState::Starting, _) if mine.is_waiting() => self.restart(step, key, sequence),
            (_, act) => {
                let next = self.migrations.advance(step, site!(self), &mut self.work, key, mine, act);
                self.carry_out(step, sequence, next);
            }
        }
    }

    /// Starts a copy as ordered, unless it must wait for a back-off or because too many moves are in progress. The
    /// order stays valid meanwhile.
    pub(super) fn run(&mut self, step: &mut Step<'_>, key: &Key, act: &Act) {
        let room = match act {
            Act::Run => None,
            Act::Replace => Some(Room::Start),
            Act::StandBy { inherits: true } => Some(Room::Inherit),
            Act::StandBy { inherits: false } => Some(Room::StandBy),
            _ => return,
        };
        if self.quorum.is_locked() || self.supervisor.is_held(key) {
            return;
        }
        if room.is_some_and(|room| !self.migrations.admit(&self.config, room, key)) {
            reached!(GrantAwaitsRoom);
            return;
        }
        self.start_instance(step, key, act);
    }

    fn end(&mut self, step: &mut Step<'_>, key: &Key, mine: &Row, why: StopReason) {
        let is_paced = self.config.migration != Migration::Autonomous && !site!(self).way(key).hot;
        if (mine.state, why) == (RowState::Running, StopReason::Moved) && is_paced && !self.is_doubled(key) {
            if !self.migrations.admit(&self.config, Room::Leave, key) {
                return;
            }
            self.migrations.leaves(key, step.now + 2 * self.config.stop_timeout);
        }
        self.stop_instance(step, key, mine.sequence, why);
    }

    /// Stops counting a child that has left this node against the limit on concurrent moves, if enough copies serve
    /// already. Otherwise the child counts until its next copy serves.
    pub(super) fn free_room(&mut self, key: &Key) {
        if !self.migrations.has_left(key) {
            return;
        }
        let Some((record, subject)) = self.registry.record(key).and_then(|it| Some((it, it.subject(key)?))) else {
            return;
        };
        let claims = self.claims(record);
        let serving = claims.iter().filter(|claim| claim.is(RowState::Running)).count();
        let has_enough = serving >= targets(&self.wanted(&subject, &claims), &claims).len();
        drop(claims);
        if has_enough {
            self.migrations.arrived(key);
        }
    }
}
