//! Decides whether a node's release can decode the hub's states, so that a rollout halts before it loses them.
//!
//! Only readiness depends on the verdict. So the machine stands beside the hub, and a driver that decodes states runs it.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use smol_str::SmolStr;

use crate::config::Migration;
use crate::id::{ChildId, Kind, Member};
use crate::protocol::RowState;
use crate::registry::{Key, RangeStart};
use crate::site::Site;
use crate::{NotReady, Time};

/// With a kind's name appended, the label by which an operator accepts the loss of that kind's states.
pub const OVERRIDE_LABEL: &str = "accept-loss:";

/// How many states of each kind a new node tries before it is ready, and how long it waits for them.
const SAMPLE_SIZE: usize = 16;
const MAX_WAIT: Duration = Duration::from_secs(3);
/// How many children one review searches for states that are due.
const SCAN_SLICE: usize = 8_192;
/// How many refusals of each kind are remembered.
const MAX_REFUSALS: usize = 1_024;

/// The result of giving a state to a successor.
#[derive(Clone, Debug)]
pub enum Trial {
    /// The successor has accepted a state.
    Decoded,
    /// The successor has refused the state with this error, after its decoding failed.
    Undecodable(SmolStr),
    /// The state was empty, or the successor has failed for another reason.
    Inconclusive,
}

/// The trials of one hub's states on this node.
#[derive(Debug, Default)]
pub struct StateTrials {
    kinds: BTreeMap<Kind, KindTrials>,
    /// When the node was first ready in all other respects.
    began_at: Option<Time>,
    /// Where the search for due states continues.
    scan_from: Option<RangeStart>,
    was_ready: bool,
}

#[derive(Debug, Default)]
struct KindTrials {
    awaited: BTreeSet<Key>,
    decoded: usize,
    /// Each refusal counts for as long as the member that offered the state has the child.
    refused: BTreeMap<Key, (Member, SmolStr)>,
}

impl StateTrials {
    /// The trials of a node on which these kinds have handover.
    pub fn new(kinds: impl Iterator<Item = Kind>) -> Self {
        Self {
            kinds: kinds.map(|kind| (kind, KindTrials::default())).collect(),
            ..Self::default()
        }
    }

    /// Returns the error if the child must go back to its old node, where its state would expire after a cold swap.
    pub(crate) fn record(&mut self, site: &Site, id: &ChildId, trial: Trial) -> Option<SmolStr> {
        let key = Key::new(id);
        let kind = &site.registry.winner(&key)?.spec.kind;
        // A kind without a state can still fail on its timers.
        let trials = match trial {
            Trial::Undecodable(_) => self.kinds.entry(kind.clone()).or_default(),
            _ => self.kinds.get_mut(kind)?,
        };
        trials.awaited.remove(&key);

        match trial {
            Trial::Inconclusive => None,
            Trial::Decoded => {
                trials.decoded = trials.decoded.saturating_add(1);
                trials.refused.remove(&key);
                None
            }
            Trial::Undecodable(error) => {
                let holder = holders(site, &key).next()?;
                let returns = !site.move_settings(&key).is_hot && !accepts_loss(site, kind);
                if trials.refused.len() < MAX_REFUSALS {
                    trials.refused.insert(key, (holder, error.clone()));
                }
                returns.then_some(error)
            }
        }
    }

    /// Adds the verdict on the states to the node's `readiness` in all other respects.
    pub(crate) fn review(&mut self, now: Time, site: &Site, readiness: Result<(), NotReady>) -> Result<(), NotReady> {
        for trials in self.kinds.values_mut() {
            trials.forget_past_refusals(site);
        }
        readiness?;

        if !self.was_ready {
            self.update_awaited(now, site);
        }

        // A single refusal counts only if the new node has found no other state of the kind that it can decode.
        let counts_one = !self.was_ready && !self.is_waiting();
        let fails = |it: &KindTrials| it.refused.len() > usize::from(!counts_one || it.decoded > 0);
        if self
            .kinds
            .iter()
            .any(|(kind, trials)| fails(trials) && !accepts_loss(site, kind))
        {
            return Err(NotReady::UndecodableStates);
        }

        self.was_ready = !self.is_waiting();
        if self.was_ready { Ok(()) } else { Err(NotReady::TryingStates) }
    }

    /// Whether the node waits for its first states. The driver then reviews often.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.was_ready && (self.scan_from.is_some() || self.kinds.values().any(|trials| !trials.awaited.is_empty()))
    }

    /// One refused child of each kind that has any, with its error.
    pub fn refusals(&self) -> impl Iterator<Item = (&Kind, &ChildId, &SmolStr)> {
        self.kinds.iter().filter_map(|(kind, trials)| {
            trials.refused.first_key_value().map(|(key, (_, error))| (kind, &key.id, error))
        })
    }

    fn update_awaited(&mut self, now: Time, site: &Site) {
        let migration = &site.config().migration;
        let may_hand_over = migration.hands_over() || matches!(migration, Migration::Custom(_));
        if self.began_at.is_none() && !self.kinds.is_empty() && may_hand_over {
            self.scan_from = Some(RangeStart::Hash(0));
        }

        let is_late = now.since(*self.began_at.get_or_insert(now)) >= MAX_WAIT;
        // Take the cursor in any case, so that a late scan ends.
        let scan_from = self.scan_from.take();
        if !is_late && let Some(from) = scan_from {
            for (at, (key, record)) in site.registry.range(&from, u64::MAX).take(SCAN_SLICE).enumerate() {
                if let Some(trials) = record.winner().and_then(|start| self.kinds.get_mut(&start.spec.kind))
                    && trials.awaited.len() < SAMPLE_SIZE
                    && !trials.refused.contains_key(key)
                    && is_due(site, key)
                {
                    trials.awaited.insert(key.clone());
                }
                self.scan_from = (at + 1 == SCAN_SLICE).then(|| RangeStart::After(key.clone()));
            }
        }

        for KindTrials { awaited, decoded, .. } in self.kinds.values_mut() {
            awaited.retain(|key| !is_late && *decoded < SAMPLE_SIZE && is_due(site, key));
        }
    }
}

impl KindTrials {
    /// The verdict needs only two refusals, so later ones are checked when they come to the front.
    fn forget_past_refusals(&mut self, site: &Site) {
        while let Some(past) = self.next_past_refusal(site) {
            self.refused.remove(&past);
        }
    }

    /// The first of the two front refusals whose member no longer holds a state of the child.
    fn next_past_refusal(&self, site: &Site) -> Option<Key> {
        self.refused
            .iter()
            .take(2)
            .find_map(|(key, (holder, _))| holders(site, key).all(|member| member != *holder).then(|| key.clone()))
    }
}

/// The other members that may have a state of the child.
fn holders(site: &Site, key: &Key) -> impl Iterator<Item = Member> {
    site.registry
        .peer_rows(key)
        .filter(|row| row.state != RowState::Standby)
        .map(|row| site.target(row).0)
}

/// Whether another member is to hand the child's state to this node.
fn is_due(site: &Site, key: &Key) -> bool {
    !site.is_paused()
        && !site.attributes.cordoned
        && site.owns(key)
        && site.move_settings(key).hands_over
        && site.registry.own_row(key).is_none_or(|row| row.state != RowState::Running)
        && holders(site, key).next().is_some()
}

fn accepts_loss(site: &Site, kind: &Kind) -> bool {
    site.attributes
        .labels
        .iter()
        .any(|label| label.strip_prefix(OVERRIDE_LABEL) == Some(kind.as_str()))
}
