//! The receiving side of a deposit: this node takes a leaving member's state, and keeps it until an instance serves.
//!
//! A deposit is an ordinary transfer to a *holder*, a standby that gives the state to no instance. Holders share no
//! budget with standbys, whose callbacks may hang. At `Commit` the state becomes one that this node has kept.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::config::{HubConfig, limits};
use crate::migration::outgoing::has_stale_token;
use crate::migration::{
    Beginning, HandoverAction, Header, MAX_KEPT_BYTES, MAX_TOTAL_STATE_BYTES, Migrations, Offer, Source, Stage, Taker,
    TransferStage,
};
use crate::registry::Key;
use crate::site::Site;
use crate::step::Step;
use crate::wire::protocol::{HandoverStep, RowState};

/// How many holders await their states at once.
const MAX_HOLDERS: usize = 256;

/// The holders on this node, by sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Holders {
    all: BTreeSet<u64>,
    /// The sizes of the states that are on their way.
    incoming: BTreeMap<u64, usize>,
    /// The offers that wait for room. Their senders would ask again only after a pause.
    delayed: BTreeMap<u64, Offer>,
}

impl Holders {
    pub(super) fn has_room(&self) -> bool {
        self.all.len() < MAX_HOLDERS
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        self.all.remove(&sequence);
        self.free_room(sequence);
    }

    pub(super) fn free_room(&mut self, sequence: u64) {
        self.incoming.remove(&sequence);
        self.delayed.remove(&sequence);
    }
}

impl Site {
    /// Whether the token of this node's standby is too old to succeed another member's copy or state.
    pub(crate) fn has_stale_standby(&self, key: &Key) -> bool {
        let Some(standby) = self.registry.own_row(key) else { return false };
        let mut rows = self.registry.peer_rows(key);
        rows.any(|row| matches!(row.state, RowState::Running | RowState::Kept) && has_stale_token(standby, row))
    }
}

impl Migrations {
    pub(crate) fn is_holder(&self, sequence: u64) -> bool {
        self.holders.all.contains(&sequence)
    }

    /// The children whose deposits this node keeps, and is not sending.
    pub(crate) fn idle_deposits(&self) -> impl Iterator<Item = &Key> {
        let sources = self.sources.iter().map(|(_, source)| source);
        let is_idle = |source: &&Source| source.is_deposit && source.stage == Stage::Kept && source.sending.is_none();
        sources.filter(is_idle).map(|source| &source.key)
    }

    /// Adds a holder for which the driver runs nothing.
    pub(crate) fn add_holder(&mut self, site: &Site, key: &Key, sequence: u64) {
        self.add_taker(sequence, Taker::new(key.clone(), true, site.view.serial()));
        self.holders.all.insert(sequence);
    }

    /// Frees a deposit from the callbacks of a standby that is there already. A standby that begins to serve goes on,
    /// and this node keeps its state from now on. Any other standby becomes a holder.
    pub(crate) fn hold_with_standby(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        sequence: u64,
    ) -> Option<HandoverAction> {
        let Some(taker) = self.taker(sequence).filter(|taker| taker.is_standby) else {
            return Some(HandoverAction::Abort);
        };
        if taker.beginning != Beginning::NotAsked {
            self.take_deposit(step, site, sequence);
            return None;
        }

        let is_with_instance = taker
            .transfer
            .as_ref()
            .is_some_and(|transfer| matches!(transfer.stage, TransferStage::Delivering(_)));
        self.holders.all.insert(sequence);
        if is_with_instance {
            self.state_taken(step, site, sequence, Ok(()))
        } else {
            None
        }
    }

    /// Makes a standby's snapshot a state that this node keeps, and confirms that to the sender.
    pub(crate) fn take_deposit(&mut self, step: &mut Step<'_>, site: &Site, sequence: u64) {
        reached!(StateDeposited);
        // The instance of a former standby may take long to end.
        self.holders.remove(sequence);
        self.adopt_snapshot(step.now, sequence);
        self.confirm_deposit(step, site, sequence);
    }

    /// Whether this node keeps the state of this transfer, although the standby is still there.
    pub(super) fn has_taken_deposit(&mut self, header: Header<'_>) -> bool {
        self.inherits(header.to) && self.transfer(header).is_some()
    }

    pub(super) fn confirm_deposit(&self, step: &mut Step<'_>, site: &Site, sequence: u64) {
        let Some(taker) = self.taker(sequence).filter(|taker| taker.inherited_state.is_some()) else { return };
        let Some(transfer) = &taker.transfer else { return };

        // Otherwise the sender waits for this node's row.
        let (member, source) = &transfer.source_instance;
        if site.view.has_member(member) {
            let header = Header { from: member, source: *source, to: sequence, attempt: transfer.attempt };
            step.send(member, header.answer(&taker.key, HandoverStep::Keeps));
        }
    }

    pub(super) fn may_lack_room_for_deposit(&self) -> bool {
        self.sources.kept_bytes() > MAX_KEPT_BYTES - limits::STATE
    }

    /// Whether a holder may receive its state now. If the link alone lacks room, the offer is taken up again.
    pub(super) fn admit_deposit(&mut self, config: &HubConfig, to: u64, offer: Offer) -> bool {
        self.holders.free_room(to);
        let len = usize::try_from(offer.len).unwrap_or(usize::MAX);
        if self.sources.kept_bytes().saturating_add(len) > MAX_KEPT_BYTES {
            return false;
        }

        let has_room = self.may_receive_deposit(config, len);
        if has_room {
            self.holders.incoming.insert(to, len);
        } else {
            self.holders.delayed.insert(to, offer);
        }
        has_room
    }

    fn may_receive_deposit(&self, config: &HubConfig, len: usize) -> bool {
        let coming: usize = self.holders.incoming.values().sum();
        coming == 0 || coming.saturating_add(len) <= config.scaled_limit(MAX_TOTAL_STATE_BYTES)
    }

    /// Gives the room of finished deposits to the offers that wait.
    pub(crate) fn admit_delayed_deposits(&mut self, step: &mut Step<'_>, site: &Site) {
        while let Some((_, offer)) = self.holders.delayed.first_key_value()
            && self.may_receive_deposit(site.config(), usize::try_from(offer.len).unwrap_or(usize::MAX))
            && let Some((to, offer)) = self.holders.delayed.pop_first()
            && let Some(key) = site.supervisor.key_of(to)
        {
            // A sender whose offer is no longer welcome learns that when it repeats the offer.
            _ = self.state_offered(step, site, &key, to, offer);
        }
    }
}
