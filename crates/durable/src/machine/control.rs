//! The hub's control record: the facts on which all nodes of a store must agree, also in a partition. It is an ordinary
//! record outside every kind, so any store can hold it. Each probe of the store reads it.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_typed::ChildId;
use process_hub_typed::core::Time;
use serde::{Deserialize, Serialize};

use super::{Config, Now, Settings, space};
use crate::index::IndexVersions;
use crate::record::{LATEST, decode_value, encode_value, is_default, millis};
use crate::requests::Limits;
use crate::store::{Key, Loaded, Read, Row, Version, Write};

/// How often one of the nodes stores the time.
const BEAT_EVERY: Duration = Duration::from_secs(60);
/// How far the stored time may be behind without delaying expiry. It covers the time until a node reads it.
pub(super) const SLACK: Duration = Duration::from_secs(10);
/// A clock that differs from the stored time by more than this is reported.
const SUSPECT: Duration = Duration::from_secs(600);
/// After this long, the nodes believe a clock that is ahead of the stored time.
const DOUBTED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// How many writes by one stranger show that it is no member that has just left.
const STRANGE_WRITES: u32 = 3;
/// How long a maintenance for a backup lasts after its last renewal.
pub(crate) const LEASE: Duration = Duration::from_secs(30);
/// The store's mark, which names the records that its nodes must be able to read. A store with a lower mark has only
/// records that this release reads too, so the first write of the control record raises the mark.
const MARK: u8 = 4;
/// The kind of the control record.
pub(crate) const CONTROL_KIND: &str = "$hub";
/// The id of the control record.
pub(crate) const CONTROL_ID: &str = "control";

/// Why no node hosts durable children.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Maintenance {
    /// The children are being read. This is a lease, which ends 30 s after its last renewal.
    Backup = 0,
    /// The children have moved to another store. It lasts until an operator ends it.
    Moved = 1,
    /// A restore has finished, and its alarms, activities and messages wait until an operator ends the maintenance.
    Held = 3,
    /// The children are being replaced. It lasts until a restore has finished, or an operator ends it.
    #[serde(other)]
    Restore = 2,
}

/// A maintenance, and the command that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Held {
    reason: Maintenance,
    token: u64,
    /// Each node times the lease from its first sight of this number, so clocks need not agree.
    renewals: u64,
}

/// The limits that an operator has set for activities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Overrides {
    /// Counts the changes, so that a node notices when a write has dropped these limits.
    revision: u64,
    activities: BTreeMap<String, Limits>,
}

/// The body of the control record, encoded like format 3 of a child's record. Unknown fields are dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Control {
    /// The store's [`MARK`]. It is never lowered.
    format: u8,
    /// The store's clock: see [`Settings::expiry_ms`].
    pub(crate) clock_ms: u64,
    /// For how long the store's clock has been far behind the clocks of its writers.
    doubted_ms: u64,
    /// The member that has written the record last.
    writer: String,
    /// The retention of named keys that an operator has set, by kind, in milliseconds.
    pub(crate) keep_keys: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "IndexVersions::is_empty")]
    pub(crate) indexes: IndexVersions,
    maintenance: Option<Held>,
    /// Set while a move waits for the running attempts, so that no attempt begins. It is a lease, which another number renews.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) finishing: Option<u64>,
    /// The store from which the children have moved here, until the hub's shards belong to this store.
    pub(crate) moved_from: Option<u64>,
    /// The kinds that may have children, since not every store can list them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) kinds: BTreeSet<String>,
    /// Rule 91: the version that a node has proposed for each kind's index.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) reindexes: BTreeMap<String, u32>,
    #[serde(skip_serializing_if = "is_default")]
    limits: Overrides,
}

impl Control {
    /// Whether a later release has raised the mark beyond this release's.
    pub(crate) fn has_unknown_mark(&self) -> bool {
        self.format > MARK
    }

    /// Whether [`Control::add_kinds`] would add one of these.
    pub(crate) fn lacks_kinds(&self, kinds: &[impl AsRef<str>]) -> bool {
        kinds.iter().any(|kind| !self.kinds.contains(kind.as_ref()))
    }

    pub(crate) fn add_kinds(&mut self, kinds: &[impl AsRef<str>]) {
        self.kinds.extend(kinds.iter().map(|kind| kind.as_ref().to_owned()));
    }

    /// Removes a proposal to reindex the kind, unless it has this node's version.
    pub(crate) fn veto_reindex(&mut self, kind: &str, own: u32) {
        self.reindexes.retain(|proposed, version| proposed != kind || *version == own);
    }

    pub(crate) fn limits(&self) -> &BTreeMap<String, Limits> {
        &self.limits.activities
    }

    pub(crate) fn change_limits(&mut self, activity: &str, change: impl FnOnce(&mut Limits)) {
        let mut limits = self.limits.activities.remove(activity).unwrap_or_default();
        change(&mut limits);
        if !is_default(&limits) {
            self.limits.activities.insert(activity.to_owned(), limits);
        }
        self.limits.revision = self.limits.revision.saturating_add(1);
    }

    pub(crate) fn reason(&self) -> Option<Maintenance> {
        self.maintenance.map(|held| held.reason)
    }

    pub(crate) fn is_held_by(&self, token: u64) -> bool {
        self.maintenance.is_some_and(|held| held.token == token)
    }

    /// Only another restore takes over from an unfinished one: any other command would copy half of it. A move
    /// would release the children that a restore holds.
    pub(crate) fn begin_maintenance(&mut self, token: u64, purpose: Maintenance) {
        let may_begin = match self.reason() {
            Some(Maintenance::Restore) => purpose == Maintenance::Restore,
            Some(Maintenance::Held) => purpose != Maintenance::Moved,
            _ => true,
        };
        if may_begin {
            self.maintenance = Some(Held { reason: self.reason().unwrap_or(Maintenance::Backup), token, renewals: 0 });
        }
    }

    pub(crate) fn hold_maintenance(&mut self, token: u64, reason: Maintenance) {
        if let Some(held) = self.maintenance.as_mut().filter(|held| held.token == token) {
            held.reason = if reason == Maintenance::Backup { held.reason } else { reason };
            held.renewals = held.renewals.wrapping_add(1);
        }
    }

    pub(crate) fn end_lease(&mut self, token: u64) {
        self.maintenance
            .take_if(|held| held.token == token && held.reason == Maintenance::Backup);
    }

    pub(crate) fn end_maintenance(&mut self, token: Option<u64>) {
        let needs_operator = matches!(self.reason(), Some(Maintenance::Moved | Maintenance::Held));
        if token.is_none_or(|token| self.is_held_by(token) && !needs_operator) {
            self.maintenance = None;
            self.finishing = None;
        }
    }

    /// The record for a store to which the children begin to move from this record's store, `former`.
    pub(crate) fn for_move(self, former: u64) -> Self {
        let maintenance = Some(Held { reason: Maintenance::Restore, token: 0, renewals: 0 });
        Self {
            format: self.format.max(MARK),
            maintenance,
            finishing: None,
            moved_from: Some(former),
            writer: String::new(),
            ..self
        }
    }

    /// Whether this store's children may be replaced by a move from `former`: they have moved away, or are an unfinished
    /// copy of those.
    pub(crate) fn is_left_by_move(&self, former: u64) -> bool {
        self.reason() == Some(Maintenance::Moved) || self.is_held_by(0) && self.moved_from == Some(former)
    }

    /// The record is marked as deleted, so that it does not count as a child. Rule 81: a due time sets the store's fence.
    pub(crate) fn row(&self) -> Row {
        let due_ms = (self.reason() == Some(Maintenance::Moved)).then_some(LATEST);
        Row { body: encode_value(self), due_ms, is_deleted: true }
    }
}

/// A problem that the control record shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Warning {
    ClockAhead(Duration),
    ClockBehind(Duration),
    /// A node that is no member of this hub keeps writing the record.
    Stranger(String),
}

/// The last writer that was no member.
#[derive(Debug)]
struct Stranger {
    name: String,
    writes: u32,
    /// Whether this node has answered the stranger's last write.
    is_answered: bool,
}

impl Stranger {
    const NONE: Self = Self { name: String::new(), writes: 0, is_answered: true };
}

/// One node's view of the control record.
#[derive(Debug)]
pub(crate) struct Controller {
    key: Key,
    /// This node's name as a writer.
    me: String,
    /// The record's version and content, and when this node first saw that version. `None` before the first read.
    seen: Option<(Option<Version>, Control, Time)>,
    stranger: Stranger,
    /// The maintenance in the record, and since when it has been unchanged.
    held: Option<(Held, Time)>,
    /// The same for [`Control::finishing`].
    finishing: Option<(u64, Time)>,
    /// Whether `seen` has limits that the stored record has lost.
    has_lost_limits: bool,
}

impl Controller {
    pub(crate) fn new(hub: &str, me: String) -> Result<Self, process_hub_typed::IdError> {
        let key = Key { space: space(hub, CONTROL_KIND), id: ChildId::new(CONTROL_ID)? };
        Ok(Self {
            key,
            me,
            seen: None,
            stranger: Stranger::NONE,
            held: None,
            finishing: None,
            has_lost_limits: false,
        })
    }

    pub(crate) fn control(&self) -> Option<&Control> {
        self.seen.as_ref().map(|(_, control, _)| control)
    }

    pub(crate) fn read(&self) -> Read {
        Read {
            key: self.key.clone(),
            known: self.seen.as_ref().and_then(|(version, ..)| *version),
        }
    }

    /// A record that is absent or damaged counts as new, with this node's clock.
    pub(crate) fn loaded(&mut self, now: Now, loaded: Loaded, is_member: impl FnOnce(&str) -> bool) {
        let new = || Control { clock_ms: now.wall_ms, ..Control::default() };
        let (version, mut control) = match loaded {
            Loaded::Unchanged => return,
            Loaded::Absent => (None, new()),
            Loaded::Found(version, body) => (Some(version), decode_value(&body).unwrap_or_else(|_| new())),
        };

        if !control.writer.is_empty() && control.writer != self.me && !is_member(&control.writer) {
            let earlier = if self.stranger.name == control.writer {
                self.stranger.writes
            } else {
                0
            };
            self.stranger = Stranger {
                name: control.writer.clone(),
                writes: earlier.saturating_add(1),
                is_answered: earlier >= STRANGE_WRITES,
            };
        } else if control.writer == self.stranger.name {
            self.stranger = Stranger::NONE;
        }

        // A record that is damaged, or has gone back in time, lacks the latest limits. That must not end a pause.
        let known = self
            .control()
            .map(|it| &it.limits)
            .filter(|it| it.revision > control.limits.revision)
            .cloned();
        self.has_lost_limits = known.is_some();

        if let Some(known) = known {
            control.limits = known;
        }
        self.see(now, version, control);
    }

    fn see(&mut self, now: Now, version: Option<Version>, control: Control) {
        let unchanged = self.held.filter(|(held, _)| Some(*held) == control.maintenance);
        self.held = unchanged.or(control.maintenance.map(|held| (held, now.time)));
        let unchanged = self.finishing.filter(|(number, _)| Some(*number) == control.finishing);
        self.finishing = unchanged.or(control.finishing.map(|number| (number, now.time)));
        self.seen = Some((version, control, now.time));
    }

    /// Whether attempts are still held back for a move that has gone away.
    fn is_move_abandoned(&self, now: Now) -> bool {
        self.maintenance(now).is_none() && self.finishing.is_some_and(|(_, since)| now.time.since(since) >= LEASE)
    }

    /// The maintenance in the record, unless its lease has ended.
    pub(crate) fn maintenance(&self, now: Now) -> Option<Maintenance> {
        let (Held { reason, .. }, since) = self.held?;
        (reason != Maintenance::Backup || now.time.since(since) < LEASE).then_some(reason)
    }

    /// Whether the record should be written even without a change: to raise the mark, to store the time, to take back a
    /// time that is ahead of this node's, to remove a lease that has ended, to restore lost limits, or to show a
    /// stranger that this hub uses the store.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.seen.as_ref().is_some_and(|(version, control, at)| {
            let is_ahead = control.clock_ms > now.wall_ms.saturating_add(millis(SLACK));
            let has_lapsed = control.reason() != self.maintenance(now) || self.is_move_abandoned(now);
            let is_lost = version.is_none() || self.has_lost_limits;
            let is_outdated = control.format < MARK || now.time.since(*at) >= BEAT_EVERY;
            is_lost || has_lapsed || is_outdated || is_ahead || !self.stranger.is_answered
        })
    }

    /// The write that stores the mark, the time and `change`, and the record after it. `None` before the first read.
    pub(crate) fn write(
        &self,
        now: Now,
        version: Version,
        change: impl FnOnce(&mut Control),
    ) -> Option<(Write, Control)> {
        let (expected, before, at) = self.seen.as_ref()?;
        let clock_ms = Settings { clock: Some((before.clock_ms, *at)), ..Settings::default() }.expiry_ms(now);
        let doubted_ms = before.doubted_ms.saturating_add(millis(now.time.since(*at)));
        let is_doubted = now.wall_ms - clock_ms > millis(SUSPECT);
        let (clock_ms, doubted_ms) = match is_doubted {
            true if doubted_ms < millis(DOUBTED_FOR) => (clock_ms, doubted_ms),
            true => (now.wall_ms, 0),
            false => (clock_ms, 0),
        };

        let passed_ms = millis(now.time.since(*at));
        invariant!(
            clock_ms.saturating_sub(before.clock_ms) / 2 <= passed_ms
                || before.doubted_ms.saturating_add(passed_ms) >= millis(DOUBTED_FOR),
            "rule 40: the store's clock jumps from {} to {clock_ms}",
            before.clock_ms
        );

        let format = before.format.max(MARK);
        let mut control = Control { format, clock_ms, doubted_ms, writer: self.me.clone(), ..before.clone() };
        control.maintenance.take_if(|_| self.maintenance(now).is_none());
        control.finishing.take_if(|_| self.is_move_abandoned(now));
        change(&mut control);
        Some((Write { key: self.key.clone(), expected: *expected, version, row: Some(control.row()) }, control))
    }

    pub(crate) fn written(&mut self, now: Now, version: Version, control: Control) {
        self.see(now, Some(version), control);
        self.stranger.is_answered = true;
        self.has_lost_limits = false;
    }

    /// `None` before the first read.
    pub(crate) fn settings(&self, config: &Config, has_rows: bool) -> Option<Settings> {
        let (_, control, at) = self.seen.as_ref()?;
        let keep_keys = config
            .kinds
            .iter()
            .map(|kind| control.keep_keys.get(kind.name).copied().map(Duration::from_millis));
        let clock = Some((control.clock_ms.saturating_add(millis(SLACK)), *at));
        let limits = control.limits().clone();
        let holds_attempts = control.finishing.is_some();
        Some(Settings { has_rows, clock, keep_keys: keep_keys.collect(), limits, holds_attempts })
    }

    pub(crate) fn warning(&self, now: Now) -> Option<Warning> {
        let (_, control, at) = self.seen.as_ref()?;
        let stored_ms = control.clock_ms.saturating_add(millis(now.time.since(*at)));
        match Duration::from_millis(now.wall_ms.abs_diff(stored_ms)) {
            _ if self.stranger.writes >= STRANGE_WRITES => Some(Warning::Stranger(self.stranger.name.clone())),
            by if by <= SUSPECT => None,
            by if now.wall_ms > stored_ms => Some(Warning::ClockAhead(by)),
            by => Some(Warning::ClockBehind(by)),
        }
    }
}

#[cfg(test)]
mod tests;
